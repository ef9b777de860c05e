//! Chooses the page to redirect to after a form has succeeded.

use punctual_api::reply::Reply;
use serde::Deserialize;

use super::{ActionContext, FormValues, channel};
use crate::actions::RedirectTarget;
use crate::formatting::encoded;

impl ActionContext<'_> {
    pub(super) fn next(&self, sent: &FormValues, reply: &Reply) -> String {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct CreatedIds {
            execution_id: Option<String>,
            batch_id: Option<String>,
            schedule_id: Option<String>,
            operation: Option<String>,
            plan_id: Option<String>,
            delivered: bool,
        }
        let made = serde_json::from_slice::<CreatedIds>(&reply.body).unwrap_or_default();
        let tenant = encoded(self.visitor.param("tenant").unwrap_or_default());
        let place = |list: &str, id: Option<String>| {
            id.map(|id| format!("/t/{tenant}/{list}/{}", encoded(&id)))
        };
        let next = match self.action.then {
            RedirectTarget::Back => None,
            RedirectTarget::TestResult if made.delivered => None,
            RedirectTarget::TestResult => {
                return place("executions", made.execution_id).unwrap_or_default();
            }
            RedirectTarget::Execution => place("executions", made.execution_id),
            // Retrying a job that runs on every host creates a new execution. Show that execution, because its batch
            // does not exist until it starts.
            RedirectTarget::Batch if made.batch_id.as_deref() != self.visitor.param("batch") => {
                place("executions", made.batch_id)
            }
            RedirectTarget::Batch => place("batches", made.batch_id),
            RedirectTarget::Schedule => place("schedules", made.schedule_id),
            RedirectTarget::Operation => made
                .operation
                .map(|id| format!("/operations/{}", encoded(&id))),
            RedirectTarget::Plan => made.plan_id.map(|id| format!("/plans/{}", encoded(&id))),
            RedirectTarget::List(list) => Some(format!("/t/{tenant}/{list}")),
        };
        let next = next.unwrap_or_else(|| self.back().to_owned());
        let joint = if next.contains('?') { '&' } else { '?' };
        let done = match self.is_channel() && sent.is_set(channel::TEST) {
            true => "testChannel",
            false => self.action.call,
        };
        format!("{next}{joint}done={done}")
    }
}
