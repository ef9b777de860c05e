//! Applies the commands that define, pause and remove schedules, and maintains each schedule's next occurrence and its
//! cursor: the time up to which all occurrences have run or been skipped.
//!
//! Invariants:
//! 1. Apart from its alarm, a schedule has at most one timer, `due_key`: its next occurrence if active, the end of its
//!    pause if paused, or its removal if completed. `next` is `Some` only while it is active.
//! 2. The cursor never moves back, and no plan has an occurrence at or before it, so each occurrence is decided once.
//!    The exception is a clock that is set back (`clock_correction`), and even then no run is created again.
//! 3. An active schedule with no future occurrence completes in the entry that ends its last open execution.

mod clock_correction;
mod create_many;
mod edit_summary;
mod groups;
mod pausing;
mod put;
mod removal;
mod replan;

pub(crate) use edit_summary::edit_summary;
pub(super) use pausing::pause_itself;
pub(super) use punctual_model::command::schedules::seen;

use crate::context::Context;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantId, TenantNo};
use punctual_base::rule::When;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::{Outcome, Written};
use punctual_model::command::schedules::{Plan, Seen};
use punctual_model::due::DueKind;
use punctual_model::schedule::{Planned, Schedule, ScheduleState, ScheduleStatus};
use punctual_store::{Family, keys};

/// A schedule with its status; `None` when there is none of that name.
///
/// # Errors
/// Any [`Fault`]; [`Fault::Invariant`] when only one of the two rows exists.
pub(super) fn load(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
) -> Result<Option<(Schedule, ScheduleStatus)>, Fault> {
    let Some(schedule) = context.get(Family::Live, &keys::schedule(tenant, id))? else {
        return Ok(None);
    };
    let status = load_status(context, &schedule)?;
    Ok(Some((schedule, status)))
}

pub(super) fn load_status(
    context: &Context<'_>,
    schedule: &Schedule,
) -> Result<ScheduleStatus, Fault> {
    context
        .get(
            Family::Live,
            &keys::inline::status(schedule.tenant, &schedule.id),
        )?
        .ok_or_else(|| Fault::invariant(format!("schedule {} has no status row", schedule.id)))
}

/// Whether the schedule's next run is so far in the future that its decoded rows are not worth caching in memory.
pub(super) fn rests(context: &Context<'_>, status: &ScheduleStatus) -> bool {
    // The store's write buffer is flushed within this time, which frees its decoded rows anyway.
    const KEPT_FOR: Millis = Millis::secs(10);
    (status.next).is_some_and(|next| next.due_at.since(context.now) > KEPT_FOR)
}

/// Writes a schedule's definition and status rows.
fn store(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &ScheduleStatus,
) -> Result<(), Fault> {
    let key = keys::schedule(schedule.tenant, &schedule.id);
    context.put(Family::Live, key, schedule)?;
    store_status(context, schedule, status)
}

/// Writes the status row of a schedule.
///
/// # Errors
/// [`Fault::Invariant`] if the encoded value exceeds the size limit.
pub(super) fn store_status(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &ScheduleStatus,
) -> Result<(), Fault> {
    let key = keys::status(schedule.tenant, &schedule.id);
    context.put(Family::Live, key, status)
}

/// Whether `plan` repeats no occurrence. Its cursor (the time up to which occurrences are handled) must not be before
/// the one in `seen`, and its next occurrence must be after that cursor.
pub(super) fn moves_forward(plan: &Plan, seen: Option<Seen>) -> bool {
    let ahead = plan.next.is_none_or(|next| next.nominal_at > plan.cursor);
    ahead && seen.is_none_or(|seen| plan.cursor >= seen.cursor)
}

/// Removes the schedule's timer. Call this before changing `status.state`, which determines the timer's kind.
pub(super) fn disarm(context: &mut Context<'_>, schedule: &Schedule, status: &mut ScheduleStatus) {
    let Some(key) = status.due_key.take() else {
        return;
    };
    let kind = match status.state {
        ScheduleState::Active => DueKind::Occurrence,
        ScheduleState::Paused(_) => DueKind::PauseEnd,
        ScheduleState::Completed { .. } => DueKind::Removal,
    };
    context.disarm(schedule.tenant, kind, schedule.id.as_str(), key);
}

/// Sets the timer that the schedule's current state needs. The previous timer must already be removed.
pub(super) fn arm(context: &mut Context<'_>, schedule: &Schedule, status: &mut ScheduleStatus) {
    let (kind, at) = match &status.state {
        ScheduleState::Active => (
            DueKind::Occurrence,
            status.next.map(|next| next.due_at.shifted(status.offset)),
        ),
        ScheduleState::Paused(pause) => (DueKind::PauseEnd, pause.until),
        ScheduleState::Completed { at } => {
            (DueKind::Removal, Some(at.plus(schedule.spec.keep_for)))
        }
    };
    status.due_key = at.map(|at| context.arm(schedule.tenant, kind, schedule.id.as_str(), at));
}

/// Copies from `plan` the next occurrence and the time up to which occurrences are handled. Then completes the schedule
/// if it has nothing left to run, and sets its timer. The previous timer must already be removed.
pub(super) fn apply_plan(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    plan: &Plan,
) {
    status.cursor = plan.cursor;
    let active = status.state == ScheduleState::Active;
    status.next = if active {
        upcoming(context, schedule, status, plan)
    } else {
        None
    };
    if active && is_over(schedule, status) {
        status.state = ScheduleState::Completed { at: context.now };
    }
    crate::problems::note_plan(context, schedule, status);
    arm(context, schedule, status);
}

/// Like [`apply_plan`], but reactivates a completed schedule that can run again.
fn reactivate_with_plan(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    plan: &Plan,
) {
    status.cursor = plan.cursor;
    let is_completed = matches!(status.state, ScheduleState::Completed { .. });
    let is_chained = schedule.spec.rule.parents().is_some();
    if is_completed && (is_chained || upcoming(context, schedule, status, plan).is_some()) {
        status.state = ScheduleState::Active;
    }
    apply_plan(context, schedule, status, plan);
}

/// Returns the next occurrence under `plan`. The caller must already have copied `plan.cursor` to `status`.
fn upcoming(
    context: &Context<'_>,
    schedule: &Schedule,
    status: &ScheduleStatus,
    plan: &Plan,
) -> Option<Planned> {
    if is_used_up(schedule, status) {
        return None;
    }
    let waits = status.open.is_empty();
    let after_end = || after_end(context, schedule, status).filter(|_| waits);
    plan.next.or_else(after_end)
}

/// Returns the next occurrence of an `after_end` rule with no open execution, counted from now and without jitter. This
/// needs no time zone data, so the state machine computes it and a failover loses nothing. Excluded dates are skipped
/// when the schedule fires.
pub(super) fn after_end(
    context: &Context<'_>,
    schedule: &Schedule,
    status: &ScheduleStatus,
) -> Option<Planned> {
    let rule = &schedule.spec.rule;
    let When::AfterEnd(delay) = rule.when else {
        return None;
    };
    if is_used_up(schedule, status) {
        return None;
    }
    let earliest = rule.start_at.unwrap_or(Timestamp::MIN);
    // Scheduled times must increase, even if the previous one is in the future.
    let nominal_at = context
        .now
        .shifted(-status.offset)
        .plus(delay)
        .max(earliest)
        .max(status.cursor.plus(Millis(1)));
    let is_over = rule.end_at.is_some_and(|end| nominal_at > end);
    (!is_over).then_some(Planned {
        nominal_at,
        due_at: nominal_at,
    })
}

/// Whether the rule has created as many executions as `max_occurrences` allows.
pub(super) fn is_used_up(schedule: &Schedule, status: &ScheduleStatus) -> bool {
    let max = schedule.spec.rule.max_occurrences;
    max.is_some_and(|max| status.created_count >= max)
}

/// Adds a replay or backfill to the schedule's open executions. A completed schedule becomes active until that
/// execution ends. The caller writes the status row.
pub(super) fn add_open_execution(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    execution: ExecutionId,
) {
    if matches!(status.state, ScheduleState::Completed { .. }) {
        disarm(context, schedule, status);
        status.state = ScheduleState::Active;
    }
    status.open.push(execution);
}

/// Completes an active schedule that has no open execution and no future occurrence. Call this after removing an ended
/// execution from `open`. The caller writes the status row.
pub(super) fn complete_if_over(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
) {
    if is_over(schedule, status) && status.state == ScheduleState::Active {
        status.state = ScheduleState::Completed { at: context.now };
        crate::problems::note_plan(context, schedule, status);
        arm(context, schedule, status);
    }
}

/// Whether a schedule has no open execution and no future occurrence. A schedule with parents can always run again.
pub(super) fn is_over(schedule: &Schedule, status: &ScheduleStatus) -> bool {
    status.next.is_none() && status.open.is_empty() && schedule.spec.rule.parents().is_none()
}

/// Builds the outcome of a command that writes a schedule.
fn schedule_outcome(written: Written, schedule: &Schedule) -> Outcome {
    Outcome::Schedule {
        written,
        incarnation: schedule.incarnation,
        generation: schedule.generation,
        revision: schedule.revision,
        caught_up: 0,
        skipped: 0,
    }
}

/// Name of a schedule in audit records.
pub(super) fn target(tenant: &TenantId, id: &ScheduleId) -> String {
    format!("{tenant}/{id}")
}

#[cfg(test)]
mod tests;
