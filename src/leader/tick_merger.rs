//! Merges the timing wheel's ticks while timers are due in a dense stream, as they are with jitter.
//!
//! Each tick leads to several log entries and to a response for each waiting worker. For a few dozen jobs, these cost
//! more than the jobs themselves.
//!
//! Invariant: a timer waits at most [`MERGED_TICK`], and only while a thousand or more are due each second.

use std::ops::Range;

use punctual_base::time::{Millis, Timestamp};

const MERGED_TICK: Millis = Millis(50);
/// Fewer timers in a tick are no stream, and more gain nothing from being merged.
const MERGED_TIMERS: Range<u64> = 10..500;
/// How long merging stops after a timer has reached the wheel too late.
const PAUSE: Millis = Millis::secs(1);

#[derive(Debug, Default)]
pub(crate) struct TickMerger {
    last: Timestamp,
    until: Timestamp,
    paused_until: Timestamp,
}

impl TickMerger {
    /// Records that one or more `timers` were taken from the wheel. The earliest of them was due at `earliest`.
    pub(crate) fn record(&mut self, now: Timestamp, timers: u64, earliest: Timestamp) {
        // A tick fires only the timers in memory. If a tenant needs more than fit there, it must have more ticks.
        if earliest.plus(MERGED_TICK) < self.last {
            self.paused_until = now.plus(PAUSE);
        }
        let is_stream = MERGED_TIMERS.contains(&timers) && timers >= now.since(self.last).0;
        if is_stream && now >= self.paused_until {
            self.until = now.plus(MERGED_TICK);
        }
        self.last = now;
    }

    /// No timers should be taken before this time.
    pub(crate) const fn until(&self) -> Timestamp {
        self.until
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::START;

    /// The longest wait of a timer, if `timers` become due every `period` milliseconds, and `capacity` fit in memory.
    fn longest_wait(period: usize, timers: usize, capacity: usize) -> u64 {
        let (mut merger, mut waiting, mut longest) = (TickMerger::default(), Vec::new(), 0);
        for ms in (0..5_000).step_by(period) {
            let now = START.plus(Millis(ms));
            waiting.extend(std::iter::repeat_n(now, timers));
            if now >= merger.until() {
                let taken: Vec<_> = waiting.drain(..capacity.min(waiting.len())).collect();
                merger.record(now, taken.len() as u64, taken[0]);
                longest = longest.max(now.since(taken[0]).0);
            }
        }
        longest
    }

    #[test]
    fn merging_does_not_limit_a_tenant_with_little_memory_for_timers() {
        let longest = longest_wait(10, 20, 50);
        assert!(longest <= 3 * MERGED_TICK.0, "{longest} ms");
    }

    #[test]
    fn only_a_dense_stream_of_small_ticks_is_merged() {
        assert_eq!(longest_wait(10, 35, usize::MAX), 40);
        for (period, timers) in [(10, 9), (20, 15), (1, 1), (10, 500)] {
            assert_eq!(
                longest_wait(period, timers, usize::MAX),
                0,
                "{timers} every {period} ms"
            );
        }
    }
}
