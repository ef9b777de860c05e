//! Submits the commands that change tenants, queues, concurrency keys and pauses.

use std::sync::Arc;

use crate::Api;
use crate::actions::{WriteContext, WriteResult};
use crate::request::Call;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::Command;
use punctual_model::command::admin::{AdminCommand, PauseScope, SetPause};
use punctual_model::policy::PauseInfo;
use punctual_validate::convert::queue::defaults_out;
use punctual_validate::problem::Error;
use punctual_wire as wire;

/// Submits a command that changes the cluster, a tenant, a queue or a key. Commands for the same object run one at a
/// time.
pub async fn administer(
    api: &Arc<Api>,
    call: &Call,
    object: String,
    purpose: &WriteContext,
    command: AdminCommand,
) -> Result<WriteResult, Error> {
    let _turn = api.locks.hold(object).await;
    let command = Command::Admin(command);
    api.submit_or_fail(call, purpose, command).await
}

/// The default job settings of `queue`, or of the default queue if none is named.
pub(crate) fn defaults_of(api: &Api, queue: Option<&str>) -> Option<wire::QueueDefaults> {
    let state = api.replica.published();
    Some(defaults_out(
        state.queue_defaults.get(queue.unwrap_or("default"))?,
    ))
}

/// How a pause ends.
#[derive(Clone, Copy, Debug)]
pub struct PauseEnd {
    /// When the pause ends automatically.
    pub until: Option<Timestamp>,
    /// The period after the pause over which jobs gradually return to their full rate.
    pub ramp: Option<Millis>,
}

/// Pauses or resumes the object that `scope` names.
pub async fn set_pause(
    api: &Arc<Api>,
    call: &Call,
    scope: PauseScope,
    is_paused: bool,
    PauseEnd { until, ramp }: PauseEnd,
    purpose: &WriteContext,
) -> Result<WriteResult, Error> {
    let object = format!("pause {scope:?}");
    let pause = is_paused.then(|| PauseInfo {
        by: call.actor.as_str().to_owned(),
        reason: purpose.reason.clone(),
        since: api.leader.now(),
        until,
    });
    let command = AdminCommand::SetPause(SetPause { scope, pause, ramp });
    administer(api, call, object, purpose, command).await
}
