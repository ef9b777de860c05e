//! Pausing and resuming, the same for queues, tenants and kinds.

use std::sync::Arc;

use serde::Serialize;

use crate::Api;
use crate::call::Call;
use crate::handlers::written_reply;
use crate::issues::Issues;
use crate::problem::Error;
use crate::reply::Reply;
use punctual_base::ids::Revision;
use punctual_base::time::Timestamp;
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
    let until = pause_until(api, is_paused, &body)?;
    let purpose = api.purpose(call, body.reason)?;
    let done = api
        .set_pause(call, scope, (is_paused, until), &purpose)
        .await?;
    written_reply(&done, &shown()?)
}

/// The end of a pause; refused for a resume, and in the past.
pub(super) fn pause_until(
    api: &Api,
    is_paused: bool,
    body: &wire::Pause,
) -> Result<Option<Timestamp>, Error> {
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
        _ => {}
    }
    issues.finish()?;
    Ok(until.map(Timestamp::logged))
}
