//! Replans a schedule after a change to a calendar or to the time zone data that its rule uses.
//!
//! Invariants:
//! 1. Scheduled times up to the change follow the old data, so no past time is caught up.
//! 2. An occurrence that moves from before the moment of the change to after it, or the reverse, runs exactly once. It
//!    is identified by the local time that the rule names.

use std::iter::successors;

use crate::planner::{FiringDecision, leftovers, planned};
use crate::{CompiledRule, FireReason, FireTime};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::schedules::{Plan, Step};
use punctual_model::execution::Cause;
use punctual_model::schedule::{Planned, ScheduleStatus};

/// Recomputes an unpaused schedule's next run after its calendars or time zone data changed at the time `changed`.
/// `former` and `new` are its rule under the old and the new data. Runs that were due by then must already be handled.
#[must_use]
pub fn plan_change(
    status: &ScheduleStatus,
    former: &CompiledRule,
    new: &CompiledRule,
    changed: Timestamp,
    now: Timestamp,
) -> FiringDecision {
    let cursor = changed.max(status.cursor);
    let soon = cursor.plus(Millis(1));
    let remains = leftovers(status, former, cursor);
    let mut steps: Vec<Step> = remains.skipped.into_iter().map(Step::Skip).collect();
    let cause = Cause::Due;
    steps.extend(remains.kept.map(|planned| Step::Create { planned, cause }));
    // Use the stored next run rather than the last handled time, because an earlier recomputation may have passed over
    // an occurrence that had already run.
    let edge = status
        .next
        .map_or(Timestamp::MAX, |next| next.nominal_at.max(soon));
    let (had, coming) = (former.prev(edge), former.next(edge.minus(Millis(1))));
    let is_coming = |fire: &FireTime| coming.is_some_and(|coming| coming.nominal == fire.nominal);
    let next = successors(new.next(cursor), |fire| new.next(fire.nominal))
        .find(|fire| is_coming(fire) || !had.is_some_and(|had| covers(&had, fire)));
    let has_passed = !next.as_ref().is_some_and(is_coming)
        && new
            .prev(soon)
            .zip(coming)
            .is_some_and(|(past, coming)| covers(&past, &coming));
    let next = match has_passed {
        true => Some(Planned {
            nominal_at: soon,
            due_at: soon.max(now),
        }),
        false => next.map(|fire| planned(new, fire.nominal)),
    };
    FiringDecision {
        steps,
        plan: Plan { cursor, next },
    }
}

/// Whether handling the occurrence `reached` implies that `other` is handled too. The occurrences of an excluded date
/// all move to another day together.
fn covers(reached: &FireTime, other: &FireTime) -> bool {
    let rolls = [reached.reason, other.reason].contains(&FireReason::Rolled);
    other.wall == reached.wall || (rolls && other.wall < reached.wall)
}
