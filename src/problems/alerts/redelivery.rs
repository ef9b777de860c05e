//! Decides what to do about alerts that have not been delivered. Each alert is sent by a delivery job, which retries by
//! itself. The leader only makes that job retry sooner, or starts a new job if the old one has ended without success.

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

    /// Whether the job that delivers `alert` is waiting to retry, and should retry immediately instead. It should if
    /// the channel is no longer failing: its settings have been corrected, or it has delivered another message.
    pub(super) fn can_retry_now(&self, alert: &OpenAlert) -> Result<bool, Fault> {
        if self.channel.is_failing || !self.has_retries() {
            return Ok(false);
        }
        let delivery = self.rows.delivery(self.channel, &alert.delivery)?;
        Ok(delivery.state == Some(ExecutionState::BackingOff) && !delivery.is_channel_failing)
    }

    pub(super) fn has_arrived(&self, alert: &OpenAlert) -> Result<bool, Fault> {
        let delivery = self.rows.delivery(self.channel, &alert.delivery)?;
        Ok(delivery.state.is_none() && !delivery.is_undelivered)
    }

    /// Whether the alert needs a new delivery, because the latest one was cancelled, has expired or has given up.
    pub(super) fn needs_new_delivery(&self, alert: &OpenAlert) -> bool {
        // Below feature level 6, wait a day instead of an hour before resending. At those levels, an email can count as
        // undelivered although most of its recipients got it, so a resend gives them a duplicate.
        let pause = Millis::hours(if self.has_retries() { 1 } else { 24 });
        alert.is_undelivered && (!self.channel.is_failing || self.now.since(alert.sent_at) >= pause)
    }

    /// Chooses whether an alert ends with a recovery message (`Close`) or silently (`Forget`). An undelivered alert
    /// normally gets a recovery message too, because one of its earlier messages may have arrived.
    pub(super) const fn closing(&self, alert: &OpenAlert) -> AlertAction {
        // Below feature level 6, deliveries are not retried after every error. A recovery message to a failing channel
        // would only become a dead letter, so send none.
        match alert.is_undelivered && self.channel.is_failing && !self.has_retries() {
            true => AlertAction::Forget,
            false => AlertAction::Close,
        }
    }
}
