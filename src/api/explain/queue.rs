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
use punctual_state::grant_conditions::{GrantCondition, GrantSubject, first_blocking};
use punctual_validate::problem::Error;
use punctual_wire::{self as wire, limits};

/// The queue's settings that apply to every key. Each is one cause, however many keys it blocks.
const LIMITS_PER_KEY: [(GrantCondition, &str); 2] = [
    (
        GrantCondition::QueueKeyRate,
        "the queue's rate_per_key limits their keys",
    ),
    (
        GrantCondition::QueueKeyLimit,
        "the queue's max_leased_per_key limits their keys",
    ),
];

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
    let scan = QueueScan {
        sight: &sight,
        crew: &crew,
        queue: no,
    };
    let (mut groups, unseen) = scan.groups()?;
    let totals = LIMITS_PER_KEY.map(|(condition, why)| scan.total(&groups, condition, why));
    let most = limits::EXPLAIN_GROUPS.longest();
    let cut = (groups.len() > most)
        .then(|| format!("only the {most} largest groups of ready executions are listed"));
    groups.truncate(most);
    let examined = limits::EXPLAIN_TENANTS.longest();
    let unexamined = scan.tenants().nth(examined).map(|_| {
        format!("only the executions of {examined} tenants were examined; `queue stats` lists the others")
    });
    let shown = groups
        .into_iter()
        .map(|(need, group)| scan.shown(need, group));
    let waiting: Vec<_> = shown.chain(unseen).collect();
    let largest = waiting.iter().find_map(|group| {
        Some(WaitCause {
            why: group.waiting_for.as_ref()?.detail.as_ref()?,
            count: group.count,
            at_least: group.at_least,
        })
    });
    // A single group is last, so that its more detailed cause wins a tie.
    let causes = totals.into_iter().flatten().chain(largest);
    let held = causes.max_by_key(|it| it.count).map(WaitCause::sentence);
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
    explanation.notes.extend(cut);
    explanation.notes.extend(unexamined);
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

impl JobRequirements {
    fn subject(&self, queue: QueueNo) -> GrantSubject<'_> {
        GrantSubject {
            tenant: Some(self.tenant),
            queue: Some(queue),
            kind: Some(&self.kind),
            key: self.key.as_deref(),
        }
    }
}

/// A summary of the waiting jobs that have the same requirements.
#[derive(Clone, Copy, Debug)]
struct WaitingJobGroup {
    since: Timestamp,
    count: u64,
    at_least: bool,
}

type GroupedJobs = (JobRequirements, WaitingJobGroup);

/// A reason for waiting, and the number of jobs that it blocks.
struct WaitCause<'a> {
    why: &'a str,
    count: u64,
    at_least: bool,
}

impl WaitCause<'_> {
    fn sentence(self) -> String {
        let (at_least, why) = (if self.at_least { "at least " } else { "" }, self.why);
        match self.count {
            1 => format!("{at_least}1 ready execution waits: {why}"),
            n => format!("{at_least}{n} ready executions wait: {why}"),
        }
    }
}

struct QueueScan<'a> {
    sight: &'a Explainer<'a>,
    crew: &'a QueueWorkers<'a>,
    queue: QueueNo,
}

impl QueueScan<'_> {
    /// Returns `(tenant, ready jobs, parked jobs)` for each tenant that has jobs waiting in this queue and that the
    /// caller can access. Parked jobs wait for a free slot of a concurrency key.
    fn tenants(&self) -> impl Iterator<Item = (TenantNo, u64, u64)> {
        let reader = &self.sight.reader;
        let by_tenant = reader.tenant_counts(self.queue);
        let reached = by_tenant.filter(move |(tenant, counts)| {
            let name = tenant_name(reader, Some(*tenant));
            counts.ready + counts.parked > 0 && self.sight.rights.allows_tenant(&name)
        });
        reached.map(|(tenant, counts)| (tenant, counts.ready, counts.parked))
    }

    /// Describes the queue's waiting jobs, for the tenants that the caller can access. The first list groups the jobs
    /// by what they need in order to start, largest group first. Only a limited number of jobs is scanned, so a
    /// tenant's jobs that wait for a concurrency key may remain ungrouped. The second list has one summary for each
    /// such tenant.
    fn groups(&self) -> Result<(Vec<GroupedJobs>, Vec<wire::WaitingWork>), Fault> {
        let by_tenant = Vec::from_iter(self.tenants().take(limits::EXPLAIN_TENANTS.longest()));
        let share = limits::EXPLAIN_READY.longest() / by_tenant.len().max(1);
        let parked_share = limits::EXPLAIN_PARKED.longest() / by_tenant.len().max(1);
        let mut groups: BTreeMap<JobRequirements, WaitingJobGroup> = BTreeMap::new();
        let mut unseen = Vec::new();
        for (tenant, ready, parked) in by_tenant {
            if ready > 0 {
                self.ready(tenant, ready, share, &mut groups)?;
            }
            if parked > 0 && !self.parked(tenant, parked, parked_share, &mut groups)? {
                unseen.push(self.with_unknown_keys(tenant, parked));
            }
        }
        let mut groups: Vec<_> = groups.into_iter().collect();
        groups.sort_by_key(|(_, group)| (std::cmp::Reverse(group.count), group.since));
        Ok((groups, unseen))
    }

    /// Adds up the groups that wait for `condition`, if there are any.
    fn total<'w>(
        &self,
        groups: &[GroupedJobs],
        condition: GrantCondition,
        why: &'w str,
    ) -> Option<WaitCause<'w>> {
        let (reader, now) = (&self.sight.reader, self.sight.now);
        let mut total = WaitCause {
            why,
            count: 0,
            at_least: false,
        };
        for (need, group) in groups {
            let first = first_blocking(
                GrantCondition::ALL,
                reader,
                now,
                need.subject(self.queue),
                0,
            );
            if first.is_some_and(|(blocking, _)| blocking == condition) {
                total.count += group.count;
                total.at_least |= group.at_least;
            }
        }
        (total.count > 0).then_some(total)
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
        let subject = need.subject(self.queue);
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
