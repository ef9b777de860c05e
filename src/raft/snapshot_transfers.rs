//! Retains the log entries that a node will need after it receives a snapshot. If they were purged during the transfer,
//! the node would need another snapshot, for as long as writes continue.
//!
//! Invariant: at most the normal log tail plus twice the snapshot's size is retained. A node that needs more is too
//! slow or is down.

use std::collections::BTreeMap;

use parking_lot::Mutex;

use punctual_base::fault::Fault;

#[derive(Clone, Copy, Debug)]
struct SnapshotTransfer {
    /// The last entry that the node has, or will have with the snapshot.
    index: u64,
    bytes: u64,
    is_installed: bool,
}

/// The snapshot transfers that retain log entries, by receiving node.
#[derive(Debug, Default)]
pub(super) struct SnapshotTransfers(Mutex<BTreeMap<u64, SnapshotTransfer>>);

impl SnapshotTransfers {
    /// Records the start of a transfer. The snapshot has `bytes` bytes and ends at log index `index`.
    pub(super) fn begin(&self, node: u64, index: u64, bytes: u64) {
        let transfer = SnapshotTransfer {
            index,
            bytes,
            is_installed: false,
        };
        self.0.lock().insert(node, transfer);
    }

    pub(super) fn end(&self, node: u64, is_installed: bool) {
        let mut all = self.0.lock();
        if let Some(transfer) = all.remove(&node).filter(|_| is_installed) {
            all.insert(
                node,
                SnapshotTransfer {
                    is_installed,
                    ..transfer
                },
            );
        }
    }

    /// Returns the last index that may be purged, or `None` if no node needs more than the last `tail` bytes.
    /// `replicated` holds each member's last index, and `after` returns the size of the log after an index.
    pub(super) fn needed_after(
        &self,
        replicated: &BTreeMap<u64, Option<u64>>,
        tail: u64,
        after: impl Fn(u64) -> Result<u64, Fault>,
    ) -> Result<Option<u64>, Fault> {
        let mut all = self.0.lock();
        for (node, mut transfer) in std::mem::take(&mut *all) {
            let Some(has) = replicated.get(&node) else {
                continue;
            };
            transfer.index = transfer.index.max(has.unwrap_or(0));
            let beyond_tail = after(transfer.index)?.saturating_sub(tail);
            let has_caught_up = transfer.is_installed && beyond_tail == 0;
            if !has_caught_up && beyond_tail <= transfer.bytes.saturating_mul(2) {
                all.insert(node, transfer);
            }
        }
        Ok(all.values().map(|transfer| transfer.index).min())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls `needed_after` for a log of one-byte entries that normally keeps its last ten bytes.
    fn needed(transfers: &SnapshotTransfers, has: Option<u64>, last: u64) -> Option<u64> {
        let replicated = [(2, has)].into();
        transfers
            .needed_after(&replicated, 10, |index| Ok(last - index))
            .unwrap()
    }

    #[test]
    fn the_log_behind_a_snapshot_stays_until_its_node_has_caught_up() {
        let transfers = SnapshotTransfers::default();
        transfers.begin(2, 100, 500);
        assert_eq!(needed(&transfers, None, 101), Some(100));
        transfers.end(2, true);
        assert_eq!(needed(&transfers, Some(300), 900), Some(300));
        assert_eq!(needed(&transfers, Some(895), 905), None);
        assert_eq!(needed(&transfers, Some(895), 950), None);
    }

    #[test]
    fn no_log_stays_for_a_node_that_failed_left_or_is_too_slow() {
        let transfers = SnapshotTransfers::default();
        transfers.begin(2, 100, 500);
        transfers.end(2, false);
        transfers.begin(3, 100, 500);
        assert_eq!(needed(&transfers, None, 200), None);
        transfers.begin(2, 100, 500);
        assert_eq!(needed(&transfers, None, 1_110), Some(100));
        assert_eq!(needed(&transfers, None, 1_111), None);
    }
}
