//! Suggests `long_history` in the response to a write that saves a rare schedule.

use punctual_api::Api;
use punctual_api::leases::queue_name_of;
use punctual_api::reads::{compile, schedule_rows};
use punctual_api::request::Call;
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_validate::convert::short_history::{self, HistorySettings, stored_retention};
use punctual_wire::Warning;

pub(super) fn history_hint(
    api: &Api,
    call: &Call,
    (tenant, id): (&TenantId, &ScheduleId),
) -> Option<Warning> {
    let reader = api.state(call);
    let (row, status) = schedule_rows(&reader, tenant, id).ok()?;
    let settings = HistorySettings {
        tenant: tenant.as_str(),
        queue: &queue_name_of(&reader, row.queue),
        sets_long_history: row.spec.long_history.is_some(),
        is_command: row.spec.has_command_field,
        has_key: row.spec.key.is_some(),
        labels: &row.spec.template.labels,
        requires: &row.spec.template.requires,
    };
    if !settings.may_surprise(&|name| stored_retention(&reader, name)) {
        return None;
    }
    drop(reader);
    let rule = compile(api, call, tenant, (&row, &status)).ok()?;
    let mut hint =
        short_history::is_rare(&rule, api.leader.now().shown()).then(short_history::warning)?;
    hint.detail = format!("{id}: {}", hint.detail);
    Some(hint)
}
