//! A write-back buffer in front of a store.
//!
//! Most rows of a job live for milliseconds, and counters change with every log entry. In the buffer, a row is replaced in
//! place, and a row that is created and then deleted never reaches the store. The Raft log restores what a crash loses.
//! Invariants:
//! 1. Reads return what they would return if every write had gone straight to the store.
//! 2. The whole buffer goes to the store in one batch. So whenever the store flushes, it is between two writes.

use std::sync::Arc;

use imbl::OrdMap;
use parking_lot::{RwLock, RwLockUpgradableReadGuard};

use crate::inline_key::InlineKey;
use crate::{
    Checkpoint, Direction, Family, KeyRange, PerFamily, Staging, StateStore, View, Visit,
    WriteBatch, overlay,
};
use punctual_base::fault::Fault;

/// The memory of a row without its bytes, in a map node that is half full.
const ROW_OVERHEAD: usize = 2 * size_of::<(InlineKey, Row)>();

#[derive(Clone)]
struct Row {
    /// `None` is a delete.
    value: Option<Arc<[u8]>>,
    /// The store does not have this key, so deleting the row needs no write.
    is_new: bool,
}

impl Row {
    fn bytes(&self, key: &[u8]) -> usize {
        ROW_OVERHEAD + key.len() + self.value.as_deref().map_or(0, <[u8]>::len)
    }
}

/// The maps are persistent, so a snapshot copies no rows.
#[derive(Clone, Default)]
struct Buffer {
    rows: PerFamily<OrdMap<InlineKey, Row>>,
    bytes: usize,
}

impl Buffer {
    fn set(&mut self, family: Family, bytes: &[u8], mut row: Row) {
        let (rows, key) = (self.rows.get_mut(family), InlineKey::new(bytes));
        if let Some(old) = rows.get(&key) {
            row.is_new = old.is_new;
            self.bytes -= old.bytes(bytes);
        }
        if row.is_new && row.value.is_none() {
            rows.remove(&key);
        } else {
            self.bytes += row.bytes(bytes);
            rows.insert(key, row);
        }
    }

    /// `None` if the store must be read.
    fn get(&self, family: Family, key: &[u8]) -> Option<Option<&[u8]>> {
        let row = self.rows.get(family).get(&InlineKey::new(key))?;
        Some(row.value.as_deref())
    }

    fn to_batch(&self) -> WriteBatch {
        let mut batch = WriteBatch::default();
        for (family, rows) in self.rows.iter() {
            batch.ops.extend(rows.iter().map(|(key, row)| {
                let value = row.value.as_deref().map(<[u8]>::to_vec);
                (family, key.bytes().to_vec(), value)
            }));
        }
        batch
    }
}

/// A store with a write-back buffer. Dropping it loses the writes since the last flush, as a crash may.
pub struct WriteBack<S> {
    store: Arc<S>,
    buffer: RwLock<Buffer>,
    limit: usize,
}

impl<S: StateStore> WriteBack<S> {
    /// The buffer is written to `store` when it has more than `limit` bytes.
    pub fn new(store: Arc<S>, limit: usize) -> Self {
        Self {
            store,
            buffer: RwLock::default(),
            limit,
        }
    }

    fn drain(&self) -> Result<(), Fault> {
        // Reads go on meanwhile. They get the same rows whether or not the store has the batch yet.
        let buffer = self.buffer.upgradable_read();
        if buffer.bytes > 0 {
            self.store.write(buffer.to_batch())?;
            let _freed_outside_the_lock =
                std::mem::take(&mut *RwLockUpgradableReadGuard::upgrade(buffer));
        }
        Ok(())
    }
}

impl<S: StateStore> View for WriteBack<S> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        if let Some(value) = self.buffer.read().get(family, key) {
            return Ok(value.map(<[u8]>::to_vec));
        }
        self.store.get(family, key)
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        // The lock keeps a write from falling between two keys.
        let buffer = self.buffer.read();
        overlay::multi_get(&*self.store, family, keys, |key| buffer.get(family, key))
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), Fault> {
        // Without the lock, because `visit` may use the store.
        self.snapshot().scan(family, range, direction, visit)
    }
}

impl<S: StateStore> StateStore for WriteBack<S> {
    fn write(&self, batch: WriteBatch) -> Result<(), Fault> {
        let mut new_keys = batch.new_keys.into_iter().peekable();
        let mut buffer = self.buffer.write();
        for (position, (family, key, value)) in batch.ops.into_iter().enumerate() {
            let is_new = new_keys.next_if_eq(&position).is_some();
            let value = value.map(Arc::from);
            buffer.set(family, &key, Row { value, is_new });
        }
        let is_full = buffer.bytes > self.limit;
        drop(buffer);
        if is_full { self.drain() } else { Ok(()) }
    }

    fn flush(&self) -> Result<(), Fault> {
        self.drain()?;
        self.store.flush()
    }

    fn snapshot(&self) -> Arc<dyn View> {
        let buffer = self.buffer.read();
        Arc::new(Snapshot {
            buffer: buffer.clone(),
            store: self.store.snapshot(),
        })
    }

    fn checkpoint(&self) -> Result<Arc<dyn Checkpoint>, Fault> {
        self.drain()?;
        self.store.checkpoint()
    }

    fn stage(&self) -> Result<Box<dyn Staging>, Fault> {
        self.store.stage()
    }

    fn install(&self, staged: Box<dyn Staging>) -> Result<(), Fault> {
        let mut buffer = self.buffer.write();
        // A failed install may leave either content, and the buffered rows belong only to the old one.
        self.store.write(buffer.to_batch())?;
        *buffer = Buffer::default();
        self.store.install(staged)
    }

    fn discard_files(&self, family: Family, range: &KeyRange) -> Result<(), Fault> {
        self.store.discard_files(family, range)
    }
}

struct Snapshot {
    buffer: Buffer,
    store: Arc<dyn View>,
}

impl View for Snapshot {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        match self.buffer.get(family, key) {
            Some(value) => Ok(value.map(<[u8]>::to_vec)),
            None => self.store.get(family, key),
        }
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        overlay::multi_get(&*self.store, family, keys, |key| {
            self.buffer.get(family, key)
        })
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: &mut Visit<'_>,
    ) -> Result<(), Fault> {
        if range.is_empty() {
            return Ok(());
        }
        let rows = self.buffer.rows.get(family).range(InlineKey::bounds(range));
        let rows = rows.map(|(key, row)| (key.bytes(), row.value.as_deref()));
        overlay::scan(&*self.store, family, range, direction, rows, visit)
    }
}

#[cfg(test)]
mod tests;
