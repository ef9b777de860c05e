//! Reads a schedule as it was before and after an edit, and warns about the settings that an older client's edit removed.

use serde_json::Value;

use crate::write_backs::has_revision_header;
use punctual_api::Api;
use punctual_api::leases::queue_name_of;
use punctual_api::reads::schedule_rows;
use punctual_api::request::Call;
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_model::schedule::Schedule;
use punctual_validate::convert::schedule::spec_out;
use punctual_validate::newer_fields::{lost_by_write_back, setting_removed};
use punctual_wire::Warning;

/// Returns a schedule before and after the edit that created `generation`, each with its queue's
/// name. Without `generation`, it uses the latest edit.
pub(super) fn versions(
    api: &Api,
    call: &Call,
    (tenant, id): (&TenantId, &ScheduleId),
    generation: Option<u64>,
) -> Option<[(Schedule, String); 2]> {
    let reader = api.state(call);
    let (mut new, _) = schedule_rows(&reader, tenant, id).ok()?;
    if let Some(generation) = generation.filter(|it| *it != new.generation) {
        new = reader.former_schedule(&new, generation).ok()??;
    }
    let previous = new.generation.checked_sub(1)?;
    let old = reader.former_schedule(&new, previous).ok()??;
    Some([old, new].map(|row| {
        let queue = queue_name_of(&reader, row.queue);
        (row, queue)
    }))
}

pub(super) fn definition(row: &Schedule, queue: &str) -> Value {
    let mut shown = spec_out(&row.spec, queue.to_owned(), false);
    let payload = shown.payload.take().unwrap_or_default();
    let mut value = serde_json::to_value(shown).unwrap_or_default();
    // Keep the payload as a string if it cannot be parsed. An early release may have stored such a payload.
    value["payload"] = payload.parse().unwrap_or_else(|_| payload.text().into());
    value
}

/// Warns if an edit removed settings because an older client read the schedule and wrote it back
/// without them. `json` is the request's body.
pub(super) fn removal_warning(
    api: &Api,
    call: &Call,
    (tenant, id): (&TenantId, &ScheduleId),
    generation: Option<u64>,
    json: &[u8],
) -> Option<Warning> {
    let lacking = lost_by_write_back("putSchedule", json, has_revision_header(call));
    if lacking.is_empty() {
        return None;
    }
    let [(old, queue), (new, _)] = versions(api, call, (tenant, id), generation)?;
    let [before, after] = [&old, &new].map(|row| definition(row, &queue));
    let fix = format!("restore generation {}", old.generation);
    let warning = setting_removed(&lacking, [&before, &after], &fix)?;
    // Log the warning too, because an older client may not display it.
    if call.dry_run.is_none() {
        tracing::warn!(%tenant, schedule = %id, "{}", warning.detail);
    }
    Some(warning)
}
