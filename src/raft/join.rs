//! Implements `auto_join`: the leader adds a node that asks to join with a `node_id` that no voter has.
//!
//! The leader keeps no state between the node's requests, so any leader can continue. The handshake has already checked
//! the peer secret, and rejected removed nodes.

use std::collections::BTreeSet;

use openraft::ChangeMembers;

use super::consensus::{add_learner, check_majority, remove};
use super::node::SharedRaftState;
use super::replace::{Progress, responds, wait_until_caught_up, with_same_node_id};
use super::runtime::NodeRuntime;
use super::{MembershipError, NodeAddress};

/// Maximum number of voters, the same as the limit for `[[peers]]`.
const VOTERS_MAX: usize = 9;

/// Makes node `id` a learner, or a voter once it is a learner that has caught up.
pub(super) async fn step<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    id: u64,
    address: NodeAddress,
) -> Result<Progress, MembershipError> {
    let before = shared.status();
    let members = &before.members;
    if members.voters.len() >= VOTERS_MAX {
        let why = format!("the cluster already has {VOTERS_MAX} voters; remove one first");
        return Ok(Progress::Waits(why));
    }
    if let Some((&other, at)) = with_same_node_id(&members.learners, id).next() {
        if responds(shared, other, at).await {
            return Ok(Progress::Taken(other));
        }
        remove(shared, other).await?;
    }
    if !members.learners.contains_key(&id) {
        add_learner(shared, id, address).await?;
        tracing::info!(node = id, "auto_join: added a learner");
        let why = "this node is a learner and is receiving the log";
        return Ok(Progress::Waits(why.to_owned()));
    }
    let mut voters = members.voters.clone();
    voters.insert(id, address);
    check_majority(shared, &voters).await?;
    wait_until_caught_up(shared, id, &before).await?;
    let promotion = ChangeMembers::AddVoterIds(BTreeSet::from([id]));
    shared.change(promotion, true).await?;
    tracing::info!(node = id, "auto_join: the learner is now a voter");
    Ok(Progress::Votes)
}
