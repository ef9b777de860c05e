//! Actions on tenants, queues, keys and pauses.

use std::sync::Arc;

use crate::Api;
use crate::actions::{Done, Purpose};
use crate::call::Call;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::Command;
use punctual_model::command::admin::{AdminCommand, PauseScope, SetPause};
use punctual_model::policy::PauseInfo;
use punctual_validate::convert::queue::defaults_out;
use punctual_validate::problem::Error;
use punctual_wire as wire;

/// Carries a command about the cluster, a tenant, a queue or a key, one at a time for each object.
pub async fn administer(
    api: &Arc<Api>,
    call: &Call,
    object: String,
    purpose: &Purpose,
    command: AdminCommand,
) -> Result<Done, Error> {
    let _turn = api.locks.hold(object).await;
    let command = Command::Admin(command);
    api.carry_or_refuse(call, purpose, command).await
}

/// What a request gets from the queue that it names.
pub(crate) fn defaults_of(api: &Api, queue: Option<&str>) -> Option<wire::QueueDefaults> {
    api.replica
        .defaults_of(queue.unwrap_or("default"))
        .as_deref()
        .map(defaults_out)
}

/// Pauses something, or lets it go on.
pub async fn set_pause(
    api: &Arc<Api>,
    call: &Call,
    scope: PauseScope,
    is_paused: bool,
    (until, ramp): (Option<Timestamp>, Option<Millis>),
    purpose: &Purpose,
) -> Result<Done, Error> {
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
