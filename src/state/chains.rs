//! Schedules that run after other schedules: what a parent's runs report to the joins of its followers.
//!
//! Callers: `executions` ([`note_start`]), `finishing` ([`note_end`]), `firing::skips` ([`note_skip`]). Invariants:
//! 1. A schedule without followers costs one lookup in memory.
//! 2. A report only writes the join and makes it due. A [`step`] decides, so a chain of any length advances link by link.
//! 3. Only a parent's first run or skip of a nominal time opens a join, and a join is deleted when its schedule runs. So no
//!    replay runs a schedule twice.

mod decide;
pub(crate) mod followers;

pub(crate) use decide::step;

use crate::context::Context;
use crate::schedules;
use punctual_base::fault::Fault;
use punctual_base::feature;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::batch::Links;
use punctual_model::chain::{ChainRun, Join, ParentState};
use punctual_model::due::DueKind;
use punctual_model::execution::{Cause, Execution, ExecutionState};
use punctual_model::schedule::{Schedule, SkipReason, SkipRecord};
use punctual_store::{Family, keys};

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
    let opens = match record.count {
        1 => Opens::All,
        _ => Opens::IfFirstParent,
    };
    let state = ParentState::Skipped(record.to, record.count);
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
        let key = keys::join(tenant, &run.join_name(&follower));
        let found = match context.get::<Join>(Family::Live, &key)? {
            None if opens != Opens::None => {
                open(context, (tenant, follower), run)?.filter(|join| {
                    opens == Opens::All || join.parents.first().is_some_and(|(id, _)| id == parent)
                })
            }
            found => found,
        };
        let Some(mut join) = found else { continue };
        match join.parents.iter_mut().find(|(id, _)| id == parent) {
            Some((_, known)) if replaces(state, known) => known.clone_from(state),
            // The parent was added to the rule after the join was opened.
            None => join.parents.push((parent.clone(), state.clone())),
            Some(_) => continue,
        }
        store(context, join, context.now)?;
    }
    Ok(())
}

/// A join that knows nothing yet. Times from before the schedule got its rule have none: a former rule may have run them.
fn open(
    context: &Context<'_>,
    (tenant, id): (TenantNo, ScheduleId),
    run: &ChainRun,
) -> Result<Option<Join>, Fault> {
    let found = schedules::load(context, tenant, &id)?;
    let found = found.filter(|(_, status)| run.nominal_at().is_none_or(|at| at > status.cursor));
    Ok(found.and_then(|(schedule, _)| {
        let parents = schedule.spec.rule.parents()?.0.iter();
        Some(Join {
            tenant,
            schedule: id,
            incarnation: schedule.incarnation,
            run: run.clone(),
            parents: parents
                .map(|id| (id.clone(), ParentState::Awaited))
                .collect(),
            created_at: context.now,
            skipped_at: None,
            due_key: None,
        })
    }))
}

/// Writes a join, which takes its next step at `due_at`.
fn store(context: &mut Context<'_>, mut join: Join, due_at: Timestamp) -> Result<(), Fault> {
    let name = join.run.join_name(&join.schedule);
    context.rearm(
        (join.tenant, DueKind::Join, &name),
        &mut join.due_key,
        Some(due_at),
    );
    context.put(Family::Live, keys::join(join.tenant, &name), &join)
}

/// Deletes a join.
pub(crate) fn remove(context: &mut Context<'_>, mut join: Join) {
    let name = join.run.join_name(&join.schedule);
    context.rearm((join.tenant, DueKind::Join, &name), &mut join.due_key, None);
    context.delete(Family::Live, keys::join(join.tenant, &name));
}

#[cfg(test)]
mod tests;
