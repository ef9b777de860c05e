//! What an edit of a chained schedule does to the scheduled times that are under way.
//!
//! Invariant: an edit loses no time that is undecided, and repeats none that is decided.

use std::collections::BTreeSet;

use super::{joins, recorded};
use crate::context::Context;
use crate::firing::overlap;
use crate::schedules;
use punctual_base::fault::Fault;
use punctual_base::feature;
use punctual_base::ids::ScheduleId;
use punctual_base::limits::CHAIN_REACH;
use punctual_base::time::Timestamp;
use punctual_model::chain::{ChainRun, Join};
use punctual_model::execution::Cause;
use punctual_model::schedule::{Schedule, ScheduleStatus};

/// The newest times under way that one edit reads from each schedule, and that it carries over to a new first parent.
const TIMES_MAX: usize = 20;

fn first_parent(schedule: &Schedule) -> Option<&ScheduleId> {
    schedule.spec.rule.parent_ids().first()
}

/// The latest time that a chained schedule needs no outcome for, whatever its parents report. Without a record of its
/// decisions, which older releases did not keep, that is the cursor that the leader has `planned` for an edit.
pub(crate) fn decided(status: &ScheduleStatus, planned: Timestamp) -> Timestamp {
    let has_history = status.created_count + status.parent_skips > 0 || !status.skipped.is_empty();
    match status.decided_until {
        Some(decided) => status.cursor.max(decided),
        None if has_history => planned,
        None => status.cursor,
    }
}

/// The cursor of a schedule after an edit, for which the leader has `planned` one.
///
/// A first parent reports each of its times once, so the cursor need not move while that parent stays. A new first parent may
/// report times that the schedule has already had.
pub(crate) fn cursor(
    context: &Context<'_>,
    (former, edited): (&Schedule, &Schedule),
    status: &ScheduleStatus,
    planned: Timestamp,
) -> Timestamp {
    match first_parent(former).zip(first_parent(edited)) {
        _ if !context.has(feature::CHAIN_LOOKUPS) => planned,
        None => planned,
        Some((old, new)) if old == new => status.cursor,
        Some(_) => decided(status, planned),
    }
}

/// Makes the waiting joins follow a new rule. If the first parent changes, it also opens a join for each time that no parent
/// will report: those under way above the former first parent, and those that the new one has already started.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn follow_rule(
    context: &mut Context<'_>,
    (former, edited): (&Schedule, &Schedule),
    decided: Timestamp,
) -> Result<(), Fault> {
    let Some(old) = first_parent(former) else {
        return Ok(());
    };
    if !context.has(feature::CHAIN_LOOKUPS) || former.spec.rule == edited.spec.rule {
        return Ok(());
    }
    let tenant = edited.tenant;
    for join in joins::newest(context, tenant, &edited.id)? {
        joins::store(context, join, context.now)?;
    }
    let new = first_parent(edited);
    if new == Some(old) {
        return Ok(());
    }
    let mut times = under_way(context, edited, old)?;
    if let Some(new) = new {
        for at in under_way(context, edited, new)?
            .into_iter()
            .rev()
            .take(TIMES_MAX)
        {
            if recorded::latest(context, tenant, new, &(at..=at))?.is_some() {
                times.insert(at);
            }
        }
    }
    let undecided = times.into_iter().rev().filter(|at| *at > decided);
    for at in undecided.take(TIMES_MAX) {
        let run = ChainRun::At(at);
        let found = joins::find(context, tenant, &edited.id, &run)?;
        if found.as_ref().is_none_or(|join| !join.is_inherited) {
            let mut join = found.unwrap_or_else(|| Join::new(edited, run, context.now));
            join.is_inherited = true;
            joins::store(context, join, context.now)?;
        }
    }
    Ok(())
}

/// The scheduled times that are running or waiting in `parent`, or in the first parents above it.
fn under_way(
    context: &Context<'_>,
    child: &Schedule,
    parent: &ScheduleId,
) -> Result<BTreeSet<Timestamp>, Fault> {
    let (mut times, mut next) = (BTreeSet::new(), Some(parent.clone()));
    for _ in 0..CHAIN_REACH.max {
        let found = next.map(|id| schedules::load(context, child.tenant, &id));
        let Some((schedule, status)) = found.transpose()?.flatten() else {
            break;
        };
        for id in status.open.iter().rev().take(TIMES_MAX) {
            let row = overlap::row(context, child.tenant, id)?;
            let is_by_rule = matches!(row.cause, Cause::Due | Cause::CatchUp);
            times.extend(ChainRun::of(&row).nominal_at().filter(|_| is_by_rule));
        }
        let waiting = joins::newest(context, child.tenant, &schedule.id)?;
        let by_rule = waiting.iter().filter(|join| join.backfill.is_none());
        times.extend(by_rule.filter_map(|join| join.run.nominal_at()));
        next = first_parent(&schedule).cloned();
    }
    Ok(times)
}
