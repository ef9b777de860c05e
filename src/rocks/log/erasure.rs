//! Removes the bytes of purged entries from the log's write-ahead and table files.

use std::time::Duration;

use rocksdb::{BottommostLevelCompaction, CompactOptions};

use super::{ENTRIES, META, RocksLog, family, fault, key};
use punctual_base::fault::Fault;

const LOOK_EVERY: Duration = Duration::from_millis(10);

impl RocksLog {
    /// Rewrites or deletes every file that still holds a purged entry. Blocks.
    ///
    /// # Errors
    /// [`Fault::Storage`], or the fault that stopped the log.
    pub fn erase_purged(&self) -> Result<(), Fault> {
        let mut state = self.shared.state.lock();
        let Some(purged) = state.tail.purged else {
            return Ok(());
        };
        while state.purged_on_disk < Some(purged.index) {
            state.alive()?;
            self.shared.closing.wait_for(&mut state, LOOK_EVERY);
        }
        drop(state);
        let db = &self.shared.db;
        // A write-ahead file stays until every family that wrote to it is flushed.
        for name in [META, ENTRIES] {
            db.flush_cf(&family(db, name)?)
                .map_err(|e| fault("flush", e))?;
        }
        let mut options = CompactOptions::default();
        // Otherwise a file that overlaps no other would only be moved.
        options.set_bottommost_level_compaction(BottommostLevelCompaction::ForceOptimized);
        let (entries, last) = (family(db, ENTRIES)?, key(purged.index));
        db.compact_range_cf_opt(&entries, None::<&[u8]>, Some(last), &options);
        Ok(())
    }

    /// Interrupts [`Self::erase_purged`] at shutdown.
    pub fn stop_compacting(&self) {
        self.shared.db.cancel_all_background_work(false);
    }
}
