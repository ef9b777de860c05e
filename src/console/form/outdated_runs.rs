//! Cancels a schedule's runs of earlier definitions before "Run now", as `schedule trigger --cancel-outdated` does.

use bytes::Bytes;
use punctual_wire::Problem;

use super::ActionContext;
use crate::formatting::encoded;
use crate::json_pointers::at;
use crate::visitor::problem;

const STOP_WAIT_MS: &str = "20000";

impl ActionContext<'_> {
    /// The runs to cancel. Empty unless the form's URL asks for that.
    pub(super) fn outdated_runs(&self) -> Vec<String> {
        let is_asked = self.visitor.param("outdated") == Some("cancel");
        let ids = at(&self.present, "/status/outdated_runs").filter(|_| is_asked);
        ids.and_then(|it| it.parse().ok()).unwrap_or_default()
    }

    pub(super) async fn cancel_outdated_runs(&self) -> Result<(), Problem> {
        let tenant = encoded(self.visitor.param("tenant").unwrap_or_default());
        let path = |id: &String| format!("/v1/tenants/{tenant}/executions/{}", encoded(id));
        let paths: Vec<_> = self.outdated_runs().iter().map(path).collect();
        // The newest go first, or they would start in place of the stopped ones.
        for path in paths.iter().rev() {
            let reply = self
                .visitor
                .call("POST", &format!("{path}:cancel"), &[], &[], Bytes::new())
                .await;
            if reply.status >= 300 {
                return Err(problem(&reply));
            }
        }
        // The overlap policy can reject the new run until the oldest one has stopped.
        if let Some(path) = paths.first() {
            self.visitor
                .call("GET", path, &[("wait_ms", STOP_WAIT_MS)], &[], Bytes::new())
                .await;
        }
        Ok(())
    }
}
