//! Decides, on the leader, whether a damaged node may repair itself.
//!
//! Invariant: the response is [`Permission::Granted`] only once a majority of the voters, not counting the damaged
//! node, have stored a log entry that was written after the request arrived.

use std::time::Duration;

use super::{Permission, RepairRequest};
use crate::fitness::{self, Reports, Unfit};
use crate::node::SharedRaftState;
use crate::replace::with_same_node_id;
use crate::runtime::NodeRuntime;
use crate::step_down::is_majority;
use crate::{ConsensusStatus, configured_id};
use punctual_base::canary::planted;
use punctual_model::repair::PermitRepair;

/// Timeout for committing the log entry that permits a repair. It is shorter than the deadline of the damaged node's
/// request.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
const NO_MAJORITY: &str = "the other voters are no majority without it";

fn wait(why: &str) -> Permission {
    Permission::Wait(why.to_owned())
}

/// Handles [`crate::message::Request::Repair`].
pub(crate) async fn respond<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    from: u64,
    request: RepairRequest,
) -> Permission {
    let (status, node) = (shared.status(), request.node);
    if !status.is_leader() {
        return Permission::Elsewhere(status.leader_address().map(|at| at.peer.clone()));
    }
    let reports = fitness::ask_voters(shared).await;
    if let Some(obstacle) = obstacle(shared, &status, (from, request), &reports) {
        return obstacle;
    }
    let Some(write) = shared.permit_writer.get() else {
        return wait("the leader is starting");
    };
    let is_away = |id: &u64| {
        let report = reports.get(id);
        *id != shared.id && report.is_none_or(|it| it.is_some_and(Unfit::is_damage))
    };
    let permit = PermitRepair {
        name: configured_id(node),
        node,
        away: Vec::from_iter(status.members.voters.keys().copied().filter(is_away)),
    };
    if request.is_trial || planted("repair_without_majority") {
        return write(permit, true).await;
    }
    let committing = async {
        // Record the log's last index. The damaged node stopped taking part in Raft before it asked for the repair, so
        // it has acknowledged no entry after that index.
        let Ok(log) = shared.log.status() else {
            return wait("the leader is stopping");
        };
        let end = log.last.map(|it| it.index);
        match write(permit, false).await {
            Permission::Granted => confirm(shared, &status, node, end).await,
            other => other,
        }
    };
    let committed = tokio::time::timeout(COMMIT_TIMEOUT, committing).await;
    committed.unwrap_or_else(|_| wait(NO_MAJORITY))
}

fn obstacle<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    status: &ConsensusStatus,
    (from, request): (u64, RepairRequest),
    reports: &Reports,
) -> Option<Permission> {
    let refused = |why: &str| Some(Permission::Refused(why.to_owned()));
    let (members, node) = (&status.members, request.node);
    // A learner may repair itself only if it is the replacement for a voter. Any other learner would not be added to
    // the cluster again after its repair.
    let is_replacement = members.learners.contains_key(&node)
        && with_same_node_id(&members.voters, node).next().is_some();
    // Do not count a voter that is still catching up towards the majority. It cannot help to commit the permit, and
    // writes would stall until it has caught up.
    let replicated = shared.status().replicated;
    let works = |id: u64| {
        let can_write =
            |it: &Option<Unfit>| !matches!(it, Some(Unfit::DiskStalled | Unfit::NoSpace));
        let keeps_up = replicated.get(&id).copied().flatten() >= status.committed;
        id == shared.id || (id != node && keeps_up && reports.get(&id).is_some_and(can_write))
    };
    if !shared.settings.auto_replace {
        refused("auto_replace is off on the leader")
    } else if members.joint || members.index > status.committed {
        Some(wait("a membership change is in progress"))
    } else if configured_id(from) != configured_id(node)
        || !(members.voters.contains_key(&node) || is_replacement)
    {
        refused("its data directory does not belong to a voter")
    } else if !request.is_running && (node == shared.id || reports.contains_key(&node)) {
        refused("another running node has its id")
    } else if node == shared.id || shared.gate.fitness.own().is_some_and(Unfit::is_damage) {
        Some(wait("the leader is damaged"))
    } else if !is_majority(shared, works) && !planted("repair_without_majority") {
        Some(wait(NO_MAJORITY))
    } else {
        None
    }
}

/// Waits until a majority of the voters, not counting the damaged `node`, have log entries after index `end`.
/// Committing the repair's permit is not proof enough: `node` may have been part of that commit's majority, for example
/// if a second process runs under its id.
async fn confirm<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    before: &ConsensusStatus,
    node: u64,
    end: Option<u64>,
) -> Permission {
    loop {
        let now = shared.status();
        if !now.is_leader() || now.term != before.term || now.members != before.members {
            return wait("the leader or the members have changed");
        }
        let has_entry = |id: u64| match id == shared.id {
            true => shared.log.durable().last > end,
            false => id != node && now.replicated.get(&id).copied().flatten() > end,
        };
        if is_majority(shared, has_entry) {
            tracing::warn!(node, "permitted a damaged node to repair itself");
            return Permission::Granted;
        }
        tokio::time::sleep(shared.settings.heartbeat_deadline()).await;
    }
}
