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

#[derive(Debug, Default)]
pub(crate) struct TickMerger {
    last: Timestamp,
    until: Timestamp,
}

impl TickMerger {
    /// Records that one or more `timers` were taken from the wheel.
    pub(crate) fn record(&mut self, now: Timestamp, timers: u64) {
        if MERGED_TIMERS.contains(&timers) && timers >= now.since(self.last).0 {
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

    /// The longest wait of a timer, if `timers` become due every `period` milliseconds.
    fn longest_wait(period: usize, timers: u64) -> u64 {
        let (mut merger, mut waiting, mut longest) = (TickMerger::default(), Vec::new(), 0);
        for ms in (0..5_000).step_by(period) {
            let now = START.plus(Millis(ms));
            waiting.push(ms);
            if now >= merger.until() {
                merger.record(now, timers * waiting.len() as u64);
                longest = longest.max(ms - std::mem::take(&mut waiting)[0]);
            }
        }
        longest
    }

    #[test]
    fn only_a_dense_stream_of_small_ticks_is_merged() {
        assert_eq!(longest_wait(10, 35), 40);
        for (period, timers) in [(10, 9), (20, 15), (1, 1), (10, 500)] {
            assert_eq!(
                longest_wait(period, timers),
                0,
                "{timers} every {period} ms"
            );
        }
    }
}
