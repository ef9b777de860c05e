//! Simulates the disk that stores each node's Raft log. Syncs take time and can stall or fail, and a crash can lose
//! unsynced data.
//!
//! Invariants: those of `punctual_store::log::mem` apply. A sync that is in progress when the node crashes never
//! completes.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use punctual_base::fault::Fault;
use punctual_store::log::SyncCallback;
use punctual_store::log::mem::{MemDisk, SyncDevice};
use rand::RngExt;
use rand::rngs::SmallRng;

use super::runtime::{TaskScope, spawn_in};

struct DiskState {
    rng: SmallRng,
    /// Shortest and longest sync, in microseconds.
    sync_us: RangeInclusive<u64>,
    usual_us: RangeInclusive<u64>,
    fail_next: bool,
    syncs: u64,
}

/// One node's disk; survives its crashes.
#[derive(Clone)]
pub struct SimDisk {
    /// The stored contents of the Raft log.
    pub log: MemDisk,
    inner: Arc<Mutex<DiskState>>,
}

impl SimDisk {
    /// Creates an empty disk. `sync_us` is the minimum and maximum duration of a sync, in microseconds.
    #[must_use]
    pub fn new(rng: SmallRng, sync_us: RangeInclusive<u64>) -> Self {
        Self {
            log: MemDisk::new(),
            inner: Arc::new(Mutex::new(DiskState {
                rng,
                sync_us: sync_us.clone(),
                usual_us: sync_us,
                fail_next: false,
                syncs: 0,
            })),
        }
    }

    /// From now on syncs take about `ms` milliseconds.
    pub fn slow(&self, ms: u64) {
        self.inner.lock().sync_us = ms * 1_000..=ms * 1_500 + 1;
    }

    /// Restores the normal sync speed, and cancels a pending sync failure.
    pub fn heal(&self) {
        let mut inner = self.inner.lock();
        inner.sync_us = inner.usual_us.clone();
        inner.fail_next = false;
    }

    /// The next sync fails with an input/output error.
    pub fn fail_next(&self) {
        self.inner.lock().fail_next = true;
    }

    /// How many syncs were done.
    #[must_use]
    pub fn syncs(&self) -> u64 {
        self.inner.lock().syncs
    }

    /// Simulates a power loss: only a random prefix of the unsynced data survives.
    pub fn crash(&self) {
        let unsynced = self.log.unsynced();
        let (keep, torn) = {
            let mut inner = self.inner.lock();
            inner.fail_next = false;
            let rng = &mut inner.rng;
            (rng.random_range(0..=unsynced), rng.random_range(0..3usize))
        };
        self.log.crash(keep, torn);
    }

    /// Returns the handle through which the node process identified by `scope` syncs this disk.
    #[must_use]
    pub fn device(&self, scope: TaskScope) -> Arc<dyn SyncDevice> {
        Arc::new(SimSyncDevice {
            disk: self.clone(),
            scope,
        })
    }
}

struct SimSyncDevice {
    disk: SimDisk,
    scope: TaskScope,
}

impl SyncDevice for SimSyncDevice {
    fn sync(&self, _bytes: u64, done: SyncCallback) {
        let (wait, fails) = {
            let mut inner = self.disk.inner.lock();
            inner.syncs += 1;
            let range = inner.sync_us.clone();
            let wait = inner.rng.random_range(range);
            (wait, std::mem::take(&mut inner.fail_next))
        };
        drop(spawn_in(self.scope, async move {
            tokio::time::sleep(Duration::from_micros(wait)).await;
            done(if fails {
                let eio = std::io::Error::from_raw_os_error(5);
                Err(Fault::storage("fdatasync of the log", eio))
            } else {
                Ok(())
            });
        }));
    }
}
