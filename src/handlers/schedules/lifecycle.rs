//! Handles the endpoints that delete, pause, resume and trigger a schedule.

use std::sync::Arc;

use super::declared::deletion_warning;
use super::write::shown_after;
use crate::{deleted_reply, written_reply};
use punctual_api::Api;
use punctual_api::actions::{self, unexpected};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_base::excerpt::excerpt;
use punctual_calendar::planner::CatchUp;
use punctual_model::command::outcome::{Outcome, Written};
use punctual_validate::declared::PRUNED;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::Error;
use punctual_wire::{self as wire, limits, v1};

pub(super) async fn delete(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let target = (call.tenant()?, call.schedule()?);
    let purpose = api.write_context(&call, None)?;
    let warning = deletion_warning(&api, &call, &target)
        .filter(|_| purpose.reason.as_deref() != Some(PRUNED));
    let cancel_open = match call.param("cancel_open")? {
        None => None,
        Some("request") => Some(wire::CancelMode::Request),
        Some("now") => Some(wire::CancelMode::Now),
        Some(other) => {
            let detail = format!("{:?} is not valid; use request or now", excerpt(other));
            return Err(Error::parameter("query:cancel_open", detail));
        }
    };
    let done =
        actions::schedule_control::delete_schedule(&api, &call, target, cancel_open, &purpose)
            .await?;
    Ok(match warning {
        Some(text) => deleted_reply(&done).with("x-warning", text),
        None => deleted_reply(&done),
    })
}

pub(super) async fn pause(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::PauseSchedule = call.body_or_default()?;
    let purpose = api.write_context(&call, body.reason)?;
    let (tenant, id) = (call.tenant()?, call.schedule()?);
    let until = body.until.map(|i| i.0);
    let target = (tenant.clone(), id.clone());
    let done =
        actions::schedule_control::pause_schedule(&api, &call, target, until, &purpose).await?;
    written_reply(&done, &shown_after(&api, &call, &tenant, &id, &done)?)
}

pub(super) async fn resume(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::ResumeSchedule = call.body_or_default()?;
    let mut issues = ValidationErrors::default();
    let root = FieldPath::Root;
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
    let purpose = api.write_context(&call, body.reason)?;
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
    let (schedule, revision) = shown_after(&api, &call, &tenant, &id, &done)?;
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
    let mut body: wire::v1::TriggerSchedule = call.body_or_default()?;
    let purpose = api.write_context(&call, body.reason.take())?;
    let target = (call.tenant()?, call.schedule()?);
    let done =
        actions::schedule_control::trigger_schedule(&api, &call, target, body, &purpose).await?;
    let id = match &done.outcome {
        Outcome::Submitted { execution, .. } => Some(execution),
        Outcome::Fired { created, .. } => created.first(),
        other => return Err(unexpected(other)),
    };
    let answer = wire::TriggerResult {
        execution_id: id.and_then(|id| call.shown_id(id)),
    };
    let mut reply = Reply::json(201, &answer)?;
    if let Some(id) = id {
        let tenant = call.part("tenant");
        reply = reply.created_at(format_args!("/v1/tenants/{tenant}/executions/{id}"));
    }
    Ok(reply
        .at_index(done.index)
        .outcome(Written::Created)
        .replayed(done.is_replayed))
}
