//! Defines the ordered key-value store that the state machine uses, and the Raft log's interface. This crate has
//! in-memory implementations for tests and simulation, and the `rocks` crate has the RocksDB ones. One conformance
//! suite tests both stores.
//!
//! Invariants:
//! 1. Keys are compared as unsigned bytes. A scan sees each live key in its range once, in order.
//! 2. [`StateStore::write`] is atomic across column families and visible immediately. It is durable after
//!    [`StateStore::flush`]. After a crash, the store holds a prefix of the writes.
//! 3. There is one writer at a time (the state machine's thread), and any number of readers.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        clippy::cast_sign_loss,
        clippy::needless_pass_by_value,
        reason = "test data is small, and test doubles take what their traits give"
    )
)]

pub mod due_keys;
pub mod keys;
pub mod value;

use std::ops::ControlFlow;
use std::sync::Arc;

use punctual_base::fault::Fault;

mod column_family;
#[cfg(any(test, feature = "testing"))]
pub mod conformance;
mod inline_key;
pub mod log;
pub mod mem;
mod overlay;
mod platform;
mod read_error_hook;
mod row;
pub mod txn;
mod write_back;

pub use column_family::{Family, PerColumnFamily};
pub use inline_key::InlineKey;
pub use mem::MemStore;
pub use read_error_hook::{ErrorReportingStore, ReadErrorCallback};
pub use row::{HotRow, Row};
pub use txn::{Txn, TxnBuffers};
pub use write_back::WriteBackStore;

/// A half-open range of keys: `from` included, `to` excluded (`None`: to the end of the family).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRange {
    /// First key of the range.
    pub from: Vec<u8>,
    /// First key past the range.
    pub to: Option<Vec<u8>>,
}

impl KeyRange {
    /// All keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: &[u8]) -> Self {
        Self {
            from: prefix.to_vec(),
            to: successor(prefix),
        }
    }

    /// From `from` (included) to `to` (excluded).
    #[must_use]
    pub fn new(from: Vec<u8>, to: Vec<u8>) -> Self {
        Self { from, to: Some(to) }
    }

    /// Whether no key can lie in the range.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.to.as_ref().is_some_and(|to| *to <= self.from)
    }

    /// Whether `key` lies in the range.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        key >= self.from.as_slice() && self.to.as_deref().is_none_or(|to| key < to)
    }
}

/// The smallest key greater than every key that begins with `prefix`; `None` if there is none.
#[must_use]
pub fn successor(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut next = prefix.to_vec();
    while let Some(last) = next.pop() {
        if last < u8::MAX {
            next.push(last + 1);
            return Some(next);
        }
    }
    None
}

/// Whether `name` is a safe checkpoint file name, which cannot escape its directory: at most 128 letters, digits, `.`,
/// `_` or `-`, not starting with a dot.
#[must_use]
pub fn is_plain_file_name(name: &str) -> bool {
    let plain = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'.' | b'_' | b'-');
    !name.starts_with('.') && (1..=128).contains(&name.len()) && name.bytes().all(plain)
}

/// The order in which a scan visits keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// From the first key of the range.
    Forward,
    /// From the last key of the range.
    Backward,
}

/// The callback that a scan calls with each key and value. `Break` ends the scan.
pub type ScanVisitor<'a> = dyn FnMut(&[u8], &[u8]) -> ControlFlow<()> + 'a;

/// Read access to the store's current content or to a snapshot. Reads may block on the disk.
pub trait View: Send + Sync {
    /// The value of `key`, or `None`.
    ///
    /// # Errors
    /// [`Fault::Storage`] when the engine cannot read.
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault>;

    /// The values of `keys` (sorted ascending, no repeats), in that order.
    ///
    /// # Errors
    /// As [`View::get`].
    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault>;

    /// Like [`View::get`], but returns a row that is cached in decoded form without encoding it.
    ///
    /// # Errors
    /// See [`View::get`].
    fn row(&self, family: Family, key: &[u8]) -> Result<Option<Row>, Fault> {
        Ok(self.get(family, key)?.map(Row::from))
    }

    /// Like [`View::multi_get`], but returns rows that are cached in decoded form without encoding them.
    ///
    /// # Errors
    /// See [`View::get`].
    fn rows(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Row>>, Fault> {
        let values = self.multi_get(family, keys)?.into_iter();
        Ok(values.map(|value| value.map(Row::from)).collect())
    }

    /// Visits the keys and values of `range` in order, until the end or `Break`. A read error never silently ends the
    /// scan.
    ///
    /// # Errors
    /// See [`View::get`].
    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: &mut ScanVisitor<'_>,
    ) -> Result<(), Fault>;
}

/// Ordered puts and deletes that become visible together. A later operation on a key replaces an
/// earlier one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteBatch {
    /// The operations in order. A `None` value deletes the key.
    pub ops: Vec<(Family, InlineKey, Option<Row>)>,
    /// The ascending positions in `ops` of keys that are known not to exist before this batch. See [`Txn::insert`].
    pub new_keys: Vec<usize>,
    /// A caching hint: rows from before this batch that will be read again soon. A store may ignore them. See
    /// [`Txn::share`].
    pub unchanged: Vec<(Family, InlineKey, Row)>,
    /// A caching hint: rows that will not be read again soon. See [`Txn::release`].
    pub released: Vec<(Family, InlineKey)>,
}

impl WriteBatch {
    /// Fails if a key that was written with [`Txn::insert`] already `exists`.
    fn check_new_keys(
        &self,
        exists: impl Fn(Family, &[u8]) -> Result<bool, Fault>,
    ) -> Result<(), Fault> {
        for (family, key, _) in self.new_keys.iter().filter_map(|at| self.ops.get(*at)) {
            if exists(*family, key)? {
                let key = key.escape_ascii();
                return Err(Fault::invariant(format!(
                    "the inserted key {key} already exists in {family:?}"
                )));
            }
        }
        Ok(())
    }

    /// Sets `key` to `value`.
    pub fn put(&mut self, family: Family, key: Vec<u8>, value: Vec<u8>) {
        self.ops.push((family, key.into(), Some(value.into())));
    }

    /// Removes `key`, present or not.
    pub fn delete(&mut self, family: Family, key: Vec<u8>) {
        self.ops.push((family, key.into(), None));
    }
}

/// One file of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CheckpointFile {
    /// Relative name: letters, digits, `.`, `_`, `-` only.
    pub name: String,
    /// Size in bytes.
    pub len: u64,
}

/// An immutable copy of the store, which can be read file by file while writes continue. Dropping it releases its
/// files.
pub trait Checkpoint: Send + Sync {
    /// The files, sorted by name.
    fn files(&self) -> &[CheckpointFile];

    /// Up to `len` bytes of file `name` at `offset`; shorter only at its end. Memory is bounded by
    /// `len`.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    fn read(&self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, Fault>;

    /// Verifies all rows against their checksums, so that local corruption is not sent to other nodes. Reads the whole
    /// checkpoint, but only once. Blocks.
    ///
    /// # Errors
    /// [`Fault::Corrupt`], [`Fault::Storage`].
    fn verify(&self) -> Result<(), Fault>;

    /// Opens the checkpoint for reading, for example to find its applied log position.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    fn view(&self) -> Result<Arc<dyn View>, Fault>;
}

/// A staging area that collects the files of a checkpoint from another node. Dropping it deletes them.
pub trait StagingArea: Send + Sync {
    /// Appends `bytes` to file `name` (created at the first call). Bytes arrive in order.
    ///
    /// # Errors
    /// [`Fault::Storage`]; [`Fault::Corrupt`] for a name that is not a plain file name.
    fn append(&mut self, name: &str, bytes: &[u8]) -> Result<(), Fault>;

    /// Syncs the received files, opens them as a store, and returns a view of it.
    ///
    /// # Errors
    /// [`Fault::Storage`]; [`Fault::Corrupt`] if the files do not open as a store.
    fn seal(&mut self) -> Result<Arc<dyn View>, Fault>;

    /// Lets [`StateStore::install`] downcast to the implementation's own type.
    fn into_any(self: Box<Self>) -> Box<dyn std::any::Any>;
}

/// One write to a key of a column family. `Some(row)` stores the row, and `None` deletes the key.
pub type Change<'a> = (Family, &'a InlineKey, Option<&'a Row>);

/// See [`StateStore::write_then`].
pub type OnVisible<'a> = Box<dyn FnOnce() + 'a>;

/// How full the memory of [`StateStore::read_ahead`] is.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadAheadUsage {
    pub rows: usize,
    /// An estimate of how many more rows fit.
    pub free_rows: usize,
}

/// Stores one node's copy of the replicated state. It holds no node-specific data.
pub trait StateStore: View + 'static {
    /// Applies `batch` atomically. Visible at once to every reader; durable after the next flush.
    ///
    /// # Errors
    /// [`Fault::Storage`]; the caller stops the node.
    fn write(&self, batch: WriteBatch) -> Result<(), Fault>;

    /// [`Self::write`], which calls `on_visible` as soon as no new read can miss `batch`. Such a read may still have to
    /// wait for the write, so `on_visible` must not use the store. `batch` is left empty, and may keep its capacity.
    ///
    /// # Errors
    /// As [`Self::write`].
    fn write_then(&self, batch: &mut WriteBatch, on_visible: OnVisible<'_>) -> Result<(), Fault> {
        self.write(std::mem::take(batch)).map(|()| on_visible())
    }

    /// Like [`Self::write`], but borrows the rows. `_bytes` is a rough upper limit on their encoded size.
    ///
    /// # Errors
    /// As [`Self::write`].
    fn write_borrowed(
        &self,
        changes: &mut dyn Iterator<Item = Change<'_>>,
        _bytes: usize,
    ) -> Result<(), Fault> {
        let ops = changes.map(|(family, key, row)| (family, key.clone(), row.cloned()));
        self.write(WriteBatch {
            ops: ops.collect(),
            ..WriteBatch::default()
        })
    }

    /// Makes everything written so far durable. Blocks.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    fn flush(&self) -> Result<(), Fault>;

    /// A hint that `keys` (in any order) will be read within two minutes, as part of `total` rows. Blocks while it reads
    /// them. Returns whether there is memory for more.
    ///
    /// # Errors
    /// As [`View::get`].
    fn read_ahead(
        &self,
        _family: Family,
        _keys: Vec<Vec<u8>>,
        _total: usize,
    ) -> Result<bool, Fault> {
        Ok(false)
    }

    fn read_ahead_usage(&self) -> ReadAheadUsage {
        ReadAheadUsage::default()
    }

    /// [`View::rows`] at one moment, with a hint that one of the next log entries reads them too. A store may keep them
    /// decoded in memory.
    ///
    /// # Errors
    /// As [`View::get`].
    fn rows_to_apply(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Row>>, Fault> {
        self.snapshot().rows(family, keys)
    }

    /// Returns the store's first read error. Only [`ErrorReportingStore`] records one.
    fn damage(&self) -> Option<Fault> {
        None
    }

    /// A consistent view that later writes do not change. It is cheap to create, but hold it for seconds, not hours.
    fn snapshot(&self) -> Arc<dyn View>;

    /// Creates a checkpoint to send to another node. The caller keeps only one at a time.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    fn checkpoint(&self) -> Result<Arc<dyn Checkpoint>, Fault>;

    /// Creates an empty staging area, which supersedes any earlier one that was not installed.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    fn stage(&self) -> Result<Box<dyn StagingArea>, Fault>;

    /// Atomically replaces the store's content with a sealed staging area. A crash at any step leaves the old or the
    /// new content. Durable on return. Earlier snapshots keep the old content.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    fn install(&self, staged: Box<dyn StagingArea>) -> Result<(), Fault>;

    /// Hints that files which lie entirely within `range` may be deleted. Those keys must already count as deleted for
    /// every reader, through an expiry cutoff that is replicated and flushed. The store may ignore the hint.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    fn discard_files(&self, family: Family, range: &KeyRange) -> Result<(), Fault>;
}
