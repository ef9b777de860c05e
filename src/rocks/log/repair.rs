//! Repairs a log that has lost data, so that a single node can continue from its state (`--accept-data-loss`). Runs
//! before the log is opened.
//!
//! Invariants:
//! 1. Only entries that follow the state without a gap are kept.
//! 2. A log that cannot be opened is moved aside, never deleted.
//! 3. The repair is idempotent.

use std::fs;
use std::path::Path;

use bytes::Bytes;
use rocksdb::{DB, Direction, IteratorMode, WriteBatch, WriteOptions};

use super::writer::LogEntryBoundary;
use super::{ENTRIES, META, PURGED, VOTE, family, fault, key, open};
use punctual_base::fault::Fault;
use punctual_store::log::high_water_mark::LogHighWaterMark;
use punctual_store::log::record::{
    PurgeWatermark, StoredEntry, decode_entry, decode_vote, encode_vote, encode_watermark,
};
use punctual_store::log::{LogVote, Position};

pub(super) fn accept_loss(data_dir: &Path, applied: Option<Position>) -> Result<(), Fault> {
    let db = match open::database(data_dir) {
        Err(Fault::Corrupt(why)) => {
            set_aside(data_dir, &why)?;
            open::database(data_dir)?
        }
        opened => opened?,
    };
    let rest = following(&db, applied)?;
    let vote = last_vote(data_dir, &db, applied);
    restart(&db, applied, &rest, vote)?;
    let (state, _) = open::load(&db)?;
    LogHighWaterMark::reset(data_dir, &state.status())?;
    tracing::warn!(
        state_ends_at = applied.map(|p| p.index),
        log_ends_at = state.last.map(|p| p.index),
        "--accept-data-loss: starting with the part of the Raft log that remains; any later writes are lost"
    );
    Ok(())
}

pub(super) fn begin_after(data_dir: &Path, last: Position) -> Result<(), Fault> {
    let db = open::database(data_dir)?;
    let vote = last_vote(data_dir, &db, Some(last));
    restart(&db, Some(last), &UsableEntries::default(), vote)?;
    let (state, _) = open::load(&db)?;
    LogHighWaterMark::reset(data_dir, &state.status())
}

/// Renames an unreadable log to `log-damaged-N`, so that it can be inspected later.
fn set_aside(data_dir: &Path, why: &str) -> Result<(), Fault> {
    let free = |n: &u32| !data_dir.join(format!("log-damaged-{n}")).exists();
    let number = (1..=u32::MAX).find(free).unwrap_or(u32::MAX);
    let to = data_dir.join(format!("log-damaged-{number}"));
    fs::rename(data_dir.join("log"), &to)
        .map_err(|e| Fault::storage(format!("rename the log to {}", to.display()), e))?;
    tracing::warn!(why, path = %to.display(), "the Raft log cannot be opened and was moved aside; delete it when it is no longer needed");
    Ok(())
}

/// The part of the log that directly follows the state's last entry.
#[derive(Debug, Default)]
struct UsableEntries {
    /// Checksum and end offset of the state's last entry, or `None` if the log does not have them.
    start: Option<LogEntryBoundary>,
    /// The last entry that follows without a gap.
    last: Option<u64>,
}

fn end_of(stored: &StoredEntry) -> LogEntryBoundary {
    LogEntryBoundary {
        chain: stored.chain,
        offset: stored.offset.saturating_add(stored.record.weight()),
    }
}

fn next_of(applied: Option<Position>) -> u64 {
    applied.map_or(0, |p| p.index.saturating_add(1))
}

fn following(db: &DB, applied: Option<Position>) -> Result<UsableEntries, Fault> {
    let entries = family(db, ENTRIES)?;
    let mut rest = UsableEntries::default();
    if let Some(position) = applied {
        let held = db.get_cf(&entries, key(position.index)).ok().flatten();
        // A purged or damaged entry proves nothing. A different entry at this index means that the log does not match
        // the state.
        match held.map(|bytes| decode_entry(&Bytes::from(bytes))) {
            Some(Ok(stored)) if stored.record.position != position => return Ok(rest),
            Some(Ok(stored)) => rest.start = Some(end_of(&stored)),
            Some(Err(newer @ Fault::UnknownFormat(_))) => return Err(newer),
            Some(Err(_)) | None => {}
        }
    }
    let mut chain = rest.start.map(|end| end.chain);
    let mut due = next_of(applied);
    let from = key(due);
    for pair in db.iterator_cf(&entries, IteratorMode::From(&from, Direction::Forward)) {
        let Ok((_, value)) = pair else { break };
        let stored = match decode_entry(&Bytes::from(value.into_vec())) {
            Ok(stored) => stored,
            Err(newer @ Fault::UnknownFormat(_)) => return Err(newer),
            Err(_) => break,
        };
        let follows = chain.is_none_or(|chain| chain == stored.before);
        if stored.record.position.index != due || !follows {
            break;
        }
        rest.start.get_or_insert(LogEntryBoundary {
            chain: stored.before,
            offset: stored.offset,
        });
        chain = Some(stored.chain);
        rest.last = Some(due);
        due = due.saturating_add(1);
    }
    Ok(rest)
}

/// The highest vote found in the log, the high-water mark file or the state, so that no term is reused.
fn last_vote(data_dir: &Path, db: &DB, applied: Option<Position>) -> Option<LogVote> {
    let in_log = open::meta(db, VOTE).ok().flatten();
    let in_log = in_log.and_then(|bytes| decode_vote(&bytes).ok());
    let witnessed = LogHighWaterMark::open(data_dir)
        .ok()
        .and_then(|w| w.written().vote);
    let of_state = applied.map(|p| LogVote {
        term: p.term,
        leader: p.leader,
        committed: true,
    });
    in_log.max(witnessed).max(of_state)
}

/// Trims the log to the entries in `rest`, which directly follow `applied`, the state's last entry.
fn restart(
    db: &DB,
    applied: Option<Position>,
    rest: &UsableEntries,
    vote: Option<LogVote>,
) -> Result<(), Fault> {
    let (meta, entries) = (family(db, META)?, family(db, ENTRIES)?);
    let next = next_of(applied);
    let past = rest.last.map_or(next, |last| last.saturating_add(1));
    let mut batch = WriteBatch::default();
    batch.delete_range_cf(&entries, &key(0)[..], &key(next)[..]);
    batch.delete_range_cf(&entries, &key(past)[..], &[u8::MAX; 9][..]);
    match applied {
        Some(position) => {
            // If the log lacks the entry's checksum, start a new checksum chain.
            let end = rest.start.unwrap_or(LogEntryBoundary {
                chain: position.index,
                offset: 0,
            });
            let mark = PurgeWatermark {
                position,
                chain: end.chain,
                offset: end.offset,
            };
            batch.put_cf(&meta, PURGED, encode_watermark(&mark));
        }
        None => batch.delete_cf(&meta, PURGED),
    }
    // With neither state nor log, drop the vote so that the node starts afresh. Otherwise it would wait for other nodes
    // forever.
    match vote.filter(|_| applied.is_some() || rest.last.is_some()) {
        Some(vote) => batch.put_cf(&meta, VOTE, encode_vote(&vote)),
        None => batch.delete_cf(&meta, VOTE),
    }
    let mut options = WriteOptions::default();
    options.set_sync(true);
    db.write_opt(batch, &options)
        .map_err(|e| fault("restart", e))
}
