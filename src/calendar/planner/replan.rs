//! Where a schedule goes on when a calendar or the zone data changed under its rule.
//!
//! Callers: the leader. Invariants:
//! 1. Nominal times up to the change are decided as before it: nothing of the past is caught up.
//! 2. An occurrence that the change moves across its own instant runs once. It is known by the wall time that the rule names.

use std::iter::successors;

use crate::planner::{Decision, planned, remains};
use crate::{Compiled, Fire, FireReason};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::schedules::{Plan, Step};
use punctual_model::execution::Cause;
use punctual_model::schedule::{Planned, ScheduleStatus};

/// Plans a schedule that is not paused, whose rule read as `former` until `changed` and reads as `new` since. What was due
/// by then is decided already.
#[must_use]
pub fn plan_change(
    status: &ScheduleStatus,
    (former, new): (&Compiled, &Compiled),
    changed: Timestamp,
    now: Timestamp,
) -> Decision {
    let cursor = changed.max(status.cursor);
    let soon = cursor.plus(Millis(1));
    let remains = remains(status, former, cursor);
    let mut steps: Vec<Step> = remains.skipped.into_iter().map(Step::Skip).collect();
    let cause = Cause::Due;
    steps.extend(remains.kept.map(|planned| Step::Create { planned, cause }));
    // Not simply the cursor: an earlier change may have passed over an occurrence that had run.
    let edge = status
        .next
        .map_or(Timestamp::MAX, |next| next.nominal_at.max(soon));
    let (had, coming) = (former.prev(edge), former.next(edge.minus(Millis(1))));
    let is_coming = |fire: &Fire| coming.is_some_and(|coming| coming.nominal == fire.nominal);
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
    Decision {
        steps,
        plan: Plan { cursor, next },
    }
}

/// Whether a schedule that has come as far as `reached` is past `other` too. A roll moves all occurrences of a day.
fn covers(reached: &Fire, other: &Fire) -> bool {
    let rolls = [reached.reason, other.reason].contains(&FireReason::Rolled);
    other.wall == reached.wall || (rolls && other.wall < reached.wall)
}
