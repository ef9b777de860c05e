//! Decides whether this node's wall clock agrees with those of the other voters.
//!
//! Invariants:
//! 1. A verdict needs a majority of the cluster's clocks. This node's own clock counts as agreeing.
//! 2. Measurements older than [`FRESH`] are ignored.
//! 3. Nothing here blocks.

use std::sync::Arc;

use crate::clock::{ClockAgreement, PeerClocks};
use punctual_base::time::{Clock, Millis, Timestamp};
use punctual_raft::{Consensus, PeerClock};

/// Age at which a measurement no longer counts. They are taken once a second.
const FRESH: Millis = Millis::secs(5);

pub struct MeasuredPeerClocks {
    consensus: Arc<dyn Consensus>,
    clock: Arc<dyn Clock>,
    max_skew: Millis,
}

impl MeasuredPeerClocks {
    /// `bound` is the largest difference at which two clocks still agree (`max_clock_skew`).
    #[must_use]
    pub fn new(consensus: Arc<dyn Consensus>, clock: Arc<dyn Clock>, bound: Millis) -> Self {
        Self {
            consensus,
            clock,
            max_skew: bound,
        }
    }
}

impl PeerClocks for MeasuredPeerClocks {
    fn compare(&self, wall: Timestamp) -> ClockAgreement {
        let status = self.consensus.status();
        let others = status
            .members
            .voters
            .keys()
            .filter(|id| **id != status.id)
            .copied()
            .collect::<Vec<_>>();
        let measured: Vec<PeerClock> = self
            .consensus
            .peer_clocks()
            .into_iter()
            .filter(|clock| others.contains(&clock.node))
            .collect();
        verdict(
            others.len(),
            &measured,
            wall,
            self.clock.monotonic(),
            self.max_skew,
        )
    }
}

/// Compares the measured clocks with this node's, which shows `wall` at monotonic time `now`. `others` is the number of
/// other voters.
fn verdict(
    others: usize,
    measured: &[PeerClock],
    wall: Timestamp,
    now: Millis,
    bound: Millis,
) -> ClockAgreement {
    if others == 0 {
        return ClockAgreement::Alone;
    }
    let majority = others.div_ceil(2) + 1;
    let (mut within, mut outside) = (1, 0);
    for clock in measured.iter().filter(|c| c.age(now) <= FRESH) {
        let off = clock.ahead_ms(wall, now).unsigned_abs();
        if off <= bound.0.saturating_add(clock.uncertainty.0) {
            within += 1;
        } else {
            outside += 1;
        }
    }
    if within >= majority {
        ClockAgreement::Agree
    } else if outside >= majority {
        ClockAgreement::Disagree
    } else {
        ClockAgreement::Unknown
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Millis = Millis(100_000);

    /// Builds measurements from pairs of (milliseconds ahead, age in milliseconds).
    fn measured(clocks: &[(i64, u64)]) -> Vec<PeerClock> {
        let one = |(node, (ahead, age)): (u64, &(i64, u64))| PeerClock {
            differs: None,
            node,
            wall: Timestamp::from_millis(
                1_800_000_000_000 + ahead - i64::try_from(*age).expect("small"),
            ),
            at: Millis(NOW.0 - age),
            uncertainty: Millis(2),
            supported_level: 1,
        };
        (2..).zip(clocks).map(one).collect()
    }

    fn verdict_for(others: usize, clocks: &[(i64, u64)]) -> ClockAgreement {
        let wall = Timestamp::from_millis(1_800_000_000_000);
        verdict(others, &measured(clocks), wall, NOW, Millis(500))
    }

    /// The number of other voters, their measurements, and the expected verdict.
    type Case = (usize, &'static [(i64, u64)], ClockAgreement);

    #[test]
    fn a_majority_of_the_clocks_decides() {
        use ClockAgreement::{Agree, Alone, Disagree, Unknown};
        let cases: [Case; 12] = [
            (0, &[], Alone),
            (2, &[], Unknown),
            (2, &[(0, 0)], Agree),
            (2, &[(9_000, 0)], Unknown),
            (2, &[(9_000, 0), (-9_000, 0)], Disagree),
            (2, &[(502, 0), (9_000, 0)], Agree),
            (2, &[(503, 0), (9_000, 0)], Disagree),
            (1, &[(100, 4_000)], Agree),
            (1, &[(9_000, 0)], Unknown),
            (4, &[(0, 0), (9_000, 0), (9_000, 0)], Unknown),
            (4, &[(0, 0), (0, 0), (9_000, 0), (9_000, 0)], Agree),
            (4, &[(0, 0), (9_000, 0), (9_000, 0), (9_000, 0)], Disagree),
        ];
        for (others, clocks, expected) in cases {
            assert_eq!(verdict_for(others, clocks), expected, "{others} {clocks:?}");
        }
    }

    #[test]
    fn old_measurements_are_ignored() {
        assert_eq!(verdict_for(2, &[(0, 5_000)]), ClockAgreement::Agree);
        assert_eq!(verdict_for(2, &[(0, 5_001)]), ClockAgreement::Unknown);
        let stale = [(9_000, 5_001), (9_000, 5_001)];
        assert_eq!(verdict_for(2, &stale), ClockAgreement::Unknown);
    }
}
