//! Sizes and pauses the state's compaction, and measures how far it is behind.
//!
//! Invariants:
//! 1. A pause ends at [`PAUSED_FILES`] new files, and the next one begins only after compaction has caught up.
//! 2. The files that collect during a pause never make RocksDB stall writes.

use std::sync::atomic::Ordering;

use super::RocksStore;
use super::instance::{RocksInstance, fault};
use super::options::BASE_LEVEL_FILES;
use punctual_base::fault::Fault;
use punctual_store::Family;

/// The number of new files in a column family that RocksDB allows by default before it slows writes down.
const USUAL_FILES: u64 = 19;
/// A pause ends at this many new files in a column family, because every read must check each of them.
const PAUSED_FILES: u64 = 16;
/// The column family `live` is divided into at least this many files, unless they would be smaller
/// than [`SMALL_FILE_BYTES`].
const LIVE_FILES: u64 = 16;
const SMALL_FILE_BYTES: u64 = 4 << 20;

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

    /// Adjusts RocksDB's file and level sizes for the column family `live`, so that they grow with the amount of data
    /// in it. With the maximum sizes, a million waiting jobs would share one level with short-lived rows. Every
    /// compaction of those rows would then rewrite all the waiting jobs too.
    pub(super) fn scale_levels(&self, live: &RocksInstance) -> Result<(), Fault> {
        let family = live.family(Family::Live)?;
        let size = (live.db()).property_int_value_cf(family, "rocksdb.live-sst-files-size");
        let size = size.map_err(|e| fault("measure the table files", e))?;
        let file_bytes = scaled_file_bytes(size.unwrap_or(0), self.memory.file_bytes());
        if file_bytes == live.file_bytes.load(Ordering::Relaxed) {
            return Ok(());
        }
        let [file, level] = [1, BASE_LEVEL_FILES].map(|files| (files * file_bytes).to_string());
        let options = [
            ("target_file_size_base", file.as_str()),
            ("max_bytes_for_level_base", level.as_str()),
        ];
        let changed = live.db().set_options_cf(family, &options);
        changed.map_err(|e| fault("resize the table files", e))?;
        live.file_bytes.store(file_bytes, Ordering::Relaxed);
        Ok(())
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

/// Returns the table file size for a column family of `family_bytes`, at most `full_bytes`. It rounds down to a power
/// of two so that the size rarely changes, because RocksDB writes a file for each change of its options.
fn scaled_file_bytes(family_bytes: u64, full_bytes: u64) -> u64 {
    let wanted = (family_bytes / LIVE_FILES).max(SMALL_FILE_BYTES);
    full_bytes.min(1 << wanted.ilog2())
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
    use std::collections::BTreeMap;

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

    /// Flushes, waits for compaction, and returns the names and sizes of the files of `live`.
    fn settled_files(store: &RocksStore) -> BTreeMap<String, usize> {
        store.flush().unwrap();
        let live = store.live();
        live.db().wait_for_compact(&Default::default()).unwrap();
        let files = live.db().live_files().unwrap().into_iter();
        let files = files.filter(|file| file.column_family_name == Family::Live.name());
        files.map(|file| (file.name, file.size)).collect()
    }

    #[test]
    fn writes_around_a_backlog_do_not_rewrite_it() {
        let (_dir, store) = opened();
        let (mut batch, mut random) = (WriteBatch::default(), 1_u64);
        let mut incompressible = || {
            random ^= random << 13;
            random ^= random >> 7;
            random ^= random << 17;
            random.to_le_bytes()
        };
        for key in 0..24 {
            let row: Vec<u8> = (0..1 << 17).flat_map(|_| incompressible()).collect();
            batch.put(Family::Live, vec![b'm', key], row);
        }
        store.write(batch).unwrap();
        let backlog = settled_files(&store);
        let mut files = BTreeMap::new();
        for round in 0..8 {
            let mut batch = WriteBatch::default();
            for key in *b"az" {
                batch.put(Family::Live, vec![key], vec![round]);
            }
            store.write(batch).unwrap();
            files = settled_files(&store);
        }
        files.retain(|name, _| !backlog.contains_key(name));
        let rewritten: usize = files.values().sum();
        assert!(rewritten < 1 << 20, "{files:?}");
        assert_eq!(new_files(&store.live()), 0, "the writes were compacted");
    }

    #[test]
    fn files_grow_with_the_data_up_to_the_size_that_the_disk_allows() {
        let mib = |size: u64, full: u64| scaled_file_bytes(size << 20, full << 20) >> 20;
        let sizes = [0, 127, 128, 1_023, 1_024, 100_000];
        assert_eq!(sizes.map(|size| mib(size, 64)), [4, 4, 8, 32, 64, 64]);
        assert_eq!(sizes.map(|size| mib(size, 2)), [2; 6]);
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
