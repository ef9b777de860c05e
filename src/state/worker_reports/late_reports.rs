//! Handles reports on leases that have already ended: repeats of an accepted report, and late reports.
//!
//! Invariant: the result comes from the recorded attempt, so every repeat gets the original result. The result is
//! `unknown` if the attempt is no longer retained (see [`punctual_model::execution`]), or if an execution with a
//! generated id finished more than [`LOOK_BACK`] ago.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use super::lost_reason;
use crate::context::Context;
use crate::history;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo, WorkerId};
use punctual_base::time::Millis;
use punctual_model::command::leases::{ReportAction, ReportItem};
use punctual_model::command::outcome::{LostReason, ReportResult};
use punctual_model::execution::{
    Attempt, AttemptOutcome, Execution, ExecutionState, FinalExecution, FinalReason,
};
use punctual_model::retention::RetentionClass;
use punctual_store::{Direction, Family, KeyRange, View, keys};

/// How far back ended executions are looked for. A worker repeats a report within minutes.
const LOOK_BACK: Millis = Millis::days(1);
/// Maximum number of tenants searched for one client-chosen execution id.
const TENANTS_SEARCHED_MAX: usize = 16;

/// Finds the results for reports on ended leases. One is created for each command.
#[derive(Debug, Default)]
pub(super) struct LateReportLookup {
    /// The retention periods in use, which determine where to search the history. Computed when first needed.
    classes: Option<BTreeSet<RetentionClass>>,
}

/// The current state of the execution that a late report refers to.
struct ReportedExecution {
    execution: Execution,
    reason: Option<FinalReason>,
}

impl LateReportLookup {
    /// Returns the original result if `item` repeats an accepted report, and otherwise `LeaseLost`.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub(super) fn result_for(
        &mut self,
        context: &Context<'_>,
        worker: &WorkerId,
        item: &ReportItem,
    ) -> Result<ReportResult, Fault> {
        let id = &item.lease.execution;
        // Try client-chosen ids first, because one may look like another tenant's generated id.
        for tenant in tenants_with_id(&context.txn, id)? {
            if let Some(answer) = self.result_in_tenant(context, tenant, worker, item)? {
                return Ok(answer);
            }
        }
        if let Some(tenant) = id.minted_tenant()
            && let Some(answer) = self.result_in_tenant(context, tenant, worker, item)?
        {
            return Ok(answer);
        }
        Ok(ReportResult::LeaseLost {
            reason: LostReason::Unknown,
        })
    }

    fn result_in_tenant(
        &mut self,
        context: &Context<'_>,
        tenant: TenantNo,
        worker: &WorkerId,
        item: &ReportItem,
    ) -> Result<Option<ReportResult>, Fault> {
        let Some(past) = self.find(context, tenant, &item.lease.execution)? else {
            return Ok(None);
        };
        let named = &item.lease;
        let is_meant = |a: &Attempt| {
            a.fencing_token == named.fencing_token
                && a.attempt == named.attempt
                && a.worker == *worker
        };
        let Some(attempt) = past.execution.attempts.iter().find(|a| is_meant(a)) else {
            return Ok(None);
        };
        Ok(Some(recorded_result(&past, attempt, &item.action)))
    }

    fn find(
        &mut self,
        context: &Context<'_>,
        tenant: TenantNo,
        id: &ExecutionId,
    ) -> Result<Option<ReportedExecution>, Fault> {
        let row = keys::execution(tenant, id);
        if let Some(execution) = context.get(Family::Live, &row)? {
            let reason = None;
            return Ok(Some(ReportedExecution { execution, reason }));
        }
        let classes = self
            .classes
            .get_or_insert_with(|| history::classes_in_use(context.state));
        let done = history::find_recent(
            &mut |family, key| View::get(&context.txn, family, key),
            &context.state.cluster,
            history::RecentHistory {
                classes,
                now: context.now,
                back: LOOK_BACK,
            },
            tenant,
            id,
        )?;
        let past = |done: FinalExecution| ReportedExecution {
            execution: done.execution,
            reason: Some(done.reason),
        };
        Ok(done.map(past))
    }
}

/// Returns the tenants that have an execution with this client-chosen id.
pub(crate) fn tenants_with_id(view: &dyn View, id: &ExecutionId) -> Result<Vec<TenantNo>, Fault> {
    let prefix = keys::pointer_prefix(id);
    let mut found = Vec::new();
    view.scan(
        Family::Keys,
        &KeyRange::prefix(&prefix),
        Direction::Forward,
        &mut |key, _| {
            let number = key.get(prefix.len()..).and_then(|b| b.try_into().ok());
            found.extend(number.map(|bytes| TenantNo(u32::from_be_bytes(bytes))));
            if found.len() < TENANTS_SEARCHED_MAX {
                ControlFlow::Continue(())
            } else {
                ControlFlow::Break(())
            }
        },
    )?;
    Ok(found)
}

fn recorded_result(
    past: &ReportedExecution,
    attempt: &Attempt,
    action: &ReportAction,
) -> ReportResult {
    let is_repeat = matches!(
        (action, attempt.outcome),
        (ReportAction::Complete { .. }, AttemptOutcome::Succeeded)
            | (ReportAction::Fail { .. }, AttemptOutcome::Failed)
            | (ReportAction::Release { .. }, AttemptOutcome::Released)
    );
    if !is_repeat {
        let reason = lost_reason(attempt.outcome);
        return ReportResult::LeaseLost { reason };
    }
    let delay = attempt.delay.filter(|delay| delay.0 > 0);
    let state = match attempt.delay {
        None => past.execution.state,
        Some(Millis::ZERO) => ExecutionState::Ready,
        Some(_) if attempt.outcome == AttemptOutcome::Released => ExecutionState::Waiting,
        Some(_) => ExecutionState::BackingOff,
    };
    ReportResult::Ok {
        replayed: true,
        state,
        expires_in: None,
        cancel_requested: past.execution.cancel.is_some(),
        next_attempt_at: delay.map(|delay| attempt.ended_at.plus(delay)),
        final_reason: past.reason.filter(|_| attempt.delay.is_none()),
    }
}
