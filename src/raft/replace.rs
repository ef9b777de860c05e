//! A node with an empty disk takes the place of the voter whose name it has.
//!
//! Purpose: it has forgotten that voter's votes, so to Raft it is another node, with an id that it draws. The id ends in the name.
//! Callers: `node` starts [`RaftNode::take_place`]; [`super::server`] answers it with [`step`]; a promotion may be an [`exchange`].
//! Invariants:
//! 1. The leader keeps nothing between two requests: each looks at the members and does the next step. So any leader goes on.
//! 2. Old and new voter are exchanged in one change, when the new one has caught up, and never while the old one answers.

use std::collections::BTreeMap;
use std::time::Duration;

use openraft::ChangeMembers;
use serde::{Deserialize, Serialize};

use super::consensus::{add_learner, check_majority, remove};
use super::message::{Reply, Request};
use super::node::{RaftNode, Shared};
use super::runtime::NodeRuntime;
use super::transport::Lane;
use super::{ConsensusStatus, MembershipError, NodeAddress, clocks};
use punctual_base::canary::planted;
use punctual_base::time::Millis;

/// As the node of a call: whichever listens at the address. A newcomer knows no ids.
pub const ANYBODY: u64 = 0;
/// Above every `node_id`.
const NAMES: u64 = 10_000_000;
/// A voter that was heard more lately may only be starting again.
const SILENT: Millis = Millis::secs(3);
/// Between two requests of a newcomer, and how long one may take.
const PAUSE: Duration = Duration::from_millis(500);
const DEADLINE: Duration = Duration::from_secs(5);

/// The `node_id` that the node `id` was configured with.
#[must_use]
pub const fn name_of(id: u64) -> u64 {
    id % NAMES
}

/// An id for a new holder of `name`, below 2^53.
#[must_use]
pub const fn drawn_id(name: u64, draw: u64) -> u64 {
    (1 + draw % ((1 << 53) / NAMES - 1)) * NAMES + name
}

/// How far a newcomer is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Progress {
    /// The leader's peer address, if it is known.
    Elsewhere(Option<String>),
    /// For what, in words.
    Waits(String),
    /// This holder of the name answers.
    Taken(u64),
    Votes,
}

/// Those of `nodes` that have the name of `id` and another id.
pub(super) fn namesakes(
    nodes: &BTreeMap<u64, NodeAddress>,
    id: u64,
) -> impl Iterator<Item = (&u64, &NodeAddress)> {
    nodes
        .iter()
        .filter(move |(other, _)| **other != id && name_of(**other) == name_of(id))
}

pub(super) async fn answers<R: NodeRuntime>(
    shared: &Shared<R>,
    id: u64,
    address: &NodeAddress,
) -> bool {
    id == shared.id || clocks::ask(shared, id, address).await.is_some()
}

/// Whether node `id` responded within the last few seconds.
pub(super) fn is_heard<R: NodeRuntime>(shared: &Shared<R>, id: u64) -> bool {
    let now = shared.rt.clock().monotonic();
    let clocks = shared.clocks.all();
    clocks
        .iter()
        .any(|said| said.node == id && said.age(now) < SILENT)
}

/// Answers newcomer `id`. `auto`: its own `auto_replace`.
pub(super) async fn step<R: NodeRuntime>(
    shared: &Shared<R>,
    id: u64,
    address: NodeAddress,
    auto: bool,
) -> Result<Progress, MembershipError> {
    let (status, name) = (shared.status(), name_of(id));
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
    let Some((&old, at)) = namesakes(&members.voters, id).next() else {
        if shared.settings.auto_join {
            return super::join::step(shared, id, address).await;
        }
        let NodeAddress { peer, api } = address;
        return Ok(Progress::Waits(format!(
            "no voter has node_id {name}; to add this node: punctual cluster add-member --node {id} --peer {peer} --api {api}"
        )));
    };
    if id == name {
        // This id may have voted before. The node draws a new one when a member recognises its name.
        return Ok(Progress::Waits(format!(
            "the replacement is waiting: the new node must first get an internal id that differs from that of the old node {old} (node_id {name})"
        )));
    }
    if answers(shared, old, at).await && !planted("living_name_taken") {
        // A learner that stops would keep the feature level from rising.
        remove(shared, id).await?;
        return Ok(Progress::Taken(old));
    }
    if let Some((&other, at)) = namesakes(&members.learners, id).next() {
        if answers(shared, other, at).await {
            return Ok(Progress::Taken(other));
        }
        remove(shared, other).await?;
    }
    let waits = if is_heard(shared, old) {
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
    shared: &Shared<R>,
    old: u64,
    new: u64,
) -> Result<(), MembershipError> {
    let before = shared.status();
    let mut voters = before.members.voters.clone();
    let (Some(lost), Some(address)) = (voters.remove(&old), before.members.learners.get(&new))
    else {
        return Err(MembershipError::InProgress);
    };
    if answers(shared, old, &lost).await {
        return Err(MembershipError::Refused(format!(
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

/// Gives learner `id` a moment to receive what was committed `before`: under load it never has the very last entry.
pub(super) async fn wait_until_caught_up<R: NodeRuntime>(
    shared: &Shared<R>,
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
    /// Asks the nodes at the peer addresses `others`, in turn, until this node votes.
    ///
    /// # Errors
    /// The id of a living node that has its name.
    pub async fn take_place(&self, own: NodeAddress, others: Vec<String>) -> Result<(), u64> {
        let shared = &self.shared;
        let request = Request::Replace {
            peer: own.peer,
            api: own.api,
            auto: shared.settings.auto_replace,
        }
        .encode();
        let (mut leader, mut said) = (None, String::new());
        let purpose = match shared.id == name_of(shared.id) {
            true => "joining the cluster",
            false => "replacing a lost disk",
        };
        for other in others.iter().cycle() {
            tokio::time::sleep(PAUSE).await;
            let status = shared.status();
            let members = &status.members;
            if members.voters.contains_key(&shared.id) && members.index <= status.applied {
                break;
            }
            let at = NodeAddress {
                peer: leader.take().unwrap_or_else(|| other.clone()),
                api: String::new(),
            };
            let answer = shared
                .transport
                .call(ANYBODY, &at, Lane::Control, request.clone(), DEADLINE)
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
