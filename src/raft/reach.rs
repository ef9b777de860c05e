//! Telling people which nodes do not answer.
//!
//! Purpose: a dead node fails some twenty calls a second; that is one line a minute, with their number, and one when it
//! answers again. Callers: [`super::network`].
//! Bound: two lines a minute and node.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Pause between two lines about one node.
const PAUSE: Duration = Duration::from_secs(60);

/// What is known of the way to one node.
#[derive(Default)]
struct Way {
    /// Failed calls that were not told of.
    failed: u64,
    /// When failures were last told of.
    told_at: Option<Instant>,
    /// The last line said that it does not answer.
    is_silent: bool,
}

impl Way {
    /// One more call has failed. Answers how many to tell of, if it is time.
    fn fail(&mut self, now: Instant) -> Option<u64> {
        self.failed = self.failed.saturating_add(1);
        if self.told_at.is_some_and(|at| now - at < PAUSE) {
            return None;
        }
        self.told_at = Some(now);
        self.is_silent = true;
        Some(std::mem::take(&mut self.failed))
    }

    /// A call was answered. Whether that is worth a line.
    fn answer(&mut self) -> bool {
        std::mem::take(&mut self.is_silent)
    }
}

/// The ways to all nodes.
#[derive(Default)]
pub(super) struct Reach(Mutex<BTreeMap<u64, Way>>);

impl Reach {
    pub(super) fn note<T, E: Display>(&self, node: u64, outcome: &Result<T, E>) {
        let mut ways = self.0.lock();
        match outcome {
            Ok(_) => {
                let was_silent = ways.get_mut(&node).is_some_and(Way::answer);
                drop(ways);
                if was_silent {
                    tracing::info!(node, "the other node is responding again");
                }
            }
            Err(why) => {
                let failed = ways.entry(node).or_default().fail(Instant::now());
                drop(ways);
                if let Some(calls) = failed {
                    tracing::warn!(node, calls, %why, "requests to another node are failing; this is logged at most once a minute");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dead_node_is_told_of_once_a_minute_with_the_number_of_calls() {
        let start = Instant::now();
        let mut way = Way::default();
        let mut told = Vec::new();
        // Twenty calls a second for three minutes, one of them answered now and then.
        for call in 0..3_600u64 {
            told.extend(way.fail(start + Duration::from_millis(call * 50)));
            if call % 1_000 == 999 {
                // It answers again: one line for each that said it does not.
                assert_eq!((way.answer(), way.answer()), (true, false));
            }
        }
        assert_eq!(told, [1, 1_200, 1_200]);
    }
}
