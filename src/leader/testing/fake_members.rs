//! Provides fake cluster members that only report their feature level.

use std::collections::BTreeMap;

use punctual_base::time::{Millis, Timestamp};
use punctual_raft::{Members, NodeAddress, PeerClock};

/// Maps node ids, starting at 100, to the feature level that each supports.
#[derive(Clone, Default)]
pub(super) struct FakeMembers(BTreeMap<u64, u16>);

impl FakeMembers {
    pub(super) fn with_levels(levels: &[u16]) -> Self {
        Self((100..).zip(levels.iter().copied()).collect())
    }

    pub(super) fn clocks(&self) -> Vec<PeerClock> {
        let one = |(node, reads): (&u64, &u16)| PeerClock {
            differs: None,
            node: *node,
            wall: Timestamp::EPOCH,
            at: Millis(u64::MAX),
            uncertainty: Millis(0),
            supported_level: *reads,
        };
        self.0.iter().map(one).collect()
    }

    pub(super) fn members(&self) -> Members {
        let address = |node| NodeAddress {
            peer: format!("node-{node}:7170"),
            api: String::new(),
        };
        let voters = self.0.keys().map(|node| (*node, address(node)));
        Members {
            voters: voters.collect(),
            ..Members::default()
        }
    }
}
