//! The step of a join: it waits for the parents, or runs or skips the schedule.
//!
//! Invariant: every nominal time of a schedule's first parent gets one outcome. A time that only other parents have gets
//! none. If all parents defined its times, two of them could skip the same range, and it would be recorded twice.

use super::{Opens, note_skip, remove, report, store};
use crate::context::{Context, shift};
use crate::firing::skips;
use crate::firing::steps::{self, NewRun};
use crate::schedules;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::ids::ScheduleId;
use punctual_base::limits::CHAIN_WAIT_MS;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::after::RunIf;
use punctual_model::batch::Links;
use punctual_model::chain::{ChainRun, Join, ParentReason, ParentRun, ParentSkip, ParentState};
use punctual_model::command::outcome::{Effect, GroupEvent};
use punctual_model::due::{DueEntry, DueKind};
use punctual_model::execution::{Cause, ExecutionState};
use punctual_model::history::LedgerRow;
use punctual_model::schedule::{Schedule, ScheduleState, ScheduleStatus, SkipReason, SkipRecord};
use punctual_store::{Family, keys};

const WAIT: Millis = Millis(CHAIN_WAIT_MS.max);
/// A waiting join looks at its parents again within these times, because pauses, edits and deletions send no report.
const LOOK_MIN: Millis = Millis::secs(10);
const LOOK_MAX: Millis = Millis::hours(1);
/// Ancestors that are asked whether a parent will still run. Beyond them, the join waits.
const ANCESTORS_MAX: usize = 64;

/// Takes a join's next step. Returns whether the join still had this due entry.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn step(context: &mut Context<'_>, entry: &DueEntry) -> Result<bool, Fault> {
    let found: Option<Join> = context.get(Family::Live, &keys::join(entry.tenant, &entry.id))?;
    let Some(mut join) = found.filter(|join| join.due_key == Some(entry.key)) else {
        return Ok(false);
    };
    context.rearm(
        (entry.tenant, DueKind::Join, &entry.id),
        &mut join.due_key,
        None,
    );
    let found = schedules::load(context, join.tenant, &join.schedule)?;
    let due_at = match found.filter(|(schedule, _)| schedule.incarnation == join.incarnation) {
        Some((schedule, mut status)) => decide(context, &mut join, &schedule, &mut status)?,
        None => None,
    };
    match due_at {
        Some(at) => store(context, join, at)?,
        None => remove(context, join),
    }
    Ok(true)
}

/// Returns the time of the join's next step, or `None` if the join is no longer needed.
fn decide(
    context: &mut Context<'_>,
    join: &mut Join,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
) -> Result<Option<Timestamp>, Fault> {
    let Some((parents, run_if)) = schedule.spec.rule.parents() else {
        return Ok(None);
    };
    refresh(context, join, parents)?;
    let is_first_skipped = match join.parents.first() {
        Some((id, ParentState::Awaited)) if !may_still_run(context, join, id)? => return Ok(None),
        first => matches!(first, Some((_, ParentState::Skipped(..)))),
    };
    if !is_first_skipped && let Some(pause) = next_look(context, join)? {
        return Ok(Some(context.now.plus(pause)));
    }
    let Some(cause) = objection(join, run_if) else {
        run(context, join, schedule, status)?;
        join.skipped_at = None;
        return Ok(planted("chain_runs_twice").then(|| context.now.plus(LOOK_MAX)));
    };
    // While a parent can still be revived, its report must find this join and not open another.
    let is_blocked = join
        .parents
        .iter()
        .any(|(_, state)| *state == ParentState::Blocked);
    let is_kept = !is_first_skipped && (is_blocked || cause.reason == ParentReason::Failed);
    if join.skipped_at.is_none() {
        join.skipped_at = Some(context.now);
        skip(context, join, (schedule, status), (cause, is_kept))?;
    }
    let until = join.skipped_at.map(|at| at.plus(WAIT));
    Ok(until.filter(|until| is_kept && *until > context.now))
}

/// Matches the join to the schedule's present parents. An execution may have ended while its schedule was not a parent.
fn refresh(context: &Context<'_>, join: &mut Join, parents: &[ScheduleId]) -> Result<(), Fault> {
    let known = std::mem::take(&mut join.parents);
    for parent in parents {
        let state = match known.iter().find(|(id, _)| id == parent) {
            Some((_, ParentState::Running(id)))
                if !context
                    .txn
                    .contains(Family::Live, &keys::execution(join.tenant, id))? =>
            {
                ParentState::Awaited
            }
            Some((_, state)) => state.clone(),
            None => ParentState::Awaited,
        };
        join.parents.push((parent.clone(), state));
    }
    Ok(())
}

/// How long to wait before the next look; `None` if no parent is running or still to come.
fn next_look(context: &Context<'_>, join: &Join) -> Result<Option<Millis>, Fault> {
    let mut pause = None;
    for (id, state) in join.awaited() {
        if *state != ParentState::Awaited {
            pause = Some(LOOK_MAX);
        } else if may_still_run(context, join, id)? {
            let age = context.now.since(join.created_at);
            return Ok(Some(Millis(age.0 / 2).clamp(LOOK_MIN, LOOK_MAX)));
        }
    }
    Ok(pause)
}

/// Whether a parent that has reported nothing can still get an execution for the join's run.
fn may_still_run(context: &Context<'_>, join: &Join, parent: &ScheduleId) -> Result<bool, Fault> {
    if context.now.since(join.created_at) >= WAIT {
        return Ok(false);
    }
    let mut id = parent.clone();
    for _ in 0..ANCESTORS_MAX {
        let Some((schedule, status)) = schedules::load(context, join.tenant, &id)? else {
            return Ok(false);
        };
        let Some(([first, ..], _)) = schedule.spec.rule.parents() else {
            let both = status.next.zip(join.run.nominal_at());
            return Ok(both.is_some_and(|(next, at)| next.nominal_at <= at));
        };
        let key = keys::join(join.tenant, &join.run.join_name(&id));
        if context
            .get::<Join>(Family::Live, &key)?
            .is_some_and(|own| own.skipped_at.is_none())
        {
            return Ok(true);
        }
        id = first.clone();
    }
    Ok(true)
}

/// Why the schedule must not run, once no parent is running or still to come.
fn objection(join: &Join, run_if: RunIf) -> Option<ParentSkip> {
    let skip = |schedule: &ScheduleId, reason| {
        let schedule = schedule.clone();
        Some(ParentSkip { schedule, reason })
    };
    let mut ends = Vec::new();
    for (id, state) in &join.parents {
        match state {
            ParentState::Ended(_, end) => ends.push((id, *end)),
            ParentState::Blocked | ParentState::Skipped(..) => {
                return skip(id, ParentReason::Skipped);
            }
            ParentState::Awaited | ParentState::Running(_) => {
                return skip(id, ParentReason::Missing);
            }
        }
    }
    let has_failed = |end| matches!(end, ExecutionState::DeadLettered | ExecutionState::Expired);
    match run_if {
        RunIf::Succeeded => {
            let (id, _) = ends
                .iter()
                .find(|(_, end)| *end != ExecutionState::Succeeded)?;
            skip(id, ParentReason::Failed)
        }
        RunIf::Failed if !ends.iter().any(|(_, end)| has_failed(*end)) => {
            skip(ends.first()?.0, ParentReason::NotFailed)
        }
        RunIf::Failed | RunIf::Ended => None,
    }
}

/// Records that the schedule did not run because of a parent, and reports that to its own followers.
fn skip(
    context: &mut Context<'_>,
    join: &Join,
    (schedule, status): (&Schedule, &mut ScheduleStatus),
    (cause, is_kept): (ParentSkip, bool),
) -> Result<(), Fault> {
    if is_kept {
        let own = (join.tenant, &join.schedule);
        report(context, own, &join.run, (&ParentState::Blocked, Opens::All))?;
    }
    let Some(at) = join.run.nominal_at() else {
        return Ok(());
    };
    let mut record = SkipRecord::single(at, SkipReason::Superseded, None);
    record.parent = Some(Box::new(cause));
    if let Some((_, ParentState::Skipped(to, count))) = join.parents.first() {
        (record.to, record.count) = (*to, *count);
    }
    if !is_kept {
        note_skip(context, schedule, &record)?;
    }
    status.parent_skips = status.parent_skips.saturating_add(record.count);
    context.feed_schedule("skipped", schedule, Some(record.word()));
    context
        .effects
        .push(Effect::NoteGroup(GroupEvent::ParentSkips(record.count)));
    let key = skips::key_of(context.now, schedule, &record);
    let incarnation = schedule.incarnation;
    context.put(
        Family::History,
        key,
        &LedgerRow::Skipped {
            incarnation,
            record,
        },
    )?;
    schedules::store_status(context, schedule, status)
}

/// Runs the schedule, unless its own pause, overlap policy or quota prevents that.
fn run(
    context: &mut Context<'_>,
    join: &Join,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
) -> Result<(), Fault> {
    let nominal_at = join.run.nominal_at();
    if let Some((skipped_at, at)) = join.skipped_at.zip(nominal_at) {
        // The new outcome replaces the skip.
        let record = SkipRecord::single(at, SkipReason::Superseded, None);
        context.delete(
            Family::History,
            skips::key_of(skipped_at, schedule, &record),
        );
        shift(&mut status.parent_skips, -1)?;
    }
    let mut links = Links::of_schedule(&schedule.spec).unwrap_or_default();
    for (id, state) in &join.parents {
        if let ParentState::Ended(execution, _) = state {
            links.parents.push(ParentRun {
                schedule: id.clone(),
                execution: execution.clone(),
            });
        }
    }
    if let ChainRun::Manual(root) = &join.run {
        links.started_by = Some(root.clone());
    }
    let new = NewRun {
        nominal_at,
        cause: nominal_at.map_or(Cause::Triggered, |_| Cause::Due),
        due_at: context.now,
        links: Some(links),
    };
    let started = match status.state {
        ScheduleState::Active => steps::start(context, schedule, status, new)?,
        _ => Err((SkipReason::Paused, None)),
    };
    if let (Err((reason, blocker)), Some(at)) = (started, nominal_at) {
        // Parents end in any order, so a range of skips could enclose a time that runs.
        status.last_skip = None;
        skips::record(
            context,
            schedule,
            status,
            &SkipRecord::single(at, reason, blocker),
        )?;
        status.last_skip = None;
    }
    schedules::store_status(context, schedule, status)
}
