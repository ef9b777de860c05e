//! Deleting, pausing, resuming, triggering and backfilling.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::write::shown_after;
use crate::operations::began_reply;
use crate::{deleted_reply, written_reply};
use punctual_api::Api;
use punctual_api::actions::{self, unexpected};
use punctual_api::call::Call;
use punctual_api::chains::parents_of;
use punctual_api::reads::{self, schedule_rows};
use punctual_api::reply::Reply;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_calendar::Compiled;
use punctual_calendar::planner::CatchUp;
use punctual_leader::operations::{Count, count_times};
use punctual_model::command::outcome::{Outcome, Written};
use punctual_model::operation::{BackfillRange, OperationAction, Selection};
use punctual_model::schedule::Schedule;
use punctual_state::history::class_for;
use punctual_state::reader::lists::Listing;
use punctual_state::resident::Resident;
use punctual_validate::convert::operation::{Care, spec};
use punctual_validate::convert::policy::overlap_kind;
use punctual_validate::issues::{At, Issues};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits, v1};

pub(super) async fn delete(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let target = (call.tenant()?, call.schedule()?);
    let purpose = api.purpose(&call, None)?;
    let done = actions::schedule_control::delete_schedule(&api, &call, target, &purpose).await?;
    Ok(deleted_reply(&done))
}

pub(super) async fn pause(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::PauseSchedule = call.body_or_default()?;
    let purpose = api.purpose(&call, body.reason)?;
    let (tenant, id) = (call.tenant()?, call.schedule()?);
    let until = body.until.map(|i| i.0);
    let target = (tenant.clone(), id.clone());
    let done =
        actions::schedule_control::pause_schedule(&api, &call, target, until, &purpose).await?;
    written_reply(&done, &shown_after(&api, &call, (&tenant, &id), &done)?)
}

pub(super) async fn resume(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::ResumeSchedule = call.body_or_default()?;
    let mut issues = Issues::default();
    let root = At::Root;
    let max = body
        .catch_up_max
        .map(|n| issues.count(&root.key("catch_up_max"), n, &limits::RESUME_CATCH_UP));
    let asked = body.catch_up.unwrap_or_default();
    if max.is_some() && asked != wire::CatchUp::All {
        let detail = "is valid only with \"catch_up\": \"all\"";
        issues.add(&root.key("catch_up_max"), "invalid", detail);
    }
    let catch_up = match asked {
        wire::CatchUp::None => CatchUp::None,
        wire::CatchUp::Latest => CatchUp::Latest,
        wire::CatchUp::All => {
            let most = u32::try_from(limits::RESUME_CATCH_UP.max).unwrap_or(1);
            CatchUp::All(max.unwrap_or(most))
        }
    };
    issues.finish()?;
    let purpose = api.purpose(&call, body.reason)?;
    let (tenant, id) = (call.tenant()?, call.schedule()?);
    let target = (tenant.clone(), id.clone());
    let done =
        actions::schedule_control::resume_schedule(&api, &call, target, catch_up, &purpose).await?;
    let Outcome::Schedule {
        caught_up, skipped, ..
    } = done.outcome
    else {
        return Err(unexpected(&done.outcome));
    };
    let (schedule, revision) = shown_after(&api, &call, (&tenant, &id), &done)?;
    let answer: v1::ResumeResult = wire::Fields::<v1::ResumeResult> {
        schedule,
        caught_up,
        skipped,
    }
    .into();
    Ok(Reply::json(200, &answer)?
        .etag(revision)
        .at_index(done.index)
        .replayed(done.is_replayed))
}

pub(super) async fn trigger(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let mut body: wire::TriggerSchedule = call.body_or_default()?;
    let purpose = api.purpose(&call, body.reason.take())?;
    let target = (call.tenant()?, call.schedule()?);
    let done =
        actions::schedule_control::trigger_schedule(&api, &call, target, body, &purpose).await?;
    let id = match &done.outcome {
        Outcome::Submitted { execution, .. } => Some(execution),
        Outcome::Fired { created, .. } => created.first(),
        other => return Err(unexpected(other)),
    };
    let answer = wire::TriggerResult {
        execution_id: id.and_then(|id| call.told_id(id)),
    };
    Ok(Reply::json(201, &answer)?
        .at_index(done.index)
        .outcome(Written::Created)
        .replayed(done.is_replayed))
}

pub(super) async fn backfill(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let wire::Fields::<v1::Backfill> {
        from,
        to,
        overlap,
        reason,
        rate,
        ramp,
        canary,
        max_failed,
    } = call.body::<v1::Backfill>()?.into();
    let mut issues = Issues::default();
    let root = At::Root;
    let (from, to) = (from.0, to.0);
    let now = api.leader.now().shown();
    if to > now {
        let detail =
            format!("is in the future: it is {now} now, and a backfill covers only past times");
        issues.add(&root.key("to"), "in_the_future", detail);
    }
    if from >= to {
        issues.add(&root.key("from"), "invalid", "is not before /to");
    }
    let care = Care {
        rate,
        ramp,
        canary,
        max_failed,
    };
    let (tenant, id) = (call.tenant()?, call.schedule()?);
    let selection = Selection {
        schedule: Some(id.clone()),
        ..Selection::default()
    };
    let mut wanted = spec(&mut issues, OperationAction::Backfill, selection, care);
    issues.finish()?;
    let range = BackfillRange {
        from,
        to,
        overlap: overlap.map(overlap_kind),
        skip_succeeded: call.flag("skip_succeeded")?,
    };
    wanted.range = Some(range);
    let (no, rule) = {
        let reader = api.state(&call);
        let (row, status) = schedule_rows(&reader, &tenant, &id)?;
        check_has_times(&row)?;
        wanted.selection.queue = reader.queue_name(row.queue).map(ToString::to_string);
        if range.skip_succeeded {
            check_successes_are_kept(&reader, &row, from, now)?;
        }
        drop(reader);
        (
            row.tenant,
            reads::compile(&api, &call, &tenant, (&row, &status))?,
        )
    };
    let found = api.long_read(move |api| count_backfill(api, (no, &id), &rule, range));
    let found = found.await?;
    let purpose = api.purpose(&call, reason)?;
    let done =
        actions::operations::begin_operation(&api, &call, &tenant, (wanted, &found), &purpose);
    began_reply(&api, &call, &done.await?, found)
}

/// Rejects the backfill of a chained schedule.
fn check_has_times(row: &Schedule) -> Result<(), Error> {
    let Some(parent) = parents_of(&row.spec.rule).first() else {
        return Ok(());
    };
    let detail = format!(
        "the schedule runs after {parent} and has no times of its own; replay or backfill the failed runs of its parents, or \
         trigger it"
    );
    Err(Error::new(Code::InvalidRequest, detail))
}

/// Rejects a range in which a time may have succeeded although history no longer says so: it would run again.
fn check_successes_are_kept(
    resident: &Resident,
    row: &Schedule,
    from: Timestamp,
    now: Timestamp,
) -> Result<(), Error> {
    let kept = class_for(
        resident,
        (row.tenant, row.queue),
        wire::ExecutionState::Succeeded,
    )
    .span();
    let earliest = now.minus(kept);
    let mut issues = Issues::default();
    if from.max(row.created_at.shown()) < earliest {
        let detail = format!(
            "is too early for skip_succeeded: successful executions are kept for {}, so it is not known which times before \
             {earliest} succeeded; start later than that, or backfill the older times without skip_succeeded",
            wire::Span::from(kept)
        );
        issues.add(&At::Root.key("from"), "invalid", detail);
    }
    issues.finish()
}

/// Counts the times that a backfill would run. Blocks on the disk.
fn count_backfill(
    api: &Api,
    (tenant, id): (TenantNo, &ScheduleId),
    rule: &Compiled,
    range: BackfillRange,
) -> Result<Count, Error> {
    let most = limits::BACKFILL_TIMES.max;
    let all = count_times(rule, range, &BTreeSet::new(), most);
    let mut issues = Issues::default();
    if all.matched > most {
        let detail = format!(
            "is too early: the range has more than {most} scheduled times; split it into several backfills"
        );
        issues.add(&At::Root.key("from"), "too_long", detail);
    }
    issues.finish()?;
    if !range.skip_succeeded {
        return Ok(all);
    }
    let left_out =
        Listing::of(&api.replica).succeeded_or_open(tenant, id, &(range.from..range.to))?;
    Ok(count_times(rule, range, &left_out, most))
}
