//! Decides what to do about alerts that have not arrived. A delivery job retries by itself, so the leader only ends its
//! backoff early, or replaces a job that has ended.

use punctual_api::Api;
use punctual_base::fault::Fault;
use punctual_base::feature::ALERT_RETRIES;
use punctual_base::time::Millis;
use punctual_model::alert::{AlertAction, OpenAlert};
use punctual_model::channel::Channel;
use punctual_model::execution::ExecutionState;

fn has_retries(api: &Api) -> bool {
    api.replica.memory().cluster.has(ALERT_RETRIES)
}

/// Whether the alert's delivery is backing off, although the channel has since been corrected or has delivered a message.
pub(super) fn can_retry_now(
    api: &Api,
    channel: &Channel,
    alert: &OpenAlert,
) -> Result<bool, Fault> {
    if channel.failure.is_some() || !has_retries(api) {
        return Ok(false);
    }
    let job = api
        .replica
        .read()
        .execution(channel.tenant, &alert.delivery)?;
    Ok(job.is_some_and(|it| it.state() == ExecutionState::BackingOff))
}

/// Whether the alert needs a new delivery, because the one created `age` ago was cancelled, has expired or has given up.
pub(super) fn needs_new_delivery(
    api: &Api,
    channel: &Channel,
    alert: &OpenAlert,
    age: Millis,
) -> bool {
    // Below feature level 6, an "undelivered" email may have reached most of its recipients.
    let pause = || Millis::hours(if has_retries(api) { 1 } else { 24 });
    alert.is_undelivered && (channel.failure.is_none() || age >= pause())
}

/// How to end an alert. Even if its latest message did not arrive, an earlier one may have.
pub(super) fn closing(api: &Api, channel: &Channel, alert: &OpenAlert) -> AlertAction {
    // Without retries, a channel that still fails would only turn the recovery into a dead letter.
    match alert.is_undelivered && channel.failure.is_some() && !has_retries(api) {
        true => AlertAction::Forget,
        false => AlertAction::Close,
    }
}
