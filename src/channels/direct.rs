//! Sends an alert without storing it first, for problems that a node cannot report, such as its own full disk.

use serde_json::json;

use super::job_details::JobDetails;
use super::message::NotificationMessage;
use super::{TIMEOUT, explained, invalid, no_secret, service_formats, webhook, with_secrets};
use punctual_base::time::Timestamp;
use punctual_client::worker::Outcome;
use punctual_client::worker::http::{Delivery, HttpHandler};
use punctual_model::alert::SOURCE_PREFIX;
use punctual_wire::{Channel, ChannelType, HttpCall, Span};

const TENANT: &str = "default";

/// A message in the format of a channel's alerts about problems.
pub struct DirectAlert {
    /// The idempotency key.
    pub id: String,
    pub at: Timestamp,
    /// The object that has the problem.
    pub name: String,
    pub cause: &'static str,
    /// The description and the next step. `None` reports a recovery.
    pub problem: Option<(String, String)>,
    pub console_url: String,
}

impl DirectAlert {
    /// Makes one attempt to deliver to a chat service or webhook.
    pub async fn send(&self, handler: &HttpHandler, channel: Channel) -> Outcome {
        let mut delivery = handler.delivery(TENANT);
        let outcome = self.attempt(&mut delivery, channel).await;
        explained(outcome.unwrap_or_else(|early| early), &delivery)
    }

    async fn attempt(
        &self,
        delivery: &mut Delivery<'_>,
        channel: Channel,
    ) -> Result<Outcome, Outcome> {
        let (error, next_step) = self.problem.clone().unzip();
        let notification = json!({
            "channel": "",
            "source": format!("{SOURCE_PREFIX}crontab-{}", self.cause),
            "event": {
                "event": if error.is_some() { "problem" } else { "recovered" },
                "at": self.at.to_string(),
                "name": self.name,
                "reason": self.cause,
                "error": error,
                "next_step": next_step,
            },
        });
        let notification =
            serde_json::from_value(notification).map_err(|why| invalid(why.to_string()))?;
        let mut message = NotificationMessage::new(
            &notification,
            TENANT,
            &self.console_url,
            String::new(),
            &JobDetails::default(),
        );
        message.use_first_line();
        let channel = with_secrets(delivery, channel).map_err(no_secret)?;
        let call = match ChannelType::of(&channel) {
            Some(ChannelType::Slack) => service_formats::slack(&channel, &message),
            Some(ChannelType::Discord) => service_formats::discord(&channel, &message),
            Some(ChannelType::Teams) => service_formats::teams(&channel, &message),
            Some(ChannelType::Ntfy) => service_formats::ntfy(&channel, &message),
            _ => webhook::request(delivery, &channel, &message)?,
        };
        let timeout = Some(Span(TIMEOUT));
        Ok(delivery
            .send_without_job(&self.id, &HttpCall { timeout, ..call })
            .await)
    }
}
