//! Implements the Raft log in memory for tests and simulation, and tracks which writes are durable.
//!
//! A simulated crash keeps all synced writes and a chosen prefix of the rest, which may end inside an append. Entries
//! are grouped into simulated files, whose deletion takes effect without a sync.
//!
//! Invariants: those of [`super`], and the durable log is always a prefix of the submitted writes.

use std::collections::VecDeque;
use std::sync::Arc;

use parking_lot::Mutex;

use super::contents::LogContents;
use super::high_water_mark::Witnessed;
use super::{LogRecord, LogStatus, LogStore, LogWrite, SyncCallback, deletable};
use punctual_base::fault::Fault;

const ENTRIES_OF_FILE: u64 = 4;

/// Decides when, and whether, a sync succeeds. `done` must be called exactly once, at any time, on any thread.
pub trait SyncDevice: Send + Sync + 'static {
    /// Syncs `bytes` bytes.
    fn sync(&self, bytes: u64, done: SyncCallback);
}

/// A device that syncs at once.
#[derive(Clone, Copy, Debug, Default)]
pub struct InstantSyncDevice;

impl SyncDevice for InstantSyncDevice {
    fn sync(&self, _bytes: u64, done: SyncCallback) {
        done(Ok(()));
    }
}

#[derive(Default)]
struct MemDiskState {
    /// The log with all submitted writes.
    current: LogContents,
    /// The log that would survive a crash.
    durable: LogContents,
    /// Writes that are submitted but not yet durable.
    pending: VecDeque<LogWrite>,
    waiting: VecDeque<SyncCallback>,
    syncing: bool,
    failed: Option<Fault>,
    /// Incremented by each crash, so that syncs and handles from before it have no effect.
    epoch: u64,
}

/// The disk under a [`MemLog`]; outlives the node that writes to it.
#[derive(Clone)]
pub struct MemDisk {
    inner: Arc<Mutex<MemDiskState>>,
}

impl Default for MemDisk {
    fn default() -> Self {
        Self::new()
    }
}

impl MemDisk {
    /// An empty disk.
    #[must_use]
    pub fn new() -> Self {
        Self {
            inner: Arc::new(Mutex::new(MemDiskState::default())),
        }
    }

    /// How many writes are not durable yet.
    #[must_use]
    pub fn unsynced(&self) -> usize {
        self.inner.lock().pending.len()
    }

    /// Simulates a power loss. Keeps the first `keep` unsynced writes and, if the next is an append, its first `torn`
    /// entries. Existing handles stop working, and their callbacks never run.
    pub fn crash(&self, keep: usize, torn: usize) {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        // Assume the worst case: every file that may be deleted was deleted just before the crash.
        let first = |image: &LogContents| image.purged.map_or(0, |at| at.index + 1);
        let gone = deletable(
            inner.current.purged,
            inner.durable.purged.map(|at| at.index),
        );
        let first_file = gone.map_or(0, |upto| (upto + 1) / ENTRIES_OF_FILE);
        let pending = std::mem::take(&mut inner.pending);
        for (at, write) in pending.into_iter().enumerate() {
            if at < keep {
                inner.durable.apply(&write);
                continue;
            }
            if let LogWrite::Append(records) = write {
                for record in records.into_iter().take(torn) {
                    inner.durable.push(record);
                }
            }
            break;
        }
        inner.current = inner.durable.clone();
        inner.syncing = false;
        inner.failed = (first(&inner.durable) / ENTRIES_OF_FILE < first_file)
            .then(|| Fault::corrupt("log: the file with its first entry is gone"));
        inner.epoch += 1;
        let callbacks = std::mem::take(&mut inner.waiting);
        drop(guard);
        drop(callbacks);
    }

    /// Copies the durable content to a new disk, like a backup.
    #[must_use]
    pub fn copied(&self) -> Self {
        let durable = self.inner.lock().durable.clone();
        let inner = MemDiskState {
            current: durable.clone(),
            durable,
            ..MemDiskState::default()
        };
        Self {
            inner: Arc::new(Mutex::new(inner)),
        }
    }

    /// Erases the disk.
    pub fn wipe(&self) {
        let callbacks = {
            let mut inner = self.inner.lock();
            let life = inner.epoch + 1;
            let callbacks = std::mem::take(&mut inner.waiting);
            *inner = MemDiskState {
                epoch: life,
                ..MemDiskState::default()
            };
            callbacks
        };
        drop(callbacks);
    }

    /// Returns the durable status and entries, for test assertions.
    #[must_use]
    pub fn durable(&self) -> (LogStatus, Vec<LogRecord>) {
        let inner = self.inner.lock();
        (
            inner.durable.status(),
            inner.durable.read(0, u64::MAX, u64::MAX),
        )
    }
}

/// A [`LogStore`] on a [`MemDisk`].
pub struct MemLog {
    disk: MemDisk,
    device: Arc<dyn SyncDevice>,
    epoch: u64,
    acknowledge_early: bool,
}

impl MemLog {
    /// Opens the log on `disk`.
    #[must_use]
    pub fn open(disk: &MemDisk, device: Arc<dyn SyncDevice>) -> Self {
        let life = disk.inner.lock().epoch;
        Self {
            disk: disk.clone(),
            device,
            epoch: life,
            acknowledge_early: false,
        }
    }

    /// Injects a bug that the simulation should detect: writes are acknowledged before they are synced.
    #[must_use]
    pub fn acknowledging_before_sync(mut self) -> Self {
        self.acknowledge_early = true;
        self
    }

    fn live<'a>(&self, inner: &'a mut MemDiskState) -> Result<&'a mut MemDiskState, Fault> {
        if inner.epoch != self.epoch {
            return Err(Fault::invariant("a log handle outlived its node"));
        }
        match &inner.failed {
            Some(fault) => Err(fault.clone()),
            None => Ok(inner),
        }
    }

    /// Starts a sync of everything pending, unless one is under way.
    fn start_sync(disk: &MemDisk, device: &Arc<dyn SyncDevice>, life: u64) {
        let (count, bytes) = {
            let mut inner = disk.inner.lock();
            if inner.epoch != life
                || inner.syncing
                || inner.pending.is_empty()
                || inner.failed.is_some()
            {
                return;
            }
            inner.syncing = true;
            let bytes = inner.pending.iter().map(write_weight).sum();
            (inner.pending.len(), bytes)
        };
        let (disk, next) = (disk.clone(), Arc::clone(device));
        device.sync(
            bytes,
            Box::new(move |outcome| Self::finish_sync(&disk, &next, life, count, &outcome)),
        );
    }

    fn finish_sync(
        disk: &MemDisk,
        device: &Arc<dyn SyncDevice>,
        life: u64,
        count: usize,
        outcome: &Result<(), Fault>,
    ) {
        let (callbacks, again) = {
            let mut guard = disk.inner.lock();
            let inner = &mut *guard;
            if inner.epoch != life {
                return;
            }
            inner.syncing = false;
            match outcome {
                Ok(()) => {
                    for write in inner.pending.drain(..count) {
                        inner.durable.apply(&write);
                    }
                    (
                        inner.waiting.drain(..count).collect::<Vec<_>>(),
                        !inner.pending.is_empty(),
                    )
                }
                Err(fault) => {
                    inner.failed = Some(fault.clone());
                    (inner.waiting.drain(..).collect(), false)
                }
            }
        };
        for callback in callbacks {
            callback(outcome.clone());
        }
        if again {
            Self::start_sync(disk, device, life);
        }
    }
}

fn write_weight(write: &LogWrite) -> u64 {
    match write {
        LogWrite::Append(records) => records.iter().map(LogRecord::weight).sum(),
        _ => 64,
    }
}

impl LogStore for MemLog {
    fn status(&self) -> Result<LogStatus, Fault> {
        let mut inner = self.disk.inner.lock();
        Ok(self.live(&mut inner)?.current.status())
    }

    fn durable(&self) -> Witnessed {
        let status = self.disk.inner.lock().durable.status();
        Witnessed {
            vote: status.vote,
            last: status.last.map(|p| p.index),
        }
    }

    fn submit(&self, write: LogWrite, synced: SyncCallback) -> Result<(), Fault> {
        let early = {
            let mut guard = self.disk.inner.lock();
            let inner = self.live(&mut guard)?;
            inner.current.check(&write)?;
            inner.current.apply(&write);
            inner.pending.push_back(write);
            if self.acknowledge_early {
                inner.waiting.push_back(Box::new(|_| {}));
                Some(synced)
            } else {
                inner.waiting.push_back(synced);
                None
            }
        };
        if let Some(synced) = early {
            synced(Ok(()));
        }
        Self::start_sync(&self.disk, &self.device, self.epoch);
        Ok(())
    }

    fn read(&self, from: u64, to: u64, max_bytes: u64) -> Result<Vec<LogRecord>, Fault> {
        let mut inner = self.disk.inner.lock();
        Ok(self.live(&mut inner)?.current.read(from, to, max_bytes))
    }

    fn offset(&self, index: u64) -> Result<Option<u64>, Fault> {
        let mut inner = self.disk.inner.lock();
        Ok(self.live(&mut inner)?.current.get(index).map(|p| p.offset))
    }
}

#[cfg(test)]
mod tests;
