//! Handles the endpoints that mute and unmute a schedule or channel.

use std::sync::Arc;

use super::channels;
use punctual_api::Api;
use punctual_api::reads::tenant_no;
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_api::routes::{Route, handler};
use punctual_base::time::Millis;
use punctual_model::command::outcome::Refusal;
use punctual_model::notification::{MuteTarget, SetMute};
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

pub(super) fn routes() -> Vec<Route> {
    const SCHEDULE: &[Code] = &[Code::TenantNotFound, Code::ScheduleNotFound];
    const CHANNEL: &[Code] = &[Code::TenantNotFound, Code::ChannelNotFound];
    let start = |pattern, id, handler| {
        Route::new("POST", pattern, id, handler)
            .writes()
            .request::<wire::Mute>()
            .response::<wire::MuteStatus>(200, "When the mute ends.")
    };
    let end = |pattern, id, handler| {
        Route::new("POST", pattern, id, handler)
            .writes()
            .optional_request::<wire::Unmute>()
            .response::<wire::MuteStatus>(200, "The mute has ended, or there was none.")
    };
    vec![
        start(
            "/v1/tenants/{tenant}/schedules/{schedule}:mute",
            "muteSchedule",
            handler!(mute, Cpu),
        )
        .summary(
            "schedules",
            "Holds back a schedule's notifications for a time. The schedule keeps running.",
        )
        .errors(SCHEDULE),
        end(
            "/v1/tenants/{tenant}/schedules/{schedule}:unmute",
            "unmuteSchedule",
            handler!(unmute, Cpu),
        )
        .summary(
            "schedules",
            "Ends a schedule's mute, and sends its channels the messages that still apply.",
        )
        .errors(SCHEDULE),
        start(
            "/v1/tenants/{tenant}/channels/{channel}:mute",
            "muteChannel",
            handler!(mute, Small),
        )
        .summary(
            "channels",
            "Holds back a channel's notifications for a time.",
        )
        .errors(CHANNEL),
        end(
            "/v1/tenants/{tenant}/channels/{channel}:unmute",
            "unmuteChannel",
            handler!(unmute, Small),
        )
        .summary(
            "channels",
            "Ends a channel's mute, and sends the messages that still apply.",
        )
        .errors(CHANNEL),
    ]
}

async fn mute(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Mute = call.body()?;
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    let at = root.key("duration");
    let duration = body
        .duration
        .map(|span| issues.span(&at, span, &limits::MUTE_MS));
    if duration.is_none() {
        issues.add(
            &at,
            "required",
            "is required: how long the mute lasts, such as 2h",
        );
    }
    issues.finish()?;
    set(&api, &call, duration, body.reason).await
}

async fn unmute(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Unmute = call.body_or_default()?;
    set(&api, &call, None, body.reason).await
}

async fn set(
    api: &Arc<Api>,
    call: &Call,
    duration: Option<Millis>,
    reason: Option<String>,
) -> Result<Reply, Error> {
    let target = match call.part("channel") {
        "" => MuteTarget::Schedule(call.schedule()?),
        _ => MuteTarget::Channel(channels::name(call)?),
    };
    let command = SetMute {
        tenant: call.tenant()?,
        target: target.clone(),
        duration,
    };
    let purpose = api.write_context(call, reason)?;
    let done = api.submit_or_fail(call, &purpose, command.into()).await?;
    let until = match target {
        MuteTarget::Channel(_) => channels::find(api, call)?.muted_until,
        MuteTarget::Schedule(id) => {
            let reader = api.state(call);
            let found = reader.schedule(tenant_no(&reader, &call.tenant()?)?, &id)?;
            found.ok_or(Refusal::ScheduleNotFound)?.1.muted_until
        }
    };
    let mut status = wire::MuteStatus::default();
    status.muted_until = until.filter(|at| *at > api.leader.now()).map(Into::into);
    Ok(Reply::json(200, &status)?
        .at_index(done.index)
        .replayed(done.is_replayed))
}
