//! Defines the `--notify-*` flags, and converts them to request fields.

use clap::Args;
use serde_json::json;

use super::request_body::Body;

const HEADING: &str = "Notifications";

/// The flags that choose which events cause notifications, and where those are sent.
#[derive(Debug, Args)]
pub(super) struct NotifyArgs {
    /// Event to notify on: failed, recovered, dead_lettered, succeeded or running_longer_than:1h. Schedules also have skipped,
    /// paused_itself and not_succeeded_within:2h. Circuit breakers have brake_engaged and brake_released. Repeatable.
    #[arg(long, value_name = "EVENT", help_heading = HEADING)]
    notify_on: Vec<String>,
    /// Notify this channel (see `punctual channel`). Without --notify-on, it is notified of failures and recoveries. Repeatable.
    #[arg(long, value_name = "NAME", help_heading = HEADING)]
    notify_channel: Vec<String>,
    /// Post notifications to this URL, such as a Slack incoming webhook. Without --notify-on, only permanent failures are
    /// posted.
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    notify_post: Option<String>,
    /// Send notifications to this queue, for your own worker to handle.
    #[arg(long, value_name = "QUEUE", help_heading = HEADING)]
    notify_queue: Option<String>,
}

impl NotifyArgs {
    pub(super) fn apply_to(self, body: &mut Body) {
        let on = (!self.notify_on.is_empty()).then_some(self.notify_on);
        body.set_in("notify", "on", on);
        let channels = Some(self.notify_channel).filter(|all| !all.is_empty());
        body.set_in("notify", "channels", channels);
        let call = self.notify_post.map(|url| json!({"url": url}));
        body.set_in("notify", "http", call);
        body.set_in("notify", "queue", self.notify_queue);
    }
}
