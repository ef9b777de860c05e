//! Lets a node with an empty disk replace the voter that has the same configured `node_id`.
//!
//! The node has forgotten that voter's votes, so Raft must treat it as a new node. It gets a random internal id whose
//! last digits are its `node_id`.
//!
//! Invariants:
//! 1. The leader keeps no state between requests. Each request derives the next step from the membership, so any leader
//!    can continue.
//! 2. One membership change swaps the old voter for the new one. It requires that the new one has caught up and the old
//!    one does not respond.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::ChangeMembers;
use serde::{Deserialize, Serialize};

use super::consensus::{add_learner, check_majority, remove};
use super::message::{Reply, Request};
use super::node::{RaftNode, SharedRaftState};
use super::runtime::NodeRuntime;
use super::transport::ConnectionKind;
use super::{ConsensusStatus, MembershipError, NodeAddress, peer_polling};
use punctual_base::canary::planted;
use punctual_base::time::Millis;

/// A target id that matches any node at the address. A joining node uses it because it does not know the members' ids.
pub const ANY_NODE: u64 = 0;
/// Exclusive upper limit for a configured `node_id`.
const NODE_ID_LIMIT: u64 = 10_000_000;
/// How long a voter must be silent before it is replaced, because it may just be restarting.
const SILENT: Millis = Millis::secs(3);
/// Interval between a joining node's requests. `DEADLINE` is the timeout of each.
const PAUSE: Duration = Duration::from_millis(500);
const DEADLINE: Duration = Duration::from_secs(5);

/// The `node_id` that the node `id` was configured with.
#[must_use]
pub const fn configured_id(id: u64) -> u64 {
    id % NODE_ID_LIMIT
}

/// Derives an internal id below 2^53 from the configured `node_id` (`name`) and a random number (`draw`).
#[must_use]
pub const fn replacement_id(name: u64, draw: u64) -> u64 {
    (1 + draw % ((1 << 53) / NODE_ID_LIMIT - 1)) * NODE_ID_LIMIT + name
}

/// The progress of a node that is joining or replacing a voter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Progress {
    /// The responder is not the leader. Holds the leader's peer address, if known.
    Elsewhere(Option<String>),
    /// The node must wait, for the given reason.
    Waits(String),
    /// A running node with this internal id already has the same `node_id`.
    Taken(u64),
    Votes,
}

/// The other nodes that have the same configured `node_id` as node `id`.
pub(super) fn with_same_node_id(
    nodes: &BTreeMap<u64, NodeAddress>,
    id: u64,
) -> impl Iterator<Item = (&u64, &NodeAddress)> {
    nodes
        .iter()
        .filter(move |(other, _)| **other != id && configured_id(**other) == configured_id(id))
}

pub(super) async fn responds<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    id: u64,
    address: &NodeAddress,
) -> bool {
    id == shared.id || peer_polling::poll_peer(shared, id, address).await.is_some()
}

/// Whether node `id` responded within the last few seconds.
pub(super) fn responded_recently<R: NodeRuntime>(shared: &SharedRaftState<R>, id: u64) -> bool {
    let now = shared.rt.clock().monotonic();
    let clocks = shared.clocks.all();
    clocks
        .iter()
        .any(|said| said.node == id && said.age(now) < SILENT)
}

/// Performs the next step for the joining node `id`. `auto` is that node's `auto_replace` setting.
pub(super) async fn step<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    id: u64,
    address: NodeAddress,
    auto: bool,
) -> Result<Progress, MembershipError> {
    let (status, name) = (shared.status(), configured_id(id));
    if !status.is_leader() {
        return Ok(Progress::Elsewhere(
            status.leader_address().map(|at| at.peer.clone()),
        ));
    }
    let members = &status.members;
    if members.joint || members.index > status.committed {
        return Err(MembershipError::InProgress);
    }
    if members.voters.contains_key(&id) {
        return Ok(Progress::Votes);
    }
    let Some((&old, at)) = with_same_node_id(&members.voters, id).next() else {
        if shared.settings.auto_join {
            return super::join::step(shared, id, address).await;
        }
        let NodeAddress { peer, api } = address;
        return Ok(Progress::Waits(format!(
            "no voter has node_id {name}; to add this node: punctual cluster add-member --node {id} --peer {peer} --api {api}"
        )));
    };
    if id == name {
        // This id may have voted before. The node generates a new one once a member recognises its `node_id` in a
        // handshake.
        return Ok(Progress::Waits(format!(
            "the replacement is waiting: the new node must first get an internal id that differs from that of the old node {old} (node_id {name})"
        )));
    }
    if responds(shared, old, at).await && !planted("living_name_taken") {
        // The new node will now exit. Remove it, because a dead learner would keep the feature level from rising.
        remove(shared, id).await?;
        return Ok(Progress::Taken(old));
    }
    if let Some((&other, at)) = with_same_node_id(&members.learners, id).next() {
        if responds(shared, other, at).await {
            return Ok(Progress::Taken(other));
        }
        remove(shared, other).await?;
    }
    let waits = if responded_recently(shared, old) {
        format!(
            "the replacement is waiting, because the old node {old} was still responding a moment ago"
        )
    } else if !members.learners.contains_key(&id) {
        add_learner(shared, id, address).await?;
        tracing::warn!(
            old,
            new = id,
            "replacing a node that lost its data: the new node is copying the log, and does not vote yet"
        );
        "this node is a learner and is receiving the log".to_owned()
    } else if auto && shared.settings.auto_replace {
        return exchange(shared, old, id).await.map(|()| Progress::Votes);
    } else {
        format!("auto_replace is off; to make this node a voter: punctual cluster replace {name}")
    };
    Ok(Progress::Waits(waits))
}

/// Makes learner `new` a voter and removes voter `old`.
pub(super) async fn exchange<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    old: u64,
    new: u64,
) -> Result<(), MembershipError> {
    let before = shared.status();
    let mut voters = before.members.voters.clone();
    let (Some(lost), Some(address)) = (voters.remove(&old), before.members.learners.get(&new))
    else {
        return Err(MembershipError::InProgress);
    };
    if responds(shared, old, &lost).await {
        return Err(MembershipError::Rejected(format!(
            "node {old} has the same node_id and is still running; stop it first"
        )));
    }
    voters.insert(new, address.clone());
    check_majority(shared, &voters).await?;
    wait_until_caught_up(shared, new, &before).await?;
    shared
        .change(
            ChangeMembers::ReplaceAllVoters(voters.into_keys().collect()),
            false,
        )
        .await?;
    tracing::warn!(
        old,
        new,
        "replaced a node that lost its data: the new node is now a voter, and the old one was removed"
    );
    Ok(())
}

/// Waits briefly, then checks that learner `id` has all entries committed as of `before`. Under load, it never has the
/// very latest.
pub(super) async fn wait_until_caught_up<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    id: u64,
    before: &ConsensusStatus,
) -> Result<(), MembershipError> {
    tokio::time::sleep(PAUSE).await;
    let now = shared.status();
    let applied = now.replicated.get(&id).copied().flatten();
    if applied < before.committed {
        return Err(MembershipError::Behind {
            id,
            applied,
            needed: before.committed.unwrap_or(0),
        });
    }
    if now.members != before.members {
        return Err(MembershipError::InProgress);
    }
    Ok(())
}

impl<R: NodeRuntime> RaftNode<R> {
    /// Asks the nodes at the peer addresses `others`, one after another, to add this node, until it is a voter. If the
    /// leader has sent an invitation, the addresses in it are used instead, because `others` may be outdated.
    ///
    /// # Errors
    /// Returns the internal id of a running node that has the same `node_id`.
    pub async fn join_as_voter(&self, own: NodeAddress, others: Vec<String>) -> Result<(), u64> {
        let shared = &self.shared;
        let request = Request::Replace {
            peer: own.peer,
            api: own.api,
            auto: shared.settings.auto_replace,
        }
        .encode();
        let (mut leader, mut said) = (None, String::new());
        let purpose = match shared.id == configured_id(shared.id) {
            true => "joining the cluster",
            false => "replacing a lost disk",
        };
        for turn in 0_usize.. {
            tokio::time::sleep(PAUSE).await;
            let status = shared.status();
            let members = &status.members;
            if members.voters.contains_key(&shared.id) && members.index <= status.applied {
                break;
            }
            let invited = shared.invitation.lock().clone();
            let others = invited.as_ref().map_or(&others, |it| &it.others);
            let Some(other) = others.get(turn % others.len().max(1)) else {
                break;
            };
            let at = NodeAddress {
                peer: leader.take().unwrap_or_else(|| other.clone()),
                api: String::new(),
            };
            let answer = shared
                .transport
                .call(
                    ANY_NODE,
                    &at,
                    ConnectionKind::Control,
                    request.clone(),
                    DEADLINE,
                )
                .await;
            let waits = match answer.as_deref().map(Reply::decode) {
                Ok(Ok(Reply::Replacing(Progress::Votes))) => break,
                Ok(Ok(Reply::Replacing(Progress::Taken(by)))) => return Err(by),
                Ok(Ok(Reply::Replacing(Progress::Waits(why)))) => {
                    leader = Some(at.peer);
                    why
                }
                Ok(Ok(Reply::Replacing(Progress::Elsewhere(there)))) => {
                    leader = there;
                    "looking for the leader".to_owned()
                }
                _ => "looking for the leader".to_owned(),
            };
            if waits != said {
                tracing::info!("{purpose}: {waits}");
                said = waits;
            }
        }
        tracing::info!(id = shared.id, "this node is now a voter");
        Ok(())
    }
}
