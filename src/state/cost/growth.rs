//! Measures how much a command adds to the definitions that every node keeps in memory.

use bincode::Options;
use serde::Serialize;

use super::Growth;
use crate::circuit_breakers;
use crate::memory::MemoryState;
use punctual_base::ids::{ScheduleId, TenantId, TenantNo};
use punctual_base::width;
use punctual_model::channel::{PutChannel, PutSubscription, Subscriber};
use punctual_model::command::admin::{PauseScope, PutBrake, PutKey, PutQueue, PutTenant, SetPause};
use punctual_model::command::schedules::PutCalendar;
use punctual_model::host::RestrictQueue;

/// An existing definition may always grow to this length, so that a limit or a pause can always be set.
const FREE_BYTES: usize = 256;
/// The length counted for the first follower of a parent schedule, besides their names.
const PARENT_BYTES: usize = 256;

fn length(value: &impl Serialize) -> usize {
    bincode::options()
        .serialized_size(value)
        .map_or(0, width::to_usize)
}

fn replacing<T: Serialize>(owner: Option<TenantNo>, stored: Option<&T>, new: &T) -> Option<Growth> {
    let (before, after) = (stored.map(length), length(new));
    let grows = before.is_none_or(|before| after > before.max(FREE_BYTES));
    grows.then(|| (owner, after - before.unwrap_or(0)))
}

/// A calendar keeps its earlier versions, so every change adds its whole length.
pub(super) fn calendar(state: &MemoryState, put: &PutCalendar) -> Option<Growth> {
    let (owner, spec) = (*state.tenant_numbers.get(&put.tenant)?, put.spec.as_ref()?);
    let own = state.calendar_data.calendars.get(&owner);
    let latest = own.and_then(|it| it.get(&put.id)?.versions.first());
    let is_free = latest.is_some_and(|it| it.spec == *spec || length(spec) <= FREE_BYTES);
    (!is_free).then(|| (Some(owner), length(spec)))
}

pub(super) fn tenant(state: &MemoryState, put: &PutTenant) -> Option<Growth> {
    let no = state.tenant_numbers.get(&put.tenant);
    let row = no.and_then(|no| state.tenants.get(no));
    replacing(None, row.map(|it| &it.spec), &put.spec)
}

pub(super) fn queue(state: &MemoryState, put: &PutQueue) -> Option<Growth> {
    let no = state.queue_numbers.get(&put.queue);
    let row = no.and_then(|no| state.queues.get(no));
    let owner = row.and_then(|it| it.created_by);
    replacing(owner, row.map(|it| &it.spec), &put.spec)
}

pub(super) fn host_queue(state: &MemoryState, put: &RestrictQueue) -> Option<Growth> {
    (!state.queue_numbers.contains_key(&put.queue)).then(|| (None, length(put)))
}

pub(super) fn subscription(state: &MemoryState, put: &PutSubscription) -> Option<Growth> {
    match &put.subscriber {
        Subscriber::Tenant(name) => {
            let row = state.tenants.get(state.tenant_numbers.get(name)?)?;
            replacing(None, Some(&row.notify), &put.notify)
        }
        Subscriber::Queue(name) => {
            let row = state.queues.get(state.queue_numbers.get(name)?)?;
            replacing(row.created_by, Some(&row.notify), &put.notify)
        }
    }
}

pub(super) fn channel(state: &MemoryState, put: &PutChannel) -> Option<Growth> {
    let owner = *state.tenant_numbers.get(&put.tenant)?;
    let row = state.channels.get(&(owner, put.id.clone()));
    let stored = row.map(|it| &it.definition);
    replacing(Some(owner), stored, put.definition.as_ref()?)
}

pub(super) fn circuit_breaker(state: &MemoryState, put: &PutBrake) -> Option<Growth> {
    let owner = circuit_breakers::owner(state, &put.scope);
    let stored = state.breakers.get(&put.scope).map(|it| &it.spec);
    replacing(owner, stored, put.spec.as_ref()?)
}

pub(super) fn key(state: &MemoryState, put: &PutKey) -> Option<Growth> {
    let owner = *state.tenant_numbers.get(&put.tenant)?;
    let has_limit = put.max_leased.is_some() || put.rate.is_some();
    let is_new = !state.keys.contains_key(&(owner, put.key.clone()));
    (has_limit && is_new).then_some((Some(owner), put.key.len()))
}

pub(super) fn pause(state: &MemoryState, put: &SetPause) -> Option<Growth> {
    let (PauseScope::Key { tenant, key }, Some(pause)) = (&put.scope, &put.pause) else {
        return None;
    };
    let owner = *state.tenant_numbers.get(tenant)?;
    match state.keys.get(&(owner, key.clone())) {
        Some(row) => replacing(Some(owner), Some(&row.paused.as_deref()), &Some(pause)),
        None => Some((Some(owner), key.len() + length(pause))),
    }
}

pub(super) fn follower(
    state: &MemoryState,
    tenant: &TenantId,
    id: &ScheduleId,
    parents: &[ScheduleId],
) -> Option<Growth> {
    let owner = *state.tenant_numbers.get(tenant)?;
    let added = |parent: &ScheduleId| match state.followers.get(&(owner, parent.clone())) {
        Some(row) if row.schedules.contains(id) => 0,
        Some(_) => length(id),
        None => PARENT_BYTES + length(parent) + length(id),
    };
    let bytes = parents.iter().map(added).sum();
    (bytes > 0).then_some((Some(owner), bytes))
}
