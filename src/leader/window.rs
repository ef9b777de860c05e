//! Widens the leader's limits on work in flight when commits take long, as they do between regions.
//!
//! The limits suit a local network. With a round trip of 60 ms, they would leave every CPU idle for most of a burst.
//! Limits that are always wide would instead make other tenants wait behind a burst's commands.
//!
//! Invariant: waiting behind other entries never widens the limits. Otherwise a busy leader would keep widening them.

use std::time::Duration;

/// The limits grow by their base value for each such part of the commit time. One node applies about that much work in
/// this time.
const STEP: Duration = Duration::from_millis(10);
/// The largest factor by which the limits grow.
const SCALE_MAX: usize = 16;

/// How long a commit takes when it waits for no other.
#[derive(Debug, Default)]
pub(crate) struct CommitTime(Duration);

impl CommitTime {
    /// Records the time from an entry's proposal to its result. `was_alone` says that no earlier entry was in flight.
    pub(crate) fn record(&mut self, took: Duration, was_alone: bool) {
        if was_alone || took < self.0 {
            self.0 = took;
        }
    }

    /// The factor for the limits, which is 1 on a local network.
    pub(crate) fn scale(&self) -> usize {
        let steps = self.0.as_micros() / STEP.as_micros();
        usize::try_from(steps).map_or(SCALE_MAX, |steps| steps.clamp(1, SCALE_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distance_widens_the_limits_but_a_queue_does_not() {
        let mut time = CommitTime::default();
        let mut scale_after = |ms, was_alone| {
            time.record(Duration::from_millis(ms), was_alone);
            time.scale()
        };
        assert_eq!(scale_after(2, true), 1);
        assert_eq!(scale_after(500, false), 1);
        assert_eq!(scale_after(62, true), 6);
        assert_eq!(scale_after(500, false), 6);
        assert_eq!(scale_after(5_000, true), SCALE_MAX);
        assert_eq!(scale_after(3, false), 1, "one slow sync is soon forgotten");
    }
}
