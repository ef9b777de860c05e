//! Defines the permission that a damaged node needs to repair itself, and the rules for granting it. In a repair, the
//! node sets its damaged data aside and copies the state from the other nodes.

use serde::{Deserialize, Serialize};

use punctual_base::time::{Millis, Timestamp};

/// A node repairs itself at most once in this time. It also keeps its damaged data for this long.
pub const REPAIR_INTERVAL: Millis = Millis::days(3);
/// Maximum number of recorded repairs. The oldest is dropped first.
pub const REPAIRS_MAX: usize = 32;

/// The latest repair of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRepair {
    /// The `node_id` in the node's configuration.
    pub name: u64,
    /// The node's Raft id before the repair. It rejoins under a new id.
    pub node: u64,
    /// When the repair was permitted, on the cluster's replicated clock.
    pub at: Timestamp,
}

/// Permits a damaged node to repair itself. The command changes nothing if [`Self::obstacle`] finds a reason against
/// it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PermitRepair {
    /// The `node_id` in the node's configuration.
    pub name: u64,
    /// The node's Raft id before the repair. It rejoins under a new id.
    pub node: u64,
    /// The Raft ids of the voters that are damaged or do not respond.
    pub away: Vec<u64>,
}

/// Why a repair is not permitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairObstacle {
    /// The node has repaired itself within [`REPAIR_INTERVAL`].
    TooSoon,
    /// Another node, which has this `node_id`, has not finished its own repair.
    Unfinished(u64),
}

impl PermitRepair {
    /// Returns the reason why the earlier `repairs` forbid this one, if any. A repeated request
    /// with the same Raft id is allowed, because the first response may have been lost.
    #[must_use]
    pub fn obstacle(&self, repairs: &[NodeRepair], now: Timestamp) -> Option<RepairObstacle> {
        let mut others = repairs.iter().filter(|it| it.node != self.node);
        let is_recent = |it: &NodeRepair| now.since(it.at) < REPAIR_INTERVAL;
        if others
            .clone()
            .any(|it| it.name == self.name && is_recent(it))
        {
            return Some(RepairObstacle::TooSoon);
        }
        let unfinished = others.find(|it| it.name != self.name && self.away.contains(&it.node));
        unfinished.map(|it| RepairObstacle::Unfinished(it.name))
    }
}
