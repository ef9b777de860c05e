//! Guards against weaknesses of openraft, both in this release and in older releases that other nodes may run.
//!
//! | Weakness | Guard |
//! |---|---|
//! | A leader that runs Punctual 0.2.0 can skip entries that were purged while it read them | [`has_gap`] |
//! | A failed leadership transfer blocks writes until the next election | [`first_responding`] |
//! | All committed entries are loaded into memory before the first is applied | [`drop_batch`], [`reload_batch`] |
//!
//! Each guard has a planted bug that turns it off. The tests are in `tests/openraft_safeguards/guards.rs`.

use std::time::Duration;

use bytes::Bytes;
use openraft::EntryPayload;

use super::message::Request;
use super::node::SharedRaftState;
use super::replace;
use super::runtime::NodeRuntime;
use super::types::{OpenraftEntry, from_record, to_position};
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_store::log::LogStore;

/// The error for a request that [`has_gap`].
pub(super) const GAP: &str = "the log entries of the request are not consecutive";

/// Whether `request` is an append whose entries do not continue from `prev`. It would stop the receiver, or leave an
/// empty log without its first entries.
pub(super) fn has_gap(request: &Request) -> bool {
    let Request::Append { prev, records, .. } = request else {
        return false;
    };
    let first = prev.map_or(0, |prev| prev.index.saturating_add(1));
    let expected = (first..u64::MAX).take(records.len());
    !expected.eq(records.iter().map(|record| record.position.index)) && !planted("append_with_gap")
}

/// Returns the first of the `targets` of a leadership transfer that responds now. If it fails afterwards, the cluster
/// still accepts no writes until the next election.
pub(super) async fn first_responding<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    targets: Vec<u64>,
) -> Option<u64> {
    let within = Duration::from_millis(shared.settings.election_max_ms);
    for id in targets {
        let Some(address) = shared.address_of(id) else {
            continue;
        };
        let responds = tokio::time::timeout(within, replace::responds(shared, id, &address));
        if responds.await.unwrap_or(false) || planted("transfer_to_dead_node") {
            return Some(id);
        }
    }
    None
}

/// Empties the batch of an entry that must wait to be applied. After a restart, that can be most of the log.
pub(super) fn drop_batch(entry: &mut OpenraftEntry) {
    if let EntryPayload::Normal(batch) = &mut entry.payload
        && !planted("backlog_held_in_memory")
    {
        batch.0 = Bytes::new();
    }
}

/// Reverses [`drop_batch`]. The log still has the entry, because a purge waits for a snapshot that covers it, and
/// snapshots are built and installed in order with applying.
pub(super) fn reload_batch(
    log: &dyn LogStore,
    entry: OpenraftEntry,
) -> Result<OpenraftEntry, Fault> {
    if !matches!(&entry.payload, EntryPayload::Normal(batch) if batch.0.is_empty()) {
        return Ok(entry);
    }
    let position = to_position(&entry.log_id);
    let index = position.index;
    match log.read(index, index.saturating_add(1), 1)?.pop() {
        Some(record) if record.position == position => from_record(record),
        _ => Err(Fault::invariant(format!(
            "committed entry {index} was removed from the log before it was applied"
        ))),
    }
}
