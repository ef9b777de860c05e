//! Looks up the outcomes of a schedule's runs, for the schedules chained after it.
//!
//! A chained run normally learns about its parents from their reports. It needs these lookups when a parent ran before
//! it began waiting, when a parent's scheduled time differs from its own, and for schedules further upstream. They read
//! open executions, the schedule's recent outcomes and its occurrence history, so they are complete within the
//! retention periods.

use std::collections::{BTreeSet, VecDeque};
use std::ops::{ControlFlow, RangeInclusive};

use super::joins;
use crate::context::Context;
use crate::firing::overlap;
use crate::history::{self, HistoryBucket};
use crate::schedules;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_base::limits::CHAIN_REACH;
use punctual_base::rule::RuleSpec;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::chain::{ChainRun, Join, ParentRun, ParentState};
use punctual_model::execution::{Cause, ExecutionState, FinalExecution};
use punctual_model::history::LedgerRow;
use punctual_model::retention::RetentionClass;
use punctual_model::schedule::ScheduleStatus;
use punctual_store::{Direction, Family, KeyRange, View, keys, value};

/// An inclusive range of scheduled times.
pub(crate) type ScheduledTimeRange = RangeInclusive<Timestamp>;

/// Widens `times` by the time window that `rule` allows for its parent at `position`. Any run of that parent in the
/// returned range can satisfy the chained schedule.
pub(super) fn parent_times(
    rule: &RuleSpec,
    position: usize,
    times: &ScheduledTimeRange,
) -> ScheduledTimeRange {
    let window = rule.parent_window(position);
    times.start().minus(window)..=times.end().plus(window)
}

/// A run that a lookup found: either an execution or a skipped chained run.
struct CandidateRun {
    at: Timestamp,
    state: ParentState,
    /// When the run ended, or when it was created if it has not ended, on the replicated clock.
    changed_at: Timestamp,
}

/// The state of a schedule's latest run among `times`.
///
/// # Errors
/// A [`Fault`] if the store cannot be read.
pub(crate) fn latest(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    times: &ScheduledTimeRange,
    backfilled_at: Option<Timestamp>,
) -> Result<Option<ParentState>, Fault> {
    let mut found = executions(context, tenant, id, times)?;
    let join = joins::among(context, tenant, id, times, Direction::Backward)?;
    found.extend(join.filter(|join| !join.has_run).and_then(|join| {
        Some(CandidateRun {
            at: join.run.nominal_at()?,
            state: ParentState::Blocked,
            changed_at: join.skipped_at?,
        })
    }));
    // A parent that is matched by a time window does not report its runs to the chained schedule, so a running backfill
    // must outrank an earlier success.
    let is_window = times.start() < times.end();
    let rank = |state: &ParentState| match state {
        ParentState::Running(_) if is_window => 3,
        ParentState::Ended(_, ExecutionState::Succeeded) => 2,
        ParentState::Running(_) => 1,
        _ => 0,
    };
    // In a backfill, a new failure outranks a success from before the backfill.
    let is_current = |run: &CandidateRun| {
        Some(run.changed_at) > backfilled_at
            || (is_window && matches!(run.state, ParentState::Running(_)))
    };
    let wanted = found.into_iter().filter(|run| times.contains(&run.at));
    let best = wanted.max_by_key(|run| (run.at, is_current(run), rank(&run.state), run.changed_at));
    Ok(best.map(|run| run.state))
}

/// Collects candidates for the schedule's latest execution within `times`. The result may include executions outside
/// that range.
fn executions(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    times: &ScheduledTimeRange,
) -> Result<Vec<CandidateRun>, Fault> {
    // A run is never created before its scheduled time, so older rows need not be searched.
    let since = context.state.cluster.corrections.logged(*times.start());
    let mut found = Vec::new();
    if let Some(status) = status_of(context, tenant, id)? {
        for open in status.open.iter().rev() {
            let row = overlap::row(context, tenant, open)?;
            if row.created_at < since {
                break;
            }
            found.extend(ChainRun::of(&row).nominal_at().map(|at| CandidateRun {
                at,
                state: ParentState::Running(row.id),
                changed_at: row.created_at,
            }));
        }
        found.extend(status.recent.into_iter().filter_map(|run| {
            Some(CandidateRun {
                at: run.nominal_at?,
                state: ParentState::Ended(run.execution, run.state),
                changed_at: run.finished_at,
            })
        }));
    }
    for class in RetentionClass::all() {
        let buckets = history::kept_buckets(&context.state.cluster, class, context.now);
        for bucket in buckets.take_while(|bucket| *bucket >= class.bucket(since)) {
            found.extend(in_history_bucket(
                context,
                (class, bucket),
                tenant,
                id,
                times,
            )?);
        }
    }
    Ok(found)
}

/// The finished executions of a scheduled time.
///
/// # Errors
/// A [`Fault`] if the store cannot be read.
pub(crate) fn finished(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    at: Timestamp,
) -> Result<BTreeSet<ExecutionId>, Fault> {
    let all = executions(context, tenant, id, &(at..=at))?.into_iter();
    let ids = all.filter_map(|run| match run.state {
        ParentState::Ended(id, _) if run.at == at => Some(id),
        _ => None,
    });
    Ok(ids.collect())
}

fn status_of(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
) -> Result<Option<ScheduleStatus>, Fault> {
    context.get(Family::Live, &keys::status(tenant, id))
}

/// Searches one bucket of the occurrence history for the executions of the latest scheduled time within `times`.
fn in_history_bucket(
    context: &Context<'_>,
    (class, bucket): HistoryBucket,
    tenant: TenantNo,
    id: &ScheduleId,
    times: &ScheduledTimeRange,
) -> Result<Vec<CandidateRun>, Fault> {
    let key = |at| keys::occurrence(class, bucket, tenant, id, at, 0);
    let range = KeyRange::new(key(*times.start()), key(times.end().plus(Millis(1))));
    let (mut rows, mut fault, mut newest) = (Vec::new(), None, None);
    let mut visit = |_: &[u8], bytes: &[u8]| match value::decode(bytes) {
        Ok(LedgerRow::Ran { nominal_at, .. }) if newest > Some(nominal_at) => {
            ControlFlow::Break(())
        }
        Ok(LedgerRow::Ran {
            nominal_at,
            execution,
            cause,
            state,
            finished_at,
            ..
        }) if cause != Cause::Triggered => {
            newest = newest.or((cause != Cause::Replay).then_some(nominal_at));
            rows.push((nominal_at, execution, cause, state, finished_at));
            ControlFlow::Continue(())
        }
        Ok(_) => ControlFlow::Continue(()),
        Err(why) => {
            fault = Some(why);
            ControlFlow::Break(())
        }
    };
    let backward = Direction::Backward;
    View::scan(&context.txn, Family::History, &range, backward, &mut visit)?;
    fault.map_or(Ok(()), Err)?;
    let mut found = Vec::new();
    for (at, execution, cause, state, changed_at) in rows {
        if cause == Cause::Replay {
            // The history lists the replay of a manual run under its creation time, which is not a scheduled time.
            let key = keys::final_execution(class, bucket, tenant, &execution);
            let done: Option<FinalExecution> = context.get(Family::History, &key)?;
            if done.is_some_and(|done| ChainRun::of(&done.execution).nominal_at().is_none()) {
                continue;
            }
        }
        let state = ParentState::Ended(execution, state);
        found.push(CandidateRun {
            at,
            state,
            changed_at,
        });
    }
    Ok(found)
}

/// Returns how schedule `id` ended in the manually triggered chain `run`, if that is among the schedule's recent
/// outcomes.
fn manual(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    run: &ChainRun,
) -> Result<Option<ParentState>, Fault> {
    let recent = status_of(context, tenant, id)?.map(|status| status.recent);
    for outcome in recent.into_iter().flatten().rev() {
        if outcome.nominal_at.is_none()
            && let Some((_, _, done)) = context.final_execution(tenant, &outcome.execution)?
            && ChainRun::of(&done.execution) == *run
        {
            return Ok(Some(ParentState::Ended(outcome.execution, outcome.state)));
        }
    }
    Ok(None)
}

/// Returns the finished runs of a chained run's indirect ancestors (its parents' parents, and so on), nearest first.
///
/// # Errors
/// A [`Fault`] if the store cannot be read.
pub(super) fn upstream_runs(
    context: &Context<'_>,
    join: &Join,
    rule: &RuleSpec,
) -> Result<Vec<(ParentRun, ExecutionState)>, Fault> {
    let times = join.run.nominal_at().map(|at| at..=at);
    let backfilled_at = join.backfill.map(|_| join.created_at);
    let parents_of = |rule: &RuleSpec, times: Option<&ScheduledTimeRange>| -> Vec<_> {
        let parents = rule.parent_ids().iter();
        let with_times = |(position, id): (usize, &ScheduleId)| {
            let times = times.map(|times| parent_times(rule, position, times));
            (id.clone(), times)
        };
        parents.enumerate().map(with_times).collect()
    };
    let mut left = VecDeque::from(parents_of(rule, times.as_ref()));
    let mut seen: BTreeSet<ScheduleId> = left.iter().map(|(id, _)| id.clone()).collect();
    let mut ends: Vec<(ParentRun, ExecutionState)> = Vec::new();
    while let Some((id, times)) = left.pop_front() {
        let Some((schedule, _)) = schedules::load(context, join.tenant, &id)? else {
            continue;
        };
        for (schedule, times) in parents_of(&schedule.spec.rule, times.as_ref()) {
            if seen.len() >= CHAIN_REACH.longest() || !seen.insert(schedule.clone()) {
                continue;
            }
            let state = match &times {
                Some(times) => latest(context, join.tenant, &schedule, times, backfilled_at)?,
                None => manual(context, join.tenant, &schedule, &join.run)?,
            };
            left.push_back((schedule.clone(), times));
            if let Some(ParentState::Ended(execution, end)) = state {
                let run = ParentRun {
                    schedule,
                    execution,
                };
                ends.push((run, end));
            }
        }
    }
    Ok(ends)
}

/// The latest execution of a scheduled time, if the time has run but not succeeded.
///
/// # Errors
/// A [`Fault`] if the store cannot be read.
pub(crate) fn unsuccessful(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    at: Timestamp,
) -> Result<Option<ExecutionId>, Fault> {
    Ok(match latest(context, tenant, id, &(at..=at), None)? {
        Some(ParentState::Ended(run, end)) if end != ExecutionState::Succeeded => Some(run),
        _ => None,
    })
}
