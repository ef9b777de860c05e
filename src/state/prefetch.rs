//! The rows that a batch will read.
//!
//! Purpose: apply fetches them with one sorted read a family, instead of one by one. Callers:
//! [`crate::apply`], whose commands name their rows. Invariant: it is a hint. Apply reads what is missing here by itself
//! (rows whose keys only other rows tell: the status of a finished execution's schedule, a stored
//! body), and the outcome is the same.

use crate::apply::{self, NO_TENANT};
use crate::resident::Resident;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_model::command::Batch;
use punctual_store::{Family, keys};

/// Keys that the commands of `batch` read, in any order, perhaps more than once.
pub(super) fn keys_of(state: &Resident, batch: &Batch) -> Vec<(Family, Vec<u8>)> {
    let mut rows = Rows {
        state,
        keys: Vec::with_capacity(batch.commands.len()),
    };
    let now = state.applied.now.max(batch.proposed_at);
    let newest = keys::idempotency_bucket(now);
    for envelope in &batch.commands {
        let command = apply::body(&envelope.command);
        if let Some(key) = envelope.idempotency {
            let tenant = command.tenant(state).unwrap_or(NO_TENANT);
            for bucket in apply::idempotency_buckets(state, newest) {
                rows.add(Family::Keys, keys::idempotency(bucket, tenant, &key.hash));
            }
        }
        if let Some(name) = crate::control::edited_by(&envelope.command) {
            rows.add(Family::Live, keys::control::resource(&name));
        }
        command.reads(&mut rows);
    }
    rows.keys
}

/// Where commands name the rows that they read.
pub(super) struct Rows<'a> {
    /// The memory before the entry.
    pub(super) state: &'a Resident,
    keys: Vec<(Family, Vec<u8>)>,
}

impl Rows<'_> {
    /// Any row.
    pub(super) fn add(&mut self, family: Family, key: Vec<u8>) {
        self.keys.push((family, key));
    }

    /// An open execution; nothing when there is no such tenant.
    pub(super) fn execution(&mut self, tenant: impl Into<Option<TenantNo>>, id: &ExecutionId) {
        if let Some(tenant) = tenant.into() {
            self.add(Family::Live, keys::execution(tenant, id));
        }
    }

    /// A schedule with its status; nothing when there is no such tenant.
    pub(super) fn schedule(&mut self, tenant: Option<TenantNo>, id: &ScheduleId) {
        if let Some(tenant) = tenant {
            self.add(Family::Live, keys::schedule(tenant, id));
            self.add(Family::Live, keys::status(tenant, id));
        }
    }
}

#[cfg(test)]
mod tests;
