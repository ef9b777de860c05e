//! Applies requests to cancel an execution.
//!
//! Invariants:
//! 1. Log order decides a race between a cancellation and a worker's report.
//! 2. A cancellation request is recorded only once.
//! 3. A finished execution does not change.

pub(crate) mod postponed;

use crate::apply::{Apply, ApplyResult};
use crate::batches::host_runs;
use crate::context::Context;
use crate::finishing::{self, FinalOutcome};
use crate::lease_end::{self, LeaseEnd};
use crate::memory::MemoryState;
use crate::preconditions;
use crate::prefetch::PrefetchKeys;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::command::executions::{CancelExecution, CancelMode};
use punctual_model::command::outcome::{CancelDid, Outcome, Refusal};
use punctual_model::execution::{
    AttemptOutcome, CancelRequest, Execution, ExecutionState, FinalReason,
};
use punctual_store::{Family, keys, value};

/// Cancels an unleased execution immediately. For a leased one, asks the worker to stop, or ends the lease with
/// `mode: now`.
impl Apply for CancelExecution {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        rows.execution(self.tenant(rows.state), &self.id);
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        let row = keys::execution(tenant, &self.id);
        let Some(execution) = context.get::<Execution>(Family::Live, &row)? else {
            return already_final(context, tenant, self);
        };
        preconditions::expect(self.expect, Some(execution.revision))?;
        let is_leased = context.state.lease(tenant, &self.id).is_some();
        if is_leased && self.mode == CancelMode::Request && execution.cancel.is_some() {
            return Ok(Outcome::Cancelled(CancelDid::Requested));
        }
        let did = stop(context, execution, self.mode)?;
        let target = context.execution_name(tenant, &self.id);
        context.audit(tenant, "execution.cancel", target)?;
        Ok(Outcome::Cancelled(did))
    }
}

/// Cancels an open execution, or asks its worker to stop.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(super) fn stop(
    context: &mut Context<'_>,
    mut execution: Execution,
    mode: CancelMode,
) -> Result<CancelDid, Fault> {
    let is_leased = context
        .state
        .lease(execution.tenant, &execution.id)
        .is_some();
    match (is_leased, mode) {
        (false, _) => {
            record(context, &mut execution);
            match host_runs::stop(context, &execution, mode)? {
                true => Ok(CancelDid::Requested),
                false => cancel_unleased(context, execution),
            }
        }
        (true, CancelMode::Request) => {
            record(context, &mut execution);
            ask_worker_to_stop(context, &execution)
        }
        (true, CancelMode::Now) => end_now(context, execution),
    }
}

fn already_final(
    context: &Context<'_>,
    tenant: TenantNo,
    command: &CancelExecution,
) -> ApplyResult {
    let Some((_, _, done)) = context.final_execution(tenant, &command.id)? else {
        return Err(Refusal::ExecutionNotFound.into());
    };
    let did = CancelDid::AlreadyFinal(done.execution.state);
    Ok(Outcome::Cancelled(did))
}

/// Records the cancellation request on the execution, unless it already has one.
fn record(context: &Context<'_>, execution: &mut Execution) {
    execution.revision = context.revision();
    execution.cancel.get_or_insert_with(|| CancelRequest {
        at: context.now,
        by: context.caller.actor.as_str().to_owned(),
        reason: context.caller.reason.clone(),
    });
}

/// Cancels an unleased execution on behalf of the current caller.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(super) fn cancel_unleased(
    context: &mut Context<'_>,
    mut execution: Execution,
) -> Result<CancelDid, Fault> {
    record(context, &mut execution);
    let end = FinalOutcome::plain(ExecutionState::Cancelled, FinalReason::CancelRequested);
    finishing::finish(context, execution, end)?;
    Ok(CancelDid::Cancelled)
}

/// Marks the lease so that its worker is asked to stop. The execution must already contain the cancellation request.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(super) fn ask_worker_to_stop(
    context: &mut Context<'_>,
    execution: &Execution,
) -> Result<CancelDid, Fault> {
    let place = (execution.id.clone(), execution.tenant);
    if let Some(lease) = context.state.lease_mut(&place) {
        lease.cancel_requested = true;
        let row = value::encode(&*lease)?;
        let key = keys::lease(execution.tenant, &execution.id);
        context.txn.put(Family::Live, key, row);
    }
    let row = keys::execution(execution.tenant, &execution.id);
    context.put(Family::Live, row, execution)?;
    Ok(CancelDid::Requested)
}

fn end_now(context: &mut Context<'_>, mut execution: Execution) -> Result<CancelDid, Fault> {
    record(context, &mut execution);
    lease_end::end(
        context,
        execution,
        LeaseEnd::plain(AttemptOutcome::Cancelled, 0),
    )?;
    Ok(CancelDid::Cancelled)
}

#[cfg(test)]
mod tests;
