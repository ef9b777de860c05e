//! Records the evidence that due work did not succeed, and indexes it. The API derives problems from this evidence.
//!
//! Invariants:
//! 1. Work that succeeds at its first attempt writes no additional key, and neither does a tolerated skip.
//! 2. The index lists a schedule or execution exactly while its row says so.
//! 3. Time and edits clear no evidence. Only a success of the same or a later time does.

mod commands;
pub(crate) mod failed_jobs;

pub use punctual_store::keys::ProblemRow;

use serde::Deserialize;

use crate::context::Context;
use crate::firing::overlap::CANCELLED_BY_POLICY;
use crate::history::first_row;
use punctual_base::fault::Fault;
use punctual_base::feature::PROBLEM_INDEX;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::rule::When;
use punctual_base::terminal;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::chain::ParentReason;
use punctual_model::execution::{AttemptOutcome, Cause, Execution, ExecutionState, FinalExecution};
use punctual_model::problem::{Miss, MissCause, REPEATED, ScheduleEvidence};
use punctual_model::schedule::{
    RecentOutcome, Schedule, ScheduleState, ScheduleStatus, SkipReason, SkipRecord,
};
use punctual_store::{Family, KeyRange, keys};

/// Overlaps are tolerated for at least this long.
const OVERLAPS_TOLERATED: Millis = Millis::minutes(5);
/// Holidays are tolerated for this long.
const HOLIDAYS_TOLERATED: Millis = Millis::days(21);
/// Calendars that leave no time for this long have run out.
const NEVER: Millis = Millis::days(3_650);
const ERROR_BYTES: usize = 200;

/// Twice the time that the schedule's runs usually take.
#[must_use]
pub fn twice_usual(status: &ScheduleStatus) -> Millis {
    Millis(status.usual_minutes.saturating_mul(2 * 60_000))
}

/// Describes an execution's latest error in one line. A run on every host has no attempts, and reports in `result`.
#[must_use]
pub fn error_line(execution: &Execution, result: &[u8]) -> String {
    #[derive(Default, Deserialize)]
    struct Reported {
        #[serde(rename = "type")]
        kind: Option<String>,
        message: Option<String>,
    }
    let json = match execution.attempts.last() {
        Some(last) if last.outcome == AttemptOutcome::Failed => &last.error,
        Some(last) => return last.outcome.as_str().to_owned(),
        None => result,
    };
    let reported: Reported = serde_json::from_slice(json).unwrap_or_default();
    let first_line = |text: String| {
        let mut lines = text.lines().map(|line| terminal::plain(line.as_bytes()));
        lines.find(|line| !line.trim().is_empty())
    };
    let parts = reported.kind.into_iter().chain(reported.message);
    let mut line = Vec::from_iter(parts.filter_map(first_line)).join(": ");
    if line.len() > ERROR_BYTES {
        line.truncate(line.floor_char_boundary(ERROR_BYTES));
        line.push('…');
    }
    line
}

/// Edits a schedule's evidence and brings the index in line with it. The caller writes `status`.
pub(crate) fn update(
    context: &mut Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    status: &mut ScheduleStatus,
    edit: impl FnOnce(&mut ScheduleEvidence),
) {
    if !context.has(PROBLEM_INDEX) {
        return;
    }
    let mut evidence = status.evidence.take().unwrap_or_default();
    edit(&mut evidence);
    let has_alarm = status.alarm.is_some_and(|alarm| alarm.due_key.is_none());
    let is_wanted = evidence.miss.is_some() || evidence.announced.is_some() || has_alarm;
    let key = keys::problem(tenant, ProblemRow::Schedule, id.as_str());
    match (evidence.is_indexed, is_wanted) {
        (false, true) => context.txn.put(Family::Live, key, Vec::new()),
        (true, false) => context.delete(Family::Live, key),
        _ => {}
    }
    evidence.is_indexed = is_wanted;
    status.evidence = (is_wanted || evidence.tolerated.is_some()).then_some(evidence);
}

/// A miss of one scheduled time, with no execution.
#[must_use]
pub fn single_miss(cause: MissCause, due_at: Timestamp) -> Miss {
    Miss {
        cause,
        due_at,
        since: due_at,
        count: 1,
        execution: None,
        error_group: None,
        error: String::new(),
    }
}

/// Adds `new` to the miss in `slot`. The later of the two describes the result.
fn merge(slot: &mut Option<Miss>, mut new: Miss) -> &Miss {
    if let Some(mut old) = slot.take() {
        if old.due_at > new.due_at {
            std::mem::swap(&mut old, &mut new);
        }
        if old.cause == new.cause {
            new.since = new.since.min(old.since);
            new.count = new.count.saturating_add(old.count);
        }
    }
    slot.insert(new)
}

fn record(
    context: &mut Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    status: &mut ScheduleStatus,
    new: Miss,
) {
    // Chains decide their times in any order.
    let is_later_success = |run: &RecentOutcome| {
        run.state == ExecutionState::Succeeded && run.nominal_at > Some(new.due_at)
    };
    if new.execution.is_none()
        && status.decided_until.is_some()
        && status.recent.iter().any(is_later_success)
    {
        return;
    }
    let tolerated_for = match new.cause {
        MissCause::Overlap => Some(OVERLAPS_TOLERATED.max(twice_usual(status))),
        MissCause::Calendar => Some(HOLIDAYS_TOLERATED),
        _ => None,
    };
    update(context, tenant, id, status, |evidence| {
        let Some(limit) = tolerated_for else {
            merge(&mut evidence.miss, new);
            return;
        };
        let all = merge(&mut evidence.tolerated, new);
        let is_lasting = all.count >= REPEATED.into() && all.due_at.since(all.since) >= limit;
        if is_lasting
            && evidence
                .miss
                .as_ref()
                .is_none_or(|miss| miss.cause == all.cause)
        {
            evidence.miss = Some(all.clone());
        }
    });
}

/// Records how a schedule's run ended. The caller writes `status`.
pub(crate) fn note_end(
    context: &mut Context<'_>,
    status: &mut ScheduleStatus,
    done: &FinalExecution,
) {
    let run = &done.execution;
    let Some(of) = run.run_of().filter(|_| context.has(PROBLEM_INDEX)) else {
        return;
    };
    let due_at = of
        .nominal_at
        .unwrap_or(run.created_at.shifted(-status.offset));
    let is_repair = matches!(run.cause, Cause::Replay | Cause::Backfill);
    let cause = match run.state {
        ExecutionState::Succeeded => {
            return note_success(context, &of.schedule, status, run, due_at);
        }
        ExecutionState::DeadLettered => MissCause::Failed,
        ExecutionState::Expired => MissCause::Expired,
        _ if is_repair => return,
        _ if run
            .cancel
            .as_ref()
            .is_some_and(|it| it.by == CANCELLED_BY_POLICY) =>
        {
            MissCause::Overlap
        }
        _ => MissCause::Cancelled,
    };
    let miss = Miss {
        execution: Some(run.id.clone()),
        error_group: done.error_group,
        error: error_line(run, &done.result),
        ..single_miss(cause, due_at)
    };
    record(context, run.tenant, &of.schedule, status, miss);
}

fn note_success(
    context: &mut Context<'_>,
    id: &ScheduleId,
    status: &mut ScheduleStatus,
    run: &Execution,
    due_at: Timestamp,
) {
    let began = run
        .attempts
        .last()
        .map(|last| last.leased_at)
        .or(run.started_at);
    let minutes = context.now.since(began.unwrap_or(context.now)).0 / 60_000;
    // Forget a long run slowly, so that a job whose duration varies is not reported as hung.
    status.usual_minutes = minutes.max(status.usual_minutes.saturating_mul(15) / 16);
    if status.evidence.is_none() {
        return;
    }
    let now = context.now.shifted(-status.offset);
    update(context, run.tenant, id, status, |evidence| {
        evidence.tolerated = None;
        // A miss lies in the future only after the clock was set back.
        let is_over = |miss: &mut Miss| {
            miss.due_at <= due_at || miss.due_at > now || miss.cause == MissCause::Overlap
        };
        evidence.miss.take_if(is_over);
        if evidence.miss.is_none() {
            // This success sends `recovered`.
            evidence.announced = None;
        }
    });
}

fn skipped(cause: MissCause, skip: &SkipRecord) -> Miss {
    Miss {
        since: skip.from,
        count: skip.count,
        ..single_miss(cause, skip.to)
    }
}

/// Records skipped times. The caller writes `status`.
pub(crate) fn note_skip(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    skip: &SkipRecord,
) {
    let tenant = context.state.tenants.get(&schedule.tenant);
    let is_held =
        context.state.cluster.paused.is_some() || tenant.is_some_and(|row| row.paused.is_some());
    let cause = match skip.reason {
        SkipReason::Paused if is_held => MissCause::Paused,
        // A user paused or edited this very schedule.
        SkipReason::Paused | SkipReason::Superseded => return,
        SkipReason::Overlap => MissCause::Overlap,
        SkipReason::Misfire => MissCause::Misfire,
        SkipReason::Quota => MissCause::Quota,
        SkipReason::Calendar | SkipReason::DstGap => MissCause::Calendar,
    };
    record(
        context,
        schedule.tenant,
        &schedule.id,
        status,
        skipped(cause, skip),
    );
}

/// Records times that were skipped because of a parent. The caller writes `status`.
pub(crate) fn note_parent_skip(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    skip: &SkipRecord,
) -> Result<(), Fault> {
    let Some(parent) = skip.parent.as_ref().filter(|_| context.has(PROBLEM_INDEX)) else {
        return Ok(());
    };
    let (tenant, id) = (schedule.tenant, &schedule.id);
    let above: Option<ScheduleStatus> =
        context.get(Family::Live, &keys::status(tenant, &parent.schedule))?;
    let has_miss = |it: &ScheduleStatus| it.evidence.as_ref().is_some_and(|it| it.miss.is_some());
    let miss = skipped(MissCause::Parent(parent.schedule.clone()), skip);
    let is_miss = match parent.reason {
        ParentReason::Failed => true,
        // A skip that is fine for the parent is fine for the child.
        ParentReason::Skipped => above.as_ref().is_some_and(has_miss),
        ParentReason::Missing => {
            match above.filter(|it| it.state == ScheduleState::Active && !has_miss(it)) {
                None => true,
                // A parent may run less often. That is fine until it has run without the child following.
                Some(above) => {
                    let mut since = skip.from;
                    update(context, tenant, id, status, |it| {
                        since = merge(&mut it.tolerated, miss.clone()).since
                    });
                    let passed = since..skip.from;
                    status.open.is_empty()
                        && above
                            .recent
                            .iter()
                            .filter_map(|run| run.nominal_at)
                            .any(|at| passed.contains(&at))
                }
            }
        }
        // The schedule runs only after failures, so this shows that its chain works again.
        ParentReason::NotFailed => {
            update(context, tenant, id, status, |evidence| {
                evidence.tolerated = None;
                evidence
                    .miss
                    .take_if(|miss| matches!(miss.cause, MissCause::Parent(_)));
            });
            false
        }
    };
    if is_miss {
        record(context, tenant, id, status, miss);
    }
    Ok(())
}

/// Records that a schedule was meant to go on, but its calendars leave it no time. Call this after planning.
pub(crate) fn note_plan(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
) {
    let rule = &schedule.spec.rule;
    let is_endless = matches!(rule.when, When::Cron(_) | When::Every { .. })
        && rule.end_at.is_none()
        && rule.max_occurrences.is_none();
    if is_endless && !rule.calendars.is_empty() && has_run_out(status) {
        let miss = single_miss(MissCause::Calendar, context.now.shifted(-status.offset));
        update(context, schedule.tenant, &schedule.id, status, |evidence| {
            evidence.miss.get_or_insert(miss);
        });
    }
}

/// Whether a schedule that is not paused has no time left in the foreseeable future.
#[must_use]
pub fn has_run_out(status: &ScheduleStatus) -> bool {
    match status.next {
        Some(next) => next.nominal_at.since(status.cursor) > NEVER,
        None => matches!(status.state, ScheduleState::Completed { .. }),
    }
}

/// Removes a deleted schedule from the index.
pub(crate) fn remove_schedule(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &ScheduleStatus,
) {
    if status.evidence.as_ref().is_some_and(|it| it.is_indexed) {
        let key = keys::problem(schedule.tenant, ProblemRow::Schedule, schedule.id.as_str());
        context.delete(Family::Live, key);
    }
}

pub(crate) fn execution_key(execution: &Execution) -> Vec<u8> {
    let kind = match execution.occurrence {
        Some(_) => ProblemRow::Run,
        None => ProblemRow::Job,
    };
    keys::problem(execution.tenant, kind, execution.id.as_str())
}

/// Indexes an execution that must run again or later, if that can become a problem. The caller writes its row.
pub(crate) fn watch(context: &mut Context<'_>, execution: &mut Execution, is_delayed: bool) {
    let failures = execution.attempts_started.saturating_add(execution.spared);
    let is_wanted = match execution.occurrence {
        Some(_) => is_delayed || failures > 0 || execution.releases >= REPEATED,
        None => failures >= REPEATED,
    };
    if is_wanted && !execution.is_watched && context.has(PROBLEM_INDEX) {
        execution.is_watched = true;
        context
            .txn
            .put(Family::Live, execution_key(execution), Vec::new());
    }
}

/// Removes a finished execution from the index.
pub(crate) fn unwatch(context: &mut Context<'_>, execution: &mut Execution) {
    if std::mem::take(&mut execution.is_watched) {
        context.delete(Family::Live, execution_key(execution));
    }
}

/// Deletes a removed tenant's acknowledgements and counts of failed jobs.
pub(crate) fn remove_tenant(context: &mut Context<'_>, tenant: TenantNo) -> Result<(), Fault> {
    let mut range = KeyRange::prefix(&keys::of_tenant(keys::PROBLEM, tenant));
    while let Some((key, _)) = first_row(&context.txn, Family::Live, &range)? {
        range.from.clone_from(&key);
        context.delete(Family::Live, key);
    }
    Ok(())
}

/// Returns the id of the problem that `subject` names.
#[must_use]
pub fn problem_id(subject: &str) -> String {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(subject.as_bytes()))
}

/// Names a problem that one schedule has alone, for [`problem_id`].
#[must_use]
pub fn schedule_subject(tenant: TenantNo, id: &ScheduleId) -> String {
    format!("{} schedule {id}", tenant.0)
}
