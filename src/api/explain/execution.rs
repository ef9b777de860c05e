//! Explains why one execution is waiting.

use super::workers::{Crew, Wanted};
use super::{BLOCKERS_SHOWN, Sight, first_shut, named, open, shut, shut_until};
use crate::Api;
use crate::access::Rights;
use crate::reads::execution_rows;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantId};
use punctual_base::time::{Timestamp, duration};
use punctual_model::after::Verdict;
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::lease::Lease;
use punctual_state::gates::{Gate, Subject, first};
use punctual_state::overlap;
use punctual_state::reader::Found;
use punctual_state::resident::Resident;
use punctual_validate::problem::Error;
use punctual_wire as wire;

impl Sight<'_> {
    /// All conditions that a waiting execution must meet to get its next lease.
    fn gates_of(&self, execution: &Execution) -> Result<Vec<wire::ExplainedGate>, Fault> {
        let mut gates = vec![self.due(execution), backoff(execution, self.now)];
        gates.push(match execution.buffered {
            true => self.behind(execution)?,
            false => open("overlap"),
        });
        gates.push(after(execution));
        if execution.is_host_run() {
            gates.push(self.hosts_gate(execution)?);
            return Ok(gates);
        }
        gates.extend(self.looked_at(Gate::ALL, Subject::of(execution)));
        if let Some(queue) = self.reader.queue_name(execution.queue) {
            let wanted = Wanted {
                tenant: execution.tenant,
                kind: &execution.template.kind,
                requires: &execution.template.requires,
            };
            let gate = Crew::of(self, queue).gate_of(&wanted);
            gates.push(self.kept(execution).filter(|_| gate.passed).unwrap_or(gate));
        }
        Ok(gates)
    }

    /// The unmet `worker` condition while the execution is reserved for workers with its preferred labels.
    fn kept(&self, execution: &Execution) -> Option<wire::ExplainedGate> {
        let prefers = execution.template.prefers.as_ref()?;
        let until = execution.line_at?.plus(prefers.wait);
        let detail = format!(
            "the execution is reserved until {} for a worker that has its preferred labels",
            until.shown()
        );
        (self.now < until).then(|| shut_until("worker", detail, until))
    }

    /// Returns a note if the same tenant has ready jobs of a higher priority in the execution's queue.
    fn outranked(&self, execution: &Execution) -> Result<Option<String>, Fault> {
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
        let next = execution.next_attempt_at.unwrap_or(execution.due_at);
        let is_early = execution.state == ExecutionState::Waiting && !execution.buffered;
        if !is_early || next <= self.now {
            return open("due");
        }
        let detail = match execution.next_attempt_at {
            None => format!("it is due at {}", next.shown()),
            Some(_) => format!("its worker released it with a delay until {}", next.shown()),
        };
        shut_until("due", detail, next)
    }

    /// The `overlap` condition of an execution that waits for earlier runs of its schedule.
    fn behind(&self, execution: &Execution) -> Result<wire::ExplainedGate, Fault> {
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
            ..shut("overlap", detail)
        })
    }

    /// Names the executions whose leases fill a limit. Only those that the caller can read in the same tenant are named.
    fn name_holders(&self, gate: &mut wire::ExplainedGate, subject: Subject<'_>) {
        let is_one_of = |gates: &[Gate]| gates.iter().any(|one| gate.gate == one.as_str());
        let of_key = is_one_of(Gate::OF_SLOTS);
        let of_queue = is_one_of(&[Gate::QueueLimit, Gate::QueueThrottle]);
        let fills_it = |lease: &&Lease| {
            Some(lease.tenant) == subject.tenant
                && (!of_key || lease.concurrency_key.as_deref() == subject.key)
                && (!of_queue || Some(lease.queue) == subject.queue)
                && self.rights.reaches_work_in(&self.reader, lease.queue)
        };
        let used = gate.used.and_then(|used| usize::try_from(used).ok());
        let shown = used.unwrap_or_default().min(BLOCKERS_SHOWN);
        let holders = self
            .reader
            .leases
            .values()
            .map(AsRef::as_ref)
            .filter(fills_it)
            .take(shown);
        gate.blockers = holders.map(|lease| lease.execution.to_string()).collect();
        if let Some(detail) = gate.detail.as_mut().filter(|_| !gate.blockers.is_empty()) {
            detail.push_str(", by ");
            detail.push_str(&gate.blockers.join(", "));
        }
    }

    /// Describes an execution and its first unmet condition, for the `waiting` list of an explanation.
    pub(super) fn waiting(
        &self,
        tenant: &TenantId,
        found: &Found,
    ) -> Result<wire::WaitingWork, Fault> {
        let execution = found.execution();
        let waiting_for = match found {
            Found::Open(execution, None) => first_shut(&self.gates_of(execution)?),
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

/// The `after` condition: whether the execution's dependencies have ended as required.
fn after(execution: &Execution) -> wire::ExplainedGate {
    let Some(awaited) = &execution.awaited else {
        return open("after");
    };
    let (ids, what): (Vec<_>, _) = match awaited.verdict() {
        Verdict::Met => return open("after"),
        Verdict::Waits => (awaited.open.iter().collect(), "must end first"),
        Verdict::Unmet => (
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
        ..shut("after", detail)
    }
}

fn backoff(execution: &Execution, now: Timestamp) -> wire::ExplainedGate {
    let next = execution.next_attempt_at.unwrap_or(execution.due_at);
    if execution.state != ExecutionState::BackingOff || next <= now {
        return open("backoff");
    }
    let detail = format!(
        "attempt {} of {} did not succeed; the next one may begin at {}",
        execution.attempts.last().map_or(0, |last| last.attempt),
        execution.template.retry.max_attempts,
        next.shown()
    );
    wire::ExplainedGate {
        since: Some(execution.state_since.into()),
        ..shut_until("backoff", detail, next)
    }
}

/// Explains an execution's state. For a waiting execution, lists every condition that it must meet to run.
pub fn explain_execution(
    api: &Api,
    rights: &Rights,
    tenant: &TenantId,
    id: &ExecutionId,
) -> Result<wire::Explanation, Error> {
    let mut sight = Sight::of(api, rights);
    let found = execution_rows(&sight.reader, tenant, id)?;
    let state = found.state().as_str();
    let since = Some(found.execution().state_since);
    let execution = match &found {
        Found::Final(done) => {
            let (ended, why) = (done.finished_at.shown(), done.reason.as_str());
            let unmet = after(&done.execution)
                .detail
                .filter(|_| done.execution.verdict() == Verdict::Unmet);
            let unmet = unmet
                .map(|detail| format!(": {detail}"))
                .unwrap_or_default();
            let sentence = format!("it ended as {state} at {ended} ({why}){unmet}");
            return Ok(sight.answer((state, Some(ended)), Vec::new(), &sentence));
        }
        Found::Open(_, Some(lease)) => {
            let (worker, since, attempt) = (&lease.worker, lease.granted_at.shown(), lease.attempt);
            let sentence =
                format!("worker {worker} has been running it since {since}, as attempt {attempt}");
            return Ok(sight.answer((state, Some(since)), Vec::new(), &sentence));
        }
        Found::Open(execution, None) => execution,
    };
    let mut gates = sight.gates_of(execution)?;
    for gate in gates.iter_mut().filter(|gate| gate.used.is_some()) {
        sight.name_holders(gate, Subject::of(execution));
    }
    let note = sight.outranked(execution)?;
    sight.notes.extend(note);
    let otherwise = "nothing blocks it: the next worker gets it";
    Ok(sight.answer((state, since), gates, otherwise))
}

/// A short reason why an execution waits, for lists. Returns `None` if it is running or finished. Any node can compute
/// this, because it does not check which workers are connected.
pub fn brief(resident: &Resident, now: Timestamp, found: &Found) -> Option<String> {
    let Found::Open(execution, None) = found else {
        return None;
    };
    if let Some(first) = execution.awaited.as_ref().and_then(|a| a.blocker()) {
        return Some(format!("execution {first}"));
    }
    if execution.buffered {
        return Some("the execution before it".to_owned());
    }
    if execution.is_host_run() && execution.started_at.is_some() {
        return Some("its hosts".to_owned());
    }
    match execution.state {
        ExecutionState::Waiting => return Some("its time".to_owned()),
        ExecutionState::BackingOff => return Some("its next attempt".to_owned()),
        _ => {}
    }
    let subject = Subject::of(execution);
    let Some((gate, _)) = first(Gate::ALL, resident, now, subject, 0) else {
        return Some("a worker".to_owned());
    };
    let what = named(resident, gate, subject);
    Some(match gate {
        Gate::ClusterPause
        | Gate::TenantPause
        | Gate::QueuePause
        | Gate::KindPause
        | Gate::KeyPause => {
            format!("{what} (paused)")
        }
        Gate::QueueAccess => format!("{what} (the tenant is not allowed to use it)"),
        Gate::ClusterThrottle
        | Gate::TenantThrottle
        | Gate::QueueThrottle
        | Gate::KindThrottle
        | Gate::KeyThrottle => format!("{what} (throttle)"),
        Gate::QueueKeyLimit | Gate::KeyLimit | Gate::QueueLimit | Gate::TenantLimit => {
            format!("{what} (full)")
        }
        Gate::QueueBrake | Gate::KindBrake | Gate::KeyBrake => format!("{what} (brake)"),
        Gate::QueueRate | Gate::TenantRate | Gate::KeyRate => format!("{what} (rate)"),
    })
}
