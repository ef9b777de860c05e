//! Wraps a store and reports every failed read to one callback.
//!
//! A request, the leader's loop or a maintenance task may hit a damaged block, but cannot handle the cause: this node's
//! copy of the data is bad. The callback lets the node react in one place.
//!
//! Invariant: the results and errors of the inner store are returned unchanged.

use std::sync::{Arc, OnceLock};

use crate::{
    Checkpoint, Direction, Family, KeyRange, OnVisible, ReadAheadUsage, Row, ScanVisitor,
    StagingArea, StateStore, View, WriteBatch,
};
use punctual_base::fault::Fault;

/// Callback for failed reads. It runs on the reading thread, which may hold locks, so it must not read the state.
pub type ReadErrorCallback = Arc<dyn Fn(&Fault) + Send + Sync>;

/// A store or snapshot that reports its failed reads to a callback.
pub struct ErrorReportingStore<V: ?Sized> {
    on_error: ReadErrorCallback,
    damage: Arc<OnceLock<Fault>>,
    inner: Arc<V>,
}

impl<V: ?Sized> ErrorReportingStore<V> {
    /// Wraps `inner`. The callback `told` runs after every failed read.
    pub fn new(inner: Arc<V>, told: ReadErrorCallback) -> Self {
        Self {
            on_error: told,
            damage: Arc::default(),
            inner,
        }
    }

    fn report_error<T>(&self, read: Result<T, Fault>) -> Result<T, Fault> {
        read.inspect_err(|fault| {
            self.damage.get_or_init(|| fault.clone());
            (self.on_error)(fault);
        })
    }
}

impl<V: View + ?Sized> View for ErrorReportingStore<V> {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.report_error(self.inner.get(family, key))
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        self.report_error(self.inner.multi_get(family, keys))
    }

    fn row(&self, family: Family, key: &[u8]) -> Result<Option<Row>, Fault> {
        self.report_error(self.inner.row(family, key))
    }

    fn rows(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Row>>, Fault> {
        self.report_error(self.inner.rows(family, keys))
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: &mut ScanVisitor<'_>,
    ) -> Result<(), Fault> {
        self.report_error(self.inner.scan(family, range, direction, visit))
    }
}

impl<S: StateStore + ?Sized> StateStore for ErrorReportingStore<S> {
    fn write(&self, batch: WriteBatch) -> Result<(), Fault> {
        self.inner.write(batch)
    }

    fn write_then(&self, batch: &mut WriteBatch, on_visible: OnVisible<'_>) -> Result<(), Fault> {
        self.inner.write_then(batch, on_visible)
    }

    fn flush(&self) -> Result<(), Fault> {
        self.inner.flush()
    }

    fn read_ahead(&self, family: Family, keys: Vec<Vec<u8>>, total: usize) -> Result<bool, Fault> {
        self.report_error(self.inner.read_ahead(family, keys, total))
    }

    fn read_ahead_usage(&self) -> ReadAheadUsage {
        self.inner.read_ahead_usage()
    }

    fn rows_to_apply(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Row>>, Fault> {
        self.report_error(self.inner.rows_to_apply(family, keys))
    }

    fn snapshot(&self) -> Arc<dyn View> {
        Arc::new(ErrorReportingStore {
            on_error: Arc::clone(&self.on_error),
            damage: Arc::clone(&self.damage),
            inner: self.inner.snapshot(),
        })
    }

    fn damage(&self) -> Option<Fault> {
        self.damage.get().cloned()
    }

    fn checkpoint(&self) -> Result<Arc<dyn Checkpoint>, Fault> {
        self.inner.checkpoint()
    }

    fn stage(&self) -> Result<Box<dyn StagingArea>, Fault> {
        self.inner.stage()
    }

    fn install(&self, staged: Box<dyn StagingArea>) -> Result<(), Fault> {
        self.inner.install(staged)
    }

    fn discard_files(&self, family: Family, range: &KeyRange) -> Result<(), Fault> {
        self.inner.discard_files(family, range)
    }
}
