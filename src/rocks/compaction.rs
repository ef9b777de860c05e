//! Pauses the state's compaction, and measures how far it is behind.
//!
//! Invariants:
//! 1. A pause ends at [`PAUSED_FILES`] new files, and the next one begins only after compaction has caught up.
//! 2. The files that collect during a pause never make RocksDB stall writes.

use super::RocksStore;
use super::instance::{RocksInstance, fault};
use punctual_base::fault::Fault;
use punctual_store::Family;

/// The number of new files in a column family that RocksDB allows by default before it slows writes down.
const USUAL_FILES: u64 = 19;
/// A pause ends at this many new files in a column family, because every read must check each of them.
const PAUSED_FILES: u64 = 16;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum CompactionState {
    #[default]
    Running,
    Paused,
    CatchingUp,
}

impl RocksStore {
    /// The number of new files that wait for compaction, beyond those that RocksDB allows by default.
    #[must_use]
    pub fn compaction_backlog(&self) -> u64 {
        new_files(&self.live()).saturating_sub(USUAL_FILES)
    }

    /// Pauses compaction for a limited number of flushes, or resumes it. Returns whether compaction is paused or catching
    /// up. While it is, the caller must repeat this call regularly. Blocks.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn defer_compaction(&self, is_wanted: bool) -> Result<bool, Fault> {
        use CompactionState::{CatchingUp, Paused, Running};
        let live = self.live();
        let mut state = live.compaction.lock();
        let may_pause = is_wanted && new_files(&live) < PAUSED_FILES;
        let next = match *state {
            Running | Paused if may_pause => Paused,
            Paused => CatchingUp,
            CatchingUp if is_compacting(&live) => CatchingUp,
            Running | CatchingUp => Running,
        };
        if next != *state {
            // A failed attempt may leave some column families paused, and a later call must resume them.
            *state = Paused;
            self.configure(&live, next)?;
            *state = next;
        }
        Ok(next != Running)
    }

    fn configure(&self, live: &RocksInstance, state: CompactionState) -> Result<(), Fault> {
        let extra_files = match state {
            CompactionState::Running => 0,
            CompactionState::Paused | CompactionState::CatchingUp => PAUSED_FILES,
        };
        let [slowdown, stop] =
            (self.memory.stall_files()).map(|files| (u64::from(files) + extra_files).to_string());
        let is_paused = (state == CompactionState::Paused).to_string();
        let options = [
            ("disable_auto_compactions", is_paused.as_str()),
            ("level0_slowdown_writes_trigger", slowdown.as_str()),
            ("level0_stop_writes_trigger", stop.as_str()),
        ];
        Family::ALL.into_iter().try_for_each(|family| {
            let changed = live.db().set_options_cf(live.family(family)?, &options);
            changed.map_err(|e| fault("pause or resume compaction", e))
        })
    }
}

fn new_files(live: &RocksInstance) -> u64 {
    largest(live, "rocksdb.num-files-at-level0")
}

fn is_compacting(live: &RocksInstance) -> bool {
    largest(live, "rocksdb.compaction-pending") + largest(live, "rocksdb.num-running-compactions")
        > 0
}

/// The largest value of a RocksDB property among the column families.
fn largest(live: &RocksInstance, property: &str) -> u64 {
    let value = |family| {
        let handle = live.family(family).ok()?;
        live.db().property_int_value_cf(handle, property).ok()?
    };
    Family::ALL.into_iter().filter_map(value).max().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RocksResourceLimits;
    use punctual_store::{StateStore, WriteBatch};

    fn opened() -> (tempfile::TempDir, RocksStore) {
        let dir = tempfile::tempdir().unwrap();
        let store = RocksStore::open(dir.path(), &RocksResourceLimits::default()).unwrap();
        (dir, store)
    }

    /// Flushes files of tombstones, which RocksDB normally compacts at once. Returns the number of new files that remain.
    fn add_files(store: &RocksStore, count: u64) -> u64 {
        for _ in 0..count {
            let mut batch = WriteBatch::default();
            (0..10).for_each(|key| batch.delete(Family::DueDay, vec![key]));
            store.write(batch).unwrap();
            store.flush().unwrap();
        }
        let live = store.live();
        live.db().wait_for_compact(&Default::default()).unwrap();
        new_files(&live)
    }

    #[test]
    fn deferred_compaction_catches_up_afterwards() {
        let (_dir, store) = opened();
        assert!(store.defer_compaction(true).unwrap());
        assert_eq!(add_files(&store, 6), 6);
        assert!(store.defer_compaction(false).unwrap());
        assert_eq!(add_files(&store, 0), 0);
        assert!(!store.defer_compaction(false).unwrap());
    }

    #[test]
    fn an_endless_burst_lets_compaction_catch_up_without_a_write_stall() {
        let (_dir, store) = opened();
        for _ in 0..2 {
            assert!(store.defer_compaction(true).unwrap());
            // More than RocksDB normally allows, as when writes continue while it catches up.
            assert_eq!(add_files(&store, USUAL_FILES + 3), USUAL_FILES + 3);
            store.defer_compaction(true).unwrap();
            assert_eq!(add_files(&store, 0), 0);
            assert!(!store.defer_compaction(true).unwrap());
        }
        let live = store.live();
        let family = live.family(Family::DueDay).unwrap();
        let stalls = live
            .db()
            .property_value_cf(family, "rocksdb.cf-write-stall-stats");
        let stalls = stalls.unwrap().unwrap();
        assert!(
            stalls.contains("total-delays: 0, total-stops: 0"),
            "{stalls}"
        );
    }
}
