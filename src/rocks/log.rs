//! Implements the durable [`LogStore`] on its own RocksDB database, in `<data directory>/log`.
//!
//! Invariants:
//! 1. Only one thread writes at a time. It writes the queued changes in one batch, syncs the write-ahead log once, and
//!    then runs the callbacks. Usually this is the log's own thread. A caller may opt to do it for a small append, if
//!    syncs are fast and nothing else is queued.
//! 2. Memory holds all unsynced entries, and about [`TAIL_BYTES`] of recent ones. So no read waits for a write, and
//!    replication rarely reads the disk.
//! 3. Each entry on disk is chained to the previous one by its checksum.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex, MutexGuard};
use rocksdb::{DB, Direction, IteratorMode};

use crate::pending_reads::tracked;
use punctual_base::fault::Fault;
use punctual_base::pace::Pace;
use punctual_store::log::contents::LogContents;
use punctual_store::log::high_water_mark::{LogHighWaterMark, Witnessed};
use punctual_store::log::record::{StoredEntry, decode_entry};
use punctual_store::log::{LogRecord, LogStatus, LogStore, LogWrite, Position, SyncCallback};

mod erasure;
mod open;
mod repair;
mod torn_write;
mod writer;

/// Bytes of synced entries kept in memory.
const TAIL_BYTES: u64 = 16 * 1024 * 1024;
/// Maximum size of an append that the calling thread may write itself. That saves two thread wake-ups, but blocks
/// Raft's thread during the sync. Above about twenty commands, it is faster to sync in the background and apply the
/// previous entry meanwhile.
const IN_PLACE_BYTES: u64 = 4 * 1024;
const ENTRIES: &str = "entries";
const META: &str = "meta";
const VOTE: &[u8] = b"vote";
const PURGED: &[u8] = b"purged";

fn key(index: u64) -> [u8; 8] {
    index.to_be_bytes()
}

fn fault(what: &str, error: rocksdb::Error) -> Fault {
    match error.kind() {
        rocksdb::ErrorKind::Corruption => Fault::corrupt(format!("log: {what}: {error}")),
        _ => Fault::storage(format!("log: {what}"), error),
    }
}

fn family<'a>(db: &'a DB, name: &str) -> Result<Arc<rocksdb::BoundColumnFamily<'a>>, Fault> {
    db.cf_handle(name)
        .ok_or_else(|| Fault::corrupt(format!("the Raft log's column family {name} is missing")))
}

struct RocksLogState {
    /// The in-memory part of the log: the vote, the last purged position and the newest entries. Older entries are only
    /// on disk.
    tail: LogContents,
    /// Bytes of the entries in `tail`.
    tail_bytes: u64,
    tail_bytes_max: u64,
    /// The first index that is not purged. `tail` starts later if older entries are only on disk.
    first: u64,
    /// Position of the last entry, even if `tail` is empty.
    last: Option<Position>,
    /// Index of the last synced entry.
    synced: Option<u64>,
    /// The last purged index that is synced to disk. The value in `tail` may be ahead.
    purged_on_disk: Option<u64>,
    queue: VecDeque<(LogWrite, SyncCallback)>,
    /// The writer's state. A writing thread takes it until its callbacks have run, which excludes other writers.
    disk: Option<writer::DiskState>,
    syncs: Pace,
    /// Incremented by each truncation and purge. A disk read is retried if this changed meanwhile.
    generation: u64,
    failed: Option<Fault>,
    closing: bool,
}

struct SharedLog {
    db: DB,
    state: Mutex<RocksLogState>,
    /// Signalled when a write is queued or the log is closing.
    work: Condvar,
    /// Signalled when the log is closing.
    closing: Condvar,
    high_water_mark: LogHighWaterMark,
}

/// A [`LogStore`] on disk. Dropping it writes what was submitted and stops its threads.
pub struct RocksLog {
    shared: Arc<SharedLog>,
    threads: Vec<std::thread::JoinHandle<()>>,
}

impl RocksLog {
    /// Maximum number of open files. Few are needed, because old entries are read rarely and sequentially.
    pub const OPEN_FILES: u16 = 64;

    /// Opens the log in `data_dir`, creating an empty one if needed. Verifies the newest entries, and checks that the
    /// log reaches the position last saved in the `witness` file. Blocks.
    ///
    /// # Errors
    /// [`Fault::Lost`], with recovery instructions, if the log is damaged or has lost entries; [`Fault::Storage`].
    pub fn open(data_dir: &Path) -> Result<Self, Fault> {
        Self::open_sized(data_dir, crate::RocksResourceLimits::FILE_BYTES, None)
    }

    /// [`Self::open`] with a write buffer and table files of at most `file_bytes`.
    ///
    /// # Errors
    /// As [`Self::open`].
    pub fn open_sized(
        data_dir: &Path,
        file_bytes: usize,
        memory_bytes: Option<usize>,
    ) -> Result<Self, Fault> {
        open::open(data_dir, file_bytes, memory_bytes)
    }

    /// The memory of the recent entries and the write buffers.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.property("rocksdb.size-all-mem-tables") + self.shared.state.lock().tail_bytes
    }

    /// The number of new files that wait for compaction, beyond half of those at which RocksDB slows writes down. They
    /// collect during a long compaction of the state, because both databases share one thread.
    #[must_use]
    pub fn compaction_backlog(&self) -> u64 {
        self.property("rocksdb.num-files-at-level0")
            .saturating_sub(32)
    }

    fn property(&self, name: &str) -> u64 {
        let db = &self.shared.db;
        let entries = family(db, ENTRIES).ok();
        entries
            .and_then(|entries| db.property_int_value_cf(&entries, name).ok()?)
            .unwrap_or(0)
    }

    /// Implements `--accept-data-loss`: repairs the log so that it continues after `applied`, the state's last entry.
    /// Entries that follow without a gap are kept. Call before [`Self::open`]. Blocks.
    ///
    /// # Errors
    /// [`Fault::Storage`]; [`Fault::UnknownFormat`] for entries of a newer build, which are left unchanged.
    pub fn accept_loss(data_dir: &Path, applied: Option<Position>) -> Result<(), Fault> {
        repair::accept_loss(data_dir, applied)
    }

    /// Creates an empty log in `data_dir` that continues after `last`, the last entry of a restored state. Blocks.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn begin_after(data_dir: &Path, last: Position) -> Result<(), Fault> {
        repair::begin_after(data_dir, last)
    }
}

/// Reads the status of a stopped node's log, or `None` if there is no log. Verifies the newest entries and changes
/// nothing. Blocks.
///
/// # Errors
/// See [`RocksLog::open`].
pub fn read_status(data_dir: &Path) -> Result<Option<LogStatus>, Fault> {
    open::read_status(data_dir)
}

impl Drop for RocksLog {
    fn drop(&mut self) {
        {
            let mut state = self.shared.state.lock();
            state.closing = true;
            self.shared.work.notify_all();
            self.shared.closing.notify_all();
        }
        for thread in self.threads.drain(..) {
            // A panic of the writer has already failed the log.
            let _panicked = thread.join();
        }
        self.shared.db.cancel_all_background_work(true);
    }
}

impl RocksLogState {
    fn alive(&self) -> Result<(), Fault> {
        match &self.failed {
            Some(fault) => Err(fault.clone()),
            None if self.closing => Err(Fault::invariant("the log is closed")),
            None => Ok(()),
        }
    }

    fn status(&self) -> LogStatus {
        LogStatus {
            vote: self.tail.vote,
            purged: self.tail.purged,
            last: self.last,
        }
    }

    /// Rejects an append that would leave a gap. The in-memory tail cannot check this, because it lacks the entries
    /// that are only on disk.
    fn check(&self, write: &LogWrite) -> Result<(), Fault> {
        let LogWrite::Append(records) = write else {
            return Ok(());
        };
        let mut before = self.last.map(|last| last.index);
        for record in records {
            let index = record.position.index;
            if before.is_some_and(|before| before.saturating_add(1) != index) {
                return Err(Fault::invariant(format!(
                    "append of entry {index} to a log that ends at {before:?}"
                )));
            }
            before = Some(index);
        }
        Ok(())
    }

    fn recount(&mut self) {
        self.tail_bytes = self
            .tail
            .records
            .iter()
            .map(|placed| placed.record.weight())
            .sum();
    }

    /// Drops the oldest synced entries from memory.
    fn shrink(&mut self) {
        while self.tail_bytes > self.tail_bytes_max {
            let Some(oldest) = self.tail.records.front() else {
                return;
            };
            let index = oldest.record.position.index;
            if self.synced.is_none_or(|synced| index > synced) || self.tail.records.len() == 1 {
                return;
            }
            self.tail_bytes = self.tail_bytes.saturating_sub(oldest.record.weight());
            self.tail.records.pop_front();
        }
    }
}

impl SharedLog {
    fn stored(&self, index: u64) -> Result<Option<StoredEntry>, Fault> {
        let entries = family(&self.db, ENTRIES)?;
        let bytes = tracked(|| self.db.get_cf(&entries, key(index)))
            .map_err(|e| fault("read an entry", e))?;
        bytes.map(|b| decode_entry(&Bytes::from(b))).transpose()
    }

    /// Reads the entries in `[from, to)` from disk, verifying their checksum chain and that none is missing.
    fn scan(&self, from: u64, to: u64, max_bytes: u64) -> Result<Vec<LogRecord>, Fault> {
        let entries = family(&self.db, ENTRIES)?;
        let start = key(from);
        let mode = IteratorMode::From(&start, Direction::Forward);
        let mut taken: Vec<LogRecord> = Vec::new();
        let (mut bytes, mut chain) = (0u64, None);
        let mut pairs = tracked(|| self.db.iterator_cf(&entries, mode));
        while let Some(pair) = tracked(|| pairs.next()) {
            let (_, value) = pair.map_err(|e| fault("scan entries", e))?;
            let stored = decode_entry(&Bytes::from(value.into_vec()))?;
            let index = stored.record.position.index;
            if index >= to {
                break;
            }
            let expected = from.saturating_add(taken.len() as u64);
            if index != expected || chain.is_some_and(|chain| chain != stored.before) {
                return Err(Fault::corrupt(format!(
                    "log: entry {expected} is missing or does not follow the one before it"
                )));
            }
            bytes = bytes.saturating_add(stored.record.weight());
            if bytes > max_bytes && !taken.is_empty() {
                break;
            }
            chain = Some(stored.chain);
            taken.push(stored.record);
        }
        Ok(taken)
    }

    fn truncate(&self, state: &mut RocksLogState, after: Option<u64>) -> Result<(), Fault> {
        let reaches_disk = match (after, state.tail.records.front()) {
            (Some(after), Some(first)) => after < first.record.position.index,
            (Some(after), None) => state.last.is_some_and(|last| after < last.index),
            (None, _) => false,
        };
        state.generation += 1;
        state.tail.truncate_after(after);
        state.last = match after {
            // The new last entry is safe to read from disk. If it were unsynced or had a queued write, it would be in
            // memory.
            Some(after) if reaches_disk && after >= state.first => {
                let stored = self.stored(after)?;
                let Some(stored) = stored else {
                    return Err(Fault::corrupt(format!(
                        "entry {after} of the Raft log is missing"
                    )));
                };
                state.tail.end_offset = stored.offset + stored.record.weight();
                Some(stored.record.position)
            }
            _ => {
                let newest = state.tail.records.back().map(|p| p.record.position);
                newest.or(state.tail.purged)
            }
        };
        state.synced = state.synced.min(state.last.map(|p| p.index));
        state.recount();
        Ok(())
    }

    fn enqueue(
        &self,
        write: LogWrite,
        synced: SyncCallback,
    ) -> Result<MutexGuard<'_, RocksLogState>, Fault> {
        let mut state = self.state.lock();
        state.alive()?;
        state.check(&write)?;
        self.apply(&mut state, &write)?;
        state.queue.push_back((write, synced));
        Ok(state)
    }

    fn apply(&self, state: &mut RocksLogState, write: &LogWrite) -> Result<(), Fault> {
        match write {
            LogWrite::Vote(_) => state.tail.apply(write),
            LogWrite::Append(records) => {
                if state.last.is_none()
                    && let Some(first) = records.first()
                {
                    state.first = first.position.index;
                }
                state.tail.apply(write);
                state.last = records.last().map(|r| r.position).or(state.last);
                let added: u64 = records.iter().map(LogRecord::weight).sum();
                state.tail_bytes = state.tail_bytes.saturating_add(added);
                state.shrink();
            }
            LogWrite::TruncateAfter(after) => self.truncate(state, *after)?,
            LogWrite::Purge(upto) => {
                state.generation += 1;
                state.tail.purge(*upto);
                state.first = state.first.max(upto.index.saturating_add(1));
                if state.last.is_none_or(|last| last.index <= upto.index) {
                    state.last = state.tail.purged;
                }
                state.recount();
            }
        }
        Ok(())
    }
}

impl LogStore for RocksLog {
    fn status(&self) -> Result<LogStatus, Fault> {
        let state = self.shared.state.lock();
        state.alive()?;
        Ok(state.status())
    }

    fn durable(&self) -> Witnessed {
        self.shared.high_water_mark.observed()
    }

    fn submit(&self, write: LogWrite, synced: SyncCallback) -> Result<(), Fault> {
        drop(self.shared.enqueue(write, synced)?);
        self.shared.work.notify_one();
        Ok(())
    }

    fn submit_in_place(&self, write: LogWrite, synced: SyncCallback) -> Result<(), Fault> {
        let is_small = matches!(&write, LogWrite::Append(records)
            if records.iter().map(LogRecord::weight).sum::<u64>() <= IN_PLACE_BYTES);
        let mut state = self.shared.enqueue(write, synced)?;
        if is_small && state.queue.len() == 1 && state.syncs.is_quick() {
            writer::write_group(&self.shared, &mut state);
        }
        if !state.queue.is_empty() {
            self.shared.work.notify_one();
        }
        Ok(())
    }

    fn read(&self, from: u64, to: u64, max_bytes: u64) -> Result<Vec<LogRecord>, Fault> {
        loop {
            let (start, on_disk_to, generation) = {
                let state = self.shared.state.lock();
                state.alive()?;
                let start = from.max(state.first);
                let tail_from = state
                    .tail
                    .records
                    .front()
                    .map(|placed| placed.record.position.index);
                let disk_to = tail_from
                    .or(state.last.map(|last| last.index.saturating_add(1)))
                    .unwrap_or(0);
                if start >= disk_to {
                    return Ok(state.tail.read(start, to, max_bytes));
                }
                (start, disk_to.min(to), state.generation)
            };
            let mut taken = match self.shared.scan(start, on_disk_to, max_bytes) {
                Ok(taken) => taken,
                Err(fault) => {
                    // A concurrent purge or truncation may have caused the error, so retry in that case.
                    if self.shared.state.lock().generation != generation {
                        continue;
                    }
                    return Err(fault);
                }
            };
            let state = self.shared.state.lock();
            if state.generation != generation {
                continue;
            }
            let next = start.saturating_add(taken.len() as u64);
            let bytes: u64 = taken.iter().map(LogRecord::weight).sum();
            if next >= on_disk_to && next < to && bytes < max_bytes {
                // Appends may have evicted entry `next` from memory during the scan.
                let oldest = state.tail.records.front();
                if oldest.is_some_and(|placed| placed.record.position.index > next) {
                    continue;
                }
                taken.extend(state.tail.read(next, to, max_bytes - bytes));
            }
            return Ok(taken);
        }
    }

    fn offset(&self, index: u64) -> Result<Option<u64>, Fault> {
        {
            let state = self.shared.state.lock();
            state.alive()?;
            if let Some(placed) = state.tail.get(index) {
                return Ok(Some(placed.offset));
            }
            let held = index >= state.first && state.last.is_some_and(|last| index <= last.index);
            if !held {
                return Ok(None);
            }
        }
        Ok(self.shared.stored(index)?.map(|stored| stored.offset))
    }
}

#[cfg(test)]
mod tests;
