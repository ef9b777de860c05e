//! Logs when other nodes stop and resume responding. A dead node fails about twenty requests per second, so failures
//! are counted and logged once a minute.
//!
//! Invariant: each node causes at most two log messages per minute.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Minimum interval between warnings about the same node.
const PAUSE: Duration = Duration::from_secs(60);

/// The failure count and logging state for one peer.
#[derive(Default)]
struct PeerFailures {
    /// Number of failed requests since the last warning.
    failed: u64,
    /// When the last warning was logged.
    logged_at: Option<Instant>,
    /// Whether the last log message reported the node as unreachable.
    is_silent: bool,
}

impl PeerFailures {
    /// Counts a failed request. Returns the number of failures to log, if a warning is due.
    fn fail(&mut self, now: Instant) -> Option<u64> {
        self.failed = self.failed.saturating_add(1);
        if self.logged_at.is_some_and(|at| now - at < PAUSE) {
            return None;
        }
        self.logged_at = Some(now);
        self.is_silent = true;
        Some(std::mem::take(&mut self.failed))
    }

    /// Records a successful request. Returns whether to log the recovery.
    fn recover(&mut self) -> bool {
        std::mem::take(&mut self.is_silent)
    }
}

/// Tracks and logs the reachability of all peers.
#[derive(Default)]
pub(super) struct ReachabilityTracker(Mutex<BTreeMap<u64, PeerFailures>>);

impl ReachabilityTracker {
    pub(super) fn note<T, E: Display>(&self, node: u64, outcome: &Result<T, E>) {
        let mut ways = self.0.lock();
        match outcome {
            Ok(_) => {
                let was_silent = ways.get_mut(&node).is_some_and(PeerFailures::recover);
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
    fn a_dead_node_is_logged_once_a_minute_with_its_failure_count() {
        let start = Instant::now();
        let mut way = PeerFailures::default();
        let mut told = Vec::new();
        // Twenty requests per second fail for three minutes, with an occasional success.
        for call in 0..3_600u64 {
            told.extend(way.fail(start + Duration::from_millis(call * 50)));
            if call % 1_000 == 999 {
                // Each warning is followed by only one recovery message.
                assert_eq!((way.recover(), way.recover()), (true, false));
            }
        }
        assert_eq!(told, [1, 1_200, 1_200]);
    }
}
