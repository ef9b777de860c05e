//! Explains why one execution is waiting.

use super::workers::{QueueWorkers, WorkerRequirements};
use super::{
    BLOCKERS_SHOWN, Explainer, failing, failing_until, first_failing, object_name, passing,
};
use crate::Api;
use crate::access::CallerPermissions;
use crate::reads::execution_rows;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantId};
use punctual_base::time::{Timestamp, duration};
use punctual_model::dependency::DependencyStatus;
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::lease::Lease;
use punctual_problems::workers::silent_since;
use punctual_state::grant_conditions::{GrantCondition, GrantSubject, first_blocking};
use punctual_state::memory::MemoryState;
use punctual_state::overlap;
use punctual_state::reader::StoredExecution;
use punctual_validate::problem::Error;
use punctual_wire as wire;

impl Explainer<'_> {
    /// All conditions that a waiting execution must meet to get its next lease.
    fn conditions_of(&self, execution: &Execution) -> Result<Vec<wire::ExplainedGate>, Fault> {
        let mut conditions = vec![self.due(execution), backoff(execution, self.now)];
        conditions.push(match execution.buffered {
            true => self.overlap_wait(execution)?,
            false => passing("overlap"),
        });
        conditions.push(after(execution));
        conditions.extend(self.sequence_condition(execution)?);
        if execution.is_host_run() {
            conditions.push(self.hosts_condition(execution)?);
            return Ok(conditions);
        }
        conditions.extend(self.check_conditions(GrantCondition::ALL, GrantSubject::of(execution)));
        conditions.extend(self.memory_condition(execution.tenant));
        if let Some(queue) = self.reader.queue_name(execution.queue) {
            let wanted = WorkerRequirements {
                tenant: execution.tenant,
                kind: &execution.template.kind,
                requires: &execution.template.requires,
            };
            let workers = QueueWorkers::of(self, queue);
            let condition = workers.job_condition(&wanted);
            conditions.push(
                self.reservation(execution)
                    .or_else(|| workers.suspect_condition(self, execution))
                    .filter(|_| condition.passed)
                    .unwrap_or(condition),
            );
        }
        Ok(conditions)
    }

    /// Explains that the execution is still reserved for workers with its preferred labels. Returns `None` if it is
    /// not.
    fn reservation(&self, execution: &Execution) -> Option<wire::ExplainedGate> {
        let prefers = execution.template.prefers.as_ref()?;
        let until = execution.line_at?.plus(prefers.wait);
        let detail = format!(
            "the execution is reserved until {} for a worker that has its preferred labels",
            until.shown()
        );
        (self.now < until).then(|| failing_until("worker", detail, until))
    }

    /// Returns a note if the same tenant has ready jobs of a higher priority in the execution's queue.
    fn priority_note(&self, execution: &Execution) -> Result<Option<String>, Fault> {
        let top = self
            .reader
            .top_priority(execution.queue, execution.tenant)?;
        let top =
            top.filter(|top| execution.line_at.is_some() && *top > execution.template.priority);
        let ageing = self
            .reader
            .queues
            .get(&execution.queue)
            .and_then(|row| row.spec.ageing);
        let how = match ageing {
            None => "is ready and always runs first, because the queue has no ageing to raise the priority of waiting executions".to_owned(),
            Some(span) => format!(
                "is also ready; this execution's priority rises by one for each {} that it waits",
                duration::format(span)
            ),
        };
        Ok(top.map(|top| format!("work of priority {top} {how}")))
    }

    fn due(&self, execution: &Execution) -> wire::ExplainedGate {
        if execution.cancel.is_some() && !execution.is_host_run() {
            return failing(
                "due",
                "it is being cancelled, and will not start".to_owned(),
            );
        }
        let next = execution.next_attempt_at.unwrap_or(execution.due_at);
        let is_early = execution.state == ExecutionState::Waiting && !execution.buffered;
        if !is_early || next <= self.now {
            return passing("due");
        }
        let detail = match execution.next_attempt_at {
            None => format!("it is due at {}", next.shown()),
            Some(_) => format!(
                "its worker released it with a delay until {}{}",
                next.shown(),
                self.release_reason(execution).unwrap_or_default()
            ),
        };
        failing_until("due", detail, next)
    }

    /// The worker's reason for its latest release, as the end of a sentence. It can contain the job's output.
    fn release_reason(&self, execution: &Execution) -> Option<String> {
        let last = execution
            .attempts
            .last()
            .filter(|_| self.rights.sees_payloads())?;
        let reason: String = serde_json::from_slice(&last.error).ok()?;
        Some(format!(": {reason:?}"))
    }

    /// Explains that the overlap policy makes an execution wait for earlier runs of its schedule.
    fn overlap_wait(&self, execution: &Execution) -> Result<wire::ExplainedGate, Fault> {
        let occurrence = execution.occurrence.as_ref();
        let schedule = match occurrence {
            Some(occurrence) => self
                .reader
                .schedule(execution.tenant, &occurrence.schedule)?,
            None => None,
        };
        let name = occurrence.map(|o| o.schedule.to_string());
        let name = name.unwrap_or_default();
        let mut blockers = Vec::new();
        let mut ahead = 0;
        if let Some((_, status)) = &schedule {
            let running = overlap::running(status).take(BLOCKERS_SHOWN);
            blockers.extend(running.map(ToString::to_string));
            let before = status.buffered.iter().take_while(|id| **id != execution.id);
            ahead = before.count();
        }
        let others = match ahead {
            0 => String::new(),
            1 => ", and one execution is ahead of this one".to_owned(),
            n => format!(", and {n} executions are ahead of this one"),
        };
        let detail = format!(
            "schedule {name} runs one at a time: {} must end first{others}",
            blockers.join(", ")
        );
        Ok(wire::ExplainedGate {
            since: Some(execution.created_at.into()),
            blockers,
            ..failing("overlap", detail)
        })
    }

    /// Adds to `condition` the running executions that use up its concurrency limit. Names only those of the same
    /// tenant that the caller can read.
    fn name_holders(&self, condition: &mut wire::ExplainedGate, subject: GrantSubject<'_>) {
        let is_one_of = |conditions: &[GrantCondition]| {
            conditions.iter().any(|one| condition.gate == one.as_str())
        };
        let of_key = is_one_of(GrantCondition::OF_SLOTS);
        let of_queue = is_one_of(&[GrantCondition::QueueLimit, GrantCondition::QueueThrottle]);
        let fills_it = |lease: &Lease| {
            Some(lease.tenant) == subject.tenant
                && (!of_key || lease.concurrency_key.as_deref() == subject.key)
                && (!of_queue || Some(lease.queue) == subject.queue)
                && self.rights.allows_work_in(&self.reader, lease.queue)
        };
        let used = condition.used.and_then(|used| usize::try_from(used).ok());
        let shown = used.unwrap_or_default().min(BLOCKERS_SHOWN);
        let holders = self.reader.leases.ordered(fills_it).take(shown);
        condition.blockers = holders.map(|lease| lease.execution.to_string()).collect();
        if let Some(detail) = condition
            .detail
            .as_mut()
            .filter(|_| !condition.blockers.is_empty())
        {
            detail.push_str(", by ");
            detail.push_str(&condition.blockers.join(", "));
        }
    }

    /// Describes an execution and its first unmet condition, for the `waiting` list of an explanation.
    pub(super) fn waiting(
        &self,
        tenant: &TenantId,
        found: &StoredExecution,
    ) -> Result<wire::WaitingWork, Fault> {
        let execution = found.execution();
        let waiting_for = match found {
            StoredExecution::Open(execution, None) => {
                first_failing(&self.conditions_of(execution)?)
            }
            _ => None,
        };
        Ok(wire::WaitingWork {
            tenant: tenant.to_string(),
            execution_id: Some(execution.id.to_string()),
            state: Some(found.state().as_str().to_owned()),
            kind: Some(execution.template.kind.to_string()),
            concurrency_key: execution.template.concurrency_key.clone(),
            requires: execution.template.requires.clone(),
            count: 1,
            at_least: false,
            since: Some(execution.state_since.into()),
            waiting_for,
        })
    }
}

/// Explains whether the executions that this one depends on (its field `after`) have ended as required.
fn after(execution: &Execution) -> wire::ExplainedGate {
    let Some(awaited) = &execution.awaited else {
        return passing("after");
    };
    let (ids, what): (Vec<_>, _) = match awaited.status() {
        DependencyStatus::Met => return passing("after"),
        DependencyStatus::Pending => (awaited.open.iter().collect(), "must end first"),
        DependencyStatus::Unmet => (
            awaited.blocker().into_iter().collect(),
            "did not end with the result that run_if requires",
        ),
    };
    let blockers: Vec<_> = ids
        .iter()
        .take(BLOCKERS_SHOWN)
        .map(ToString::to_string)
        .collect();
    let more = if ids.len() > blockers.len() {
        " and more"
    } else {
        ""
    };
    let run_if = awaited.after.run_if.as_str();
    let detail = format!("{}{more} {what} (run_if {run_if})", blockers.join(", "));
    wire::ExplainedGate {
        since: Some(execution.created_at.into()),
        blockers,
        ..failing("after", detail)
    }
}

fn backoff(execution: &Execution, now: Timestamp) -> wire::ExplainedGate {
    let next = execution.next_attempt_at.unwrap_or(execution.due_at);
    if execution.state != ExecutionState::BackingOff || next <= now {
        return passing("backoff");
    }
    let detail = format!(
        "attempt {} of {} did not succeed; the next one may begin at {}",
        execution.attempts.last().map_or(0, |last| last.attempt),
        execution.template.retry.max_attempts,
        next.shown()
    );
    wire::ExplainedGate {
        since: Some(execution.state_since.into()),
        ..failing_until("backoff", detail, next)
    }
}

/// Explains an execution's state. For a waiting execution, lists every condition that it must meet to run.
pub fn explain_execution(
    api: &Api,
    rights: &CallerPermissions,
    tenant: &TenantId,
    id: &ExecutionId,
) -> Result<wire::Explanation, Error> {
    let mut sight = Explainer::of(api, rights);
    let found = execution_rows(&sight.reader, tenant, id)?;
    let state = found.state().as_str();
    let since = Some(found.execution().state_since);
    let execution = match &found {
        StoredExecution::Final(done) => {
            let (ended, why) = (done.finished_at.shown(), done.reason.as_str());
            let unmet = after(&done.execution)
                .detail
                .filter(|_| done.execution.dependency_status() == DependencyStatus::Unmet);
            let unmet = unmet
                .map(|detail| format!(": {detail}"))
                .unwrap_or_default();
            let sentence = format!("it ended as {state} at {ended} ({why}){unmet}");
            return Ok(sight.finish(state, Some(done.finished_at), Vec::new(), &sentence));
        }
        StoredExecution::Open(_, Some(lease)) => {
            let (worker, since, attempt) = (&lease.worker, lease.granted_at.shown(), lease.attempt);
            let sentence = match silent_since(&sight.reader, lease, sight.now) {
                None => format!(
                    "worker {worker} has been running it since {since}, as attempt {attempt}"
                ),
                Some(at) => format!(
                    "worker {worker} started it at {since}, as attempt {attempt}, but has been silent since {}; check that its host is up",
                    at.shown()
                ),
            };
            return Ok(sight.finish(state, Some(lease.granted_at), Vec::new(), &sentence));
        }
        StoredExecution::Open(execution, None) => execution,
    };
    let mut conditions = sight.conditions_of(execution)?;
    for condition in conditions
        .iter_mut()
        .filter(|condition| condition.used.is_some())
    {
        sight.name_holders(condition, GrantSubject::of(execution));
    }
    let note = sight.priority_note(execution)?;
    sight.notes.extend(note);
    let turns = sight.fair_keys_note(execution.queue);
    let otherwise = match turns {
        Some(_) => "nothing blocks it: it waits for its turn among the concurrency keys",
        None => "nothing blocks it: the next worker gets it",
    };
    sight.notes.extend(turns);
    Ok(sight.finish(state, since, conditions, otherwise))
}

/// A short reason why an execution waits, for lists. Returns `None` if it is running or finished. Any node can compute
/// this, because it does not check which workers are connected.
pub fn brief(memory: &MemoryState, now: Timestamp, found: &StoredExecution) -> Option<String> {
    match found {
        StoredExecution::Open(execution, None) => Some(waiting_for(memory, now, execution)),
        _ => None,
    }
}

/// Says in a few words what an open execution without a lease waits for, such as "a worker". See
/// [`brief`].
pub fn waiting_for(memory: &MemoryState, now: Timestamp, execution: &Execution) -> String {
    if let Some(first) = execution.awaited.as_ref().and_then(|a| a.blocker()) {
        return format!("execution {first}");
    }
    if execution.waits_in_sequence() {
        return "its turn in its sequence".to_owned();
    }
    if execution.buffered {
        return "the execution before it".to_owned();
    }
    if execution.is_host_run() && execution.started_at.is_some() {
        return "its hosts".to_owned();
    }
    match execution.state {
        ExecutionState::Waiting => return "its time".to_owned(),
        ExecutionState::BackingOff => return "its next attempt".to_owned(),
        _ => {}
    }
    let subject = GrantSubject::of(execution);
    let Some((condition, _)) = first_blocking(GrantCondition::ALL, memory, now, subject, 0) else {
        return "a worker".to_owned();
    };
    let what = object_name(memory, condition, subject);
    match condition {
        GrantCondition::ClusterPause
        | GrantCondition::TenantPause
        | GrantCondition::QueuePause
        | GrantCondition::KindPause
        | GrantCondition::KeyPause => {
            format!("{what} (paused)")
        }
        GrantCondition::QueueAccess => format!("{what} (the tenant is not allowed to use it)"),
        GrantCondition::ClusterThrottle
        | GrantCondition::TenantThrottle
        | GrantCondition::QueueThrottle
        | GrantCondition::KindThrottle
        | GrantCondition::KeyThrottle => format!("{what} (throttle)"),
        GrantCondition::QueueKeyLimit
        | GrantCondition::KeyLimit
        | GrantCondition::QueueLimit
        | GrantCondition::TenantLimit => {
            format!("{what} (full)")
        }
        GrantCondition::QueueBreaker | GrantCondition::KindBreaker | GrantCondition::KeyBreaker => {
            format!("{what} (brake)")
        }
        GrantCondition::QueueRate
        | GrantCondition::TenantRate
        | GrantCondition::KeyRate
        | GrantCondition::QueueKeyRate => {
            format!("{what} (rate)")
        }
    }
}
