//! Removes the bytes of deleted and expired rows from the state's files. By itself, RocksDB rewrites a file only when
//! enough new data arrives, which can take years.
//!
//! Invariant: only [`RocksStore::delete_expired`] changes what readers see, and open snapshots never change.

use std::fs;

use super::directory::io_fault;
use super::instance::fault;
use super::{RocksStore, options};
use punctual_base::fault::Fault;
use punctual_store::{Family, KeyRange};

/// Number of files of the last level in one slice. Fewer would rewrite the levels above them more often.
const SLICE_FILES: usize = 4;
/// RocksDB has seven levels by default.
const LAST_LEVEL: i32 = 6;
/// A key that never exists. The manifest records it twice for each file that has it.
const PADDING: &[u8] = &[0; 4_096];
/// Enough to fill the manifest of a million files.
const PADDINGS_MAX: usize = 30_000;

impl RocksStore {
    /// Deletes the rows in `range`, which must lie below a flushed watermark. Does nothing if the range has no end.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn delete_expired(&self, family: Family, range: &KeyRange) -> Result<(), Fault> {
        let Some(to) = range.to.as_ref().filter(|_| !range.is_empty()) else {
            return Ok(());
        };
        let live = self.live();
        live.db()
            .delete_range_cf_opt(live.family(family)?, &range.from, to, &options::write())
            .map_err(|e| fault(format!("delete expired rows of {}", family.name()), e))
    }

    /// Divides all possible keys into ranges that are small enough for [`Self::compact`].
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn slices(&self) -> Result<Vec<(Family, KeyRange)>, Fault> {
        let files = self.live().db().live_files();
        let files = files.map_err(|e| fault("list the table files", e))?;
        let mut slices = Vec::new();
        for family in Family::ALL {
            let mut starts: Vec<Vec<u8>> = files
                .iter()
                .filter(|file| file.level == LAST_LEVEL && file.column_family_name == family.name())
                .filter_map(|file| file.start_key.clone())
                .collect();
            starts.sort_unstable();
            let mut from = Vec::new();
            for to in starts.into_iter().step_by(SLICE_FILES).skip(1) {
                slices.push((family, KeyRange::new(from, to.clone())));
                from = to;
            }
            slices.push((family, KeyRange { from, to: None }));
        }
        Ok(slices)
    }

    /// Merges the changes in `range` into the last level, which drops deleted and overwritten rows. Files that no change
    /// overlaps are not rewritten. If a snapshot still needs a row, RocksDB drops it after that snapshot ends. Blocks.
    ///
    /// # Errors
    /// [`Fault::Invariant`]. RocksDB reports a failed compaction by rejecting the next write.
    pub fn compact(&self, family: Family, range: &KeyRange) -> Result<(), Fault> {
        let live = self.live();
        live.db()
            .compact_range_cf(live.family(family)?, Some(&range.from), range.to.as_ref());
        Ok(())
    }

    /// Makes RocksDB start a new manifest. The old one has the first and last key of every deleted file, and keys
    /// contain names that users chose. Blocks.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn renew_manifest(&self) -> Result<(), Fault> {
        let live = self.live();
        let (db, pointer) = (live.db(), live.directory().path().join("CURRENT"));
        let name = || fs::read(&pointer).map_err(|e| io_fault("read", &pointer, e));
        let old = name()?;
        // An open database replaces its manifest only when that is full.
        for _ in 0..PADDINGS_MAX {
            db.delete_opt(PADDING, &options::write())
                .and_then(|()| db.flush_opt(&options::flush()))
                .map_err(|e| fault("renew the manifest", e))?;
            if name()? != old {
                break;
            }
        }
        // RocksDB looks for rows that only ended snapshots needed whenever another snapshot ends.
        drop(db.snapshot());
        Ok(())
    }

    /// Interrupts [`Self::compact`] at shutdown. The store cannot be flushed afterwards.
    pub fn stop_compacting(&self) {
        self.live().db().cancel_all_background_work(false);
    }
}
