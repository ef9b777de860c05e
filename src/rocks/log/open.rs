//! Opens the Raft log's database, loads its newest entries, and checks them for damage and data loss.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};
use rocksdb::{
    ColumnFamilyDescriptor, DB, DBCompressionType, DBRecoveryMode, IteratorMode, Options,
};

use super::torn_write::TornWrite;
use super::writer::{DiskState, LogEntryBoundary};
use super::{
    ENTRIES, META, PURGED, RocksLog, RocksLogState, SharedLog, TAIL_BYTES, VOTE, family, fault,
    writer,
};
use crate::options::{RocksResourceLimits, limit_info_log, size_files};
use punctual_base::fault::Fault;
use punctual_store::log::LogStatus;
use punctual_store::log::contents::{LogContents, RecordWithOffset};
use punctual_store::log::high_water_mark::{LogDataLoss, LogHighWaterMark};
use punctual_store::log::record::{
    PurgeWatermark, StoredEntry, decode_entry, decode_vote, decode_watermark,
};

/// Maximum number of recent entries verified at startup. Others are verified when they are read.
const CHECKED_MAX: usize = 4_096;
const WRITE_BUFFER_BYTES: usize = 16 * 1024 * 1024;

fn database_options(file_bytes: usize) -> Options {
    let mut options = Options::default();
    options.create_if_missing(true);
    options.create_missing_column_families(true);
    options.set_max_background_jobs(2);
    options.set_max_open_files(RocksLog::OPEN_FILES.into());
    options.set_bytes_per_sync(1 << 20);
    options.set_max_total_wal_size(4 * file_bytes.min(WRITE_BUFFER_BYTES) as u64);
    options.set_max_manifest_file_size(1 << 20);
    limit_info_log(&mut options);
    // Tolerate only a truncated or zeroed last record. RocksDB's default recovery mode silently drops everything after
    // the first damaged record.
    options.set_wal_recovery_mode(DBRecoveryMode::TolerateCorruptedTailRecords);
    options.set_track_and_verify_wals_in_manifest(true);
    options
}

fn entries_options(file_bytes: usize, memory_bytes: Option<usize>) -> Options {
    let mut options = Options::default();
    size_files(&mut options, file_bytes);
    // Recent entries are read from our own in-memory copy, so a larger write buffer would only use memory and slow down
    // restarts.
    options.set_write_buffer_size(file_bytes.min(WRITE_BUFFER_BYTES));
    options.set_max_write_buffer_number(3);
    if let Some(bytes) = memory_bytes {
        // The three write buffers and the recent entries get a quarter each. Older entries are read once, in order.
        options.set_write_buffer_size(file_bytes.min(WRITE_BUFFER_BYTES).min(bytes / 4));
        let mut tables = rocksdb::BlockBasedOptions::default();
        tables.disable_cache();
        options.set_block_based_table_factory(&tables);
    }
    options.set_compression_type(DBCompressionType::Lz4);
    // Entries are written once, rarely read, and purged as whole files, so delay compaction. But files in level 0
    // cannot be purged, so a small disk must compact sooner.
    let is_small = file_bytes < RocksResourceLimits::FILE_BYTES;
    options.set_level_zero_file_num_compaction_trigger(if is_small { 4 } else { 16 });
    options.set_level_zero_slowdown_writes_trigger(64);
    options.set_level_zero_stop_writes_trigger(128);
    options
}

fn meta_options() -> Options {
    let mut options = Options::default();
    options.set_write_buffer_size(1 << 20);
    options
}

/// Opens or creates the log's database, without loading it or starting threads.
pub(super) fn database(data_dir: &Path) -> Result<DB, Fault> {
    sized_database(data_dir, RocksResourceLimits::FILE_BYTES, None)
}

fn sized_database(
    data_dir: &Path,
    file_bytes: usize,
    memory_bytes: Option<usize>,
) -> Result<DB, Fault> {
    let made = fs::create_dir_all(data_dir);
    made.map_err(|e| Fault::storage(format!("create {}", data_dir.display()), e))?;
    let path = data_dir.join("log");
    let open = || {
        crate::record_types::check(&path)?;
        DB::open_cf_descriptors(
            &database_options(file_bytes),
            &path,
            families(file_bytes, memory_bytes),
        )
        .map_err(|e| fault("open", e))
    };
    let opened = open();
    let Some(tail) = torn_tail(&path, &opened)? else {
        return opened;
    };
    let removed = tail.remove();
    removed.map_err(|e| Fault::storage("log: remove the incomplete last record", e))?;
    open()
}

fn families(file_bytes: usize, memory_bytes: Option<usize>) -> [ColumnFamilyDescriptor; 2] {
    [
        ColumnFamilyDescriptor::new(ENTRIES, entries_options(file_bytes, memory_bytes)),
        ColumnFamilyDescriptor::new(META, meta_options()),
    ]
}

/// If opening failed because of corruption, looks for a partly written last record that would explain it.
fn torn_tail(path: &Path, opened: &Result<DB, Fault>) -> Result<Option<TornWrite>, Fault> {
    match opened {
        Err(Fault::Corrupt(_)) => {
            TornWrite::find(path).map_err(|e| Fault::storage("log: read the last record", e))
        }
        _ => Ok(None),
    }
}

pub(super) fn open(
    data_dir: &Path,
    file_bytes: usize,
    memory_bytes: Option<usize>,
) -> Result<RocksLog, Fault> {
    open_intact(data_dir, file_bytes, memory_bytes).map_err(|fault| match fault {
        // Treat any damage as data loss, because other nodes rely on what this log acknowledged.
        Fault::Corrupt(why) => LogDataLoss::new(why).into(),
        other => other,
    })
}

fn open_intact(
    data_dir: &Path,
    file_bytes: usize,
    memory_bytes: Option<usize>,
) -> Result<RocksLog, Fault> {
    let db = sized_database(data_dir, file_bytes, memory_bytes)?;
    let (mut state, disk) = load(&db)?;
    if let Some(bytes) = memory_bytes {
        state.tail_bytes_max = TAIL_BYTES.min(punctual_base::width::to_u64(bytes / 4));
    }
    let status = state.status();
    let witness = LogHighWaterMark::open(data_dir)?;
    witness.check(&status)?;
    witness.observe(status.vote, status.last.map(|p| p.index));
    let shared = Arc::new(SharedLog {
        db,
        state: Mutex::new(state),
        work: Condvar::new(),
        closing: Condvar::new(),
        high_water_mark: witness,
    });
    let threads = writer::start(&shared, disk)?;
    Ok(RocksLog { shared, threads })
}

pub(super) fn read_status(data_dir: &Path) -> Result<Option<LogStatus>, Fault> {
    let path = data_dir.join("log");
    if !path.is_dir() {
        return Ok(None);
    }
    let mut options = database_options(RocksResourceLimits::FILE_BYTES);
    options.create_if_missing(false);
    options.create_missing_column_families(false);
    let open = |options: &Options| {
        DB::open_cf_descriptors_read_only(
            options,
            &path,
            families(RocksResourceLimits::FILE_BYTES, None),
            false,
        )
        .map_err(|e| fault("open for reading", e))
    };
    let mut opened = open(&options);
    if torn_tail(&path, &opened)?.is_some() {
        // A read-only open must not repair the file. Stop at the torn record, which the next start will remove.
        options.set_wal_recovery_mode(DBRecoveryMode::PointInTime);
        opened = open(&options);
    }
    Ok(Some(load(&opened?)?.0.status()))
}

pub(super) fn meta(db: &DB, name: &[u8]) -> Result<Option<Bytes>, Fault> {
    let meta = family(db, META)?;
    let value = db.get_cf(&meta, name).map_err(|e| fault("read meta", e))?;
    Ok(value.map(Bytes::from))
}

/// Reads the newest entries, oldest first, and verifies their checksum chain.
fn newest(db: &DB) -> Result<Vec<StoredEntry>, Fault> {
    let entries = family(db, ENTRIES)?;
    let mut taken: Vec<StoredEntry> = Vec::new();
    let mut bytes = 0u64;
    for pair in db.iterator_cf(&entries, IteratorMode::End) {
        let (_, value) = pair.map_err(|e| fault("read the end", e))?;
        let stored = decode_entry(&Bytes::from(value.into_vec()))?;
        if let Some(after) = taken.last() {
            let index = after.record.position.index;
            if stored.record.position.index.saturating_add(1) != index
                || after.before != stored.chain
            {
                return Err(Fault::corrupt(format!(
                    "log: entry {index} does not follow the one before it"
                )));
            }
        }
        bytes = bytes.saturating_add(stored.record.weight());
        taken.push(stored);
        if bytes > TAIL_BYTES / 2 || taken.len() >= CHECKED_MAX {
            break;
        }
    }
    taken.reverse();
    Ok(taken)
}

fn first_on_disk(db: &DB) -> Result<Option<StoredEntry>, Fault> {
    let entries = family(db, ENTRIES)?;
    let first = db.iterator_cf(&entries, IteratorMode::Start).next();
    let first = first.transpose().map_err(|e| fault("read the start", e))?;
    first
        .map(|(_, value)| decode_entry(&Bytes::from(value.into_vec())))
        .transpose()
}

/// Checks that the first entry directly follows the last purged one, or is entry 0 if nothing was purged.
fn check_start(first: &StoredEntry, purged: Option<&PurgeWatermark>) -> Result<(), Fault> {
    let index = first.record.position.index;
    let (due, is_chained) = match purged {
        Some(mark) => (
            mark.position.index.saturating_add(1),
            first.before == mark.chain,
        ),
        None => (0, true),
    };
    match index == due && is_chained {
        true => Ok(()),
        false => Err(Fault::corrupt(format!(
            "the Raft log begins at entry {index}, so entry {due} is missing"
        ))),
    }
}

/// Loads the log's in-memory state and the writer's state from disk.
pub(super) fn load(db: &DB) -> Result<(RocksLogState, DiskState), Fault> {
    let vote = meta(db, VOTE)?.as_ref().map(decode_vote).transpose()?;
    let purged = meta(db, PURGED)?
        .as_ref()
        .map(decode_watermark)
        .transpose()?;
    let newest = newest(db)?;
    let first = first_on_disk(db)?;
    if let Some(first) = &first {
        check_start(first, purged.as_ref())?;
    }
    let end = end_of(newest.last(), purged.as_ref());
    let last = newest
        .last()
        .map(|s| s.record.position)
        .or(purged.map(|m| m.position));
    let first = match (&first, &purged) {
        (Some(first), _) => first.record.position.index,
        (None, Some(mark)) => mark.position.index.saturating_add(1),
        (None, None) => 0,
    };
    let tail = LogContents {
        vote,
        purged: purged.map(|m| m.position),
        records: newest
            .into_iter()
            .map(|s| RecordWithOffset {
                record: s.record,
                offset: s.offset,
            })
            .collect(),
        end_offset: end.offset,
    };
    let mut state = RocksLogState {
        tail,
        tail_bytes: 0,
        tail_bytes_max: TAIL_BYTES,
        first,
        last,
        synced: last.map(|p| p.index),
        purged_on_disk: purged.map(|m| m.position.index),
        queue: std::collections::VecDeque::new(),
        disk: None,
        syncs: punctual_base::pace::Pace::default(),
        generation: 0,
        failed: None,
        closing: false,
    };
    state.recount();
    let disk = DiskState {
        vote,
        mark: purged,
        last: last.map(|p| p.index),
        end,
    };
    Ok((state, disk))
}

fn end_of(last: Option<&StoredEntry>, purged: Option<&PurgeWatermark>) -> LogEntryBoundary {
    match (last, purged) {
        (Some(last), _) => LogEntryBoundary {
            chain: last.chain,
            offset: last.offset.saturating_add(last.record.weight()),
        },
        (None, Some(mark)) => LogEntryBoundary {
            chain: mark.chain,
            offset: mark.offset,
        },
        (None, None) => LogEntryBoundary::default(),
    }
}
