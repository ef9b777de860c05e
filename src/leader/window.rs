//! Raises the leader's limits on work in flight when commits are slow, as they are between regions.
//!
//! The base limits suit a local network. With a round trip of 60 ms, they would leave every CPU idle for most of a
//! burst of due jobs. But permanently high limits would make other tenants wait behind a burst's commands.
//!
//! Like TCP's window, the limits start small, and grow only while log entries commit without queueing delay. A slow
//! link or a saturated CPU causes such delay, so it keeps the limits small however far apart the nodes are.

use std::time::Duration;

/// The factor on the in-flight limits is at most the commit time divided by `STEP`: 6 for a commit time of 60 ms.
/// `STEP` is roughly the time that a node needs to apply all the work that the base limits let be in flight.
const STEP: Duration = Duration::from_millis(10);
/// The largest factor by which the in-flight limits are multiplied.
const SCALE_MAX: usize = 16;
/// Commit time is measured on log entries up to this size, because for larger ones it depends too much on the link's
/// bandwidth. When many schedules fire at once, the first entry is normally small enough to measure. If long schedule
/// ids make it too large, the commit time of the latest small write stays in use.
const MEASURED_ENTRY_BYTES: usize = 32 << 10;
/// Number of log entries that must commit without queueing delay before the in-flight limits grow by one step.
/// Several entries commit in each round trip, so a smaller number would raise the limits too far before the first delay
/// is noticed. Other tenants would then wait.
const ENTRIES_PER_STEP: usize = 8;
/// How much `Window::credit` falls when a log entry takes more than twice the usual time to commit.
const QUEUED_PENALTY: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Window {
    /// How long an entry takes to commit when it waits for no other.
    commit_time: Duration,
    /// The score from which `scale` is computed. It rises by one for each log entry that commits within twice
    /// `commit_time`, and falls by `QUEUED_PENALTY` for each slower entry.
    credit: usize,
}

impl Window {
    /// Records the time from an entry's proposal to its result. `was_alone` says that no earlier entry was in flight.
    pub(crate) fn record(&mut self, took: Duration, bytes: usize, was_alone: bool) {
        if (was_alone && bytes <= MEASURED_ENTRY_BYTES) || took < self.commit_time {
            self.commit_time = took;
        }
        let steps = self.commit_time.as_micros() / STEP.as_micros();
        let most = usize::try_from(steps).map_or(SCALE_MAX, |steps| steps.clamp(1, SCALE_MAX));
        let before = if was_alone { 0 } else { self.credit };
        self.credit = match took > 2 * self.commit_time {
            true => before.saturating_sub(QUEUED_PENALTY),
            false => before + 1,
        }
        .min((most - 1) * ENTRIES_PER_STEP);
    }

    /// The factor by which the leader multiplies its limits on work in flight. It is 1 on a local network.
    pub(crate) fn scale(&self) -> usize {
        1 + self.credit.div_ceil(ENTRIES_PER_STEP)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The scale after a burst whose first entry takes `alone_ms`. The other entries wait for each other.
    fn scale_after(window: &mut Window, alone_ms: u64, busy_ms: u64) -> usize {
        window.record(Duration::from_millis(alone_ms), 20_000, true);
        assert!(window.scale() <= 2, "a burst starts with a small window");
        for _ in 0..200 {
            window.record(Duration::from_millis(busy_ms), 20_000, false);
        }
        window.scale()
    }

    #[test]
    fn distance_widens_the_limits_but_a_queue_or_a_narrow_link_does_not() {
        let window = &mut Window::default();
        assert_eq!(scale_after(window, 2, 3), 1);
        assert_eq!(scale_after(window, 2, 500), 1);
        assert_eq!(scale_after(window, 62, 90), 6);
        assert_eq!(scale_after(window, 62, 200), 1);
        assert_eq!(scale_after(window, 145, 400), 1, "2 Mbit/s");
        assert_eq!(scale_after(window, 5_000, 5_000), SCALE_MAX);
        assert_eq!(scale_after(window, 5_000, 3), 1, "one slow sync");
    }

    #[test]
    fn a_burst_notices_that_the_majority_has_moved_away_since_the_last_small_write() {
        let window = &mut Window::default();
        window.record(Duration::from_millis(2), 100, true);
        assert_eq!(scale_after(window, 62, 90), 6);
    }

    #[test]
    fn a_large_entry_on_a_narrow_link_is_not_taken_for_distance() {
        let window = &mut Window::default();
        window.record(Duration::from_millis(2), 100, true);
        window.record(Duration::from_secs(4), 1 << 20, true);
        assert_eq!(window.scale(), 1);
    }
}
