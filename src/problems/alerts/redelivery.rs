//! Decides what to do about alerts that have not arrived. A delivery job retries by itself, so the leader only ends its
//! backoff early, or replaces a job that has ended.

use super::Review;
use punctual_base::fault::Fault;
use punctual_base::feature::ALERT_RETRIES;
use punctual_base::time::Millis;
use punctual_model::alert::{AlertAction, OpenAlert};
use punctual_model::execution::ExecutionState;

impl Review<'_> {
    const fn has_retries(&self) -> bool {
        ALERT_RETRIES.is_in(self.level)
    }

    /// Whether the alert's delivery is backing off, although the channel has since been corrected or has delivered a message.
    pub(super) fn can_retry_now(&self, alert: &OpenAlert) -> Result<bool, Fault> {
        if self.channel.is_failing || !self.has_retries() {
            return Ok(false);
        }
        let state = self.rows.delivery(self.channel.tenant, &alert.delivery)?;
        Ok(state == Some(ExecutionState::BackingOff))
    }

    /// Whether the alert needs a new delivery, because the latest one was cancelled, has expired or has given up.
    pub(super) fn needs_new_delivery(&self, alert: &OpenAlert) -> bool {
        // Below feature level 6, an "undelivered" email may have reached most of its recipients.
        let pause = Millis::hours(if self.has_retries() { 1 } else { 24 });
        alert.is_undelivered && (!self.channel.is_failing || self.now.since(alert.sent_at) >= pause)
    }

    /// Chooses whether an alert ends with a recovery message (`Close`) or silently (`Forget`). An undelivered alert
    /// normally gets a recovery message too, because one of its earlier messages may have arrived.
    pub(super) const fn closing(&self, alert: &OpenAlert) -> AlertAction {
        // Below the feature level that retries deliveries, a recovery message to a failing channel
        // would only become a dead letter, so send none.
        match alert.is_undelivered && self.channel.is_failing && !self.has_retries() {
            true => AlertAction::Forget,
            false => AlertAction::Close,
        }
    }
}
