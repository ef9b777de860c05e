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
/// Commit time is measured on log entries up to this size. For larger entries, it also depends on the link's bandwidth.
const SMALL_ENTRY_BYTES: usize = 4096;
/// An entry has waited in a queue if it took more than this many commit times. Twice is normal on a slow CPU, which
/// needs about one more commit time to write and apply a full entry.
const QUEUED_FACTOR: u32 = 3;

#[derive(Debug, Default)]
pub(crate) struct Window {
    /// How long a small entry takes to commit when it waits for no other.
    commit_time: Duration,
    /// The in-flight limits are currently `1 + growth` times their base values.
    growth: usize,
}

impl Window {
    /// Records the time from an entry's proposal to its result. `was_alone` says that no earlier entry was in flight.
    pub(crate) fn record(&mut self, took: Duration, bytes: usize, was_alone: bool) {
        if (was_alone && bytes <= SMALL_ENTRY_BYTES) || took < self.commit_time {
            self.commit_time = took;
        }
        let steps = self.commit_time.as_micros() / STEP.as_micros();
        let most = usize::try_from(steps).map_or(SCALE_MAX, |steps| steps.clamp(1, SCALE_MAX));
        let before = if was_alone { 0 } else { self.growth };
        self.growth = match took > QUEUED_FACTOR * self.commit_time {
            true => before.saturating_sub(1),
            false => before + 1,
        }
        .min(most - 1);
    }

    /// The factor by which the leader multiplies its limits on work in flight. It is 1 on a local network.
    pub(crate) fn scale(&self) -> usize {
        1 + self.growth
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The scale after one small entry alone, and then 20 large ones that wait for each other.
    fn scale_after(window: &mut Window, alone_ms: u64, busy_ms: u64) -> usize {
        window.record(Duration::from_millis(alone_ms), 100, true);
        assert!(window.scale() <= 2, "a burst starts with a small window");
        for n in 0..20 {
            window.record(Duration::from_millis(busy_ms), 20_000, n == 0);
        }
        window.scale()
    }

    #[test]
    fn distance_widens_the_limits_but_a_queue_or_a_narrow_link_does_not() {
        let window = &mut Window::default();
        assert_eq!(scale_after(window, 2, 3), 1);
        assert_eq!(scale_after(window, 2, 500), 1);
        assert_eq!(scale_after(window, 62, 90), 6);
        assert_eq!(scale_after(window, 62, 140), 6, "a slow CPU");
        assert_eq!(scale_after(window, 62, 200), 1);
        assert_eq!(scale_after(window, 5_000, 5_000), SCALE_MAX);
        assert_eq!(scale_after(window, 5_000, 3), 1, "one slow sync");
    }
}
