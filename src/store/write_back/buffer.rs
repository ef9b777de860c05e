//! Holds the in-memory rows of [`WriteBackStore`](super::WriteBack), and tracks their size.

use imbl::OrdMap;

use crate::overlay::PendingRow;
use crate::{Family, InlineKey, KeyRange, PerColumnFamily, Row, WriteBatch};

/// Memory overhead of one row, assuming that map nodes are half full.
const SLOT_BYTES: usize = 2 * size_of::<(InlineKey, BufferedRow)>();

/// The state of a buffered key in the underlying store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StoredKeyState {
    /// The store does not have the key, so deleting the row needs no write.
    Nothing,
    /// The store has the same value, so the row needs no write.
    Same,
    Unknown,
}

#[derive(Clone)]
struct BufferedRow {
    /// `None` is a delete.
    row: Option<Row>,
    in_store: StoredKeyState,
}

fn memory(key: &InlineKey, row: Option<&Row>) -> usize {
    SLOT_BYTES + key.heap_bytes() + row.map_or(0, Row::memory)
}

/// Buffered rows by column family. The maps are copy-on-write, so a snapshot copies no rows.
#[derive(Clone, Default)]
pub(super) struct RowBuffer {
    slots: PerColumnFamily<OrdMap<InlineKey, BufferedRow>>,
    pub(super) bytes: usize,
}

impl RowBuffer {
    pub(super) fn write(&mut self, batch: WriteBatch) {
        for (family, key, row) in batch.unchanged {
            self.keep(family, &key, row);
        }
        let mut new_keys = batch.new_keys.into_iter().peekable();
        for (position, (family, key, row)) in batch.ops.into_iter().enumerate() {
            let in_store = match new_keys.next_if_eq(&position) {
                Some(_) => StoredKeyState::Nothing,
                None => StoredKeyState::Unknown,
            };
            self.set(family, &key, BufferedRow { row, in_store });
        }
    }

    /// Caches `row` without marking it as changed. It must be the current value of `key`.
    pub(super) fn keep(&mut self, family: Family, key: &InlineKey, row: Row) {
        let (row, in_store) = (Some(row), StoredKeyState::Same);
        self.set(family, key, BufferedRow { row, in_store });
    }

    fn set(&mut self, family: Family, key: &InlineKey, slot: BufferedRow) {
        let slots = self.slots.get_mut(family);
        let (assumed, is_delete) = (slot.in_store, slot.row.is_none());
        self.bytes += memory(key, slot.row.as_ref());
        // Most writes need no correction, so inserting first saves a search.
        let old = slots.insert(key.clone(), slot);
        self.bytes -= old.as_ref().map_or(0, |old| memory(key, old.row.as_ref()));
        let known = old
            .map(|old| old.in_store)
            .filter(|state| *state != StoredKeyState::Same);
        let in_store = known.unwrap_or(assumed);
        if in_store == StoredKeyState::Nothing && is_delete {
            slots.remove(key);
            self.bytes -= memory(key, None);
        } else if in_store != assumed
            && let Some(slot) = slots.get_mut(key)
        {
            slot.in_store = in_store;
        }
    }

    /// Looks up a key in the buffer. Returns `None` if the store must be read, and `Some(None)` if the key was deleted.
    pub(super) fn get(&self, family: Family, key: &InlineKey) -> Option<Option<&Row>> {
        Some(self.slots.get(family).get(key)?.row.as_ref())
    }

    /// The rows in `range` that may differ from the store's.
    pub(super) fn changes(
        &self,
        family: Family,
        range: &KeyRange,
    ) -> impl DoubleEndedIterator<Item = PendingRow<'_>> {
        let slots = self.slots.get(family).range(InlineKey::bounds(range));
        let changed = slots.filter(|(_, slot)| slot.in_store != StoredKeyState::Same);
        changed.map(|(key, slot)| (key, slot.row.as_ref()))
    }

    pub(super) fn to_batch(&self) -> WriteBatch {
        let (mut batch, all) = (WriteBatch::default(), KeyRange::prefix(&[]));
        let count = self.slots.iter().map(|(_, slots)| slots.len()).sum();
        batch.ops.reserve(count);
        for family in Family::ALL {
            let changes = self.changes(family, &all);
            batch
                .ops
                .extend(changes.map(|(key, row)| (family, key.clone(), row.cloned())));
        }
        batch
    }
}
