//! Runs the log's two threads. One writes and syncs entries in groups. The other saves the log's last durable position
//! (its high-water mark) and deletes purged files.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::MutexGuard;
use rocksdb::{WriteBatch, WriteOptions};

use super::{ENTRIES, META, PURGED, SharedLog, VOTE, family, fault, key};
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_store::log::record::{PurgeWatermark, encode_entry, encode_vote, encode_watermark};
use punctual_store::log::{LogRecord, LogVote, LogWrite, Position, SyncCallback};

/// Limit on the bytes of entries that are written and synced together.
const GROUP_BYTES_MAX: u64 = 8 * 1024 * 1024;
/// How often the log's last durable position is saved to a separate file, which is used to detect data loss.
const HIGH_WATER_MARK_EVERY: Duration = Duration::from_secs(1);
/// A truncation of more entries than this uses one range delete instead of individual deletes.
const POINT_DELETES_MAX: u64 = 1_024;

/// The chained checksum and byte offset at the end of a log entry.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogEntryBoundary {
    pub(super) chain: u64,
    pub(super) offset: u64,
}

/// The state of the log on disk, on which the next write builds.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskState {
    pub(super) vote: Option<LogVote>,
    /// The position, checksum and offset of the last purged entry.
    pub(super) mark: Option<PurgeWatermark>,
    /// Index of the last entry or, if the log is empty, of the last purged entry.
    pub(super) last: Option<u64>,
    /// The checksum and offset from which the next entry continues.
    pub(super) end: LogEntryBoundary,
}

type QueuedWrite = (LogWrite, SyncCallback);

pub(super) fn start(
    shared: &Arc<SharedLog>,
    disk: DiskState,
) -> Result<Vec<JoinHandle<()>>, Fault> {
    let thread = |name: &str, body: Box<dyn FnOnce() + Send>| {
        std::thread::Builder::new()
            .name(name.to_owned())
            .spawn(body)
            .map_err(|e| Fault::storage(format!("start thread {name}"), e))
    };
    shared.state.lock().disk = Some(disk);
    let writing = Arc::clone(shared);
    let watching = Arc::clone(shared);
    Ok(vec![
        thread("log-writer", Box::new(move || writer_loop(&writing)))?,
        thread("log-witness", Box::new(move || maintenance_loop(&watching)))?,
    ])
}

/// The writer thread's main loop, which runs until the log is closed.
fn writer_loop(shared: &SharedLog) {
    let mut state = shared.state.lock();
    while !(state.closing && state.queue.is_empty()) {
        match state.queue.is_empty() || state.disk.is_none() {
            true => shared.work.wait(&mut state),
            false => write_group(shared, &mut state),
        }
    }
}

/// Writes and syncs a group of queued writes, then runs their callbacks. Does nothing if another thread is writing.
#[allow(clippy::disallowed_methods, reason = "a real disk takes real time")]
pub(super) fn write_group(shared: &SharedLog, state: &mut MutexGuard<'_, super::RocksLogState>) {
    let Some(mut disk) = state.disk.take() else {
        return;
    };
    let (writes, mut callbacks): (Vec<_>, Vec<_>) =
        take_group(&mut state.queue).into_iter().unzip();
    let began = std::time::Instant::now();
    let outcome = MutexGuard::unlocked(state, || write_and_sync(shared, &writes, disk));
    let outcome = outcome.map(|after| disk = after);
    state.syncs.note(began.elapsed());
    match &outcome {
        Ok(()) => mark_synced(state, &disk),
        Err(fault) => {
            state.failed = Some(fault.clone());
            callbacks.extend(state.queue.drain(..).map(|(_, synced)| synced));
        }
    }
    MutexGuard::unlocked(state, || {
        for callback in callbacks {
            callback(outcome.clone());
        }
    });
    state.disk = Some(disk);
}

/// Records a completed sync, and evicts old synced entries from memory.
fn mark_synced(state: &mut super::RocksLogState, disk: &DiskState) {
    state.purged_on_disk = disk.mark.map(|mark| mark.position.index);
    // While a truncation is queued, the disk and memory may hold different entries at the same index.
    let truncating = state
        .queue
        .iter()
        .any(|(write, _)| matches!(write, LogWrite::TruncateAfter(_)));
    if !truncating {
        state.synced = disk.last;
        state.shrink();
    }
}

fn take_group(queue: &mut std::collections::VecDeque<QueuedWrite>) -> Vec<QueuedWrite> {
    let mut group = Vec::new();
    let mut bytes = 0u64;
    while let Some(next) = queue.pop_front() {
        if let LogWrite::Append(records) = &next.0 {
            bytes = bytes.saturating_add(records.iter().map(LogRecord::weight).sum());
        }
        group.push(next);
        if bytes >= GROUP_BYTES_MAX {
            break;
        }
    }
    group
}

/// Writes a group in one batch, syncs once, and updates the high-water mark.
fn write_and_sync(
    shared: &SharedLog,
    writes: &[LogWrite],
    disk: DiskState,
) -> Result<DiskState, Fault> {
    for write in writes {
        // Lower the high-water mark first, so that it never covers entries that a truncation has removed.
        if let LogWrite::TruncateAfter(after) = write {
            shared.high_water_mark.lower(*after)?;
        }
    }
    let mut group = WriteGroup {
        shared,
        batch: WriteBatch::default(),
        disk,
        written: Vec::new(),
    };
    for write in writes {
        group.add(write)?;
    }
    let WriteGroup { batch, disk, .. } = group;
    let mut options = WriteOptions::default();
    options.set_sync(false);
    shared
        .db
        .write_opt(batch, &options)
        .map_err(|e| fault("write", e))?;
    shared.db.flush_wal(true).map_err(|e| fault("sync", e))?;
    if planted("needless_log_work")
        && let Some(last) = disk.last
    {
        shared.db.flush_wal(true).map_err(|e| fault("sync", e))?;
        shared.scan(last, last.saturating_add(1), u64::MAX)?;
    }
    shared.high_water_mark.observe(disk.vote, disk.last);
    Ok(disk)
}

struct WriteGroup<'a> {
    shared: &'a SharedLog,
    batch: WriteBatch,
    /// The state of the log on disk once `batch` is written.
    disk: DiskState,
    /// The index, checksum and end offset of each entry in `batch`. These entries are not in the database yet.
    written: Vec<(u64, LogEntryBoundary)>,
}

impl WriteGroup<'_> {
    fn add(&mut self, write: &LogWrite) -> Result<(), Fault> {
        match write {
            LogWrite::Vote(vote) => {
                let meta = family(&self.shared.db, META)?;
                self.batch.put_cf(&meta, VOTE, encode_vote(vote));
                self.disk.vote = Some(*vote);
                Ok(())
            }
            LogWrite::Append(records) => self.append(records),
            LogWrite::TruncateAfter(after) => self.truncate(*after),
            LogWrite::Purge(upto) => self.purge(upto),
        }
    }

    fn append(&mut self, records: &[LogRecord]) -> Result<(), Fault> {
        let entries = family(&self.shared.db, ENTRIES)?;
        for record in records {
            let LogEntryBoundary { chain, offset } = self.disk.end;
            let (bytes, chain) = encode_entry(record, offset, chain);
            let index = record.position.index;
            self.batch.put_cf(&entries, key(index), bytes);
            self.disk.end = LogEntryBoundary {
                chain,
                offset: offset.saturating_add(record.weight()),
            };
            self.disk.last = Some(index);
            self.written.push((index, self.disk.end));
        }
        Ok(())
    }

    /// Returns the checksum and end offset of entry `index`, from this batch or the database.
    fn end_of(&self, index: u64) -> Result<Option<LogEntryBoundary>, Fault> {
        if let Some((_, end)) = self.written.iter().rev().find(|(at, _)| *at == index) {
            return Ok(Some(*end));
        }
        let stored = self.shared.stored(index)?;
        Ok(stored.map(|stored| LogEntryBoundary {
            chain: stored.chain,
            offset: stored.offset.saturating_add(stored.record.weight()),
        }))
    }

    fn truncate(&mut self, after: Option<u64>) -> Result<(), Fault> {
        let purged = self.disk.mark.map(|mark| mark.position.index);
        let after = after.max(purged);
        let from = after.map_or(0, |after| after.saturating_add(1));
        let Some(last) = self.disk.last.filter(|last| *last >= from) else {
            return Ok(());
        };
        let entries = family(&self.shared.db, ENTRIES)?;
        if last - from < POINT_DELETES_MAX {
            for index in from..=last {
                self.batch.delete_cf(&entries, key(index));
            }
        } else {
            let end = key(last.saturating_add(1));
            self.batch.delete_range_cf(&entries, key(from), end);
        }
        let marked = self.disk.mark.map(|mark| LogEntryBoundary {
            chain: mark.chain,
            offset: mark.offset,
        });
        self.disk.end = match after {
            None => LogEntryBoundary::default(),
            Some(after) if Some(after) == purged => marked.unwrap_or_default(),
            Some(after) => self.end_of(after)?.ok_or_else(|| {
                Fault::corrupt(format!("entry {after} of the Raft log is missing"))
            })?,
        };
        self.disk.last = after;
        self.written.retain(|(at, _)| *at < from);
        Ok(())
    }

    fn purge(&mut self, upto: &Position) -> Result<(), Fault> {
        let index = upto.index;
        if self.disk.mark.is_some_and(|m| m.position.index >= index) {
            return Ok(());
        }
        let held = self.disk.last.is_some_and(|last| last >= index);
        let end = if held { self.end_of(index)? } else { None };
        // A purge beyond the last entry (after installing a snapshot) starts a new checksum chain.
        let end = end.unwrap_or(LogEntryBoundary {
            chain: index,
            offset: self.disk.end.offset,
        });
        let mark = PurgeWatermark {
            position: *upto,
            chain: end.chain,
            offset: end.offset,
        };
        let meta = family(&self.shared.db, META)?;
        let entries = family(&self.shared.db, ENTRIES)?;
        self.batch.put_cf(&meta, PURGED, encode_watermark(&mark));
        let past = key(index.saturating_add(1));
        self.batch.delete_range_cf(&entries, key(0), past);
        self.disk.mark = Some(mark);
        if !held {
            self.disk.end = end;
            self.disk.last = Some(index);
        }
        Ok(())
    }
}

/// Once a second, saves the log's high-water mark and deletes files that contain only purged entries.
fn maintenance_loop(shared: &SharedLog) {
    let mut dropped = None;
    loop {
        let closing = {
            let mut state = shared.state.lock();
            if !state.closing && state.failed.is_none() {
                shared.closing.wait_for(&mut state, HIGH_WATER_MARK_EVERY);
            }
            state.closing || state.failed.is_some()
        };
        if closing {
            // A write may still be in progress, so this saved position may lag. The next start brings it up to date.
            let _closing = shared.high_water_mark.raise();
            return;
        }
        if let Err(fault) = shared.high_water_mark.raise() {
            shared.state.lock().failed = Some(fault);
            return;
        }
        dropped = drop_purged(shared, dropped);
    }
}

/// Deletes the files of entries purged after index `dropped`, once the purge is synced. Returns the new index.
pub(super) fn drop_purged(shared: &SharedLog, dropped: Option<u64>) -> Option<u64> {
    let upto = {
        let state = shared.state.lock();
        punctual_store::log::deletable(state.tail.purged, state.purged_on_disk)
    };
    if upto > dropped {
        drop_files(shared, upto);
    }
    upto
}

/// Deletes table files that hold only entries up to `upto`. Those entries are already deleted, so this only frees
/// space.
pub(super) fn drop_files(shared: &SharedLog, upto: Option<u64>) {
    let (Some(upto), Ok(entries)) = (upto, family(&shared.db, ENTRIES)) else {
        return;
    };
    let done = shared
        .db
        .delete_file_in_range_cf(&entries, key(0), key(upto));
    if let Err(error) = done {
        tracing::warn!(%error, "cannot delete the files of purged log entries yet");
    }
}
