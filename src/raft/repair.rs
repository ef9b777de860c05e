//! Decides what a damaged node does: stay to vote, stop, or repair itself. `docs/internals/cluster.md` says why it is safe.
//!
//! The caller (the `node` crate or the simulation) owns the data directory and the process. It must handle these
//! events:
//!
//! | Event | Entry points |
//! |---|---|
//! | Any start | [`crate::RaftNode::await_remedy`], in a task. It waits until there is damage. |
//! | A read of the state fails | [`crate::RaftNode::note_failed_read`] |
//! | A fault stops the node, or its start | [`crate::damage::diagnose`], and then one of the next rows |
//! | The state is damaged | [`RecoveryFiles::note_damage`], and start Raft with a [`crate::StandIn`] |
//! | Another part is damaged, or there is no stand-in | [`Absentee::await_remedy`], without Raft |
//! | [`Remedy::Repair`] | Stop Raft, set the data aside, and call [`crate::RaftNode::join_as_voter`] under a [`crate::replacement_id`] |
//!
//! A node needs a permit from the leader to repair itself. It first sends a trial request, which the leader checks
//! without committing anything. If the trial passes, the node stops voting and acknowledging entries, and asks for the
//! real permit, which [`permit`] commits to the log. If the node gets no permit, it takes part in Raft again.
//!
//! Invariant: a node that gets [`Remedy::Repair`] has not taken part in Raft since before its permit was proposed.
//!
//! [`RecoveryFiles::note_damage`]: punctual_store::log::recovery_files::RecoveryFiles::note_damage

pub(super) mod permit;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use serde::{Deserialize, Serialize};

use super::damage::advice;
use super::fitness::{self, Unfit};
use super::message::{Reply, Request};
use super::node::RaftNode;
use super::runtime::NodeRuntime;
use super::settings::RaftSettings;
use super::step_down::SendGate;
use super::transport::{ConnectionKind, PeerTransport};
use super::types::{MemberSet, decode_members};
use super::{ANY_NODE, NodeAddress, configured_id};
use punctual_base::canary::planted;
use punctual_model::repair::PermitRepair;
use punctual_store::log::recovery_files::{Damage, DamagedPart, SavedMembers};

/// Interval between a damaged node's requests.
const PAUSE: Duration = Duration::from_secs(1);
const DEADLINE: Duration = Duration::from_secs(5);
const POLL_DEADLINE: Duration = Duration::from_secs(1);

/// The leader's response to a node that asks to repair itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Permission {
    Granted,
    /// The responder is not the leader. Holds the leader's peer address, if known.
    Elsewhere(Option<String>),
    /// The repair is not possible yet, for the given reason, which should go away by itself.
    Wait(String),
    /// The repair is not possible, for the given reason, until an operator intervenes.
    Refused(String),
    /// The node has repaired itself recently.
    TooSoon,
}

/// A callback that checks against the replicated state whether a node may repair itself, and commits the permission to
/// the log. If the second argument is `true`, it only checks.
pub type PermitWriter =
    Arc<dyn Fn(PermitRepair, bool) -> BoxFuture<'static, Permission> + Send + Sync>;

/// A callback that says why this node cannot repair itself, for reasons that Raft does not know,
/// such as a lack of disk space.
pub type Obstacle<'a> = &'a (dyn Fn() -> Option<String> + Send + Sync);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RepairRequest {
    /// The Raft id that the damaged node wants to give up. Normally the node also sends the request under this id. If
    /// its identity file is damaged, it sends the request under a new id instead.
    node: u64,
    /// Whether the sender runs Raft, and so answers polls.
    is_running: bool,
    is_trial: bool,
}

/// What a damaged node must do now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Remedy {
    /// Set the data aside, and rejoin under a new Raft id.
    Repair,
    /// Stop with this error, which has the steps for the operator.
    Stop(String),
}

/// A damaged node's view of its cluster.
struct Applicant<'a> {
    id: u64,
    transport: &'a dyn PeerTransport,
    members: MemberSet,
    /// Lets the node stop taking part in Raft before its repair. `None` if the node does not run
    /// Raft.
    gate: Option<&'a SendGate>,
}

impl Applicant<'_> {
    fn other_voters(&self) -> BTreeMap<u64, NodeAddress> {
        let others = self.members.voter_ids().filter(|id| *id != self.id);
        others
            .filter_map(|id| Some((id, self.members.get_node(&id)?.clone())))
            .collect()
    }

    /// Whether the other voters that respond with undamaged data are a majority.
    async fn is_dispensable(&self) -> bool {
        let others = self.other_voters();
        let polls = others.iter().map(|(id, address)| async move {
            let (kind, request) = (ConnectionKind::Control, Request::Clock.encode());
            let call = self
                .transport
                .call(*id, address, kind, request, POLL_DEADLINE);
            // Count only voters that have a stored Raft vote, which shows that they still have their data. A node that
            // has lost its disk also responds under its old voter id, until it learns that it must rejoin.
            let reply = Reply::decode(&call.await.ok()?);
            matches!(reply, Ok(Reply::Clock { own, .. }) if own.vote.is_some()).then_some(*id)
        });
        let with_data: BTreeSet<u64> = join_all(polls).await.into_iter().flatten().collect();
        let reports = fitness::exchange(self.transport, Some(Unfit::Damaged), &others).await;
        let is_intact = |id: &&u64| {
            let report = reports.get(*id);
            with_data.contains(*id) && report.is_some_and(|it| !it.is_some_and(Unfit::is_damage))
        };
        let sets = self.members.get_joint_config();
        let is_majority =
            |set: &BTreeSet<u64>| set.iter().filter(is_intact).count() * 2 > set.len();
        !sets.is_empty() && sets.iter().all(is_majority)
    }

    async fn call(&self, peer: &str, is_trial: bool) -> Option<Permission> {
        let request = Request::Repair(RepairRequest {
            node: self.id,
            is_running: self.gate.is_some(),
            is_trial,
        });
        let at = NodeAddress {
            peer: peer.to_owned(),
            api: String::new(),
        };
        let kind = ConnectionKind::Control;
        let call = self
            .transport
            .call(ANY_NODE, &at, kind, request.encode(), DEADLINE);
        match Reply::decode(&call.await.ok()?).ok()? {
            Reply::Repair(permission) => Some(permission),
            _ => Some(Permission::Refused(
                "another node runs a release without automatic repairs".to_owned(),
            )),
        }
    }

    async fn ask(&self, settings: &RaftSettings, obstacle: Obstacle<'_>) -> Permission {
        let own_reason = match (settings.auto_repair, settings.auto_replace) {
            (false, _) => Some("auto_repair is off".to_owned()),
            (true, false) => Some("auto_replace is off".to_owned()),
            (true, true) => obstacle(),
        };
        if let Some(why) = own_reason {
            return Permission::Refused(why);
        }
        for NodeAddress { mut peer, .. } in self.other_voters().into_values() {
            let mut trial = self.call(&peer, true).await;
            if let Some(Permission::Elsewhere(Some(leader))) = trial {
                peer = leader;
                trial = self.call(&peer, true).await;
            }
            match trial {
                None | Some(Permission::Elsewhere(_)) => {}
                Some(Permission::Granted) => return self.withdraw_and_ask(&peer).await,
                Some(other) => return other,
            }
        }
        Permission::Wait("no other node is the leader".to_owned())
    }

    async fn withdraw_and_ask(&self, leader: &str) -> Permission {
        self.gate.inspect(|it| it.set_withdrawn(true));
        let permission = self.call(leader, false).await;
        if permission != Some(Permission::Granted) {
            self.gate.inspect(|it| it.set_withdrawn(false));
        }
        permission.unwrap_or(Permission::Elsewhere(None))
    }

    /// Asks the leader once for permission to repair, and returns whether the node must repair itself or stop. If it
    /// should keep running instead, returns `Err` with the message to log. `can_serve` means that the node still works
    /// despite the damage. Such a node stops after a rejection only if the reason is that it has repaired itself
    /// recently.
    async fn decide(
        &self,
        damage: &Damage,
        (settings, obstacle): (&RaftSettings, Obstacle<'_>),
        can_serve: bool,
    ) -> Result<Remedy, String> {
        if damage.part == DamagedPart::Unproven {
            return Ok(Remedy::Stop(advice(damage, self.is_dispensable().await)));
        }
        let (why, is_final) = match self.ask(settings, obstacle).await {
            Permission::Granted => {
                tracing::error!("this node has found damage: {}", damage.render());
                return Ok(Remedy::Repair);
            }
            _ if planted("repair_without_permission") && settings.auto_repair => {
                return Ok(Remedy::Repair);
            }
            Permission::Elsewhere(_) => ("the leader did not respond".to_owned(), false),
            Permission::Wait(why) => (why, false),
            Permission::Refused(why) => (why, !can_serve),
            Permission::TooSoon => {
                let why =
                    "it has already done so in the last three days, so its disk may be failing";
                (why.to_owned(), true)
            }
        };
        let is_dispensable = self.is_dispensable().await;
        let text = format!(
            "{}. It cannot repair itself now, because {why}",
            advice(damage, is_dispensable)
        );
        // After a final rejection, stop only if the other voters are a majority without this node, or if it runs no
        // Raft and so cannot vote anyway. Otherwise keep running, because the cluster needs its vote.
        match is_final && (is_dispensable || self.gate.is_none()) {
            true => Ok(Remedy::Stop(text)),
            false => Err(text),
        }
    }
}

impl<R: NodeRuntime> RaftNode<R> {
    /// Waits until this node finds damaged data, and then until it knows whether to repair itself or stop. The node
    /// keeps voting while it waits. After [`Remedy::Repair`] is returned, it no longer takes part in Raft.
    pub async fn await_remedy(&self, obstacle: Obstacle<'_>) -> Remedy {
        let (shared, mut logged) = (&self.shared, String::new());
        let record = &shared.gate.damage;
        loop {
            let Some(damage) = record.files.damage() else {
                record.found.notified().await;
                continue;
            };
            let applicant = Applicant {
                id: shared.id,
                transport: shared.transport.as_ref(),
                members: shared.metrics().membership_config.membership().clone(),
                gate: Some(&shared.gate),
            };
            // Wait until the members are known, which is a moment after Raft starts.
            if applicant.other_voters().is_empty() {
                tokio::time::sleep(PAUSE / 4).await;
                continue;
            }
            let can_serve = shared.machine.has_state() && !record.was_met();
            let rules = (&shared.settings, obstacle);
            match applicant.decide(&damage, rules, can_serve).await {
                Ok(remedy) => return remedy,
                Err(text) if text == logged => {}
                Err(text) => {
                    tracing::error!("this node is damaged, and stays up to vote: {text}");
                    logged = text;
                }
            }
            let _or_another_read = tokio::time::timeout(PAUSE, record.found.notified()).await;
        }
    }
}

/// A damaged node that must not or cannot run Raft.
pub struct Absentee<'a> {
    pub damage: &'a Damage,
    pub saved: &'a SavedMembers,
    /// The transport to the other nodes. If this node's identity is damaged, the transport uses a new
    /// [`crate::replacement_id`] and the saved cluster id.
    pub transport: &'a dyn PeerTransport,
    pub settings: &'a RaftSettings,
}

impl Absentee<'_> {
    /// Waits until this node may repair itself or should stop.
    pub async fn await_remedy(&self, obstacle: Obstacle<'_>) -> Remedy {
        let applicant = Applicant {
            id: self.saved.node,
            transport: self.transport,
            members: decode_members(self.saved.membership.1.clone()).unwrap_or_default(),
            gate: None,
        };
        if applicant.other_voters().is_empty() {
            return Remedy::Stop(advice(self.damage, false));
        }
        let mut logged = String::new();
        loop {
            let rules = (self.settings, obstacle);
            match applicant.decide(self.damage, rules, false).await {
                Ok(remedy) => return remedy,
                Err(text) if text == logged => {}
                Err(text) => {
                    let name = configured_id(applicant.id);
                    tracing::error!("node {name} is damaged, and waits without voting: {text}");
                    logged = text;
                }
            }
            tokio::time::sleep(PAUSE).await;
        }
    }
}
