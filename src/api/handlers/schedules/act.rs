//! Deleting, pausing, resuming, triggering and backfilling.

use std::sync::Arc;

use super::write::shown_after;
use crate::Api;
use crate::actions::unexpected;
use crate::call::Call;
use crate::convert::operation::{Care, spec};
use crate::convert::policy::overlap_kind;
use crate::handlers::operations::began_reply;
use crate::handlers::{deleted_reply, written_reply};
use crate::issues::{At, Issues};
use crate::problem::Error;
use crate::reads::schedule_rows;
use crate::reply::Reply;
use punctual_calendar::planner::CatchUp;
use punctual_leader::operations::count_times;
use punctual_model::command::outcome::{Outcome, Written};
use punctual_model::operation::{BackfillRange, OperationAction, Selection};
use punctual_wire as wire;
use punctual_wire::limits;

pub(super) async fn delete(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let target = (call.tenant()?, call.schedule()?);
    let purpose = api.purpose(&call, None)?;
    let done = api.delete_schedule(&call, target, &purpose).await?;
    Ok(deleted_reply(&done))
}

pub(super) async fn pause(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::PauseSchedule = call.body_or_default()?;
    let purpose = api.purpose(&call, body.reason)?;
    let (tenant, id) = (call.tenant()?, call.schedule()?);
    let until = body.until.map(|i| i.0);
    let target = (tenant.clone(), id.clone());
    let done = api.pause_schedule(&call, target, until, &purpose).await?;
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
        let detail = "belongs to \"catch_up\": \"all\"";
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
    let done = api
        .resume_schedule(&call, target, catch_up, &purpose)
        .await?;
    let Outcome::Schedule {
        caught_up, skipped, ..
    } = done.outcome
    else {
        return Err(unexpected(&done.outcome));
    };
    let (schedule, revision) = shown_after(&api, &call, (&tenant, &id), &done)?;
    let answer = wire::ResumeResult {
        schedule,
        caught_up,
        skipped,
    };
    Ok(Reply::json(200, &answer)?
        .etag(revision)
        .at_index(done.index)
        .replayed(done.is_replayed))
}

pub(super) async fn trigger(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let mut body: wire::TriggerSchedule = call.body_or_default()?;
    let purpose = api.purpose(&call, body.reason.take())?;
    let target = (call.tenant()?, call.schedule()?);
    let done = api.trigger_schedule(&call, target, body, &purpose).await?;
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
    let body: wire::Backfill = call.body()?;
    let mut issues = Issues::default();
    let root = At::Root;
    let (from, to) = (body.from.0, body.to.0);
    let now = api.leader.now().shown();
    if to > now {
        let detail =
            format!("is in the future: it is {now} now, and the schedule itself runs what comes");
        issues.add(&root.key("to"), "in_the_future", detail);
    }
    if from >= to {
        issues.add(&root.key("from"), "invalid", "is not before /to");
    }
    let care = Care {
        rate: body.rate,
        ramp: body.ramp,
        canary: body.canary,
        max_failed: body.max_failed,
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
        overlap: body.overlap.map(overlap_kind),
    };
    wanted.range = Some(range);
    let rule = {
        let reader = api.state(&call);
        let (row, status) = schedule_rows(&reader, &tenant, &id)?;
        wanted.selection.queue = reader.queue_name(row.queue).map(ToString::to_string);
        drop(reader);
        api.compile(&call, &tenant, (&row, &status))?
    };
    let most = &limits::BACKFILL_TIMES;
    let found = api.long_read(move |_| Ok(count_times(&rule, range, most.max)));
    let found = found.await?;
    let mut issues = Issues::default();
    if found.matched > most.max {
        let detail = format!(
            "begins a range with more than {} nominal times: backfill it in parts",
            most.max
        );
        issues.add(&root.key("from"), "too_long", detail);
    }
    issues.finish()?;
    let purpose = api.purpose(&call, body.reason)?;
    let done = api.begin_operation(&call, &tenant, (wanted, &found), &purpose);
    began_reply(&api, &call, &done.await?, found)
}
