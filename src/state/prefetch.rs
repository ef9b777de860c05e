//! Collects the keys that a batch of commands will read, so that they can be fetched with one sorted read per column
//! family.
//!
//! Invariant: prefetching is only a hint and never affects outcomes. Other rows are read on demand, such as a
//! schedule's status or a large payload, whose keys come from other rows.

use crate::apply::{self, NO_TENANT};
use crate::memory::MemoryState;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_model::command::{CommandBatch, Idempotency};
use punctual_store::{Family, InlineKey, Txn, keys};

/// Fetches the rows that the commands of `batch` will read.
pub(super) fn fetch(
    state: &MemoryState,
    txn: &mut Txn<'_>,
    batch: &CommandBatch,
) -> Result<(), Fault> {
    txn.prefetch(keys_of(state, batch))
}

/// Keys that the commands of `batch` read, in any order, perhaps more than once.
pub(super) fn keys_of(state: &MemoryState, batch: &CommandBatch) -> Vec<(Family, InlineKey)> {
    let mut rows = PrefetchKeys {
        state,
        keys: Vec::with_capacity(batch.commands.len()),
        newest_bucket: keys::idempotency_bucket(state.applied.now.max(batch.proposed_at)),
    };
    for envelope in &batch.commands {
        let command = apply::body(&envelope.command);
        if let Some(key) = envelope.idempotency {
            rows.idempotency(command.tenant(state).unwrap_or(NO_TENANT), key);
        }
        if let Some((name, _)) = crate::control::edited_by(&envelope.command) {
            rows.add(Family::Live, keys::control::resource(&name));
        }
        command.reads(&mut rows);
    }
    rows.keys
}

/// Collects the keys of the rows that commands will read.
pub(super) struct PrefetchKeys<'a> {
    /// The in-memory state before the entry is applied.
    pub(super) state: &'a MemoryState,
    keys: Vec<(Family, InlineKey)>,
    newest_bucket: u32,
}

impl PrefetchKeys<'_> {
    pub(super) fn add(&mut self, family: Family, key: impl Into<InlineKey>) {
        self.keys.push((family, key.into()));
    }

    /// Adds the rows in which the outcome for an idempotency key may be stored.
    pub(super) fn idempotency(&mut self, tenant: TenantNo, key: Idempotency) {
        for bucket in apply::idempotency_buckets(self.state, self.newest_bucket) {
            self.add(Family::Keys, keys::idempotency(bucket, tenant, &key.hash));
        }
    }

    /// Adds an unfinished execution's row to the rows to prefetch. Does nothing if the tenant does not exist.
    pub(super) fn execution(&mut self, tenant: impl Into<Option<TenantNo>>, id: &ExecutionId) {
        if let Some(tenant) = tenant.into() {
            self.add(Family::Live, keys::inline::execution(tenant, id));
        }
    }

    /// Adds a schedule's definition and status to the rows to prefetch. Does nothing if the tenant does not exist.
    pub(super) fn schedule(&mut self, tenant: Option<TenantNo>, id: &ScheduleId) {
        if let Some(tenant) = tenant {
            self.add(Family::Live, keys::schedule(tenant, id));
            self.add(Family::Live, keys::status(tenant, id));
        }
    }
}

#[cfg(test)]
mod tests;
