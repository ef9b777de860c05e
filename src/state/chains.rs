//! Schedules that run after other schedules: what a parent's runs report to the joins of its followers.
//!
//! Invariants:
//! 1. A schedule without followers costs one lookup in memory.
//! 2. A report only writes the join and makes it due. A [`step`] decides, so a chain of any length advances link by link.
//! 3. Only a parent's first run or skip of a nominal time opens a join, and a join is deleted when its schedule runs. So no
//!    replay runs a schedule twice.
//! 4. A parent with a window only wakes the joins near its time. They look its runs up in [`recorded`].

mod decide;
pub(crate) mod edits;
pub(crate) mod followers;
pub(crate) mod joins;
mod outcome;
mod parents;
pub(crate) mod recorded;

pub(crate) use decide::step;

use crate::context::Context;
use crate::schedules;
use punctual_base::fault::Fault;
use punctual_base::feature;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::limits::CHAIN_WAIT_MS;
use punctual_base::time::Millis;
use punctual_model::batch::Links;
use punctual_model::chain::{ChainRun, Join, ParentState};
use punctual_model::execution::{Cause, Execution, ExecutionState};
use punctual_model::schedule::{Schedule, ScheduleStatus, SkipReason, SkipRecord};

/// How long a join waits for a parent to start, and how long a skipped one waits for a parent to be revived.
const WAIT: Millis = Millis(CHAIN_WAIT_MS.max);

/// For which followers a report opens a join that does not exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Opens {
    All,
    /// Those that take their nominal times from this parent.
    IfFirstParent,
    None,
}

/// The schedule of a run, if others follow it.
fn followed<'e>(context: &Context<'_>, execution: &'e Execution) -> Option<&'e ScheduleId> {
    let all = &context.state.followers;
    let id = &execution.run_of().filter(|_| !all.is_empty())?.schedule;
    all.contains_key(&(execution.tenant, id.clone()))
        .then_some(id)
}

/// The links of a replay. A manually triggered run has no nominal time, so its replay must name it to continue the chain.
pub(crate) fn links_of_replay(context: &Context<'_>, original: &Execution) -> Option<Box<Links>> {
    let mut links = original.links.clone();
    if let Some(links) = &mut links {
        links.held_until = None;
    }
    // A claim looks for the `after` of a replay's original only if the replay has links, so other replays cost no reads.
    if original.cause == Cause::Dependency && context.has(feature::GROUPS) {
        links.get_or_insert_default();
    }
    if followed(context, original).is_some()
        && let ChainRun::Manual(root) = ChainRun::of(original)
    {
        links.get_or_insert_default().started_by = Some(root);
    }
    links
}

/// Reports a new execution to the followers of its schedule.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn note_start(context: &mut Context<'_>, execution: &Execution) -> Result<(), Fault> {
    let Some(parent) = followed(context, execution) else {
        return Ok(());
    };
    let opens = match execution.cause {
        Cause::Due | Cause::CatchUp | Cause::Triggered => Opens::All,
        _ => Opens::None,
    };
    let state = ParentState::Running(execution.id.clone());
    report(
        context,
        (execution.tenant, parent),
        &ChainRun::of(execution),
        (&state, opens),
    )
}

/// Reports the end of an execution to the followers of its schedule.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn note_end(context: &mut Context<'_>, execution: &Execution) -> Result<(), Fault> {
    let Some(parent) = followed(context, execution) else {
        return Ok(());
    };
    let state = ParentState::Ended(execution.id.clone(), execution.state);
    report(
        context,
        (execution.tenant, parent),
        &ChainRun::of(execution),
        (&state, Opens::None),
    )
}

/// Reports skipped nominal times to the followers of a schedule.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn note_skip(
    context: &mut Context<'_>,
    schedule: &Schedule,
    record: &SkipRecord,
) -> Result<(), Fault> {
    // These can name the same instant as a run.
    if matches!(record.reason, SkipReason::DstGap | SkipReason::Superseded)
        && record.parent.is_none()
    {
        return Ok(());
    }
    report_skip(context, schedule, record)
}

/// [`note_skip`] for times that certainly have no run, whatever the reason of the record.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn report_skip(
    context: &mut Context<'_>,
    schedule: &Schedule,
    record: &SkipRecord,
) -> Result<(), Fault> {
    let is_uncounted = record.at_least && record.count == 1 && context.has(feature::CHAIN_LOOKUPS);
    let count = if is_uncounted { 0 } else { record.count };
    let opens = match count {
        1 => Opens::All,
        _ => Opens::IfFirstParent,
    };
    let state = ParentState::Skipped(record.to, count);
    report(
        context,
        (schedule.tenant, &schedule.id),
        &ChainRun::At(record.from),
        (&state, opens),
    )
}

/// Whether `new` replaces what a join knows of a parent.
fn replaces(new: &ParentState, known: &ParentState) -> bool {
    use ParentState::{Ended, Running};
    match (new, known) {
        (_, Ended(_, ExecutionState::Succeeded)) => false,
        (Ended(_, ExecutionState::Succeeded), _) => true,
        (Ended(id, _), _) => matches!(known, Running(open) if open == id),
        (_, Running(_)) => false,
        // A run that gives way to a newer one is cancelled, and then recorded as skipped.
        (Running(_), _) | (_, Ended(_, ExecutionState::Cancelled)) => true,
        _ => !matches!(known, Ended(..)),
    }
}

fn report(
    context: &mut Context<'_>,
    (tenant, parent): (TenantNo, &ScheduleId),
    run: &ChainRun,
    (state, opens): (&ParentState, Opens),
) -> Result<(), Fault> {
    for follower in context.state.followers_of(tenant, parent) {
        if let Some((schedule, status)) = schedules::load(context, tenant, &follower)? {
            let news = News {
                parent,
                run: run.clone(),
                state: state.clone(),
                opens,
            };
            tell(context, &schedule, &status, news)?;
        }
    }
    Ok(())
}

/// A parent's report, as one follower receives it.
struct News<'a> {
    parent: &'a ScheduleId,
    run: ChainRun,
    state: ParentState,
    opens: Opens,
}

fn tell(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &ScheduleStatus,
    mut news: News<'_>,
) -> Result<(), Fault> {
    let (tenant, rule) = (schedule.tenant, &schedule.spec.rule);
    let mut parents = rule.parent_ids().iter();
    let position = parents.position(|id| id == news.parent).unwrap_or_default();
    let has_lookups = context.has(feature::CHAIN_LOOKUPS);
    if let Some(from) = news.run.nominal_at() {
        let to = match news.state {
            ParentState::Skipped(to, _) => to,
            _ => from,
        };
        if rule.parent_window(position) > Millis::ZERO {
            let near = recorded::parent_times(rule, position, &(from..=to));
            return joins::wake(context, tenant, &schedule.id, &near);
        }
        if has_lookups && position == 0 && (from..to).contains(&status.cursor) {
            // The range began before the schedule got its parents. Without the calendar, its part cannot be counted.
            news.run = ChainRun::At(status.cursor.plus(Millis(1)));
            news.state = ParentState::Skipped(to, 0);
        }
    }
    // Times from before the schedule got its parents are not its own: a former rule may have run them.
    let is_own_time = news.run.nominal_at().is_none_or(|at| at > status.cursor);
    let opens = is_own_time
        && (news.opens == Opens::All || (news.opens == Opens::IfFirstParent && position == 0));
    let found = joins::find(context, tenant, &schedule.id, &news.run)?;
    let new = || opens.then(|| Join::new(schedule, news.run.clone(), context.now));
    let Some(mut join) = found.or_else(new) else {
        return Ok(());
    };
    if join.has_run {
        return Ok(());
    }
    join.is_dormant = false;
    if has_lookups && position == 0 {
        let is_awaited = |(id, state): &(_, _)| id == news.parent && *state == ParentState::Awaited;
        if !opens && !join.is_inherited && join.parents.iter().any(is_awaited) {
            // Another parent opened the join, perhaps for a time that is decided. A replay must not complete it.
            return Ok(());
        }
        join.is_inherited |= opens;
        if opens && join.backfill.is_some() {
            if matches!(news.state, ParentState::Skipped(..)) {
                join.deferred_skip = Some(news.state);
                return joins::store(context, join, context.now);
            }
            // The rule has reached the time after all, and its run replaces the backfill's.
            (join.backfill, join.skipped_at) = (None, None);
        }
    }
    match join.parents.iter_mut().find(|(id, _)| id == news.parent) {
        Some((_, known)) if replaces(&news.state, known) => *known = news.state,
        // The parent was added to the rule after the join was opened.
        None => join.parents.push((news.parent.clone(), news.state)),
        Some(_) if has_lookups && opens && position == 0 => {}
        Some(_) => return Ok(()),
    }
    joins::store(context, join, context.now)
}

#[cfg(test)]
mod tests;
