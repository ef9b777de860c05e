//! Changes the time at which an unleased execution may run.

use crate::apply::{Apply, ApplyResult};
use crate::cancel::postponed;
use crate::context::Context;
use crate::firing::overlap;
use crate::memory::MemoryState;
use crate::preconditions;
use crate::prefetch::PrefetchKeys;
use crate::{finishing, lease_end, parked_executions};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_model::command::executions::RescheduleExecution;
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::sequence::Sequence;
use punctual_store::{Family, keys};

/// If the execution has never run, moves its due time and start deadline. Otherwise moves its next retry, without using
/// up an attempt. Log order decides a race with a new lease or a deadline.
impl Apply for RescheduleExecution {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        rows.execution(self.tenant(rows.state), &self.id);
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        let row = keys::execution(tenant, &self.id);
        let Some(mut execution) = context.get::<Execution>(Family::Live, &row)? else {
            let ended = context.final_execution(tenant, &self.id)?;
            return Err(match ended {
                Some((_, _, done)) => Refusal::AlreadyFinal {
                    state: done.execution.state,
                },
                None => Refusal::ExecutionNotFound,
            }
            .into());
        };
        preconditions::expect(self.expect, Some(execution.revision))?;
        if let Some(place) = execution.sequence.as_ref().filter(|it| it.is_waiting) {
            let found =
                context.get::<Sequence>(Family::Live, &keys::sequence(tenant, &place.key))?;
            let gone = || Fault::invariant(format!("{} has no sequence", self.id));
            let blocker = found.ok_or_else(gone)?.first;
            return Err(Refusal::WaitsInSequence { blocker }.into());
        }
        if let Some(blocker) = execution
            .awaited
            .as_ref()
            .and_then(|a| a.blocker())
            .cloned()
        {
            return Err(Refusal::DependencyUnmet { blocker }.into());
        }
        if postponed::is_pending(context, &execution) {
            let state = ExecutionState::Cancelled;
            return Err(Refusal::AlreadyFinal { state }.into());
        }
        if execution.buffered {
            let blocker = overlap::blocker_of(context, &execution)?;
            return Err(Refusal::Overlap { blocker }.into());
        }
        let is_on_hosts = execution.is_host_run() && execution.started_at.is_some();
        let is_leased = is_on_hosts || context.state.lease(tenant, &self.id).is_some();
        if is_leased && self.due_at.is_some() {
            return Err(Refusal::Leased.into());
        }
        if is_leased || is_unchanged(&execution, self.due_at, context.now) {
            return Ok(Outcome::Written {
                written: Written::Unchanged,
                revision: execution.revision,
            });
        }
        execution.due_offset = self.due_offset;
        move_to(context, execution, self.due_at.unwrap_or(context.now))?;
        let action = match self.due_at {
            Some(_) => "execution.reschedule",
            None => "execution.retry_now",
        };
        let target = context.execution_name(tenant, &self.id);
        context.audit(tenant, action, target)?;
        Ok(Outcome::Written {
            written: Written::Updated,
            revision: context.revision(),
        })
    }
}

fn is_unchanged(execution: &Execution, wanted: Option<Timestamp>, now: Timestamp) -> bool {
    if execution.state == ExecutionState::Ready {
        return wanted.is_none_or(|at| at <= now);
    }
    wanted == Some(execution.next_attempt_at.unwrap_or(execution.due_at))
}

pub(crate) fn move_to(
    context: &mut Context<'_>,
    mut execution: Execution,
    at: Timestamp,
) -> Result<(), Fault> {
    let state = match execution.state {
        ExecutionState::BackingOff => ExecutionState::BackingOff,
        _ => ExecutionState::Waiting,
    };
    let was_offered = execution.state == ExecutionState::Ready && !execution.parked;
    finishing::remove_from_indexes(context, &mut execution)?;
    execution.revision = context.revision();
    execution.next_attempt_at = None;
    if execution.started_at.is_none() {
        execution.due_at = at;
    } else {
        execution.next_attempt_at = Some(at);
    }
    if at <= context.now {
        context.make_ready(&mut execution, at)?;
        let row = keys::execution(execution.tenant, &execution.id);
        return context.put(Family::Live, row, &execution);
    }
    let key = execution.template.concurrency_key.clone();
    let tenant = execution.tenant;
    lease_end::wait(context, execution, state, at)?;
    match key {
        Some(key) if was_offered => parked_executions::fill_slot(context, tenant, &key, 1),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
