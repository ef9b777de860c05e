//! Applies a schedule's overlap policy, which decides whether a new run starts, waits, is skipped or cancels the runs
//! that are still open.
//!
//! Invariants:
//! 1. A buffered execution, one that waits for an earlier run to end, is open and listed in `status.buffered`, oldest
//!    first. While any is buffered, at least one unbuffered execution is open.
//! 2. The entry that ends the last unbuffered execution starts the oldest buffered one. A pause does not prevent this,
//!    because the execution already exists.
//! 3. No execution is cancelled before the new one has been created, so a rejection changes nothing.

use super::skips;
use crate::batches::host_runs;
use crate::cancel::postponed;
use crate::context::Context;
use crate::finishing::{self, FinalOutcome};
use crate::{cancel, executions, schedules};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_base::width;
use punctual_model::command::executions::CancelMode;
use punctual_model::execution::{CancelRequest, Cause, Execution, ExecutionState, FinalReason};
use punctual_model::policy::{Overlap, OverlapPolicy};
use punctual_model::schedule::{Schedule, ScheduleStatus, SkipReason, SkipRecord};
use punctual_store::{Family, keys};

/// Maximum number of running executions that one occurrence cancels. Later occurrences cancel the rest.
const STOPPED_AT_ONCE: usize = 100;
/// The same limit in bytes written. Only runs with many long errors reach it, because payloads are [`postponed`].
const STOPPED_BYTES_AT_ONCE: usize = 8 << 20;
/// The author recorded for a cancellation by the overlap policy.
pub(crate) const CANCELLED_BY_POLICY: &str = "schedule";

/// Returns the schedule's unfinished executions, oldest first, except those that wait for an earlier run to end.
pub fn running(status: &ScheduleStatus) -> impl Iterator<Item = &ExecutionId> {
    let is_running = |id: &&ExecutionId| !status.buffered.contains(id);
    status.open.iter().filter(is_running)
}

/// Whether a new execution must wait (be buffered) until the schedule's other executions end.
///
/// # Errors
/// The id of the blocking execution, if the policy allows no new one.
pub fn must_buffer(policy: OverlapPolicy, status: &ScheduleStatus) -> Result<bool, ExecutionId> {
    let Some(blocker) = running(status).next() else {
        return Ok(false);
    };
    let bound = |n: u32| width::to_usize(n.into()).max(1);
    let waits = match policy.policy {
        Overlap::Allow if status.open.len() < bound(policy.max_open) => return Ok(false),
        Overlap::Allow | Overlap::Skip => false,
        Overlap::BufferOne => status.buffered.is_empty(),
        Overlap::Buffer => policy.drops_oldest || status.buffered.len() < bound(policy.buffer),
        Overlap::CancelRunning => true,
    };
    match waits {
        true => Ok(true),
        false => Err(blocker.clone()),
    }
}

/// Makes the schedule's newest execution wait for earlier runs, and cancels those that it replaces under the overlap
/// policy.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(crate) fn buffer_newest(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    policy: OverlapPolicy,
) -> Result<(), Fault> {
    status.buffered.extend(status.open.last().cloned());
    let most = match policy.policy {
        Overlap::Buffer => width::to_usize(policy.buffer.into()).max(1),
        Overlap::CancelRunning => 1,
        _ => return Ok(()),
    };
    while status.buffered.len() > most {
        let Some(oldest) = status.buffered.first().cloned() else {
            break;
        };
        displace(context, schedule, status, &oldest)?;
    }
    if policy.policy == Overlap::CancelRunning {
        stop_running(context, schedule, status)?;
        if all_stopped(context, schedule.tenant, status)? {
            start(context, schedule.tenant, status)?;
        }
    }
    Ok(())
}

/// Whether none of the unbuffered runs can still execute.
fn all_stopped(
    context: &Context<'_>,
    tenant: TenantNo,
    status: &ScheduleStatus,
) -> Result<bool, Fault> {
    for id in running(status) {
        if context.state.lease(tenant, id).is_some()
            || !postponed::is_pending(context, &row(context, tenant, id)?)
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Cancels the schedule's unleased executions, and asks the workers of leased ones to stop. Executions that wait for an
/// earlier run to end are not cancelled.
fn stop_running(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
) -> Result<(), Fault> {
    let tenant = schedule.tenant;
    let is_asked = |id: &&ExecutionId| {
        let lease = context.state.lease(tenant, id);
        lease.is_some_and(|lease| lease.cancel_requested)
    };
    let wanted = running(status).filter(|id| !is_asked(id));
    let wanted: Vec<ExecutionId> = wanted.take(STOPPED_AT_ONCE).cloned().collect();
    let full_at = context.txn.large_bytes() + STOPPED_BYTES_AT_ONCE;
    for id in wanted {
        if context.txn.large_bytes() >= full_at && context.is_entry_full() {
            break;
        }
        let mut execution = row(context, tenant, &id)?;
        execution.cancel.get_or_insert_with(|| request(context));
        if context.state.lease(tenant, &id).is_some() {
            cancel::ask_worker_to_stop(context, &execution)?;
        } else if !host_runs::stop(context, &execution, CancelMode::Request)? {
            displace(context, schedule, status, &id)?;
        }
    }
    Ok(())
}

/// Cancels an unleased execution in favour of a newer one.
fn displace(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    id: &ExecutionId,
) -> Result<(), Fault> {
    let mut execution = row(context, schedule.tenant, id)?;
    execution.cancel.get_or_insert_with(|| request(context));
    status.buffered.retain(|buffered| buffered != id);
    match postponed::is_needed(context, &execution) {
        true => postponed::begin(context, execution),
        false => end_displaced(context, schedule, status, execution),
    }
}

/// Moves a displaced execution to the history. An occurrence that never ran is recorded as skipped, so that each
/// scheduled time has one outcome. The caller writes `status`.
pub(crate) fn end_displaced(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    execution: Execution,
) -> Result<(), Fault> {
    let end = FinalOutcome::plain(ExecutionState::Cancelled, FinalReason::CancelRequested);
    let ended = finishing::move_to_history(context, execution, end)?;
    status.open.retain(|open| *open != ended.done.execution.id);
    if let Some(nominal_at) = never_ran(&ended.done.execution) {
        let blocker = running(status).next().or(status.open.last()).cloned();
        let record = SkipRecord::single(nominal_at, SkipReason::Overlap, blocker);
        status.created_count = status.created_count.saturating_sub(1);
        // Do not merge this skip with neighbouring skips, because executions were created in between.
        status.last_skip = None;
        skips::record(context, schedule, status, &record)?;
        status.last_skip = None;
    } else {
        finishing::record_occurrence(context, &ended)?;
        finishing::count_outcome(context, status, &ended.done);
        crate::problems::note_end(context, status, &ended.done)?;
        crate::problems::groups::forget_ended_runs(context, schedule.tenant, &schedule.id, status)?;
    }
    finishing::announce(context, &ended)
}

/// Returns the execution's scheduled time if the schedule's rule created it and it was never leased.
fn never_ran(execution: &Execution) -> Option<punctual_base::time::Timestamp> {
    let is_by_rule = matches!(execution.cause, Cause::Due | Cause::CatchUp);
    let occurrence = execution.occurrence.as_ref()?;
    let is_on_hosts = execution.is_host_run() && execution.started_at.is_some();
    let is_new = execution.attempts.is_empty() && !is_on_hosts;
    occurrence.nominal_at.filter(|_| is_by_rule && is_new)
}

fn request(context: &Context<'_>) -> CancelRequest {
    CancelRequest {
        at: context.now,
        by: CANCELLED_BY_POLICY.to_owned(),
        reason: Some("a newer occurrence takes its place".to_owned()),
    }
}

/// The row of an open execution of a schedule.
///
/// # Errors
/// Any [`Fault`]; [`Fault::Invariant`] when there is none.
pub(crate) fn row(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ExecutionId,
) -> Result<Execution, Fault> {
    context
        .get(Family::Live, &keys::execution(tenant, id))?
        .ok_or_else(|| Fault::invariant(format!("{id}, an open one of a schedule, has no row")))
}

/// Starts the oldest execution that the overlap policy held back, if the schedule's other runs have ended. The caller
/// writes `status`.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(crate) fn start_next(
    context: &mut Context<'_>,
    tenant: TenantNo,
    status: &mut ScheduleStatus,
) -> Result<(), Fault> {
    match status.open.len() > status.buffered.len() {
        true => Ok(()),
        false => start(context, tenant, status),
    }
}

/// Starts every execution that the overlap policy held back, even if others are running. The caller writes the status.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(crate) fn start_all(
    context: &mut Context<'_>,
    tenant: TenantNo,
    status: &mut ScheduleStatus,
) -> Result<(), Fault> {
    while !status.buffered.is_empty() {
        start(context, tenant, status)?;
    }
    Ok(())
}

fn start(
    context: &mut Context<'_>,
    tenant: TenantNo,
    status: &mut ScheduleStatus,
) -> Result<(), Fault> {
    if status.buffered.is_empty() {
        return Ok(());
    }
    let id = status.buffered.remove(0);
    let mut execution = row(context, tenant, &id)?;
    finishing::remove_from_indexes(context, &mut execution)?;
    execution.buffered = false;
    executions::place(context, &mut execution)?;
    context.put(Family::Live, keys::execution(tenant, &id), &execution)
}

/// Returns the earlier run that `execution` waits for under its schedule's overlap policy.
///
/// # Errors
/// Any [`Fault`]; [`Fault::Invariant`] when there is none.
pub(crate) fn blocker_of(
    context: &Context<'_>,
    execution: &Execution,
) -> Result<ExecutionId, Fault> {
    let schedule = match &execution.occurrence {
        Some(occurrence) => schedules::load(context, execution.tenant, &occurrence.schedule)?,
        None => None,
    };
    let found = schedule.and_then(|(_, status)| running(&status).next().cloned());
    found.ok_or_else(|| Fault::invariant(format!("{} waits for nothing", execution.id)))
}

#[cfg(test)]
mod tests;
