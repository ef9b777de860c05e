//! Decides which of a schedule's occurrences run or are skipped, and computes its next occurrence. The leader uses it
//! for firing, and the API for creating, editing and resuming schedules. It reads neither a clock nor the store, and
//! all times are wall-clock times as users see them.
//!
//! Invariants:
//! 1. The oldest pending occurrence determines whether runs count as missed (a misfire), and the misfire policy then
//!    applies to all due occurrences. `skip` still runs those that are within the threshold.
//! 2. The work is limited by [`STEPS_MAX`] per decision and by `catch_up_max` in total, however many times were missed.
//!    Consecutive skipped times become one record with a count.
//! 3. Every scheduled time that a decision marks as handled is in exactly one of its runs or skips. This includes times
//!    on excluded dates and times that a clock change skipped.

mod after_end;
mod clock_correction;
mod due_occurrences;
mod replan;
mod skip_records;

use crate::CompiledRule;
use crate::planner::due_occurrences::DueOccurrences;
use crate::planner::skip_records::{calendar_skips, skip_range};
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_base::rule::When;
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
pub use punctual_model::command::schedules::seen;
use punctual_model::command::schedules::{FireOccurrences, Plan, STEPS_MAX, Step};
use punctual_model::execution::Cause;
use punctual_model::policy::PastPolicy;
use punctual_model::schedule::{
    Planned, Schedule, ScheduleSpec, ScheduleState, ScheduleStatus, SkipReason, SkipRecord,
};

pub use clock_correction::plan_retime;
pub use replan::plan_change;
pub use skip_records::local_ends;

/// Maximum number of executions that one firing of a schedule creates.
const CREATES_MAX: usize = 60;
/// Maximum number of skip records that one firing of a schedule writes for excluded dates, and likewise for clock
/// changes. Further records are merged.
const RECORDS_MAX: usize = 18;
/// Maximum number of skipped occurrences to count for one record.
const COUNT_MAX: u64 = 1_000_000;
/// Default maximum age of the missed runs that the `fire_all` policy catches up.
const FIRE_ALL_WINDOW: Millis = Millis::hours(24);

const _: () = assert!(CREATES_MAX + 2 * RECORDS_MAX + 2 <= STEPS_MAX);

/// Which of the occurrences missed during a pause run after a resume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CatchUp {
    /// No missed occurrence runs.
    #[default]
    None,
    /// Only the newest missed occurrence runs.
    Latest,
    /// Up to this many of the newest occurrences, but at most 60.
    All(u32),
}

/// The planner's result for a schedule's pending occurrences.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FiringDecision {
    /// The runs and skips, oldest first; at most [`STEPS_MAX`].
    pub steps: Vec<Step>,
    /// The time up to which runs are handled after these steps, and the schedule's next run.
    pub plan: Plan,
}

/// Returns `tenant/schedule`, the text from which the schedule's jitter and cron `H` values are hashed.
#[must_use]
pub fn identity(tenant: &TenantId, schedule: &ScheduleId) -> String {
    format!("{tenant}/{schedule}")
}

/// Builds the command for the occurrences that are due at `now`; `None` if there are none. If `held` is set, the tenant
/// or cluster is paused, and due occurrences are skipped as `paused`.
#[must_use]
pub fn plan_fire(
    schedule: &Schedule,
    status: &ScheduleStatus,
    compiled: &CompiledRule,
    now: Timestamp,
    held: bool,
) -> Option<FireOccurrences> {
    let oldest = status.next.filter(|next| next.due_at <= now)?;
    if status.state != ScheduleState::Active {
        return None;
    }
    let misfire = &schedule.spec.misfire;
    let (decision, catching_up) = match compiled.after_end() {
        Some(_) => (after_end::fire(misfire, compiled, oldest, now, held), None),
        None => {
            let span = DueOccurrences {
                compiled,
                cursor: status.cursor,
                oldest,
                now,
            };
            let gap = status.catching_up;
            let gap = gap.filter(|gap| oldest.nominal_at <= gap.upto);
            span.fire(misfire, held, gap)
        }
    };
    Some(FireOccurrences {
        tenant: schedule.tenant,
        id: schedule.id.clone(),
        seen: seen(schedule, status),
        steps: decision.steps,
        plan: decision.plan,
        catching_up,
    })
}

/// The old rule's occurrences that are still unhandled when an edit replaces the rule.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnhandledOccurrences {
    /// Scheduled times that will not run, because of an excluded date, a clock change or an ongoing pause.
    pub skipped: Vec<SkipRecord>,
    /// An occurrence whose scheduled time has passed, but which is not yet due because of jitter.
    pub kept: Option<Planned>,
}

/// Finds the unhandled occurrences of the rule `former` when it is replaced at `now`. The leader must already have
/// fired those that were due.
#[must_use]
pub fn leftovers(
    status: &ScheduleStatus,
    former: &CompiledRule,
    now: Timestamp,
) -> UnhandledOccurrences {
    if former.after_end().is_some() {
        return UnhandledOccurrences::default();
    }
    let end = now.plus(Millis(1));
    let mut skipped = calendar_skips(former, status.cursor.plus(Millis(1)), end);
    let mut kept = None;
    match status.state {
        ScheduleState::Active => {
            let is_jittered = |next: &Planned| next.nominal_at <= now && next.due_at > now;
            kept = status.next.filter(is_jittered);
        }
        ScheduleState::Paused(_) => {
            let first = former.next(status.cursor);
            skipped
                .extend(first.and_then(|f| skip_range(former, f.nominal, end, SkipReason::Paused)));
        }
        ScheduleState::Completed { .. } => {}
    }
    skipped.sort_by_key(|record| record.from);
    UnhandledOccurrences { skipped, kept }
}

/// The scheduled times up to `now` that were skipped because of an excluded date or a clock change, but are not yet
/// recorded. They are stored only with the next occurrence, which may be much later.
#[must_use]
pub fn unrecorded_skips(
    schedule: &Schedule,
    status: &ScheduleStatus,
    compiled: &CompiledRule,
    now: Timestamp,
) -> Vec<SkipRecord> {
    let max = schedule.spec.rule.max_occurrences;
    let is_used_up = max.is_some_and(|max| status.created_count >= max);
    if is_used_up || compiled.after_end().is_some() {
        return Vec::new();
    }
    calendar_skips(compiled, status.cursor.plus(Millis(1)), now.plus(Millis(1)))
}

/// Plans a schedule that is created at `now` (`before` is `None`) or gets a new rule, which starts immediately. See
/// [`leftovers`] for the old rule's unhandled occurrences.
#[must_use]
pub fn plan_put(
    before: Option<&ScheduleStatus>,
    spec: &ScheduleSpec,
    compiled: &CompiledRule,
    now: Timestamp,
) -> Plan {
    let cursor = before.map_or(Timestamp::MIN, |status| status.cursor);
    if let Some(status) = before {
        if matches!(status.state, ScheduleState::Paused(_)) {
            let cursor = match compiled.after_end() {
                Some(_) => cursor,
                None => cursor.max(now),
            };
            return Plan { cursor, next: None };
        }
        if compiled.after_end().is_some() {
            return after_end::replan(status, compiled, now);
        }
    }
    if let When::At(at) = spec.rule.when {
        let is_past = at <= now && at > cursor && spec.past == PastPolicy::Run;
        let fires = || {
            compiled
                .next(at.minus(Millis(1)))
                .is_some_and(|fire| fire.nominal == at)
        };
        if is_past && fires() {
            // The run does not count as missed, because it could not have run before the schedule was written.
            let due_at = compiled.due_at(at).max(now);
            return Plan {
                cursor: cursor.max(at.minus(Millis(1))),
                next: Some(Planned {
                    nominal_at: at,
                    due_at,
                }),
            };
        }
    }
    plan_after(compiled, cursor.max(now))
}

/// Plans the resume of a schedule that was paused up to and including `now`. Missed times are skipped as `paused`,
/// except those that `catch_up` selects. Later occurrences are left to [`plan_fire`].
#[must_use]
pub fn plan_resume(
    status: &ScheduleStatus,
    compiled: &CompiledRule,
    now: Timestamp,
    catch_up: CatchUp,
) -> FiringDecision {
    let max = match catch_up {
        CatchUp::None => 0,
        CatchUp::Latest => 1,
        CatchUp::All(max) => width::to_usize(max.into()),
    };
    if compiled.after_end().is_some() {
        return after_end::resume(status, compiled, now, max > 0);
    }
    let plan = plan_after(compiled, status.cursor);
    let Some(oldest) = plan.next.filter(|next| next.due_at <= now) else {
        return FiringDecision {
            steps: Vec::new(),
            plan,
        };
    };
    let span = DueOccurrences {
        compiled,
        cursor: status.cursor,
        oldest,
        now,
    };
    let kept = span.newest(max.min(CREATES_MAX), None);
    span.decide(&kept, SkipReason::Paused, Cause::CatchUp)
}

/// Computes a schedule's next run after its pending runs up to `now` were dropped.
#[must_use]
pub fn plan_dropped(status: &ScheduleStatus, compiled: &CompiledRule, now: Timestamp) -> Plan {
    let plan = plan_after(compiled, status.cursor.max(now));
    let waits = compiled.after_end().is_some() && !status.open.is_empty();
    Plan {
        next: plan.next.filter(|_| !waits),
        ..plan
    }
}

/// Computes the first run after `cursor`, the time up to which runs are handled. For an `after_end` rule, this assumes
/// that all executions have ended.
#[must_use]
pub fn plan_after(compiled: &CompiledRule, cursor: Timestamp) -> Plan {
    let next = compiled
        .next(cursor)
        .map(|fire| planned(compiled, fire.nominal));
    Plan { cursor, next }
}

fn planned(compiled: &CompiledRule, nominal_at: Timestamp) -> Planned {
    Planned {
        nominal_at,
        due_at: compiled.due_at(nominal_at),
    }
}

#[cfg(test)]
mod tests;
