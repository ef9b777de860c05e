//! Implements an in-memory store for tests and the simulation, with fault injection. It loses the same data in a crash
//! as a real store may: [`MemStore::crash`] keeps the flushed rows and a chosen prefix of the later writes.
//!
//! Invariants:
//! 1. The visible content equals the durable image plus all pending writes, in order.
//! 2. The store is deterministic: it uses no clock, randomness, threads or hash order.
//! 3. A handle that was created before a crash fails every operation.
//!
//! Images are persistent maps (`imbl` B-trees that share nodes), so a snapshot, flush or crash only updates a few
//! reference counts. Version lists under a lock would need garbage collection, and would hold the lock during scans.

mod checkpoint_files;
mod image;

use std::any::Any;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};

use self::image::{StoreImage, WriteOp};
use super::{
    Checkpoint, Direction, Family, KeyRange, ScanVisitor, StagingArea, StateStore, View,
    WriteBatch, is_plain_file_name,
};
use punctual_base::fault::Fault;

/// A step that can be made to fail, see [`MemStore::fail`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailPoint {
    /// [`StateStore::write`]: nothing is written.
    Write,
    /// [`StateStore::flush`]: nothing becomes durable.
    Flush,
    /// [`StateStore::checkpoint`].
    Checkpoint,
    /// [`StateStore::stage`].
    Stage,
    /// [`StagingArea::append`]: nothing is appended.
    Append,
    /// [`StagingArea::seal`].
    Seal,
    /// [`StateStore::install`] fails before it switches to the new content, so the old content stays.
    Install,
    /// [`StateStore::install`] after the switch to the new content, but before the sync. The switch counts as one
    /// pending write, so a crash may keep either the old or the new content.
    InstallSync,
}

/// The error inside an injected [`Fault::Storage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("injected at {0:?}")]
pub struct InjectedError(pub FailPoint);

/// The source of the [`Fault::Storage`] that is returned when a handle is used after a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the process that held this store has crashed")]
pub struct CrashedError;

/// A change that is visible and not yet durable.
enum UnflushedWrite {
    Batch(Vec<WriteOp>),
    Replace(Box<StoreImage>),
}

/// The simulated disk, which outlives the process: the visible rows, the durable rows and the unflushed writes.
#[derive(Default)]
struct SimulatedDisk {
    visible: StoreImage,
    durable: StoreImage,
    pending: Vec<UnflushedWrite>,
    /// Number of crashes so far. Only handles created since the last crash are valid.
    life: u64,
    /// Sequence number of the latest staging area. Earlier ones can no longer be filled or installed.
    staging: u64,
    /// Injected faults: the step that will fail, and how many times it succeeds first.
    faults: Vec<(FailPoint, usize)>,
}

impl SimulatedDisk {
    /// Fails if an injected fault is due at this call of `step`. Otherwise counts the call towards later faults.
    fn check_fail_point(&mut self, step: FailPoint) -> Result<(), Fault> {
        let mut due = None;
        for (place, (kind, left)) in self.faults.iter_mut().enumerate() {
            if *kind == step {
                match left.checked_sub(1) {
                    Some(less) => *left = less,
                    None => due = Some(place),
                }
            }
        }
        match due {
            Some(place) => {
                self.faults.swap_remove(place);
                Err(Fault::storage(format!("{step:?}"), InjectedError(step)))
            }
            None => Ok(()),
        }
    }
}

/// An in-memory [`StateStore`]. Each run of the simulated process has its own handle.
pub struct MemStore {
    disk: Arc<Mutex<SimulatedDisk>>,
    life: u64,
}

impl Default for MemStore {
    fn default() -> Self {
        Self::new()
    }
}

impl MemStore {
    /// An empty store on an empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self {
            disk: Arc::default(),
            life: 0,
        }
    }

    /// Simulates a power loss, and returns the store as the next process would open it. The disk keeps its durable
    /// image and up to `keep` of the later writes. This handle and its staging areas become invalid, and injected
    /// faults are cleared.
    #[must_use]
    pub fn crash(&self, keep: usize) -> Self {
        let mut disk = self.disk.lock();
        let disk = &mut *disk;
        for pending in disk.pending.drain(..).take(keep) {
            match pending {
                UnflushedWrite::Batch(ops) => disk.durable.apply(&ops),
                UnflushedWrite::Replace(image) => disk.durable = *image,
            }
        }
        disk.visible = disk.durable.clone();
        disk.faults.clear();
        disk.life = disk.life.saturating_add(1);
        Self {
            disk: Arc::clone(&self.disk),
            life: disk.life,
        }
    }

    /// Returns an independent copy of the durable content, like a backup.
    #[must_use]
    pub fn copied(&self) -> Self {
        let durable = self.disk.lock().durable.clone();
        let copy = Self::new();
        {
            let mut disk = copy.disk.lock();
            disk.visible = durable.clone();
            disk.durable = durable;
        }
        copy
    }

    /// How many writes a crash could lose.
    #[must_use]
    pub fn unflushed(&self) -> usize {
        self.disk.lock().pending.len()
    }

    /// Lets `passing` more steps of kind `step` succeed and fails the one after them, once.
    pub fn fail(&self, step: FailPoint, passing: usize) {
        self.disk.lock().faults.push((step, passing));
    }

    /// Locks the disk. Fails if this handle was created before the last crash.
    fn alive(&self) -> Result<MutexGuard<'_, SimulatedDisk>, Fault> {
        lock_alive(&self.disk, self.life)
    }

    /// Returns a cheap clone of the visible image, so that it can be read without holding the lock.
    fn visible(&self) -> Result<StoreImage, Fault> {
        Ok(self.alive()?.visible.clone())
    }
}

fn lock_alive(
    disk: &Mutex<SimulatedDisk>,
    life: u64,
) -> Result<MutexGuard<'_, SimulatedDisk>, Fault> {
    let guard = disk.lock();
    if guard.life == life {
        Ok(guard)
    } else {
        Err(Fault::storage("use of a memory store", CrashedError))
    }
}

impl View for MemStore {
    fn get(&self, family: Family, key: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        self.alive()?.visible.get(family, key)
    }

    fn multi_get(&self, family: Family, keys: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        self.alive()?.visible.multi_get(family, keys)
    }

    fn scan(
        &self,
        family: Family,
        range: &KeyRange,
        direction: Direction,
        visit: &mut ScanVisitor<'_>,
    ) -> Result<(), Fault> {
        self.visible()?.scan(family, range, direction, visit)
    }
}

impl StateStore for MemStore {
    fn write(&self, batch: WriteBatch) -> Result<(), Fault> {
        let mut disk = self.alive()?;
        disk.check_fail_point(FailPoint::Write)?;
        batch.check_new_keys(|family, key| Ok(disk.visible.rows(family).contains_key(key)))?;
        let ops = image::share(batch)?;
        disk.visible.apply(&ops);
        disk.pending.push(UnflushedWrite::Batch(ops));
        Ok(())
    }

    fn flush(&self) -> Result<(), Fault> {
        let mut disk = self.alive()?;
        disk.check_fail_point(FailPoint::Flush)?;
        disk.durable = disk.visible.clone();
        disk.pending.clear();
        Ok(())
    }

    fn snapshot(&self) -> Arc<dyn View> {
        match self.visible() {
            Ok(image) => Arc::new(image),
            Err(fault) => Arc::new(CrashedView(fault)),
        }
    }

    fn checkpoint(&self) -> Result<Arc<dyn Checkpoint>, Fault> {
        let mut disk = self.alive()?;
        disk.check_fail_point(FailPoint::Checkpoint)?;
        let image = disk.visible.clone();
        drop(disk);
        Ok(Arc::new(checkpoint_files::MemCheckpoint::new(image)?))
    }

    fn stage(&self) -> Result<Box<dyn StagingArea>, Fault> {
        let mut disk = self.alive()?;
        disk.check_fail_point(FailPoint::Stage)?;
        disk.staging = disk.staging.saturating_add(1);
        Ok(Box::new(MemStagingArea {
            disk: Arc::clone(&self.disk),
            life: self.life,
            number: disk.staging,
            files: BTreeMap::new(),
            sealed: None,
        }))
    }

    fn install(&self, staged: Box<dyn StagingArea>) -> Result<(), Fault> {
        let staged = staged
            .into_any()
            .downcast::<MemStagingArea>()
            .map_err(|_| Fault::invariant("a staging is installed in the store that made it"))?;
        let mut disk = self.alive()?;
        let own = Arc::ptr_eq(&self.disk, &staged.disk) && disk.staging == staged.number;
        let (true, Some(image)) = (own, staged.sealed) else {
            return Err(Fault::invariant("the last staging, sealed, is installed"));
        };
        disk.check_fail_point(FailPoint::Install)?;
        disk.visible = image.clone();
        disk.pending.push(UnflushedWrite::Replace(Box::new(image)));
        disk.check_fail_point(FailPoint::InstallSync)?;
        disk.durable = disk.visible.clone();
        disk.pending.clear();
        disk.staging = disk.staging.saturating_add(1);
        Ok(())
    }

    /// Imitates the deletion of whole files. It takes effect at once, and a crash does not undo it. Only rows that were
    /// flushed and not rewritten since disappear. The first and last rows of the range stay, as if their files extended
    /// beyond the range.
    fn discard_files(&self, family: Family, range: &KeyRange) -> Result<(), Fault> {
        let mut disk = self.alive()?;
        let mut inner = Vec::new();
        let durable = disk.durable.rows(family).clone();
        image::scan(&durable, range, Direction::Forward, &mut |key, _| {
            inner.push(image::Bytes::from(key));
            ControlFlow::Continue(())
        });
        inner.pop();
        for key in inner.iter().skip(1) {
            let written = disk.durable.rows_mut(family).remove(&**key);
            let visible = disk.visible.rows_mut(family);
            let same = match (&written, visible.get(&**key)) {
                (Some(old), Some(now)) => Arc::ptr_eq(old, now),
                _ => false,
            };
            if same {
                visible.remove(&**key);
            }
        }
        Ok(())
    }
}

/// The snapshot that a handle returns after a crash. Every read fails.
struct CrashedView(Fault);

impl View for CrashedView {
    fn get(&self, _: Family, _: &[u8]) -> Result<Option<Vec<u8>>, Fault> {
        Err(self.0.clone())
    }

    fn multi_get(&self, _: Family, _: &[&[u8]]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        Err(self.0.clone())
    }

    fn scan(
        &self,
        _: Family,
        _: &KeyRange,
        _: Direction,
        _: &mut ScanVisitor<'_>,
    ) -> Result<(), Fault> {
        Err(self.0.clone())
    }
}

/// Received files in memory. They do not survive a crash.
struct MemStagingArea {
    disk: Arc<Mutex<SimulatedDisk>>,
    life: u64,
    number: u64,
    files: BTreeMap<String, Vec<u8>>,
    sealed: Option<StoreImage>,
}

impl MemStagingArea {
    /// Fails if the process has crashed, if a newer staging area exists, or if a fault was injected for `step`.
    fn step(&self, step: FailPoint) -> Result<(), Fault> {
        let mut disk = lock_alive(&self.disk, self.life)?;
        if disk.staging != self.number {
            return Err(Fault::invariant("only the last staging is used"));
        }
        disk.check_fail_point(step)
    }
}

impl StagingArea for MemStagingArea {
    fn append(&mut self, name: &str, bytes: &[u8]) -> Result<(), Fault> {
        if !is_plain_file_name(name) {
            return Err(Fault::corrupt(format!("{name:?} is not a plain file name")));
        }
        self.step(FailPoint::Append)?;
        if self.sealed.is_some() {
            return Err(Fault::invariant("nothing is appended to a sealed staging"));
        }
        let file = self.files.entry(name.to_owned()).or_default();
        file.extend_from_slice(bytes);
        Ok(())
    }

    fn seal(&mut self) -> Result<Arc<dyn View>, Fault> {
        self.step(FailPoint::Seal)?;
        let image = checkpoint_files::decode_all(&self.files)?;
        self.sealed = Some(image.clone());
        Ok(Arc::new(image))
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}

#[cfg(test)]
mod tests;
