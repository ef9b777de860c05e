//! Collects the facts from which the crate `problems` derives its list, for the endpoints, metrics and alerts.

mod bulk;
mod deadlines;
mod endpoints;
mod rerun;
mod restore_record;
mod warnings;
mod watcher;

pub(crate) use deadlines::{deadline_metrics, deadlines_out};
pub(crate) use endpoints::routes;
pub(crate) use warnings::warnings;
pub use watcher::watch_problems;
pub(crate) use watcher::{problem_metrics, review_before_clock_moves};

use crate::backup_status::backup_status;
use crate::{cluster, operations};
use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::access::token_scope::sees_worker;
use punctual_api::problems::node_warnings::own_warnings;
use punctual_budget::Part;
use punctual_model::operation::{Operation, OperationState};
use punctual_problems::facts::{ClusterFacts, JobFacts, NodeFacts, PausedOperation, SystemFacts};
use punctual_problems::{ConnectedWorkers, Finder};
use punctual_validate::problem::Error;

pub(crate) fn finder<'a>(api: &'a Api, rights: &'a CallerPermissions) -> Finder<'a> {
    let budget = api.budget();
    let mut facts = JobFacts {
        workers: ConnectedWorkers::new(api.leader.recent_workers(), api.leader.now()),
        list_bytes: budget.pool(Part::Queues).size() / 8,
        ..JobFacts::default()
    };
    let tenants = Vec::from_iter(api.replica.memory().tenants.keys().copied());
    for tenant in tenants {
        for part in [Part::Leases, Part::Definitions, Part::Queues] {
            if budget.state.is_short(part, Some(tenant)) {
                facts.shortages.entry(tenant).or_default().push(part);
            }
        }
    }
    let seen = api.problems.observations.lock();
    facts.first_seen.clone_from(&seen.first_seen);
    facts.excused.clone_from(&seen.excused);
    facts.fully_indexed.clone_from(&seen.fully_indexed);
    drop(seen);
    Finder::new(&api.replica, rights, api.leader.now(), facts)
}

pub(crate) fn system_facts(api: &Api, rights: &CallerPermissions) -> Result<SystemFacts, Error> {
    Ok(SystemFacts {
        cluster: rights.is_unscoped().then(|| cluster_facts(api)),
        workers: Vec::from_iter(
            api.leader
                .recent_workers()
                .into_iter()
                .filter(|it| sees_worker(rights, it)),
        ),
        operations: paused_operations(api, rights),
        managed: punctual_control::concerns::concerns(api, rights)?,
    })
}

fn cluster_facts(api: &Api) -> ClusterFacts {
    let status = api.consensus.status();
    let is_damaged = |node| api.consensus.unfit(node).is_some_and(|it| it.is_damage());
    let mut nodes = vec![NodeFacts {
        id: status.id,
        warnings: own_warnings(api),
        is_damaged: is_damaged(status.id),
        ..NodeFacts::default()
    }];
    for member in cluster::members(api, &status)
        .into_iter()
        .filter(|it| it.node != status.id)
    {
        let fault = cluster::fault_of(api, &status, member.node);
        nodes.push(NodeFacts {
            id: member.node,
            is_learner: !member.voter,
            fault,
            is_damaged: is_damaged(member.node),
            missing_entries: status
                .last_log
                .unwrap_or(0)
                .saturating_sub(member.replicated_index.unwrap_or(0)),
            replicated_index: member.replicated_index,
            warnings: api.problems.nodes.of(member.node, fault.is_some()),
        });
    }
    let members = status.members.voters.iter().chain(&status.members.learners);
    let zones = api.compiler.zones(&api.replica.memory().calendar_data);
    let crontab_error = api.runner.lock().rejected_file.clone();
    ClusterFacts {
        oldest_due: api.leader.oldest_due(),
        is_clock_unconfirmed: !api.leader.clock().accepted,
        lacks_memory_for_definitions: api.budget().state.is_short(Part::Definitions, None),
        backup_error: backup_status(api).error,
        missing_backup: punctual_api::expected_backups::missing(api),
        compaction_backlog: api.budget().compaction_backlog(),
        crontab_error,
        active_zone_data: zones.release().to_owned(),
        bundled_zone_data: punctual_calendar::ZoneData::bundled().release().to_owned(),
        nodes,
        peer_addresses: members
            .map(|(node, address)| (*node, address.peer.clone()))
            .collect(),
    }
}

fn paused_operations(api: &Api, rights: &CallerPermissions) -> Vec<PausedOperation> {
    let memory = api.replica.memory();
    let paused = |row: &Operation| {
        let OperationState::Paused(pause) = &row.state else {
            return None;
        };
        let shown = operations::shown(&memory, rights, row)?;
        Some(PausedOperation {
            tenant: shown.tenant,
            id: row.id.to_string(),
            action: shown.action.as_str().to_owned(),
            items_left: shown.left,
            pause: pause.clone(),
        })
    };
    memory.operations.values().filter_map(paused).collect()
}
