//! Provides the transaction through which the state machine reads and writes. There is one for each log entry or dry
//! run. Each command sees the writes of earlier commands, also in range scans, and the whole entry becomes one
//! [`WriteBatch`].
//!
//! Invariants:
//! 1. Reads return the same results as a store to which all puts and deletes so far had been written.
//! 2. The base must not change while the transaction exists (the apply thread is the only writer). So [`Txn::prefetch`]
//!    never leads to a stale value.
//! 3. Writes keep the order in which they were made, so the same calls produce the same batch on every node.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::{Arc, OnceLock};

use foldhash::fast::RandomState;
use indexmap::map::{Entry, IndexMap};

use super::inline_key::InlineKey;
use super::{
    Direction, Family, HotRow, KeyRange, PerColumnFamily, Row, ScanVisitor, View, WriteBatch,
    overlay,
};
use crate::value::StoredRow;
use punctual_base::fault::Fault;

/// A row of this size is never kept decoded, so every node measures it alike. Part of the replicated behaviour.
const LARGE_ROW_BYTES: usize = 32 * 1024;

/// Pending writes of one family.
#[derive(Default)]
struct PendingWrites {
    rows: IndexMap<InlineKey, PendingWrite, RandomState>,
    /// The same keys in order. Few transactions scan, so the first scan builds it.
    sorted: OnceLock<BTreeSet<InlineKey>>,
}

struct PendingWrite {
    /// `None` is a delete.
    value: Option<Row>,
    /// Whether the key is known not to exist in the underlying store.
    is_new: bool,
}

/// Values prefetched from the base. `None` means that the key does not exist.
type PrefetchedRows = IndexMap<InlineKey, Option<Row>, RandomState>;

/// Uncommitted puts and deletes over a base [`View`].
///
/// Dropping the transaction discards the writes. Reads may block on the disk, unless the key was prefetched.
pub struct Txn<'a> {
    base: BaseView<'a>,
    pending: PerColumnFamily<PendingWrites>,
    fetched: PerColumnFamily<PrefetchedRows>,
    unchanged: Vec<(Family, InlineKey, Row)>,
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
        Self::over(BaseView::Shared(base))
    }
}

impl<'a> Txn<'a> {
    /// Creates an empty transaction that borrows `base`.
    #[must_use]
    pub fn new(base: &'a dyn View) -> Self {
        Self::over(BaseView::Borrowed(base))
    }

    fn over(base: BaseView<'a>) -> Self {
        Self {
            base,
            pending: PerColumnFamily::default(),
            fetched: PerColumnFamily::default(),
            unchanged: Vec::new(),
            large_bytes: 0,
        }
    }

    /// Reads the base values of `keys` (any order, repeats allowed) with one sorted read per
    /// family, so that [`Txn::get`] finds them in memory. Keys written or prefetched before are not
    /// read again.
    ///
    /// # Errors
    /// [`Fault::Storage`] when the engine cannot read; nothing of the failing family is kept.
    pub fn prefetch(&mut self, mut keys: Vec<(Family, Vec<u8>)>) -> Result<(), Fault> {
        keys.retain(|(family, key)| self.known(*family, key).is_none());
        keys.sort_unstable();
        keys.dedup();
        for group in keys.chunk_by(|a, b| a.0 == b.0) {
            let Some(family) = group.first().map(|(family, _)| *family) else {
                continue;
            };
            let wanted: Vec<&[u8]> = group.iter().map(|(_, key)| key.as_slice()).collect();
            let values = self.base.rows(family, &wanted)?;
            if values.len() != group.len() {
                return Err(Fault::invariant("multi_get answers each key"));
            }
            let found = group.iter().map(|(_, key)| InlineKey::new(key)).zip(values);
            self.fetched.get_mut(family).extend(found);
            // Most rows that an entry reads are then written.
            self.pending.get_mut(family).rows.reserve(group.len());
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
        let Some(row) = self.row(family, key)? else {
            return Ok(None);
        };
        let (shared, key) = (row.share()?, InlineKey::new(key));
        if !row.is_decoded() && !self.pending.get(family).rows.contains_key(&key) {
            self.unchanged
                .push((family, key, row.with_decoded(&shared)));
        }
        Ok(Some(shared))
    }

    /// Whether `key` exists, taking pending writes into account.
    ///
    /// # Errors
    /// As [`Txn::get`].
    pub fn contains(&self, family: Family, key: &[u8]) -> Result<bool, Fault> {
        Ok(self.row(family, key)?.is_some())
    }

    /// Sets `key` to `value`. The underlying store is not read.
    pub fn put(&mut self, family: Family, key: Vec<u8>, value: impl Into<Row>) {
        self.set(family, key.into(), Some(value.into()), false);
    }

    /// [`Txn::put`] for a key that does not exist, so that [`WriteBackStore`](crate::WriteBack) can skip its later delete.
    ///
    /// The caller must be sure: if the key does exist, that delete is lost. Only test builds check it.
    pub fn insert(&mut self, family: Family, key: Vec<u8>, value: impl Into<Row>) {
        self.set(family, key.into(), Some(value.into()), true);
    }

    /// Removes `key`. The underlying store is not read, so the delete is written even if the key does not exist.
    pub fn delete(&mut self, family: Family, key: Vec<u8>) {
        self.set(family, key.into(), None, false);
    }

    /// Adds the puts and deletes of `batch`.
    pub fn write(&mut self, batch: WriteBatch) {
        for (family, key, value) in batch.ops {
            self.set(family, key, value, false);
        }
    }

    fn set(&mut self, family: Family, key: InlineKey, value: Option<Row>, is_new: bool) {
        let length = value.as_ref().and_then(Row::encoded_len);
        self.large_bytes += length.filter(|it| *it >= LARGE_ROW_BYTES).unwrap_or(0);
        let pending = self.pending.get_mut(family);
        if let Some(sorted) = pending.sorted.get_mut() {
            sorted.insert(key.clone());
        }
        match pending.rows.entry(key) {
            // Keep the earlier `is_new`: only the first write of a key shows whether the base has the key.
            Entry::Occupied(mut earlier) => earlier.get_mut().value = value,
            Entry::Vacant(free) => _ = free.insert(PendingWrite { value, is_new }),
        }
    }

    /// The total size of the large rows written so far.
    #[must_use]
    pub const fn large_bytes(&self) -> usize {
        self.large_bytes
    }

    /// Number of keys written or deleted so far. A command's write budget limits this number.
    #[must_use]
    pub fn touched_count(&self) -> usize {
        self.pending
            .iter()
            .map(|(_, pending)| pending.rows.len())
            .sum()
    }

    /// The writes, each key once with its final value, sorted by family.
    #[must_use]
    pub fn into_batch(self) -> WriteBatch {
        let (mut ops, mut new_keys) = (Vec::with_capacity(self.touched_count()), Vec::new());
        for (family, pending) in self.pending {
            for (key, write) in pending.rows {
                new_keys.extend(write.is_new.then_some(ops.len()));
                ops.push((family, key, write.value));
            }
        }
        WriteBatch {
            ops,
            new_keys,
            unchanged: self.unchanged,
        }
    }

    /// Looks up `key` in the pending writes and prefetched values. Returns `None` if the base must be read, and
    /// `Some(None)` if the key is known not to exist.
    fn known(&self, family: Family, key: &[u8]) -> Option<Option<&Row>> {
        let key = InlineKey::new(key);
        if let Some(pending) = self.pending.get(family).rows.get(&key) {
            return Some(pending.value.as_ref());
        }
        self.fetched.get(family).get(&key).map(Option::as_ref)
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
        let PendingWrites { rows, sorted } = self.pending.get(family);
        let sorted = sorted.get_or_init(|| rows.keys().cloned().collect());
        let rows = sorted
            .range(InlineKey::bounds(range))
            .filter_map(|key| Some((key, rows.get(key)?.value.as_ref())));
        overlay::scan(&*self.base, family, range, direction, rows, visit)
    }
}

#[cfg(test)]
mod tests;
