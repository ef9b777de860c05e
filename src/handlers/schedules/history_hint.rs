//! Suggests `long_history` in the response to a write that saves a rare schedule.

use punctual_api::Api;
use punctual_api::reads::{compile, schedule_rows};
use punctual_api::request::Call;
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_state::history::{KEEP_SUCCEEDED, class_for};
use punctual_validate::convert::rule_warnings::short_history;
use punctual_validate::declared::Owner;
use punctual_wire::{ExecutionState, Warning};

/// Returns the hint, unless somebody has chosen a retention. The schedules of a task get none,
/// because libraries put every warning into the log of a running application.
pub(super) fn history_hint(
    api: &Api,
    call: &Call,
    (tenant, id): (&TenantId, &ScheduleId),
) -> Option<Warning> {
    let reader = api.state(call);
    let (row, status) = schedule_rows(&reader, tenant, id).ok()?;
    let kept = class_for(&reader, row.tenant, row.queue, ExecutionState::Succeeded);
    drop(reader);
    let is_chosen = row.spec.long_history.is_some() || kept.span() != KEEP_SUCCEEDED;
    let owner = Owner::of(&row.spec.template.labels, &row.spec.template.requires);
    let is_task = row.spec.key.is_some() || matches!(owner, Some(Owner::App(_) | Owner::Beat));
    if is_chosen || is_task || row.spec.has_long_history() {
        return None;
    }
    let rule = compile(api, call, tenant, (&row, &status)).ok()?;
    let mut hint = short_history(&rule, api.leader.now().shown())?;
    hint.detail = format!("{id}: {}", hint.detail);
    Some(hint)
}
