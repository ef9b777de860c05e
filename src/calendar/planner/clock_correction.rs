//! Recomputes a schedule's next run after a clock correction.
//!
//! Invariant: a rule keeps either its interval or its times of day. Runs that a forward correction jumps over count as
//! missed, and follow the schedule's misfire policy.

use crate::CompiledRule;
use crate::planner::{plan_after, seen};
use punctual_base::rule::When;
use punctual_base::time::corrections::Corrections;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::schedules::{Plan, RetimeSchedule};
use punctual_model::schedule::{Planned, Schedule, ScheduleStatus};

/// An `every` rule shorter than this keeps its interval, so it does not stall when the clock is set back. Longer rules
/// keep the time of day given by their anchor.
const KEEP_INTERVAL_BELOW: Millis = Millis::hours(1);

/// Builds the command that adjusts a schedule to the latest clock correction; `None` if it is already adjusted.
#[must_use]
pub fn plan_retime(
    schedule: &Schedule,
    status: &ScheduleStatus,
    compiled: &CompiledRule,
    corrections: &Corrections,
) -> Option<RetimeSchedule> {
    let by = status.offset - corrections.offset();
    let set_to = corrections.shown(corrections.latest().filter(|_| by != 0)?);
    let (plan, shift) = match by_interval(schedule, status, by, set_to) {
        Some((plan, shift)) => (plan, Some(shift)),
        None => (by_calendar(status, compiled, set_to), None),
    };
    Some(RetimeSchedule {
        tenant: schedule.tenant,
        id: schedule.id.clone(),
        seen: seen(schedule, status),
        seen_next: status.next,
        plan,
        shift,
    })
}

/// For a rule that keeps its interval across a clock correction, the next run and how far its times move. Returns
/// `None` if the rule follows the wall clock, which includes waiting for `start_at` or for the end of excluded dates.
fn by_interval(
    schedule: &Schedule,
    status: &ScheduleStatus,
    by: i64,
    set_to: Timestamp,
) -> Option<(Plan, i64)> {
    let rule = &schedule.spec.rule;
    let shift = match rule.when {
        When::AfterEnd(_) => by,
        When::Every { every, anchor } => {
            let is_running = anchor <= status.cursor
                && status
                    .next
                    .is_none_or(|next| next.nominal_at.since(status.cursor) <= every);
            // Shift by an extra millisecond if a scheduled time would repeat, because workers identify occurrences by
            // that time.
            let repeats = by < 0 && by.unsigned_abs().is_multiple_of(every.0);
            (every < KEEP_INTERVAL_BELOW && is_running).then_some(by + i64::from(repeats))?
        }
        _ => return None,
    };
    let next = status.next.map(|next| Planned {
        nominal_at: next.nominal_at.shifted(shift),
        due_at: next.due_at.shifted(shift),
    });
    let has_begun = rule
        .start_at
        .is_none_or(|at| at <= status.cursor.min(set_to));
    let is_over = rule
        .end_at
        .zip(next)
        .is_some_and(|(end, next)| next.nominal_at > end);
    // If the schedule was edited after the clock correction, its next run already uses the corrected time.
    let is_edited = status.cursor.shifted(by) > set_to;
    let cursor = status.cursor.shifted(shift);
    (has_begun && !is_over && !is_edited).then_some((Plan { cursor, next }, shift))
}

fn by_calendar(status: &ScheduleStatus, compiled: &CompiledRule, set_to: Timestamp) -> Plan {
    let (cursor, mut next) = (status.cursor.min(set_to), status.next);
    if cursor < status.cursor && compiled.after_end().is_none() {
        next = plan_after(compiled, cursor).next;
        while let Some(last) = next.and_then(|next| status.ran_until(next.nominal_at)) {
            next = plan_after(compiled, last).next;
        }
    }
    Plan { cursor, next }
}
