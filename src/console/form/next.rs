//! Chooses the page to redirect to after a form has succeeded.

use punctual_api::reply::Reply;
use serde::Deserialize;

use super::Doing;
use crate::actions::Then;
use crate::show::encoded;

impl Doing<'_> {
    pub(super) fn next(&self, reply: &Reply) -> String {
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Made {
            execution_id: Option<String>,
            batch_id: Option<String>,
            schedule_id: Option<String>,
            operation: Option<String>,
            plan_id: Option<String>,
            delivered: bool,
        }
        let made = serde_json::from_slice::<Made>(&reply.body).unwrap_or_default();
        let tenant = encoded(self.visitor.param("tenant").unwrap_or_default());
        let place = |list: &str, id: Option<String>| {
            id.map(|id| format!("/t/{tenant}/{list}/{}", encoded(&id)))
        };
        let next = match self.action.then {
            Then::Back => None,
            Then::TestResult if made.delivered => None,
            Then::TestResult => return place("executions", made.execution_id).unwrap_or_default(),
            Then::Execution => place("executions", made.execution_id),
            // A retried run on every host is a new execution, whose batch does not exist until it starts.
            Then::Batch if made.batch_id.as_deref() != self.visitor.param("batch") => {
                place("executions", made.batch_id)
            }
            Then::Batch => place("batches", made.batch_id),
            Then::Schedule => place("schedules", made.schedule_id),
            Then::Operation => made
                .operation
                .map(|id| format!("/operations/{}", encoded(&id))),
            Then::Plan => made.plan_id.map(|id| format!("/plans/{}", encoded(&id))),
            Then::List(list) => Some(format!("/t/{tenant}/{list}")),
        };
        let next = next.unwrap_or_else(|| self.back().to_owned());
        let joint = if next.contains('?') { '&' } else { '?' };
        format!("{next}{joint}done={}", self.action.call)
    }
}
