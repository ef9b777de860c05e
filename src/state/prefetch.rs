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
use punctual_model::execution::Execution;
use punctual_model::lease::Lease;
use punctual_model::sequence::{Sequence, WaitingMember};
use punctual_store::value::StoredRow;
use punctual_store::{Family, InlineKey, Txn, View, keys};

/// Keys in the `live` column family, each with its tenant.
type LiveKeys = Vec<(TenantNo, InlineKey)>;

/// Fetches the rows that the commands of `batch` will read.
pub(super) fn fetch(
    state: &MemoryState,
    txn: &mut Txn<'_>,
    batch: &CommandBatch,
) -> Result<(), Fault> {
    let wanted = keys_of(state, batch);
    txn.prefetch(wanted.keys)?;
    match wanted.ending.is_empty() {
        true => Ok(()),
        false => fetch_successors(txn, &wanted.ending),
    }
}

/// For each execution in `ending`, prefetches the three rows that are needed to start the next job in its sequence: the
/// sequence, its first waiting entry, and that entry's execution. This takes three batched reads for the whole log
/// entry, instead of three reads for each job.
fn fetch_successors(txn: &mut Txn<'_>, ending: &[InlineKey]) -> Result<(), Fault> {
    let mut sequences = LiveKeys::new();
    for key in ending {
        let Some(row) = View::row(&*txn, Family::Live, key)? else {
            continue;
        };
        let job = row.share::<Execution>()?;
        if let Some(place) = &job.sequence {
            sequences.push((job.tenant, keys::sequence(job.tenant, &place.key).into()));
        }
    }
    let members = follow(txn, &sequences, |tenant, row: Sequence| {
        (row.waiting > 0).then(|| keys::sequence_member(tenant, &row.key, row.next).into())
    })?;
    let successors = follow(txn, &members, |tenant, row: WaitingMember| {
        Some(keys::inline::execution(tenant, &row.execution))
    })?;
    fetch_live(txn, &successors)
}

/// Fetches the rows whose keys are in `from`, and returns the keys of the rows that they refer to. `next` extracts such
/// a key from a fetched row.
fn follow<T: StoredRow>(
    txn: &mut Txn<'_>,
    from: &[(TenantNo, InlineKey)],
    next: impl Fn(TenantNo, T) -> Option<InlineKey>,
) -> Result<LiveKeys, Fault> {
    fetch_live(txn, from)?;
    let mut found = LiveKeys::with_capacity(from.len());
    for (tenant, key) in from {
        let row: Option<T> = txn.decode(Family::Live, key)?;
        if let Some(named) = row.and_then(|row| next(*tenant, row)) {
            found.push((*tenant, named));
        }
    }
    Ok(found)
}

fn fetch_live(txn: &mut Txn<'_>, wanted: &[(TenantNo, InlineKey)]) -> Result<(), Fault> {
    let live = wanted.iter().map(|(_, key)| (Family::Live, key.clone()));
    txn.prefetch(live.collect())
}

/// Keys that the commands of `batch` read, in any order, perhaps more than once.
fn keys_of<'a>(state: &'a MemoryState, batch: &CommandBatch) -> PrefetchKeys<'a> {
    let mut rows = PrefetchKeys {
        state,
        keys: Vec::with_capacity(batch.commands.len()),
        ending: Vec::new(),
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
    rows
}

/// Collects the keys of the rows that commands will read.
pub(super) struct PrefetchKeys<'a> {
    /// The in-memory state before the entry is applied.
    pub(super) state: &'a MemoryState,
    keys: Vec<(Family, InlineKey)>,
    /// The keys of the executions that will end, and may thereby start the next job in their sequence.
    ending: Vec<InlineKey>,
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

    /// Notes that the execution under `lease` will end, so that the next job in its sequence is prefetched. The caller
    /// must separately add the ending execution's own key to the keys to prefetch.
    pub(super) fn ending(&mut self, lease: &Lease) {
        // The next job of a sequence usually waits in the same queue as this job. Skip the prefetch if no job waits in
        // that queue, so that jobs without a sequence pay nothing for it.
        let counts = self.state.counts.get(&(lease.queue, lease.tenant));
        if counts.is_some_and(|counts| counts.waiting > 0) {
            let key = keys::inline::execution(lease.tenant, &lease.execution);
            self.ending.push(key);
        }
    }

    /// Adds a schedule's definition and status to the rows to prefetch. Does nothing if the tenant does not exist.
    pub(super) fn schedule(&mut self, tenant: Option<TenantNo>, id: &ScheduleId) {
        if let Some(tenant) = tenant {
            self.add(Family::Live, keys::inline::schedule(tenant, id));
            self.add(Family::Live, keys::inline::status(tenant, id));
        }
    }
}

#[cfg(test)]
mod tests;
