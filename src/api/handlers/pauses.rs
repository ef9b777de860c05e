//! Pausing and resuming, the same for queues, tenants and kinds.

use std::sync::Arc;

use serde::Serialize;

use crate::Api;
use crate::call::Call;
use crate::handlers::written_reply;
use crate::issues::{At, Issues};
use crate::problem::Error;
use crate::reply::Reply;
use punctual_base::ids::Revision;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::admin::PauseScope;
use punctual_wire as wire;

/// Pauses what `scope` names, or lets it go on. `shown` reads the object.
pub(super) async fn set_pause<T: Serialize>(
    api: &Arc<Api>,
    call: &Call,
    scope: PauseScope,
    is_paused: bool,
    shown: impl Fn() -> Result<(T, Revision), Error>,
) -> Result<Reply, Error> {
    let body: wire::Pause = call.body_or_default()?;
    let end = pause_end(api, is_paused, &body)?;
    let purpose = api.purpose(call, body.reason)?;
    let done = api.set_pause(call, scope, is_paused, end, &purpose).await?;
    written_reply(&done, &shown()?)
}

/// When a pause ends by itself, and the ramp that follows its end.
pub(super) fn pause_end(
    api: &Api,
    is_paused: bool,
    body: &wire::Pause,
) -> Result<(Option<Timestamp>, Option<Millis>), Error> {
    let mut issues = Issues::default();
    let until = body.until.map(|i| i.0);
    let now = api.leader.now().shown();
    match until {
        Some(_) if !is_paused => {
            issues.add_at(
                "/until".into(),
                "invalid",
                "belongs to a pause, not to a resume",
            );
        }
        Some(until) if until <= now => {
            let detail = format!("{until} is in the past: it is {now} now");
            issues.add_at("/until".into(), "in_the_past", detail);
        }
        None if is_paused && body.ramp.is_some() => {
            let detail = "needs until; or give it to the resume";
            issues.add_at("/ramp".into(), "invalid", detail);
        }
        _ => {}
    }
    let root = At::Root;
    let ramp = body
        .ramp
        .map(|ramp| issues.span(&root.key("ramp"), ramp, &wire::limits::RAMP_MS));
    issues.finish()?;
    Ok((
        until.map(Timestamp::logged),
        ramp.filter(|ramp| *ramp > Millis::ZERO),
    ))
}
