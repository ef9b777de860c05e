//! Logs the settings that are lost when an older client reads a queue or a channel, and writes it back (with
//! `If-Match`) without the fields that it does not know.

use serde::Serialize;

use punctual_api::request::Call;
use punctual_model::command::Expect;
use punctual_validate::newer_fields::{lost_by_write_back, setting_removed};

pub(crate) fn has_revision_header(call: &Call) -> bool {
    matches!(call.expect(None), Ok(Expect::Revision(_)))
}

/// Logs a warning if an older client's `PUT` request to `route` has removed settings from `object`, such as "queue
/// mail". The warning is not added to the response: clients edit that response and send it back as a request, and the
/// server would then reject the warning as an unknown field.
pub(crate) fn log_removed<T: Serialize>(
    call: &Call,
    route: &str,
    object: &str,
    before: Option<T>,
    after: &T,
) {
    let lacking = lost_by_write_back(route, &call.request.body, has_revision_header(call));
    if let (Ok(before), Ok(after)) = (serde_json::to_value(before), serde_json::to_value(after))
        && let Some(warning) = setting_removed(&lacking, [&before, &after], "set the values again")
        && call.dry_run.is_none()
    {
        tracing::warn!(object, "{}", warning.detail);
    }
}
