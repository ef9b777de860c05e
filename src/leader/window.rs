//! Widens the leader's limits on work in flight when commits take long, as they do between regions.
//!
//! The limits suit a local network. With a round trip of 60 ms, they would leave every CPU idle for most of a burst.
//! Limits that are always wide would instead make other tenants wait behind a burst's commands.
//!
//! Like TCP's window, the limits start small and grow only while entries do not queue up. So a narrow link or a saturated
//! CPU keeps them small, however far apart the nodes are.

use std::time::Duration;

/// The in-flight limits may be multiplied by the commit time divided by this step: by 6 for 60 ms. One node takes about
/// this long to apply the work that the base limits allow.
const STEP: Duration = Duration::from_millis(10);
/// The largest factor by which the limits grow.
const SCALE_MAX: usize = 16;
/// Commit time is measured on log entries up to this size. For larger entries, the time depends too much on the link's
/// bandwidth. The first entry of a burst fits unless its schedules have long ids. If it does not fit, the burst uses the
/// commit time of the latest small write.
const MEASURED_ENTRY_BYTES: usize = 32 << 10;
/// The factor rises by one after this many entries that did not queue up. Several entries commit in each round trip, so
/// faster growth would overshoot before the first queued entry is noticed, and other tenants would wait.
const ENTRIES_PER_STEP: usize = 8;
/// An entry that queued up undoes the growth from this many entries.
const QUEUED_PENALTY: usize = 3;

#[derive(Debug, Default)]
pub(crate) struct Window {
    /// How long an entry takes to commit when it waits for no other.
    commit_time: Duration,
    /// The number of entries that did not queue up, less the penalties for those that did.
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
