//! Implements pausing and resuming for the cluster, tenants, queues, kinds and concurrency keys.

use std::sync::Arc;

use serde::Serialize;

use crate::written_reply;
use punctual_api::Api;
use punctual_api::actions::admin::PauseEnd;
use punctual_api::actions::{self, WriteResult};
use punctual_api::reply::Reply;
use punctual_api::request::Call;
use punctual_base::ids::Revision;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::admin::PauseScope;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::Error;
use punctual_wire as wire;

/// Pauses or resumes the object that `scope` names. `shown` reads that object for the response.
pub(super) async fn set_pause<T: Serialize>(
    api: &Arc<Api>,
    call: &Call,
    scope: PauseScope,
    is_paused: bool,
    shown: impl Fn() -> Result<(T, Revision), Error>,
) -> Result<Reply, Error> {
    written_reply(&submit_pause(api, call, scope, is_paused).await?, &shown()?)
}

/// Validates and submits a pause or resume, without building the response.
pub(super) async fn submit_pause(
    api: &Arc<Api>,
    call: &Call,
    scope: PauseScope,
    is_paused: bool,
) -> Result<WriteResult, Error> {
    let body: wire::Pause = call.body_or_default()?;
    let purpose = api.write_context(call, body.reason.clone())?;
    // If this is a retry, return the stored outcome before validating, because the pause's `until` time may have passed
    // since.
    if let Some(answer) = api.stored_outcome(purpose.key, "")? {
        return Ok(WriteResult::of(answer)?);
    }
    let end = pause_end(api, is_paused, &body)?;
    actions::admin::set_pause(api, call, scope, is_paused, end, &purpose).await
}

/// Validates and returns the end time of a pause, and the length of the ramp-up after it.
fn pause_end(api: &Api, is_paused: bool, body: &wire::Pause) -> Result<PauseEnd, Error> {
    let mut issues = ValidationErrors::default();
    let until = body.until.map(|i| i.0);
    let now = api.leader.now().shown();
    match until {
        Some(_) if !is_paused => {
            issues.add_at(
                "/until".into(),
                "invalid",
                "is valid only for a pause, not for a resume",
            );
        }
        Some(until) if until <= now => {
            let detail = format!("{until} is in the past: it is {now} now");
            issues.add_at("/until".into(), "in_the_past", detail);
        }
        None if is_paused && body.ramp.is_some() => {
            let detail = "is valid only for a pause that has an end time; add \"until\", or send this field later with the resume request";
            issues.add_at("/ramp".into(), "invalid", detail);
        }
        _ => {}
    }
    let root = FieldPath::Root;
    let ramp = body
        .ramp
        .map(|ramp| issues.span(&root.key("ramp"), ramp, &wire::limits::RAMP_MS));
    issues.finish()?;
    Ok(PauseEnd {
        until: until.map(Timestamp::logged),
        ramp: ramp.filter(|ramp| *ramp > Millis::ZERO),
    })
}
