//! Provides the transaction through which the state machine reads and writes. There is one for each log entry or dry
//! run. Each command sees the writes of earlier commands, also in range scans, and the whole entry becomes one
//! [`WriteBatch`].
//!
//! Invariants:
//! 1. Reads return the same results as a store to which all puts and deletes so far had been written.
//! 2. The base must not change while the transaction exists (the apply thread is the only writer). So [`Txn::prefetch`]
//!    never leads to a stale value.
//! 3. Rows keep the order in which they were first prefetched or written, so the same calls produce the same batch on
//!    every node.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use foldhash::fast::RandomState;
use indexmap::IndexMap;

use super::inline_key::InlineKey;
use super::{
    Direction, Family, HotRow, KeyRange, PerColumnFamily, Row, ScanVisitor, View, WriteBatch,
    overlay,
};
use crate::value::{self, StoredRow};
use punctual_base::fault::Fault;

/// A row of this size is never kept decoded, so every node measures it alike. Part of the replicated behaviour.
const LARGE_ROW_BYTES: usize = 32 * 1024;

/// [`TxnBuffers`] keeps a buffer for reuse only if its capacity is at most this many rows. That limits the kept buffers
/// to 3 MiB in total, which is enough for a log entry of ordinary jobs.
const KEPT_ROWS_MAX: usize = 8_192;

/// The prefetched and written rows of one family.
#[derive(Default)]
struct KnownRows {
    by_key: IndexMap<InlineKey, KnownRow, RandomState>,
    /// The written keys in order. It is built only at the first range scan, because few transactions scan.
    sorted: OnceLock<BTreeSet<InlineKey>>,
}

struct KnownRow {
    /// `None` means that the key does not exist, or is deleted.
    value: Option<Row>,
    origin: Origin,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    Prefetched,
    Written,
    /// Written, and known not to exist in the underlying store.
    Inserted,
}

/// The emptied buffers of an earlier transaction, kept for reuse. Without them, each transaction would grow new buffers
/// step by step, using memory that the allocator has just returned to the operating system.
#[derive(Default)]
pub struct TxnBuffers {
    rows: Option<PerColumnFamily<KnownRows>>,
    batch: WriteBatch,
}

impl TxnBuffers {
    /// Empties a batch that has been written, and keeps its allocations for the next transaction.
    pub fn keep(&mut self, mut batch: WriteBatch) {
        if batch.ops.capacity().max(batch.unchanged.capacity()) <= KEPT_ROWS_MAX {
            batch.ops.clear();
            batch.new_keys.clear();
            batch.unchanged.clear();
            batch.released.clear();
            self.batch = batch;
        }
    }
}

/// Uncommitted puts and deletes over a base [`View`].
///
/// Dropping the transaction discards the writes. Reads may block on the disk, unless the key was prefetched.
pub struct Txn<'a> {
    base: BaseView<'a>,
    rows: PerColumnFamily<KnownRows>,
    /// The batch to be written. It collects only caching hints until [`Txn::into_batch`] adds the writes.
    batch: WriteBatch,
    buffers: Option<&'a mut TxnBuffers>,
    /// A scratch buffer that [`Txn::encode`] reuses.
    encoded: Vec<u8>,
    touched_count: usize,
    large_bytes: usize,
}

/// The view that a transaction reads for keys that it has not written.
enum BaseView<'a> {
    Borrowed(&'a dyn View),
    Shared(Arc<dyn View>),
}

impl<'a> Deref for BaseView<'a> {
    type Target = dyn View + 'a;

    fn deref(&self) -> &Self::Target {
        match self {
            Self::Borrowed(view) => *view,
            Self::Shared(view) => view.as_ref(),
        }
    }
}

impl Txn<'static> {
    /// Creates an empty transaction that shares ownership of `base`.
    #[must_use]
    pub fn with_shared_base(base: Arc<dyn View>) -> Self {
        Self::over(BaseView::Shared(base), TxnBuffers::default())
    }
}

impl<'a> Txn<'a> {
    /// Creates an empty transaction that borrows `base`.
    #[must_use]
    pub fn new(base: &'a dyn View) -> Self {
        Self::over(BaseView::Borrowed(base), TxnBuffers::default())
    }

    /// Like [`Txn::new`], but reuses the allocations in `buffers`. After writing the transaction's batch, pass it to
    /// [`TxnBuffers::keep`].
    #[must_use]
    pub fn with_buffers(base: &'a dyn View, buffers: &'a mut TxnBuffers) -> Self {
        let mut txn = Self::over(BaseView::Borrowed(base), std::mem::take(buffers));
        txn.buffers = Some(buffers);
        txn
    }

    fn over(base: BaseView<'a>, empty: TxnBuffers) -> Self {
        Self {
            base,
            rows: empty.rows.unwrap_or_default(),
            batch: empty.batch,
            buffers: None,
            encoded: Vec::new(),
            touched_count: 0,
            large_bytes: 0,
        }
    }

    /// Reads the base values of `keys` (any order, repeats allowed) with one sorted read per
    /// family, so that [`Txn::get`] finds them in memory. Keys written or prefetched before are not
    /// read again.
    ///
    /// # Errors
    /// [`Fault::Storage`] when the engine cannot read; nothing of the failing family is kept.
    pub fn prefetch(&mut self, mut keys: Vec<(Family, InlineKey)>) -> Result<(), Fault> {
        keys.retain(|(family, key)| self.known(*family, key).is_none());
        // Use the stable sort: the keys arrive in ascending runs, so it only has to merge them.
        keys.sort();
        keys.dedup();
        for group in keys.chunk_by(|a, b| a.0 == b.0) {
            let Some(family) = group.first().map(|(family, _)| *family) else {
                continue;
            };
            let wanted: Vec<&[u8]> = group.iter().map(|(_, key)| &**key).collect();
            let values = self.base.rows(family, &wanted)?;
            if values.len() != group.len() {
                return Err(Fault::invariant("multi_get answers each key"));
            }
            let found = group.iter().zip(values).map(|((_, key), value)| {
                let origin = Origin::Prefetched;
                (key.clone(), KnownRow { value, origin })
            });
            self.rows.get_mut(family).by_key.extend(found);
        }
        Ok(())
    }

    /// Returns the value of `key`, taking pending writes into account. The value is borrowed if it is in memory.
    ///
    /// # Errors
    /// [`Fault::Storage`] when the engine cannot read.
    pub fn get(&self, family: Family, key: &[u8]) -> Result<Option<Cow<'_, [u8]>>, Fault> {
        match self.known(family, key) {
            Some(known) => known.map(Row::encoded).transpose(),
            None => Ok(self.base.get(family, key)?.map(Cow::Owned)),
        }
    }

    /// [`Txn::get`], decoded.
    ///
    /// # Errors
    /// As [`Txn::get`] and [`Row::decode`].
    pub fn decode<T: StoredRow>(&self, family: Family, key: &[u8]) -> Result<Option<T>, Fault> {
        match self.known(family, key) {
            Some(known) => known.map(Row::decode),
            None => self.base.row(family, key)?.as_ref().map(Row::decode),
        }
        .transpose()
    }

    /// [`Txn::decode`] for a row that is not changed now and will be read again soon. It stays decoded in memory.
    ///
    /// # Errors
    /// As [`Txn::decode`].
    pub fn share<T: HotRow>(
        &mut self,
        family: Family,
        key: &[u8],
    ) -> Result<Option<Arc<T>>, Fault> {
        let (row, origin) = match self.rows.get(family).by_key.get(key) {
            Some(known) => (known.value.clone(), known.origin),
            None => (self.base.row(family, key)?, Origin::Prefetched),
        };
        let Some(row) = row else {
            return Ok(None);
        };
        let shared = row.share()?;
        if !row.is_decoded() && origin == Origin::Prefetched {
            let (key, row) = (InlineKey::new(key), row.with_decoded(&shared));
            self.batch.unchanged.push((family, key, row));
        }
        Ok(Some(shared))
    }

    /// Hints that a row from [`Txn::share`] will not be read again soon, so that the store can free its cached copy.
    /// The next row then reuses that memory while it is still in the CPU's cache.
    pub fn release(&mut self, family: Family, key: InlineKey) {
        let is_same = |kept: &mut (Family, InlineKey, Row)| (kept.0, &kept.1) == (family, &key);
        self.batch.unchanged.pop_if(is_same);
        self.batch.released.push((family, key));
    }

    /// Whether `key` exists, taking pending writes into account.
    ///
    /// # Errors
    /// As [`Txn::get`].
    pub fn contains(&self, family: Family, key: &[u8]) -> Result<bool, Fault> {
        Ok(self.row(family, key)?.is_some())
    }

    /// Encodes a row for [`Txn::put`] or [`Txn::insert`].
    ///
    /// # Errors
    /// As [`value::encode`].
    pub fn encode<T: StoredRow>(&mut self, row: &T) -> Result<Row, Fault> {
        value::encode_into(row, &mut self.encoded)?;
        Ok(Row::copy_of(&self.encoded))
    }

    /// Sets `key` to `value`. The underlying store is not read.
    pub fn put(&mut self, family: Family, key: impl Into<InlineKey>, value: impl Into<Row>) {
        self.set(family, key.into(), Some(value.into()), Origin::Written);
    }

    /// [`Txn::put`] for a key that does not exist, so that [`WriteBackStore`](crate::WriteBack) can skip its later delete.
    ///
    /// The caller must be sure: if the key does exist, that delete is lost. Only test builds check it.
    pub fn insert(&mut self, family: Family, key: impl Into<InlineKey>, value: impl Into<Row>) {
        self.set(family, key.into(), Some(value.into()), Origin::Inserted);
    }

    /// Removes `key`. The underlying store is not read, so the delete is written even if the key does not exist.
    pub fn delete(&mut self, family: Family, key: impl Into<InlineKey>) {
        self.set(family, key.into(), None, Origin::Written);
    }

    /// Adds the puts and deletes of `batch`.
    pub fn write(&mut self, batch: WriteBatch) {
        for (family, key, value) in batch.ops {
            self.set(family, key, value, Origin::Written);
        }
    }

    fn set(&mut self, family: Family, key: InlineKey, value: Option<Row>, origin: Origin) {
        let length = value.as_ref().and_then(Row::encoded_len);
        self.large_bytes += length.filter(|it| *it >= LARGE_ROW_BYTES).unwrap_or(0);
        let rows = self.rows.get_mut(family);
        if let Some(sorted) = rows.sorted.get_mut() {
            sorted.insert(key.clone());
        }
        let row = rows.by_key.entry(key).or_insert(KnownRow {
            value: None,
            origin: Origin::Prefetched,
        });
        row.value = value;
        // `origin` records whether the key is known to be missing from the underlying store. Set it only on the key's
        // first write in this transaction, because later writes see the transaction's row, not the store's.
        if row.origin == Origin::Prefetched {
            row.origin = origin;
            self.touched_count += 1;
        }
    }

    /// The total size of the large rows written so far.
    #[must_use]
    pub const fn large_bytes(&self) -> usize {
        self.large_bytes
    }

    /// Number of keys written or deleted so far. A command's write budget limits this number.
    #[must_use]
    pub const fn touched_count(&self) -> usize {
        self.touched_count
    }

    /// The writes, each key once with its final value, sorted by family.
    #[must_use]
    pub fn into_batch(self) -> WriteBatch {
        let (mut rows, mut batch, mut capacity) = (self.rows, self.batch, 0);
        batch.ops.reserve(self.touched_count);
        for family in Family::ALL {
            let KnownRows { by_key, sorted } = rows.get_mut(family);
            sorted.take();
            capacity += by_key.capacity();
            for (key, row) in by_key.drain(..) {
                match row.origin {
                    Origin::Prefetched => continue,
                    Origin::Inserted => batch.new_keys.push(batch.ops.len()),
                    Origin::Written => {}
                }
                batch.ops.push((family, key, row.value));
            }
        }
        if let Some(buffers) = self.buffers {
            buffers.rows = (capacity <= KEPT_ROWS_MAX).then_some(rows);
        }
        batch
    }

    /// Looks up `key` in the pending writes and prefetched values. Returns `None` if the base must be read, and
    /// `Some(None)` if the key is known not to exist.
    fn known(&self, family: Family, key: &[u8]) -> Option<Option<&Row>> {
        Some(self.rows.get(family).by_key.get(key)?.value.as_ref())
    }
}

impl View for Txn<'_> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        Ok(Txn::get(self, family, key)?.map(Cow::into_owned))
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        overlay::encode_all(&self.rows(family, keys)?)
    }

    fn row(&self, family: Family, key: &[u8]) -> Result<Option<Row>, Fault> {
        match self.known(family, key) {
            Some(known) => Ok(known.cloned()),
            None => self.base.row(family, key),
        }
    }

    fn rows(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Row>>, Fault> {
        overlay::rows(&*self.base, family, keys, |key| self.known(family, key))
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
        let KnownRows { by_key, sorted } = self.rows.get(family);
        let sorted = sorted.get_or_init(|| {
            let written = by_key
                .iter()
                .filter(|(_, row)| row.origin != Origin::Prefetched);
            written.map(|(key, _)| key.clone()).collect()
        });
        let rows = sorted
            .range(InlineKey::bounds(range))
            .filter_map(|key| Some((key, by_key.get(key)?.value.as_ref())));
        overlay::scan(&*self.base, family, range, direction, rows, visit)
    }
}

#[cfg(test)]
mod tests;
