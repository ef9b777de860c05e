//! Explains why a queue's ready executions are waiting, grouped by their requirements.

use std::collections::BTreeMap;

use super::workers::{QueueWorkers, WorkerRequirements};
use super::{Explainer, failing, first_failing, tenant_name};
use crate::Api;
use crate::access::CallerPermissions;
use crate::reads::queue_no;
use punctual_base::fault::Fault;
use punctual_base::ids::{Kind, QueueId, QueueNo, TenantNo};
use punctual_base::time::Timestamp;
use punctual_base::width;
use punctual_model::execution::Labels;
use punctual_model::queue::DeadLetterState;
use punctual_state::grant_conditions::{GrantCondition, GrantSubject};
use punctual_validate::problem::Error;
use punctual_wire::{self as wire, limits};

/// Explains whether a queue's jobs can run, and if not, why.
pub fn explain_queue(
    api: &Api,
    rights: &CallerPermissions,
    queue: &QueueId,
) -> Result<wire::Explanation, Error> {
    let sight = Explainer::of(api, rights);
    let no = queue_no(&sight.reader, queue)?;
    let subject = GrantSubject {
        queue: Some(no),
        ..GrantSubject::default()
    };
    let crew = QueueWorkers::of(&sight, queue);
    let mut conditions = sight.check_conditions(GrantCondition::OF_QUEUE, subject);
    conditions.push(match crew.has_running_job(&sight) {
        true => super::passing("worker"),
        false => crew.queue_condition(),
    });
    let pause = sight.reader.queues.get(&no);
    let pause = pause.and_then(|row| row.paused.as_ref());
    let (state, since) = match pause.filter(|pause| pause.is_active_at(sight.now)) {
        Some(pause) => ("paused", Some(pause.since)),
        None => ("active", None),
    };
    let waiting = QueueScan {
        sight: &sight,
        crew: &crew,
        queue: no,
    };
    let waiting = waiting.groups()?;
    let held = waiting.iter().find_map(|group| {
        let why = group.waiting_for.as_ref()?.detail.as_ref()?;
        let at_least = if group.at_least { "at least " } else { "" };
        Some(match group.count {
            1 => format!("{at_least}1 ready execution waits: {why}"),
            n => format!("{at_least}{n} ready executions wait: {why}"),
        })
    });
    let otherwise = held.unwrap_or_else(|| {
        let sentence = match waiting.is_empty() {
            true => "the queue has no ready executions",
            false => "nothing blocks the queue's ready executions",
        };
        sentence.to_owned()
    });
    let removed = sight
        .reader
        .queues
        .get(&no)
        .and_then(|row| row.dead_letters);
    let turns = sight.fair_keys_note(no);
    let mut explanation = sight.finish(state, since, conditions, &otherwise);
    explanation.waiting = waiting;
    explanation.notes.extend(turns);
    explanation.notes.extend(removed.and_then(removed_note));
    Ok(explanation)
}

/// Returns a note if the queue's dead letters were deleted automatically.
fn removed_note(state: DeadLetterState) -> Option<String> {
    let at = wire::Instant::from(state.last_removed_at?);
    let DeadLetterState {
        expired, dropped, ..
    } = state;
    Some(format!(
        "dead letters were deleted from this queue, last at {at}: {expired} expired at the end of their retention, and {dropped} exceeded its dead letter limit"
    ))
}

/// The properties that decide whether a job can run. Jobs with equal requirements wait for the same conditions.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct JobRequirements {
    tenant: TenantNo,
    kind: Kind,
    requires: Labels,
    key: Option<String>,
}

/// A summary of the waiting jobs that have the same requirements.
#[derive(Clone, Copy, Debug)]
struct WaitingJobGroup {
    since: Timestamp,
    count: u64,
    at_least: bool,
}

struct QueueScan<'a> {
    sight: &'a Explainer<'a>,
    crew: &'a QueueWorkers<'a>,
    queue: QueueNo,
}

impl QueueScan<'_> {
    /// Groups the ready jobs of the tenants that the caller can access by their requirements, largest group first.
    fn groups(&self) -> Result<Vec<wire::WaitingWork>, Fault> {
        let reader = &self.sight.reader;
        let by_tenant = reader.tenant_counts(self.queue);
        let reached = by_tenant.filter(|(tenant, counts)| {
            let name = tenant_name(reader, Some(*tenant));
            counts.ready + counts.parked > 0 && self.sight.rights.allows_tenant(&name)
        });
        let by_tenant: Vec<_> = reached.take(limits::EXPLAIN_TENANTS.longest()).collect();
        let share = limits::EXPLAIN_READY.longest() / by_tenant.len().max(1);
        let parked_share = limits::EXPLAIN_PARKED.longest() / by_tenant.len().max(1);
        let mut groups: BTreeMap<JobRequirements, WaitingJobGroup> = BTreeMap::new();
        let mut unseen = Vec::new();
        for (tenant, counts) in by_tenant {
            if counts.ready > 0 {
                self.ready(tenant, counts.ready, share, &mut groups)?;
            }
            if counts.parked > 0
                && !self.parked(tenant, counts.parked, parked_share, &mut groups)?
            {
                unseen.push(self.with_unknown_keys(tenant, counts.parked));
            }
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_key(|(_, group)| (std::cmp::Reverse(group.count), group.since));
        groups.truncate(limits::EXPLAIN_GROUPS.longest());
        let shown = groups
            .into_iter()
            .map(|(need, group)| self.shown(need, group));
        Ok(shown.chain(unseen).collect())
    }

    /// Adds a tenant's first `most` ready jobs to `groups`. `ready` is the tenant's total number of ready jobs in this
    /// queue.
    fn ready(
        &self,
        tenant: TenantNo,
        ready: u64,
        most: usize,
        groups: &mut BTreeMap<JobRequirements, WaitingJobGroup>,
    ) -> Result<(), Fault> {
        let head = self
            .sight
            .reader
            .head_of_ready_queue(self.queue, tenant, most)?;
        let at_least = ready > width::to_u64(head.len());
        for (at, value) in head {
            let need = JobRequirements {
                tenant,
                kind: value.kind,
                requires: value.requires,
                key: value.concurrency_key,
            };
            add(groups, need, at, at_least);
        }
        Ok(())
    }

    /// Adds to `groups` the tenant's jobs that wait for a concurrency key. `parked` is their number in this queue. Keys
    /// are shared between queues, so this returns `false` if the first `most` waiting jobs all belong to other queues.
    fn parked(
        &self,
        tenant: TenantNo,
        parked: u64,
        most: usize,
        groups: &mut BTreeMap<JobRequirements, WaitingJobGroup>,
    ) -> Result<bool, Fault> {
        let reader = &self.sight.reader;
        let keys = reader.keys.range((tenant, String::new())..);
        let keys = keys.take_while(|((owner, _), _)| *owner == tenant);
        let keys = keys.filter(|(_, state)| state.parked > 0);
        let keys: Vec<&String> = keys
            .map(|((_, key), _)| key)
            .take(limits::EXPLAIN_KEYS.longest())
            .collect();
        let share = most / keys.len().max(1);
        let mut found = Vec::new();
        for key in keys {
            let mut head = reader.head_of_parked(tenant, key, share)?;
            head.retain(|(_, execution)| execution.queue == self.queue);
            found.extend(head);
        }
        let at_least = parked > width::to_u64(found.len());
        let is_found = !found.is_empty();
        for (at, execution) in found {
            let need = JobRequirements {
                tenant,
                kind: execution.template.kind,
                requires: execution.template.requires,
                key: execution.template.concurrency_key,
            };
            add(groups, need, at, at_least);
        }
        Ok(is_found)
    }

    /// Describes `count` jobs that wait for concurrency keys, without naming the keys. Used when the scan hit its limit
    /// on other queues' jobs before it reached these.
    fn with_unknown_keys(&self, tenant: TenantNo, count: u64) -> wire::WaitingWork {
        let detail = "these executions wait for concurrency keys that have no free slot; other queues use the same keys";
        wire::WaitingWork {
            tenant: tenant_name(&self.sight.reader, Some(tenant)),
            count,
            waiting_for: Some(failing(
                GrantCondition::KeyLimit.as_str(),
                detail.to_owned(),
            )),
            ..wire::WaitingWork::default()
        }
    }

    fn shown(&self, need: JobRequirements, group: WaitingJobGroup) -> wire::WaitingWork {
        let subject = GrantSubject {
            tenant: Some(need.tenant),
            queue: Some(self.queue),
            kind: Some(&need.kind),
            key: need.key.as_deref(),
        };
        let wanted = WorkerRequirements {
            tenant: need.tenant,
            kind: &need.kind,
            requires: &need.requires,
        };
        let mut conditions = self.sight.check_conditions(GrantCondition::ALL, subject);
        conditions.extend(self.sight.memory_condition(need.tenant));
        conditions.push(self.crew.job_condition(&wanted));
        wire::WaitingWork {
            tenant: tenant_name(&self.sight.reader, Some(need.tenant)),
            execution_id: None,
            state: None,
            kind: Some(need.kind.to_string()),
            concurrency_key: need.key,
            requires: need.requires,
            count: group.count,
            at_least: group.at_least,
            since: Some(group.since.into()),
            waiting_for: first_failing(&conditions),
        }
    }
}

fn add(
    groups: &mut BTreeMap<JobRequirements, WaitingJobGroup>,
    need: JobRequirements,
    at: Timestamp,
    at_least: bool,
) {
    let group = groups.entry(need).or_insert(WaitingJobGroup {
        since: at,
        count: 0,
        at_least,
    });
    group.since = group.since.min(at);
    group.count += 1;
    group.at_least |= at_least;
}
