//! Collects the warnings about a saved schedule. This module reads the stored state, and [`of_change`] derives the
//! warnings from it.
//!
//! A warning is only advice, so a failed read here never fails the request.

use crate::Api;
use crate::leases::queue_name_of;
use crate::reads::{compile, schedule_rows};
use crate::request::Call;
use punctual_base::ids::{ScheduleId, TenantId};
use punctual_model::schedule::{Schedule, ScheduleState, ScheduleStatus};
use punctual_validate::convert::schedule_warnings::{Definition, Previous, of_change};
use punctual_validate::convert::short_history::{RetentionOf, stored_retention};
use punctual_wire::Warning;

/// The warnings about replacing the stored schedule `old` with `new`. The caller must not hold the state lock.
pub fn of_replacement(
    api: &Api,
    call: &Call,
    (tenant, old): (&TenantId, Option<(&Schedule, &ScheduleStatus)>),
    new: Definition<'_>,
    retention_of: RetentionOf<'_>,
) -> Vec<Warning> {
    let compile = || compile(api, call, tenant, old?).ok();
    let previous = old.map(|(row, status)| Previous {
        row,
        created_count: status.created_count,
        compile: &compile,
    });
    of_change(previous, new, api.leader.now().shown(), retention_of)
}

/// Returns the warnings about a schedule that a request has just saved. `has_changed` is false if the request left the
/// schedule's definition as it was.
pub fn of_saved(
    api: &Api,
    call: &Call,
    (tenant, id): (&TenantId, &ScheduleId),
    has_changed: bool,
) -> Option<Vec<Warning>> {
    let reader = api.state(call);
    let (row, status) = schedule_rows(&reader, tenant, id).ok()?;
    let former = match has_changed && row.generation > 1 {
        true => reader.former_schedule(&row, row.generation - 1).ok()?,
        false => None,
    };
    let queue = queue_name_of(&reader, row.queue);
    drop(reader);
    let new = Definition {
        tenant: tenant.as_str(),
        queue: &queue,
        spec: &row.spec,
        rule: &compile(api, call, tenant, (&row, &status)).ok()?,
        is_paused: matches!(status.state, ScheduleState::Paused(_)),
    };
    let old = if has_changed {
        former.as_ref()
    } else {
        Some(&row)
    };
    let old = (tenant, old.map(|it| (it, &status)));
    let retention_of: RetentionOf<'_> = &|name| stored_retention(&api.state(call), name);
    Some(of_replacement(api, call, old, new, retention_of))
}
