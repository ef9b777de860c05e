//! What is decided about a schedule's occurrences, and where it goes on. Pure.
//!
//! Purpose: the one place that turns (schedule, status, compiled rule, now) into steps and a plan. Callers: the
//! leader's firing; `api::actions` for create, edit and resume. Nothing here reads a clock or the store. All times are calendar time.
//! Invariants:
//! 1. Misfire is judged on the oldest undecided occurrence; the policy then takes the whole gap. `skip` still runs the occurrences
//!    that are within the threshold.
//! 2. The work is bounded by [`STEPS_MAX`] a decision, and by `catch_up_max` in all, not by the gap: neighbours that do not run
//!    become one counted record.
//! 3. Every nominal time between the old and the new cursor is in exactly one step; so are excluded dates and wall
//!    times that a clock change removed.

mod after_end;
mod records;
mod replan;
mod retiming;
mod span;

use crate::Compiled;
use crate::planner::records::{quiet, run};
use crate::planner::span::Span;
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_base::rule::When;
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_model::command::schedules::{FireOccurrences, Plan, STEPS_MAX, Seen, Step};
use punctual_model::execution::Cause;
use punctual_model::policy::PastPolicy;
use punctual_model::schedule::{
    Planned, Schedule, ScheduleSpec, ScheduleState, ScheduleStatus, SkipReason, SkipRecord,
};

pub use records::local_ends;
pub use replan::plan_change;
pub use retiming::plan_retime;

/// Occurrences created by one decision.
const CREATES_MAX: usize = 60;
/// Records of excluded dates, and of lost wall times, in one decision; more are joined.
const RECORDS_MAX: usize = 18;
/// Where counting stops.
const COUNT_MAX: u64 = 1_000_000;
/// How far back `fire_all` runs by default.
const FIRE_ALL_WINDOW: Millis = Millis::hours(24);

const _: () = assert!(CREATES_MAX + 2 * RECORDS_MAX + 2 <= STEPS_MAX);

/// What a resume catches up of the pause span.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum CatchUp {
    /// Nothing.
    #[default]
    None,
    /// The newest occurrence.
    Latest,
    /// The newest so many, at most 60.
    All(u32),
}

/// What to do about a span of undecided occurrences.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Decision {
    /// Oldest first; at most [`STEPS_MAX`].
    pub steps: Vec<Step>,
    /// Where the schedule goes on.
    pub plan: Plan,
}

/// The identity that a rule is compiled with: it feeds jitter and `H`.
#[must_use]
pub fn identity(tenant: &TenantId, schedule: &ScheduleId) -> String {
    format!("{tenant}/{schedule}")
}

/// What the planner read of a schedule.
#[must_use]
pub fn seen(schedule: &Schedule, status: &ScheduleStatus) -> Seen {
    Seen {
        incarnation: schedule.incarnation,
        generation: schedule.generation,
        cursor: status.cursor,
        basis: status.basis,
    }
}

/// Decides what is due of a schedule at `now`; `None` when nothing is. `held`: its tenant or the cluster is paused, so
/// due occurrences are skipped as `paused`.
#[must_use]
pub fn plan_fire(
    schedule: &Schedule,
    status: &ScheduleStatus,
    compiled: &Compiled,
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
            let span = Span {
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

/// What an edit that changes the rule leaves to decide of the former one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remains {
    /// Nominal times that will not run: excluded, lost in a clock change, or in the pause that lasts.
    pub skipped: Vec<SkipRecord>,
    /// The occurrence whose nominal time has come, and whose jittered due time has not.
    pub kept: Option<Planned>,
}

/// What `former`, the rule until `now`, leaves when another takes its place. What is due of it was decided before
/// (`leader::Leader::settle`).
#[must_use]
pub fn remains(status: &ScheduleStatus, former: &Compiled, now: Timestamp) -> Remains {
    if former.after_end().is_some() {
        return Remains::default();
    }
    let end = now.plus(Millis(1));
    let mut skipped = quiet(former, status.cursor.plus(Millis(1)), end);
    let mut kept = None;
    match status.state {
        ScheduleState::Active => {
            let is_jittered = |next: &Planned| next.nominal_at <= now && next.due_at > now;
            kept = status.next.filter(is_jittered);
        }
        ScheduleState::Paused(_) => {
            let first = former.next(status.cursor);
            skipped.extend(first.and_then(|f| run(former, f.nominal, end, SkipReason::Paused)));
        }
        ScheduleState::Completed { .. } => {}
    }
    skipped.sort_by_key(|record| record.from);
    Remains { skipped, kept }
}

/// Nominal times up to `now` that nothing will run: excluded, or lost in a clock change. They are decided, and written down,
/// with the next occurrence, which may be a month away.
#[must_use]
pub fn lapsed(
    schedule: &Schedule,
    status: &ScheduleStatus,
    compiled: &Compiled,
    now: Timestamp,
) -> Vec<SkipRecord> {
    let max = schedule.spec.rule.max_occurrences;
    let is_used_up = max.is_some_and(|max| status.created_count >= max);
    if is_used_up || compiled.after_end().is_some() {
        return Vec::new();
    }
    quiet(compiled, status.cursor.plus(Millis(1)), now.plus(Millis(1)))
}

/// Plans a schedule that is created at `now` (`before`: `None`) or gets another rule, which begins at once. What the
/// former rule owes is decided before, or with it ([`remains`]).
#[must_use]
pub fn plan_put(
    before: Option<&ScheduleStatus>,
    spec: &ScheduleSpec,
    compiled: &Compiled,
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
            // It is not late: nobody could have run it before it was known.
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
    follow(compiled, cursor.max(now))
}

/// Plans the end of a pause whose last instant was `now`: the span's nominal times are skipped as `paused`, except what
/// `catch_up` asks for. What has become due since then is left to [`plan_fire`].
#[must_use]
pub fn plan_resume(
    status: &ScheduleStatus,
    compiled: &Compiled,
    now: Timestamp,
    catch_up: CatchUp,
) -> Decision {
    let max = match catch_up {
        CatchUp::None => 0,
        CatchUp::Latest => 1,
        CatchUp::All(max) => width::to_usize(max.into()),
    };
    if compiled.after_end().is_some() {
        return after_end::resume(status, compiled, now, max > 0);
    }
    let plan = follow(compiled, status.cursor);
    let Some(oldest) = plan.next.filter(|next| next.due_at <= now) else {
        return Decision {
            steps: Vec::new(),
            plan,
        };
    };
    let span = Span {
        compiled,
        cursor: status.cursor,
        oldest,
        now,
    };
    let kept = span.newest(max.min(CREATES_MAX), None);
    span.decide(&kept, SkipReason::Paused, Cause::CatchUp)
}

/// Plans a schedule whose undecided occurrences up to `now` were given up.
#[must_use]
pub fn plan_dropped(status: &ScheduleStatus, compiled: &Compiled, now: Timestamp) -> Plan {
    let plan = follow(compiled, status.cursor.max(now));
    let waits = compiled.after_end().is_some() && !status.open.is_empty();
    Plan {
        next: plan.next.filter(|_| !waits),
        ..plan
    }
}

/// The plan of a schedule whose nominal times up to `cursor` are decided, and of which nothing is open if it counts from
/// ends.
#[must_use]
pub fn follow(compiled: &Compiled, cursor: Timestamp) -> Plan {
    let next = compiled
        .next(cursor)
        .map(|fire| planned(compiled, fire.nominal));
    Plan { cursor, next }
}

fn planned(compiled: &Compiled, nominal_at: Timestamp) -> Planned {
    Planned {
        nominal_at,
        due_at: compiled.due_at(nominal_at),
    }
}

#[cfg(test)]
mod tests;
