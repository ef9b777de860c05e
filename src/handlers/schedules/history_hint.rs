//! Suggests `long_history` in the response to a write that saves a rare schedule.

use punctual_api::Api;
use punctual_api::actions::WriteResult;
use punctual_api::reads::{compile, schedule_rows};
use punctual_api::request::Call;
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_model::command::outcome::{Outcome, Written};
use punctual_state::history::{KEEP_SUCCEEDED, class_for};
use punctual_validate::convert::rule_warnings::short_history;
use punctual_validate::declared::Owner;
use punctual_wire::{ExecutionState, Warning};

/// Returns the hint, unless somebody has chosen a retention. A write that changes nothing gets none, and neither does a
/// periodic task, because libraries put every warning into the log of a running application.
pub(super) fn history_hint(
    api: &Api,
    call: &Call,
    (tenant, id): (&TenantId, &ScheduleId),
    done: &WriteResult,
) -> Option<Warning> {
    let Outcome::Schedule {
        written: Written::Created | Written::Updated,
        ..
    } = done.outcome
    else {
        return None;
    };
    let reader = api.state(call);
    let (row, status) = schedule_rows(&reader, tenant, id).ok()?;
    let kept = class_for(&reader, row.tenant, row.queue, ExecutionState::Succeeded);
    drop(reader);
    let is_chosen = row.spec.long_history.is_some() || kept.span() != KEEP_SUCCEEDED;
    let owner = Owner::of(&row.spec.template.labels, &row.spec.template.requires);
    let is_task = matches!(owner, Some(Owner::App(_) | Owner::Beat));
    if is_chosen || is_task || row.spec.has_long_history() {
        return None;
    }
    let rule = compile(api, call, tenant, (&row, &status)).ok()?;
    short_history(&rule, api.leader.now().shown())
}
