//! Provides fake cluster members that only report their feature level and a fault.

use std::collections::BTreeMap;

use punctual_base::time::{Millis, Timestamp};
use punctual_raft::{MemberFault, Members, NodeAddress, PeerClock};

#[derive(Clone, Default)]
pub(super) struct FakeMembers {
    /// Maps node ids, starting at 100, to the feature level that each supports.
    levels: BTreeMap<u64, u16>,
    pub(super) faults: BTreeMap<u64, MemberFault>,
}

impl FakeMembers {
    pub(super) fn with_levels(levels: &[u16]) -> Self {
        Self {
            levels: (100..).zip(levels.iter().copied()).collect(),
            faults: BTreeMap::new(),
        }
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
        self.levels.iter().map(one).collect()
    }

    pub(super) fn members(&self) -> Members {
        let address = |node| NodeAddress {
            peer: format!("node-{node}:7170"),
            api: String::new(),
        };
        let voters = self.levels.keys().map(|node| (*node, address(node)));
        Members {
            voters: voters.collect(),
            ..Members::default()
        }
    }
}
