//! Counts failed jobs that have no schedule to remember them. The counts outlast the dead letters.

use super::error_line;
use crate::context::Context;
use punctual_base::fault::Fault;
use punctual_base::feature::PROBLEM_INDEX;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_model::execution::{Cause, FinalExecution};
use punctual_model::problem::FailedJobs;
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_store::keys::ProblemRow;
use punctual_store::{Family, keys};

/// Runs of former schedules are counted apart, because only some of their dead letters are counted.
fn key(tenant: TenantNo, queue: QueueNo, group: Option<u64>, had_schedule: bool) -> Vec<u8> {
    let group = group
        .map(|group| format!("{group:016x}"))
        .unwrap_or_default();
    let name = format!("{}-{}-{group}", queue.0, u8::from(had_schedule));
    keys::problem(tenant, ProblemRow::FailedJobs, &name)
}

/// The key that counts `done`, if it is a dead letter. A host's job is part of its run, and is not counted.
fn key_of(context: &Context<'_>, done: &FinalExecution) -> Option<Vec<u8>> {
    let job = &done.execution;
    // The test of a channel reports its failure to the person who asked for it.
    let is_test = job.template.kind.as_str() == punctual_model::channel::KIND
        && job.cause == Cause::Submitted;
    let is_counted = !is_test
        && done.error_group.is_some()
        && job.host().is_none()
        && context.has(PROBLEM_INDEX);
    is_counted.then(|| {
        key(
            job.tenant,
            job.queue,
            done.error_group,
            job.occurrence.is_some(),
        )
    })
}

fn increase(context: &mut Context<'_>, key: Vec<u8>, mut row: FailedJobs) -> Result<(), Fault> {
    if let Some(old) = context.get::<FailedJobs>(Family::Live, &key)? {
        row.count = old.count.saturating_add(1);
        row.since = row.since.min(old.since);
    }
    context.put(Family::Live, key, &row)
}

/// Counts a finished execution that belongs to no present schedule, if it is a dead letter.
pub(crate) fn add(context: &mut Context<'_>, done: &FinalExecution) -> Result<(), Fault> {
    let Some(key) = key_of(context, done) else {
        return Ok(());
    };
    let job = &done.execution;
    let schedule = job.run_of().map(|of| of.schedule.as_str());
    let row = FailedJobs {
        queue: job.queue,
        error_group: done.error_group,
        count: 1,
        since: done.finished_at,
        job: schedule.unwrap_or(job.template.kind.as_str()).to_owned(),
        execution: Some(job.id.clone()),
        error: error_line(job, &done.result),
    };
    increase(context, key, row)
}

/// Keeps the unacknowledged miss of a completed schedule that is removed automatically.
pub(crate) fn inherit(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &ScheduleStatus,
) -> Result<(), Fault> {
    let Some(miss) = status.evidence.as_ref().and_then(|it| it.miss.clone()) else {
        return Ok(());
    };
    let tenant = schedule.tenant;
    let id = super::problem_id(&super::schedule_subject(tenant, &schedule.id));
    if context.txn.contains(
        Family::Live,
        &keys::problem(tenant, ProblemRow::Acknowledgement, &id),
    )? {
        return Ok(());
    }
    let row = FailedJobs {
        queue: schedule.queue,
        error_group: miss.error_group,
        count: 1,
        since: miss.due_at.shifted(status.offset),
        job: schedule.id.to_string(),
        execution: miss.execution,
        error: miss.error,
    };
    increase(context, key(tenant, row.queue, row.error_group, true), row)
}

/// Stops counting a dead letter that is about to be replayed or discarded. A replay that fails is counted again.
pub(crate) fn resolve(context: &mut Context<'_>, done: &FinalExecution) -> Result<(), Fault> {
    let Some(key) = key_of(context, done).filter(|_| done.replayed_as.is_none()) else {
        return Ok(());
    };
    let row: Option<FailedJobs> = context.get(Family::Live, &key)?;
    let Some(mut row) = row.filter(|row| row.since <= done.finished_at) else {
        return Ok(());
    };
    if crate::executions::replay::schedule_of(context, &done.execution)?.is_some() {
        return Ok(());
    }
    row.count = row.count.saturating_sub(1);
    row.execution.take_if(|id| *id == done.execution.id);
    if row.count == 0 {
        context.delete(Family::Live, key);
        return Ok(());
    }
    context.put(Family::Live, key, &row)
}
