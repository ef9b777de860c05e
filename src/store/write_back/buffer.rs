//! Holds the in-memory rows of [`WriteBackStore`](super::WriteBack), and tracks their size.

use super::paged_map::PagedMap;
use crate::overlay::PendingRow;
use crate::{Change, Family, InlineKey, KeyRange, PerColumnFamily, Row, WriteBatch};

/// Memory overhead of one row, assuming that the map's pages are half full.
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
    slots: PerColumnFamily<PagedMap<BufferedRow>>,
    pub(super) bytes: usize,
}

impl RowBuffer {
    /// Moves the rows of `batch` into this buffer.
    pub(super) fn write(&mut self, batch: &mut WriteBatch) {
        for (family, key, row) in batch.unchanged.drain(..) {
            self.keep(family, key, row);
        }
        let mut new_keys = batch.new_keys.drain(..).peekable();
        for (position, (family, key, row)) in batch.ops.drain(..).enumerate() {
            let in_store = match new_keys.next_if_eq(&position) {
                Some(_) => StoredKeyState::Nothing,
                None => StoredKeyState::Unknown,
            };
            self.set(family, key, BufferedRow { row, in_store });
        }
    }

    /// Caches `row` without marking it as changed. It must be the current value of `key`.
    pub(super) fn keep(&mut self, family: Family, key: InlineKey, row: Row) {
        let (row, in_store) = (Some(row), StoredKeyState::Same);
        self.set(family, key, BufferedRow { row, in_store });
    }

    /// Drops the cached row of `key`, unless it has a change that is not yet written to the store.
    pub(super) fn release(&mut self, family: Family, key: InlineKey) {
        self.slots.get_mut(family).update(key, |key, old| {
            let old = old?;
            if old.in_store != StoredKeyState::Same {
                return Some(old.clone());
            }
            self.bytes -= memory(key, old.row.as_ref());
            None
        });
    }

    fn set(&mut self, family: Family, key: InlineKey, mut slot: BufferedRow) {
        self.slots.get_mut(family).update(key, |key, old| {
            if let Some(old) = old {
                self.bytes -= memory(key, old.row.as_ref());
                if old.in_store != StoredKeyState::Same {
                    slot.in_store = old.in_store;
                }
            }
            if slot.in_store == StoredKeyState::Nothing && slot.row.is_none() {
                return None;
            }
            self.bytes += memory(key, slot.row.as_ref());
            Some(slot)
        });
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
        let slots = self.slots.get(family).range(range);
        let changed = slots.filter(|(_, slot)| slot.in_store != StoredKeyState::Same);
        changed.map(|(key, slot)| (key, slot.row.as_ref()))
    }

    /// All buffered rows that may differ from the rows in the store, ordered by column family and key.
    pub(super) fn all_changes(&self) -> impl Iterator<Item = Change<'_>> {
        static ALL: KeyRange = KeyRange {
            from: Vec::new(),
            to: None,
        };
        Family::ALL.into_iter().flat_map(move |family| {
            let changes = self.changes(family, &ALL);
            changes.map(move |(key, row)| (family, key, row))
        })
    }
}
