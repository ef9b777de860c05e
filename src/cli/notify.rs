//! Notices, as flags.
//!
//! Callers: `schedule put|set`, `execution submit`, `brake put`.

use clap::Args;
use serde_json::json;

use super::body::Body;

const HEADING: &str = "Notices";

/// Who is told what.
#[derive(Debug, Args)]
pub(super) struct NotifyArgs {
    /// Give notice of this: dead_lettered, failed, succeeded; of a schedule also skipped, paused_itself, not_succeeded_within:2h.
    /// Of a brake: brake_engaged, brake_released. May be given several times.
    #[arg(long, value_name = "EVENT", help_heading = HEADING)]
    notify_on: Vec<String>,
    /// Post notices to this URL, such as an incoming webhook of Slack; without --notify-on, when it has failed for good.
    #[arg(long, value_name = "URL", help_heading = HEADING)]
    notify_post: Option<String>,
    /// Queue of notices, for a worker of yours.
    #[arg(long, value_name = "QUEUE", help_heading = HEADING)]
    notify_queue: Option<String>,
}

impl NotifyArgs {
    pub(super) fn lay_over(self, body: &mut Body) {
        let on = (!self.notify_on.is_empty()).then_some(self.notify_on);
        body.set_in("notify", "on", on);
        let call = self.notify_post.map(|url| json!({"url": url}));
        body.set_in("notify", "http", call);
        body.set_in("notify", "queue", self.notify_queue);
    }
}
