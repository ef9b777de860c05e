//! Decides when a join that belongs to a backfill may run, given that replays and aborts can happen at any time.

use super::{joins, run_lookup};
use crate::context::Context;
use crate::firing::overlap;
use crate::{operations, schedules};
use punctual_base::fault::Fault;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::chain::{ChainRun, Join, ParentState};
use punctual_model::execution::{Cause, ExecutionState};
use punctual_model::operation::OperationState;
use punctual_model::policy::Overlap;
use punctual_model::schedule::Schedule;
use punctual_store::Direction;

/// Returns the state of the backfill that is waiting for this join.
pub(super) fn state<'c>(context: &'c Context<'_>, join: &Join) -> Option<&'c OperationState> {
    let id = join.operation.filter(|_| join.backfill.is_some())?;
    context.state.operations.get(&id).map(|row| &row.state)
}

/// Removes the join from its backfill, which then no longer waits for it.
pub(super) fn detach(context: &mut Context<'_>, join: &mut Join) -> Result<(), Fault> {
    operations::update_tally(context, join.operation.take(), |tally| {
        tally.made = tally.made.saturating_sub(1);
    })
}

/// Whether the backfill has yet to finish a parent for which another execution, such as a replay, has already ended.
pub(super) fn awaits_parent(context: &Context<'_>, join: &Join) -> Result<bool, Fault> {
    if matches!(
        state(context, join),
        None | Some(OperationState::Aborted { .. })
    ) {
        return Ok(false);
    }
    for (parent, reported) in &join.parents {
        let ParentState::Ended(id, _) = reported else {
            continue;
        };
        let ended = context.final_execution(join.tenant, id)?;
        if ended.is_some_and(|(_, _, done)| done.execution.operation == join.operation) {
            continue;
        }
        let waiting = joins::find(context, join.tenant, parent, &join.run)?;
        if waiting.is_some_and(|other| other.operation == join.operation) {
            return Ok(true);
        }
        let open = schedules::load(context, join.tenant, parent)?.map(|(_, status)| status.open);
        for id in open.iter().flatten() {
            let row = overlap::row(context, join.tenant, id)?;
            if row.operation == join.operation && ChainRun::of(&row) == join.run {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// Whether the backfill runs this schedule's times one by one, and the previous time has not started.
pub(super) fn awaits_older_time(
    context: &Context<'_>,
    join: &Join,
    schedule: &Schedule,
) -> Result<bool, Fault> {
    let Some((options, at)) = join.backfill.zip(join.run.nominal_at()) else {
        return Ok(false);
    };
    if options.overlap.unwrap_or(schedule.spec.overlap.policy) == Overlap::Allow {
        return Ok(false);
    }
    let older = Timestamp::MIN..=at.minus(Millis(1));
    let previous = joins::among(
        context,
        join.tenant,
        &join.schedule,
        &older,
        Direction::Backward,
    )?;
    Ok(previous.is_some_and(|other| other.operation == join.operation))
}

/// Whether another request reran a parent during the backfill, and the schedule has never run for this time. The chain
/// would have continued without the backfill, so aborting the backfill must not stop it.
pub(super) fn survives_abort(context: &Context<'_>, join: &Join) -> Result<bool, Fault> {
    let Some(at) = join.run.nominal_at() else {
        return Ok(false);
    };
    for (_, reported) in &join.parents {
        if let ParentState::Ended(id, ExecutionState::Succeeded) = reported
            && let Some((_, _, done)) = context.final_execution(join.tenant, id)?
            && matches!(done.execution.cause, Cause::Replay | Cause::Backfill)
            && done.execution.operation != join.operation
            && done.finished_at >= join.created_at
        {
            let own = run_lookup::latest(context, join.tenant, &join.schedule, &(at..=at), None)?;
            return Ok(own.is_none());
        }
    }
    Ok(false)
}
