//! Buffers writes in memory before they go to the store.
//!
//! Most rows of a job live for milliseconds, and counters change with every log entry. In the buffer, a row is replaced
//! in place, and a row that is created and then deleted never reaches the store. After a crash, the Raft log restores
//! the lost writes. A [`HotRow`](crate::HotRow) stays decoded until it is written to the store.
//!
//! Invariants:
//! 1. Reads return the same results as if every write had gone straight to the store.
//! 2. The whole buffer goes to the store in one batch, so the store never flushes part of a write.

mod buffer;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{RwLock, RwLockUpgradableReadGuard};

use crate::{
    Checkpoint, Direction, Family, InlineKey, KeyRange, Row, ScanVisitor, StagingArea, StateStore,
    View, WriteBatch, overlay,
};
use buffer::RowBuffer;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;

/// The smallest batch that may bypass the buffer, by default.
const BULK_ROWS: usize = 256;
/// Maximum number of keys that read-ahead fetches from the store at once. Each row may hold a large payload.
const READ_AHEAD_KEYS: usize = 16;
/// Number of flushes after the last read-ahead until its rows are dropped from memory.
const READ_AHEAD_FLUSHES: u32 = 30;

#[derive(Clone, Default)]
struct CachedRows {
    buffer: RowBuffer,
    /// Rows that were read ahead from the store. Rows in `buffer` take precedence.
    ahead: RowBuffer,
    /// Number of flushes left until the prefetched rows in `ahead` are dropped.
    ahead_flushes: u32,
    /// Incremented whenever the underlying store changes.
    version: u64,
}

impl CachedRows {
    /// Looks up a key in memory. Returns `None` if the store must be read, and `Some(None)` if the key is known not to
    /// exist.
    fn get(&self, family: Family, key: &[u8]) -> Option<Option<&Row>> {
        let key = InlineKey::new(key);
        let buffered = self.buffer.get(family, &key);
        buffered.or_else(|| self.ahead.get(family, &key))
    }
}

/// A store with a write-back buffer. Dropping it loses the writes since the last flush, as a crash may.
pub struct WriteBackStore<S> {
    store: Arc<S>,
    memory: RwLock<CachedRows>,
    limit: usize,
    ahead_limit: usize,
    bulk_rows: usize,
    bulk_loads: AtomicU64,
    rows_read_ahead: AtomicU64,
}

impl<S: StateStore> WriteBackStore<S> {
    /// The buffer is written to `store` when it has more than `limit` bytes.
    pub fn new(store: Arc<S>, limit: usize) -> Self {
        Self {
            store,
            memory: RwLock::default(),
            limit,
            ahead_limit: limit,
            bulk_rows: BULK_ROWS,
            bulk_loads: AtomicU64::new(0),
            rows_read_ahead: AtomicU64::new(0),
        }
    }

    /// Sets the memory for [`StateStore::read_ahead`]. The default is the buffer's limit.
    #[must_use]
    pub fn with_read_ahead(mut self, bytes: usize) -> Self {
        self.ahead_limit = bytes;
        self
    }

    /// Sets the smallest batch that may bypass the buffer. The simulation lowers it.
    #[must_use]
    pub fn with_bulk_rows(mut self, rows: usize) -> Self {
        self.bulk_rows = rows;
        self
    }

    /// Counts the batches that bypassed the buffer and the rows that were read ahead, since the last call.
    pub fn take_counts(&self) -> [(&'static str, u64); 2] {
        [
            ("bulk_loads", &self.bulk_loads),
            ("rows_read_ahead", &self.rows_read_ahead),
        ]
        .map(|(name, count)| (name, count.swap(0, Ordering::Relaxed)))
    }

    fn drain(&self) -> Result<(), Fault> {
        // Reads go on meanwhile. They get the same rows whether or not the store has the batch yet.
        let memory = self.memory.upgradable_read();
        if memory.buffer.bytes > 0 {
            self.store.write(memory.buffer.to_batch())?;
            let mut memory = RwLockUpgradableReadGuard::upgrade(memory);
            let written = std::mem::take(&mut memory.buffer);
            if !planted("read_ahead_survives_drain") {
                memory.ahead.subtract(&written);
            }
            memory.version += 1;
            // Readers need not wait while the rows are freed.
            drop(memory);
        }
        Ok(())
    }

    /// Keeps rows that were read from the store at `version`. Returns whether there is space for more.
    fn keep_ahead(
        &self,
        version: u64,
        family: Family,
        keys: &[&[u8]],
        rows: Vec<Option<Row>>,
    ) -> bool {
        let mut memory = self.memory.write();
        let is_current = memory.version == version || planted("outdated_read_ahead_kept");
        for (key, row) in keys.iter().zip(rows) {
            if memory.ahead.bytes >= self.ahead_limit {
                return false;
            }
            if let Some(row) = row.filter(|_| is_current) {
                memory.ahead.keep(family, InlineKey::new(key), row);
                memory.ahead_flushes = READ_AHEAD_FLUSHES;
                self.rows_read_ahead.fetch_add(1, Ordering::Relaxed);
            }
        }
        true
    }
}

/// Whether `batch` only adds many long-lived rows, such as schedules. The buffer would save nothing for them.
fn is_bulk_load(batch: &WriteBatch, rows_min: usize) -> bool {
    let mut rows = batch.ops.iter().map(|(_, _, row)| row.as_ref());
    rows.len() >= rows_min && rows.all(|row| row.is_some_and(|row| !row.is_decoded()))
}

impl<S: StateStore> View for WriteBackStore<S> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        if let Some(row) = self.memory.read().get(family, key) {
            return row.map(Row::to_vec).transpose();
        }
        self.store.get(family, key)
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        overlay::encode_all(&self.rows(family, keys)?)
    }

    fn row(&self, family: Family, key: &[u8]) -> Result<Option<Row>, Fault> {
        if let Some(row) = self.memory.read().get(family, key) {
            return Ok(row.cloned());
        }
        self.store.row(family, key)
    }

    fn rows(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Row>>, Fault> {
        // Hold the lock, so that no write happens between the reads of two keys.
        let memory = self.memory.read();
        overlay::rows(&*self.store, family, keys, |key| memory.get(family, key))
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: &mut ScanVisitor<'_>,
    ) -> Result<(), Fault> {
        // Scan a snapshot instead of holding the lock, because `visit` may use the store.
        self.snapshot().scan(family, range, direction, visit)
    }
}

impl<S: StateStore> StateStore for WriteBackStore<S> {
    fn write(&self, batch: WriteBatch) -> Result<(), Fault> {
        // This costs a read for each insert, so only test builds do it.
        if cfg!(any(test, feature = "testing")) {
            batch.check_new_keys(|family, key| Ok(self.row(family, key)?.is_some()))?;
        }
        if is_bulk_load(&batch, self.bulk_rows) {
            if !planted("bulk_load_without_drain") {
                self.drain()?;
            }
            let memory = self.memory.upgradable_read();
            if memory.ahead.bytes == 0 || planted("read_ahead_hides_bulk_load") {
                self.bulk_loads.fetch_add(1, Ordering::Relaxed);
                self.store.write(batch)?;
                RwLockUpgradableReadGuard::upgrade(memory).version += 1;
                return Ok(());
            }
        }
        let mut memory = self.memory.write();
        memory.buffer.write(batch);
        let is_full = memory.buffer.bytes > self.limit;
        drop(memory);
        if is_full { self.drain() } else { Ok(()) }
    }

    fn flush(&self) -> Result<(), Fault> {
        self.drain()?;
        let mut memory = self.memory.write();
        memory.ahead_flushes = memory.ahead_flushes.saturating_sub(1);
        if memory.ahead_flushes == 0 {
            memory.ahead = RowBuffer::default();
        }
        drop(memory);
        self.store.flush()
    }

    fn read_ahead(&self, family: Family, mut keys: Vec<Vec<u8>>) -> Result<(), Fault> {
        keys.sort_unstable();
        keys.dedup();
        for keys in keys.chunks(READ_AHEAD_KEYS) {
            let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
            // The disk is read without the lock, so that the state machine does not wait for it.
            let version = self.memory.read().version;
            if !self.keep_ahead(version, family, &keys, self.store.rows(family, &keys)?) {
                break;
            }
        }
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn View> {
        let memory = self.memory.read();
        Arc::new(Snapshot {
            memory: memory.clone(),
            store: self.store.snapshot(),
        })
    }

    fn checkpoint(&self) -> Result<Arc<dyn Checkpoint>, Fault> {
        if !planted("checkpoint_without_drain") {
            self.drain()?;
        }
        self.store.checkpoint()
    }

    fn stage(&self) -> Result<Box<dyn StagingArea>, Fault> {
        self.store.stage()
    }

    fn install(&self, staged: Box<dyn StagingArea>) -> Result<(), Fault> {
        let mut memory = self.memory.write();
        // Write the buffer first. A failed install may leave the old or the new content, and the buffered rows belong
        // only to the old content.
        self.store.write(memory.buffer.to_batch())?;
        *memory = CachedRows {
            version: memory.version + 1,
            ..CachedRows::default()
        };
        self.store.install(staged)
    }

    fn discard_files(&self, family: Family, range: &KeyRange) -> Result<(), Fault> {
        self.store.discard_files(family, range)
    }
}

struct Snapshot {
    memory: CachedRows,
    store: Arc<dyn View>,
}

impl View for Snapshot {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        match self.memory.get(family, key) {
            Some(row) => row.map(Row::to_vec).transpose(),
            None => self.store.get(family, key),
        }
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        overlay::encode_all(&self.rows(family, keys)?)
    }

    fn rows(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Row>>, Fault> {
        overlay::rows(&*self.store, family, keys, |key| {
            self.memory.get(family, key)
        })
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: &mut ScanVisitor<'_>,
    ) -> Result<(), Fault> {
        if range.is_empty() {
            return Ok(());
        }
        let rows = self.memory.buffer.changes(family, range);
        overlay::scan(&*self.store, family, range, direction, rows, visit)
    }
}

#[cfg(test)]
mod tests;
