//! Buffers writes in memory before they go to the store.
//!
//! Most rows of a job live for milliseconds, and counters change with every log entry. In the buffer, a row is replaced
//! in place, and a row that is created and then deleted never reaches the store. After a crash, the Raft log restores
//! the lost writes. A [`HotRow`](crate::HotRow) stays decoded until it is written to the store.
//!
//! A full buffer is *sealed*: a new buffer takes the writes, while another thread encodes the sealed one and writes it
//! to the store. Its rows stay in memory until the next buffer is full.
//!
//! Invariants:
//! 1. Reads return the same results as if every write had gone straight to the store.
//! 2. Buffers go to the store in order, each in one batch, so the store never flushes part of a write.

mod buffer;
mod paged_map;
mod read_ahead;

use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::{
    Condvar, Mutex, MutexGuard, RwLock, RwLockUpgradableReadGuard, RwLockWriteGuard,
};

use crate::{
    Checkpoint, Direction, Family, InlineKey, KeyRange, OnVisible, ReadAheadUsage, Row,
    ScanVisitor, StagingArea, StateStore, View, WriteBatch, keys, overlay,
};
use buffer::RowBuffer;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use read_ahead::ReadAheadCache;

/// The smallest batch that may bypass the buffer, by default.
const BULK_ROWS: usize = 256;
/// A batch bypasses the buffer only if that holds at most this many bytes, because the caller must write them first.
const BULK_DRAIN_BYTES: usize = 1 << 20;
/// The factor by which a loan may enlarge a buffer. More jobs then end before their rows are written, but writing a buffer
/// needs memory for two more copies of it.
const BUFFER_GROWTH_MAX: usize = 4;

/// The rows in memory. Those in `ahead` are always current, and `buffer` takes precedence over `sealed`.
#[derive(Default)]
struct CachedRows {
    buffer: RowBuffer,
    sealed: RowBuffer,
    ahead: ReadAheadCache,
    /// Whether the store still lacks the changes in `sealed`.
    is_unwritten: bool,
    /// While this number stays the same, every changed row is in `buffer`.
    version: u64,
}

impl CachedRows {
    /// Looks up a key in memory. Returns `None` if the store must be read, and `Some(None)` if the key is known not to
    /// exist.
    fn get(&self, family: Family, key: &[u8]) -> Option<Option<&Row>> {
        let key = InlineKey::new(key);
        match self.buffer.get(family, &key) {
            // The buffer's copy of the row would have to be decoded. Prefer the read-ahead cache, which may already
            // hold a decoded copy if the row belongs to a leased job.
            Some(Some(row)) if !row.is_decoded() => {
                Some(self.ahead.get(family, &key).or(Some(row)))
            }
            None => self.below_buffer(family, &key),
            found => found,
        }
    }

    fn below_buffer(&self, family: Family, key: &InlineKey) -> Option<Option<&Row>> {
        let ahead = self.ahead.get(family, key).map(Some);
        ahead.or_else(|| self.sealed.get(family, key))
    }
}

/// Its holder may write to the underlying store. Lock it before [`CachedRows`].
#[derive(Default)]
struct StoreWriter {
    /// The previous sealed buffer. Freeing its rows takes milliseconds, so that is left to the writing thread.
    retired: RowBuffer,
}

/// A store with a write-back buffer. Dropping it loses the writes since the last flush, as a crash may.
pub struct WriteBackStore<S> {
    store: Arc<S>,
    memory: RwLock<CachedRows>,
    writer: Mutex<StoreWriter>,
    on_sealed: Option<Box<dyn Fn() + Send + Sync>>,
    written: Condvar,
    limit: usize,
    ahead_limit: usize,
    /// See [`Self::set_loan`].
    loan: AtomicUsize,
    bulk_rows: usize,
    bulk_loads: AtomicU64,
    rows_read_ahead: AtomicU64,
}

impl<S: StateStore> WriteBackStore<S> {
    /// A buffer is sealed when it has more than `limit` bytes, so the two buffers use about twice that.
    pub fn new(store: Arc<S>, limit: usize) -> Self {
        Self {
            store,
            memory: RwLock::default(),
            writer: Mutex::default(),
            on_sealed: None,
            written: Condvar::new(),
            limit,
            ahead_limit: limit,
            loan: AtomicUsize::new(0),
            bulk_rows: BULK_ROWS,
            bulk_loads: AtomicU64::new(0),
            rows_read_ahead: AtomicU64::new(0),
        }
    }

    /// Sets the function that wakes a thread to call [`Self::write_sealed`]. Without such a thread, a sealed buffer is
    /// written when the next one is full.
    #[must_use]
    pub fn on_sealed(mut self, wake: impl Fn() + Send + Sync + 'static) -> Self {
        self.on_sealed = Some(Box::new(wake));
        self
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

    /// The memory of all buffered rows and of those that were read ahead.
    pub fn memory_bytes(&self) -> usize {
        let memory = self.memory.read();
        memory.buffer.bytes + memory.sealed.bytes + memory.ahead.bytes
    }

    /// Lets [`Self::memory_bytes`] grow to about `bytes`, if that is more than the store's own limits allow.
    pub fn set_loan(&self, bytes: usize) {
        self.loan.store(bytes, Ordering::Relaxed);
    }

    /// Ends the loan, and frees the memory that was borrowed. Blocks.
    ///
    /// # Errors
    /// As [`Self::write_sealed`].
    pub fn end_loan(&self) -> Result<(), Fault> {
        self.set_loan(0);
        let mut memory = self.memory.write();
        let evicted = (memory.ahead.bytes > self.ahead_limit).then(|| mem::take(&mut memory.ahead));
        drop(memory);
        drop(evicted);
        self.drain(&mut self.writer.lock())
    }

    fn buffer_limit(&self) -> usize {
        let share = self.loan.load(Ordering::Relaxed) / 8;
        share.clamp(self.limit, self.limit.saturating_mul(BUFFER_GROWTH_MAX))
    }

    fn read_ahead_limit(&self) -> usize {
        let loan = self.loan.load(Ordering::Relaxed);
        let left = loan.saturating_sub(self.buffer_limit().saturating_mul(2));
        left.max(self.ahead_limit)
    }

    /// Counts the batches that bypassed the buffer and the rows that were read ahead, since the last call.
    pub fn take_counts(&self) -> [(&'static str, u64); 2] {
        [
            ("bulk_loads", &self.bulk_loads),
            ("rows_read_ahead", &self.rows_read_ahead),
        ]
        .map(|(name, count)| (name, count.swap(0, Ordering::Relaxed)))
    }

    /// Writes the sealed buffer to the store, unless that is done. Reads and writes continue meanwhile.
    ///
    /// # Errors
    /// [`Fault::Storage`]. The buffer keeps its rows.
    pub fn write_sealed(&self) -> Result<(), Fault> {
        let result = self.write_sealed_as(&mut self.writer.lock());
        self.written.notify_all();
        result
    }

    /// Locks the writer after the writing thread has taken its turn. If that failed, the caller's own attempt reports it.
    fn wait_for_writer(&self) -> MutexGuard<'_, StoreWriter> {
        let mut writer = self.writer.lock();
        if let Some(wake) = self
            .on_sealed
            .as_ref()
            .filter(|_| self.memory.read().is_unwritten)
        {
            wake();
            self.written.wait(&mut writer);
        }
        writer
    }

    fn write_sealed_as(&self, writer: &mut StoreWriter) -> Result<(), Fault> {
        writer.retired = RowBuffer::default();
        let memory = self.memory.read();
        if memory.is_unwritten {
            let sealed = memory.sealed.clone();
            drop(memory);
            self.store
                .write_borrowed(&mut sealed.all_changes(), sealed.bytes)?;
            self.memory.write().is_unwritten = false;
        }
        Ok(())
    }

    fn seal(&self, writer: &mut StoreWriter) -> Result<(), Fault> {
        self.write_sealed_as(writer)?;
        let mut memory = self.memory.write();
        let full = mem::take(&mut memory.buffer);
        memory.is_unwritten = full.bytes > 0;
        memory.version += 1;
        writer.retired = mem::replace(&mut memory.sealed, full);
        Ok(())
    }

    /// Writes both buffers to the store, and frees them.
    fn drain(&self, writer: &mut StoreWriter) -> Result<(), Fault> {
        self.seal(writer)?;
        self.write_sealed_as(writer)?;
        let _freed_after_the_lock = mem::take(&mut self.memory.write().sealed);
        Ok(())
    }

    /// Writes `batch` straight to the store, after flushing the buffer. Returns `false` without writing `batch` if the
    /// buffer is too large to flush first, or if another thread has refilled it.
    fn bypass_buffer(&self, batch: &mut WriteBatch) -> Result<bool, Fault> {
        if self.memory.read().buffer.bytes > BULK_DRAIN_BYTES {
            return Ok(false);
        }
        let mut writer = self.wait_for_writer();
        if !planted("bulk_load_without_drain") {
            self.drain(&mut writer)?;
        }
        let mut memory = self.memory.write();
        // Another thread may have cached rows since the drain.
        if memory.buffer.bytes > 0 && !planted("bulk_load_without_drain") {
            return Ok(false);
        }
        if !planted("read_ahead_hides_bulk_load") {
            memory.ahead.remove_written(batch);
        }
        let memory = RwLockWriteGuard::downgrade_to_upgradable(memory);
        // RocksDB inserts sorted rows faster. The sort is stable, so a key's last write stays last.
        batch.ops.sort_by(|a, b| (a.0, &a.1).cmp(&(b.0, &b.1)));
        batch.new_keys.clear();
        self.bulk_loads.fetch_add(1, Ordering::Relaxed);
        self.store.write(mem::take(batch))?;
        RwLockUpgradableReadGuard::upgrade(memory).version += 1;
        Ok(true)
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
    fn write(&self, mut batch: WriteBatch) -> Result<(), Fault> {
        self.write_then(&mut batch, Box::new(|| {}))
    }

    fn write_then(&self, batch: &mut WriteBatch, on_visible: OnVisible<'_>) -> Result<(), Fault> {
        // This costs a read for each insert, so only test builds do it.
        if cfg!(any(test, feature = "testing")) {
            batch.check_new_keys(|family, key| Ok(self.row(family, key)?.is_some()))?;
        }
        if is_bulk_load(batch, self.bulk_rows) && self.bypass_buffer(batch)? {
            on_visible();
            return Ok(());
        }
        let mut memory = self.memory.write();
        on_visible();
        // A leased job's row stays decoded until the lease ends, unless that would crowd out the rows of a burst.
        let is_job =
            |(_, key, _): &mut (Family, InlineKey, Row)| key.first() == Some(&keys::EXECUTION);
        if memory.ahead.bytes < self.ahead_limit / 8 {
            for (family, key, row) in batch.unchanged.extract_if(.., is_job) {
                memory.ahead.insert(family, key, row);
            }
        }
        // These rows move to the buffer, which frees space for reading further ahead.
        for (family, key, _) in &batch.unchanged {
            memory.ahead.remove(*family, key);
        }
        for (family, key) in batch.released.drain(..) {
            memory.ahead.remove(family, &key);
            memory.buffer.release(family, key);
        }
        if !planted("read_ahead_survives_drain") {
            memory.ahead.remove_written(batch);
        }
        memory.buffer.write(batch);
        let is_full = memory.buffer.bytes > self.buffer_limit();
        drop(memory);
        if is_full {
            self.seal(&mut self.wait_for_writer())?;
            if let Some(wake) = &self.on_sealed {
                wake();
            }
        }
        Ok(())
    }

    fn flush(&self) -> Result<(), Fault> {
        self.drain(&mut self.writer.lock())?;
        self.memory.write().ahead.expire();
        self.store.flush()
    }

    fn read_ahead(&self, family: Family, keys: Vec<Vec<u8>>, total: usize) -> Result<bool, Fault> {
        self.fill_ahead(family, keys, total)
    }

    fn read_ahead_usage(&self) -> ReadAheadUsage {
        self.memory.read().ahead.usage(self.read_ahead_limit())
    }

    fn rows_to_apply(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Row>>, Fault> {
        let read = self.read_unlocked(family, keys, true)?;
        self.keep_in_buffer(family, &read);
        Ok(read.rows)
    }

    fn snapshot(&self) -> Arc<dyn View> {
        let memory = self.memory.read();
        let over = |store, rows: &RowBuffer| -> Arc<dyn View> {
            let rows = rows.clone();
            Arc::new(Snapshot { rows, store })
        };
        let mut store = self.store.snapshot();
        if memory.is_unwritten {
            store = over(store, &memory.sealed);
        }
        over(store, &memory.buffer)
    }

    fn checkpoint(&self) -> Result<Arc<dyn Checkpoint>, Fault> {
        if !planted("checkpoint_without_drain") {
            self.drain(&mut self.writer.lock())?;
        }
        self.store.checkpoint()
    }

    fn stage(&self) -> Result<Box<dyn StagingArea>, Fault> {
        self.store.stage()
    }

    fn install(&self, staged: Box<dyn StagingArea>) -> Result<(), Fault> {
        let mut writer = self.writer.lock();
        // Write the buffers first. A failed install may leave the old or the new content, and the buffered rows belong
        // only to the old content.
        self.drain(&mut writer)?;
        let mut memory = self.memory.write();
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

/// A buffer's rows over an older view.
struct Snapshot {
    rows: RowBuffer,
    store: Arc<dyn View>,
}

impl View for Snapshot {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        match self.rows.get(family, &InlineKey::new(key)) {
            Some(row) => row.map(Row::to_vec).transpose(),
            None => self.store.get(family, key),
        }
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        overlay::encode_all(&self.rows(family, keys)?)
    }

    fn rows(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Row>>, Fault> {
        overlay::rows(&*self.store, family, keys, |key| {
            self.rows.get(family, &InlineKey::new(key))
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
        let rows = self.rows.changes(family, range);
        overlay::scan(&*self.store, family, range, direction, rows, visit)
    }
}

#[cfg(test)]
mod tests;
