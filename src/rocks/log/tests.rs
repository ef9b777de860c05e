//! Tests the RocksDB log: write order, restarts, corruption and data loss.

use std::path::Path;
use std::sync::mpsc;

use super::*;
use punctual_store::log::mem::{InstantSyncDevice, MemDisk, MemLog};
use punctual_store::log::{LogBody, LogVote, Position};

fn io(error: std::io::Error) -> Fault {
    Fault::storage("test", error)
}

fn record(term: u64, index: u64, size: usize) -> LogRecord {
    LogRecord {
        position: Position {
            term,
            leader: 1,
            index,
        },
        body: LogBody::Batch(Bytes::from(vec![index as u8; size])),
    }
}

fn records(term: u64, range: std::ops::Range<u64>) -> LogWrite {
    LogWrite::Append(range.map(|index| record(term, index, 100)).collect())
}

fn write(log: &dyn LogStore, write: LogWrite) -> Result<(), Fault> {
    let (tx, rx) = mpsc::channel();
    let synced = Box::new(move |outcome| {
        let _test_gone = tx.send(outcome);
    });
    log.submit(write, synced)?;
    rx.recv().map_err(|_| Fault::invariant("no callback"))?
}

fn indexes(log: &dyn LogStore) -> Result<Vec<(u64, u64)>, Fault> {
    let all = log.read(0, u64::MAX, u64::MAX)?;
    Ok(all
        .iter()
        .map(|r| (r.position.term, r.position.index))
        .collect())
}

#[test]
fn log_is_the_same_after_a_restart() -> Result<(), Fault> {
    let dir = tempfile::tempdir().map_err(io)?;
    let vote = LogVote {
        term: 3,
        leader: 2,
        committed: false,
    };
    let before = {
        let log = RocksLog::open(dir.path())?;
        assert_eq!(log.status()?, LogStatus::default());
        write(&log, records(1, 0..50))?;
        write(&log, LogWrite::TruncateAfter(Some(29)))?;
        write(&log, records(2, 30..40))?;
        write(&log, LogWrite::Purge(record(1, 9, 0).position))?;
        write(&log, LogWrite::Vote(vote))?;
        let offset = log.offset(35)?;
        (log.status()?, indexes(&log)?, offset)
    };
    let log = RocksLog::open(dir.path())?;
    assert_eq!((log.status()?, indexes(&log)?, log.offset(35)?), before);
    assert_eq!(log.status()?.vote, Some(vote));
    assert_eq!(indexes(&log)?.first(), Some(&(1, 10)));
    assert_eq!(indexes(&log)?.last(), Some(&(2, 39)));
    write(&log, records(2, 40..41))?;
    assert!(write(&log, records(2, 43..44)).is_err(), "a hole");
    Ok(())
}

#[test]
fn purge_beyond_the_end_starts_anew_there() -> Result<(), Fault> {
    let dir = tempfile::tempdir().map_err(io)?;
    {
        let log = RocksLog::open(dir.path())?;
        write(&log, records(1, 0..5))?;
        write(&log, LogWrite::Purge(record(4, 100, 0).position))?;
        assert_eq!(log.status()?.last, Some(record(4, 100, 0).position));
        write(&log, records(4, 101..104))?;
    }
    let log = RocksLog::open(dir.path())?;
    assert_eq!(indexes(&log)?, vec![(4, 101), (4, 102), (4, 103)]);
    write(&log, LogWrite::TruncateAfter(Some(100)))?;
    assert_eq!(log.status()?.last, Some(record(4, 100, 0).position));
    write(&log, records(5, 101..102))?;
    drop(log);
    let log = RocksLog::open(dir.path())?;
    assert_eq!(indexes(&log)?, vec![(5, 101)]);
    Ok(())
}

#[test]
fn a_compaction_backlog_is_reported() -> Result<(), Fault> {
    let dir = tempfile::tempdir().map_err(io)?;
    let log = RocksLog::open(dir.path())?;
    let db = &log.shared.db;
    let entries = family(db, ENTRIES)?;
    db.set_options_cf(&entries, &[("disable_auto_compactions", "true")])
        .unwrap();
    for index in 0..33 {
        assert_eq!(log.compaction_backlog(), 0);
        write(&log, records(1, index..index + 1))?;
        db.flush_cf(&entries).unwrap();
    }
    assert_eq!(log.compaction_backlog(), 1);
    Ok(())
}

/// The disk and memory implementations produce the same log from the same random writes, even across restarts.
#[test]
fn disk_and_memory_agree_on_random_histories() -> Result<(), Fault> {
    use rand::{RngExt, SeedableRng};
    let mut rng = rand::rngs::SmallRng::seed_from_u64(11);
    let dir = tempfile::tempdir().map_err(io)?;
    let mem = MemLog::open(&MemDisk::new(), Arc::new(InstantSyncDevice));
    let mut log = RocksLog::open(dir.path())?;
    let mut term = 1;
    for step in 0..400u64 {
        let status = mem.status()?;
        let next = status.last.map_or(0, |p| p.index + 1);
        let first = status.purged.map_or(0, |p| p.index + 1);
        let op = match rng.random_range(0..10) {
            0 if next > first => {
                term += 1;
                LogWrite::TruncateAfter(rng.random_range(first..next).checked_sub(1))
            }
            1 if next > first => {
                let upto = rng.random_range(first..next.min(first + 20));
                let held = mem.read(upto, upto + 1, 1)?;
                let Some(entry) = held.first() else { continue };
                LogWrite::Purge(entry.position)
            }
            2 => LogWrite::Vote(LogVote {
                term: step,
                leader: 1,
                committed: rng.random(),
            }),
            _ => records(term, next..next + rng.random_range(1..9u64)),
        };
        write(&mem, op.clone())?;
        write(&log, op)?;
        if rng.random_range(0..40) == 0 {
            drop(log);
            log = RocksLog::open(dir.path())?;
        }
        assert_eq!(log.status()?, mem.status()?, "step {step}");
    }
    assert_eq!(
        log.read(0, u64::MAX, u64::MAX)?,
        mem.read(0, u64::MAX, u64::MAX)?
    );
    Ok(())
}

#[test]
fn entries_beyond_memory_are_read_from_disk_within_bounds() -> Result<(), Fault> {
    let dir = tempfile::tempdir().map_err(io)?;
    let log = RocksLog::open(dir.path())?;
    let size = 256 * 1024;
    for start in (0..120u64).step_by(4) {
        let batch = (start..start + 4).map(|i| record(1, i, size)).collect();
        write(&log, LogWrite::Append(batch))?;
    }
    assert!(log.shared.state.lock().tail_bytes <= TAIL_BYTES + 2 * 1024 * 1024);
    let bound = 4 * 1024 * 1024;
    let mut at = 0;
    while at < 120 {
        let taken = log.read(at, 120, bound)?;
        let bytes: u64 = taken.iter().map(LogRecord::weight).sum();
        assert!(!taken.is_empty() && bytes <= bound);
        assert_eq!(taken.first().map(|r| r.position.index), Some(at));
        at += taken.len() as u64;
    }
    assert_eq!(log.read(10, 12, u64::MAX)?.len(), 2);
    // Truncate back to an entry that is no longer in memory.
    write(&log, LogWrite::TruncateAfter(Some(5)))?;
    write(&log, records(2, 6..8))?;
    assert_eq!(indexes(&log)?.last(), Some(&(2, 7)));
    Ok(())
}

fn newest_wal(dir: &Path) -> Result<std::path::PathBuf, Fault> {
    let mut logs: Vec<_> = std::fs::read_dir(dir.join("log"))
        .map_err(io)?
        .filter_map(|entry| entry.ok().map(|e| e.path()))
        .filter(|path| path.extension().is_some_and(|e| e == "log"))
        .collect();
    logs.sort();
    logs.pop().ok_or_else(|| Fault::invariant("no WAL"))
}

/// Copies an open log's files, which gives the state that a killed process would leave.
fn killed(log: &RocksLog, from: &Path) -> Result<tempfile::TempDir, Fault> {
    log.shared.high_water_mark.raise()?;
    let copy = tempfile::tempdir().map_err(io)?;
    std::fs::create_dir(copy.path().join("log")).map_err(io)?;
    std::fs::copy(from.join("witness"), copy.path().join("witness")).map_err(io)?;
    for entry in std::fs::read_dir(from.join("log")).map_err(io)? {
        let entry = entry.map_err(io)?;
        if entry.file_name() != "LOCK" {
            let to = copy.path().join("log").join(entry.file_name());
            std::fs::copy(entry.path(), to).map_err(io)?;
        }
    }
    Ok(copy)
}

#[test]
fn flipped_bit_in_the_write_ahead_log_never_passes_for_a_shorter_log() -> Result<(), Fault> {
    let dir = tempfile::tempdir().map_err(io)?;
    let log = RocksLog::open(dir.path())?;
    for index in 0..200 {
        write(&log, records(1, index..index + 1))?;
    }
    let intact = killed(&log, dir.path())?;
    assert_eq!(indexes(&RocksLog::open(intact.path())?)?.len(), 200);
    for part in 1..8 {
        let copy = killed(&log, dir.path())?;
        let wal = newest_wal(copy.path())?;
        let mut bytes = std::fs::read(&wal).map_err(io)?;
        let at = bytes.len() * part / 8;
        bytes[at] ^= 16;
        std::fs::write(&wal, bytes).map_err(io)?;
        assert!(RocksLog::open(copy.path()).is_err(), "part {part}");
    }
    Ok(())
}

#[test]
fn torn_last_record_is_removed_unless_it_was_known_to_be_durable() -> Result<(), Fault> {
    // Test a record that fits in one block of the write-ahead log, and one that spans four.
    for size in [1_000, 100_000] {
        let dir = tempfile::tempdir().map_err(io)?;
        let log = RocksLog::open(dir.path())?;
        write(&log, records(1, 0..9))?;
        let before = killed(&log, dir.path())?;
        let start = std::fs::read(newest_wal(before.path())?).map_err(io)?.len();
        write(&log, LogWrite::Append(vec![record(1, 9, size)]))?;
        let tears = [(size / 2..size, 0), (0..512, 0), (600..700, 0xAB)];
        for (range, byte) in tears {
            let copy = killed(&log, dir.path())?;
            let wal = newest_wal(copy.path())?;
            let mut bytes = std::fs::read(&wal).map_err(io)?;
            bytes[start..][range.clone()].fill(byte);
            std::fs::write(&wal, &bytes).map_err(io)?;
            let witness = |dir: &Path| dir.join("witness");
            let unsynced = killed(&log, copy.path())?;
            assert!(RocksLog::open(copy.path()).is_err(), "witnessed: {range:?}");

            std::fs::copy(witness(before.path()), witness(unsynced.path())).map_err(io)?;
            let last = read_status(unsynced.path())?.and_then(|status| status.last);
            assert_eq!(last.map(|p| p.index), Some(8), "{range:?}");
            let reopened = RocksLog::open(unsynced.path())?;
            assert_eq!(indexes(&reopened)?.len(), 9, "{range:?}");
            write(&reopened, records(2, 9..11))?;
            drop(reopened);
            assert_eq!(indexes(&RocksLog::open(unsynced.path())?)?.len(), 11);
        }
    }
    Ok(())
}

#[test]
fn damage_before_the_last_record_is_rejected_even_without_a_high_water_mark() -> Result<(), Fault> {
    let dir = tempfile::tempdir().map_err(io)?;
    let log = RocksLog::open(dir.path())?;
    for index in 0..3 {
        write(&log, LogWrite::Append(vec![record(1, index, 1_000)]))?;
    }
    let copy = killed(&log, dir.path())?;
    std::fs::remove_file(copy.path().join("witness")).map_err(io)?;
    let wal = newest_wal(copy.path())?;
    let mut bytes = std::fs::read(&wal).map_err(io)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    std::fs::write(&wal, &bytes).map_err(io)?;
    assert!(RocksLog::open(copy.path()).is_err());
    assert_eq!(std::fs::read(&wal).map_err(io)?, bytes);
    Ok(())
}

#[test]
fn a_lost_log_is_rejected_and_can_be_accepted_once() -> Result<(), Fault> {
    let dir = tempfile::tempdir().map_err(io)?;
    {
        let log = RocksLog::open(dir.path())?;
        write(&log, records(1, 0..9))?;
    }
    std::fs::remove_dir_all(dir.path().join("log")).map_err(io)?;
    let refused = RocksLog::open(dir.path()).err();
    assert!(refused.is_some_and(|f| f.to_string().contains("--accept-data-loss")));
    RocksLog::accept_loss(dir.path(), None)?;
    drop(RocksLog::open(dir.path())?);
    Ok(())
}

#[test]
fn grouped_writers_share_syncs() -> Result<(), Fault> {
    let dir = tempfile::tempdir().map_err(io)?;
    let log = RocksLog::open(dir.path())?;
    let (tx, rx) = mpsc::channel();
    for index in 0..500 {
        let tx = tx.clone();
        let synced = Box::new(move |outcome: Result<(), Fault>| {
            let _test_gone = tx.send(outcome.is_ok());
        });
        log.submit(records(1, index..index + 1), synced)?;
    }
    drop(tx);
    assert!(rx.iter().all(|ok| ok));
    assert_eq!(indexes(&log)?.len(), 500);
    Ok(())
}

/// Flushes and compacts all entries into table files that a purge can delete.
fn compact(log: &RocksLog) -> Result<(), Fault> {
    let db = &log.shared.db;
    let entries = family(db, ENTRIES)?;
    db.flush_cf(&entries).map_err(|e| fault("flush", e))?;
    db.compact_range_cf(&entries, None::<&[u8]>, None::<&[u8]>);
    Ok(())
}

#[test]
fn files_stay_until_the_purge_that_empties_them_is_synced() -> Result<(), Fault> {
    let dir = tempfile::tempdir().map_err(io)?;
    let log = RocksLog::open(dir.path())?;
    write(&log, records(1, 0..50))?;
    compact(&log)?;
    write(&log, records(1, 50..60))?;
    // Block the writer in a callback, like a slow sync, so that the purge stays queued.
    let (reached, standing) = mpsc::channel();
    let (go_on, wait) = mpsc::channel::<()>();
    let stand = Box::new(move |_| {
        let _test_gone = reached.send(());
        let _test_gone = wait.recv();
    });
    log.submit(records(1, 60..61), stand)?;
    standing.recv().expect("the writer");
    let purged = record(1, 49, 0).position;
    let (tx, synced) = mpsc::channel();
    let done = Box::new(move |_| {
        let _test_gone = tx.send(());
    });
    log.submit(LogWrite::Purge(purged), done)?;
    assert_eq!(log.status()?.purged, Some(purged));
    writer::drop_purged(&log.shared, None);
    let copy = killed(&log, dir.path())?;
    assert_eq!(indexes(&RocksLog::open(copy.path())?)?.len(), 61);

    go_on.send(()).expect("the writer");
    synced.recv().expect("a sync");
    write(&log, records(1, 61..62))?;
    writer::drop_purged(&log.shared, None);
    let copy = killed(&log, dir.path())?;
    assert_eq!(
        indexes(&RocksLog::open(copy.path())?)?.first(),
        Some(&(1, 50))
    );
    Ok(())
}

/// Builds a log whose first files were deleted without recording the purge.
fn without_its_start(upto: u64) -> Result<tempfile::TempDir, Fault> {
    let dir = tempfile::tempdir().map_err(io)?;
    let log = RocksLog::open(dir.path())?;
    write(&log, records(3, 0..upto))?;
    compact(&log)?;
    write(&log, records(3, upto..40))?;
    writer::drop_files(&log.shared, Some(upto - 1));
    drop(log);
    Ok(dir)
}

#[test]
fn log_without_its_start_goes_on_from_the_state() -> Result<(), Fault> {
    // The state may end where the log now begins, inside it, or at its end.
    for (applied, kept) in [(19, 20), (30, 9), (39, 0)] {
        let dir = without_its_start(20)?;
        let refused = RocksLog::open(dir.path()).err();
        let refused = refused.expect("a hole").to_string();
        assert!(refused.contains("--accept-data-loss"), "{refused}");
        let state = record(3, applied, 0).position;
        RocksLog::accept_loss(dir.path(), Some(state))?;
        let log = RocksLog::open(dir.path())?;
        assert_eq!(log.status()?.purged, Some(state));
        assert_eq!(indexes(&log)?.len(), kept, "after {applied}");
        write(&log, records(4, 40..41))?;
        drop(log);
        assert_eq!(indexes(&RocksLog::open(dir.path())?)?.len(), kept + 1);
    }
    Ok(())
}

#[test]
fn log_that_does_not_reach_the_state_begins_anew_after_it() -> Result<(), Fault> {
    let dir = without_its_start(20)?;
    // Entries 11 to 19 are in neither the state nor the log, so the later entries cannot be applied.
    let state = record(3, 10, 0).position;
    RocksLog::accept_loss(dir.path(), Some(state))?;
    let log = RocksLog::open(dir.path())?;
    let status = log.status()?;
    assert_eq!((status.last, indexes(&log)?.len()), (Some(state), 0));
    // The next election must not repeat a term.
    assert!(status.vote.is_some_and(|vote| vote.term >= 3));
    write(&log, records(4, 11..12))
}

#[test]
fn log_that_does_not_open_is_set_aside() -> Result<(), Fault> {
    let dir = without_its_start(20)?;
    let manifest = |entry: std::fs::DirEntry| {
        let is_one = entry.file_name().to_string_lossy().starts_with("MANIFEST");
        is_one.then(|| entry.path())
    };
    let mut files = std::fs::read_dir(dir.path().join("log")).map_err(io)?;
    let path = files.find_map(|e| e.ok().and_then(manifest));
    std::fs::write(path.expect("a manifest"), b"damaged").map_err(io)?;
    let refused = RocksLog::open(dir.path()).err();
    assert!(matches!(refused, Some(Fault::Lost(_))), "{refused:?}");
    let state = record(3, 39, 0).position;
    RocksLog::accept_loss(dir.path(), Some(state))?;
    assert!(dir.path().join("log-damaged-1").is_dir());
    assert_eq!(RocksLog::open(dir.path())?.status()?.last, Some(state));
    Ok(())
}

#[test]
fn only_small_appends_to_a_quick_disk_are_synced_by_their_caller() -> Result<(), Fault> {
    for (size, last_sync_ms, is_in_place) in
        [(100, 0, true), (100_000, 0, false), (100, 100, false)]
    {
        let dir = tempfile::tempdir().map_err(io)?;
        let log = RocksLog::open(dir.path())?;
        let last_sync = std::time::Duration::from_millis(last_sync_ms);
        log.shared.state.lock().syncs.note(last_sync);
        let (tx, rx) = mpsc::channel();
        let synced = Box::new(move |_| tx.send(std::thread::current().id()).unwrap());
        log.submit_in_place(LogWrite::Append(vec![record(1, 0, size)]), synced)?;
        assert_eq!(rx.recv() == Ok(std::thread::current().id()), is_in_place);
        assert_eq!(log.durable().last, Some(0));
    }
    Ok(())
}

#[test]
fn writes_in_place_and_by_the_thread_are_one_stream() -> Result<(), Fault> {
    let dir = tempfile::tempdir().map_err(io)?;
    let log = RocksLog::open(dir.path())?;
    let (tx, rx) = mpsc::channel();
    for index in 0..300 {
        let tx = tx.clone();
        let synced = Box::new(move |_| tx.send(index).unwrap());
        match index % 7 {
            0 => log.submit(records(1, index..index + 1), synced)?,
            _ => log.submit_in_place(records(1, index..index + 1), synced)?,
        }
        if index % 3 == 2 {
            assert!(rx.iter().take(3).eq(index - 2..=index));
        }
    }
    drop(log);
    assert_eq!(indexes(&RocksLog::open(dir.path())?)?.len(), 300);
    Ok(())
}

/// A read that starts on disk continues in memory, where each append evicts the oldest entries.
#[test]
fn a_read_has_no_gap_when_entries_leave_memory_during_it() -> Result<(), Fault> {
    const IN_MEMORY: u64 = 64;
    let dir = tempfile::tempdir().map_err(io)?;
    let log = RocksLog::open(dir.path())?;
    let size = (TAIL_BYTES / IN_MEMORY) as usize;
    let append = |index| write(&log, LogWrite::Append(vec![record(1, index, size)]));
    (0..2 * IN_MEMORY).try_for_each(append)?;
    std::thread::scope(|scope| {
        let writer = scope.spawn(|| (2 * IN_MEMORY..3 * IN_MEMORY).try_for_each(append));
        while !writer.is_finished() {
            for (expected, (_, index)) in (0..).zip(indexes(&log)?) {
                assert_eq!(index, expected);
            }
        }
        writer.join().expect("the writer does not panic")
    })
}
