//! Records the Raft log's durable vote and last index (its high-water mark) in a separate file, named `witness`.
//!
//! The mark reveals that a disk has silently lost synced data. One flipped bit in a write-ahead log makes RocksDB drop
//! everything after it, and the node would then forget votes and entries that other nodes rely on.
//!
//! The mark changes every second, and replacing a file writes about 65 KB to the disk. So the file is overwritten in
//! place. A power cut could tear that write, so `witness-spare` gets the same record first.
//!
//! Invariants:
//! 1. The mark never exceeds the log: it is raised only after a sync, and is lowered and synced before a truncation.
//! 2. The mark can stop a node, but never changes its log.
//! 3. Only one of the two files has an unsynced write at any time.
//! 4. The spare is read only if `witness` is damaged. Older releases do not update the spare, so it can be too high.

use std::fs::File;
use std::io::Write;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::atomic_file;
use super::{LogStatus, LogVote};
use punctual_base::fault::Fault;
use punctual_base::framing::fields::{Reader, Writer};

const FILE: &str = "witness";
const SPARE: &str = "witness-spare";
const FORMAT: u8 = 0xA9;
const VERSION: u8 = 1;

/// Instructions for the operator: how a node that has lost data can rejoin its cluster.
pub const REJOIN_INSTRUCTIONS: &str = "empty its data directory and start it again. If the cluster has no peer_secret or no [[peers]], do this instead: remove \
 the node (`punctual cluster remove-member N`), empty its data directory, start it with --join under a node_id that was \
 never used, and add it (`punctual cluster add-member`)";

/// A vote and a log index that are known to have been durable on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Witnessed {
    pub vote: Option<LogVote>,
    /// Index of the last log entry.
    pub last: Option<u64>,
}

impl Witnessed {
    /// Returns the higher of the two votes together with the higher of the two indexes.
    #[must_use]
    pub fn merge_max(self, other: Self) -> Self {
        Self {
            vote: self.vote.max(other.vote),
            last: self.last.max(other.last),
        }
    }

    /// Checks that the log has reached this vote and index.
    ///
    /// # Errors
    /// [`LogDataLoss`], with a message for the operator, if the log is behind.
    pub fn check(&self, status: &LogStatus) -> Result<(), LogDataLoss> {
        let last = status.last.map(|p| p.index);
        if last < self.last {
            let (last, once) = (format_optional(last), format_optional(self.last));
            return Err(LogDataLoss::new(format!(
                "it ends at entry {last}, but had reached entry {once} before"
            )));
        }
        if status.vote < self.vote {
            let term = |vote: Option<LogVote>| format_optional(vote.map(|v| v.term));
            let (term, once) = (term(status.vote), term(self.vote));
            let what = format!(
                "its latest election vote is for term {term}, but the node had already voted in term {once}"
            );
            return Err(LogDataLoss::new(what));
        }
        Ok(())
    }

    pub(super) fn put(&self, w: &mut Writer) {
        w.bool(self.vote.is_some());
        if let Some(vote) = &self.vote {
            w.u64(vote.term);
            w.u64(vote.leader);
            w.bool(vote.committed);
        }
        w.bool(self.last.is_some());
        if let Some(last) = self.last {
            w.u64(last);
        }
    }

    pub(super) fn take(r: &mut Reader) -> Result<Self, Fault> {
        let vote = if r.bool()? {
            Some(LogVote {
                term: r.u64()?,
                leader: r.u64()?,
                committed: r.bool()?,
            })
        } else {
            None
        };
        let last = if r.bool()? { Some(r.u64()?) } else { None };
        Ok(Self { vote, last })
    }
}

/// The log has lost durable data, so the node must not continue with it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the log has lost data that was durable: {what}. This node cannot safely rejoin with this data. If it is part of a \
     cluster, {back}. If it is a single node, start it once with --accept-data-loss",
    back = REJOIN_INSTRUCTIONS
)]
pub struct LogDataLoss {
    what: String,
}

impl LogDataLoss {
    /// Creates the error. `what` describes the problem, and follows a colon in the message.
    pub fn new(what: impl Into<String>) -> Self {
        Self { what: what.into() }
    }
}

impl From<LogDataLoss> for Fault {
    fn from(loss: LogDataLoss) -> Self {
        Self::Lost(loss.to_string())
    }
}

fn encode(record: &Witnessed) -> Vec<u8> {
    atomic_file::seal(FORMAT, VERSION, |w| record.put(w))
}

fn decode(bytes: &[u8]) -> Result<Witnessed, Fault> {
    let what = "the file that records the Raft log's last position";
    let mut r = atomic_file::unseal(bytes, FORMAT, VERSION, what)?;
    let record = Witnessed::take(&mut r)?;
    r.end()?;
    Ok(record)
}

/// Reads the high-water mark from the file `witness`. If that file is damaged, restores it from `witness-spare`.
fn load(directory: &Path) -> Result<Witnessed, Fault> {
    let path = directory.join(FILE);
    let Some(bytes) = atomic_file::read(&path)? else {
        return Ok(Witnessed::default());
    };
    let damage = match decode(&bytes) {
        Err(damage @ Fault::Corrupt(_)) => damage,
        decoded => return decoded,
    };
    let spare = atomic_file::read(&directory.join(SPARE))?.ok_or(damage)?;
    let record = decode(&spare)?;
    atomic_file::replace(&path, &spare)?;
    Ok(record)
}

/// Overwrites the start of a file and syncs it. The file system needs no journal commit if the length stays the same.
fn overwrite(path: &Path, bytes: &[u8]) -> Result<(), Fault> {
    File::options()
        .write(true)
        .create(true)
        .truncate(false)
        .open(path)
        .and_then(|mut file| file.write_all(bytes).and_then(|()| file.sync_data()))
        .map_err(|e| Fault::storage(format!("write {}", path.display()), e))
}

#[derive(Default)]
struct HighWaterPositions {
    /// The position that is durable in the log.
    durable: Witnessed,
    /// The position that is stored in the file.
    written: Witnessed,
}

/// A file with the vote and last index that this node's log is known to have reached.
pub struct LogHighWaterMark {
    directory: PathBuf,
    values: Mutex<HighWaterPositions>,
    /// The length in bytes of the record that this process last wrote to disk. This mutex is held during every write,
    /// so that a call to `raise` cannot undo a concurrent call to `lower`.
    length: Mutex<Option<usize>>,
}

impl LogHighWaterMark {
    /// Opens the file in `directory`. The directory must exist.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the file and its spare are both damaged. Treat that as data loss.
    pub fn open(directory: &Path) -> Result<Self, Fault> {
        let written = load(directory)?;
        Ok(Self {
            directory: directory.to_owned(),
            values: Mutex::new(HighWaterPositions {
                durable: written,
                written,
            }),
            length: Mutex::new(None),
        })
    }

    /// Overwrites the file with the position in `status`. This implements `--accept-data-loss`.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn reset(directory: &Path, status: &LogStatus) -> Result<(), Fault> {
        let record = Witnessed {
            vote: status.vote,
            last: status.last.map(|p| p.index),
        };
        let bytes = encode(&record);
        atomic_file::replace(&directory.join(SPARE), &bytes)?;
        atomic_file::replace(&directory.join(FILE), &bytes)
    }

    /// Checks that the log has reached the position in the file.
    ///
    /// # Errors
    /// [`LogDataLoss`], with a message for the operator, if the log is behind.
    pub fn check(&self, status: &LogStatus) -> Result<(), LogDataLoss> {
        self.written().check(status)
    }

    /// Returns the position that is stored in the file.
    #[must_use]
    pub fn written(&self) -> Witnessed {
        self.values.lock().written
    }

    /// Returns the latest durable position, which may not be in the file yet.
    #[must_use]
    pub fn observed(&self) -> Witnessed {
        self.values.lock().durable
    }

    /// Records the current durable position in memory. [`Self::raise`] writes it to the file.
    pub fn observe(&self, vote: Option<LogVote>, last: Option<u64>) {
        self.values.lock().durable = Witnessed { vote, last };
    }

    /// Writes the latest durable position to the file, if it has changed. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    pub fn raise(&self) -> Result<(), Fault> {
        let mut length = self.length.lock();
        let record = {
            let values = self.values.lock();
            if values.durable == values.written {
                return Ok(());
            }
            values.durable
        };
        self.write(record, &mut length)
    }

    /// Durably lowers the stored index to at most `after`, before the log is truncated. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`Fault::Storage`]. The log must then not be truncated.
    pub fn lower(&self, after: Option<u64>) -> Result<(), Fault> {
        let mut length = self.length.lock();
        let record = {
            let mut values = self.values.lock();
            values.durable.last = values.durable.last.min(after);
            let mut record = values.written;
            if record.last <= after {
                return Ok(());
            }
            record.last = after;
            record
        };
        self.write(record, &mut length)
    }

    fn write(&self, record: Witnessed, length: &mut Option<usize>) -> Result<(), Fault> {
        let bytes = encode(&record);
        // This process's first write replaces the files instead of overwriting them, because a backup of the stopped
        // node may have hard links to them.
        let is_in_place = length.take() == Some(bytes.len());
        for name in [SPARE, FILE] {
            let path = self.directory.join(name);
            match is_in_place {
                true => overwrite(&path, &bytes)?,
                false => atomic_file::replace(&path, &bytes)?,
            }
        }
        *length = Some(bytes.len());
        self.values.lock().written = record;
        Ok(())
    }
}

fn format_optional(number: Option<u64>) -> String {
    number.map_or_else(|| "nothing".to_owned(), |n| n.to_string())
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::log::Position;

    fn status(term: u64, last: u64) -> LogStatus {
        LogStatus {
            vote: Some(LogVote {
                term,
                leader: 1,
                committed: true,
            }),
            purged: None,
            last: Some(Position {
                term,
                leader: 1,
                index: last,
            }),
        }
    }

    fn fault(error: std::io::Error) -> Fault {
        Fault::storage("test directory", error)
    }

    #[test]
    fn shorter_log_and_older_vote_are_rejected_until_the_loss_is_accepted() -> Result<(), Fault> {
        let dir = tempfile::tempdir().map_err(fault)?;
        let witness = LogHighWaterMark::open(dir.path())?;
        witness.observe(status(3, 10).vote, Some(10));
        witness.raise()?;
        let witness = LogHighWaterMark::open(dir.path())?;
        assert!(witness.check(&status(3, 10)).is_ok());
        assert!(witness.check(&status(4, 12)).is_ok());
        assert!(witness.check(&status(3, 9)).is_err());
        assert!(witness.check(&status(2, 10)).is_err());
        assert!(witness.check(&LogStatus::default()).is_err());
        LogHighWaterMark::reset(dir.path(), &status(2, 9))?;
        assert!(
            LogHighWaterMark::open(dir.path())?
                .check(&status(2, 9))
                .is_ok()
        );
        Ok(())
    }

    #[test]
    fn lowering_is_on_disk_before_it_returns() -> Result<(), Fault> {
        let dir = tempfile::tempdir().map_err(fault)?;
        let witness = LogHighWaterMark::open(dir.path())?;
        witness.observe(status(3, 10).vote, Some(10));
        witness.raise()?;
        witness.lower(Some(6))?;
        assert!(
            LogHighWaterMark::open(dir.path())?
                .check(&status(3, 6))
                .is_ok()
        );
        assert!(
            LogHighWaterMark::open(dir.path())?
                .check(&status(3, 5))
                .is_err()
        );
        // A later `raise` must not restore the old index.
        witness.raise()?;
        assert!(
            LogHighWaterMark::open(dir.path())?
                .check(&status(3, 6))
                .is_ok()
        );
        Ok(())
    }

    fn raise_to(witness: &LogHighWaterMark, last: u64) {
        witness.observe(status(3, last).vote, Some(last));
        witness.raise().unwrap();
    }

    fn stored_index(directory: &Path) -> Option<u64> {
        LogHighWaterMark::open(directory).unwrap().written().last
    }

    #[test]
    fn damage_to_both_files_is_found() {
        let dir = tempfile::tempdir().unwrap();
        raise_to(&LogHighWaterMark::open(dir.path()).unwrap(), 10);
        let [path, spare] = [FILE, SPARE].map(|name| dir.path().join(name));
        let good = fs::read(&path).unwrap();
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 4;
            fs::write(&path, &bad).unwrap();
            fs::write(&spare, &bad).unwrap();
            assert!(LogHighWaterMark::open(dir.path()).is_err(), "byte {at}");
            fs::remove_file(&spare).unwrap();
            assert!(LogHighWaterMark::open(dir.path()).is_err(), "byte {at}");
        }
    }

    #[test]
    fn a_torn_write_of_either_file_loses_no_stored_mark() {
        let dir = tempfile::tempdir().unwrap();
        let [path, spare] = [FILE, SPARE].map(|name| dir.path().join(name));
        let witness = LogHighWaterMark::open(dir.path()).unwrap();
        raise_to(&witness, 10);
        let old = fs::read(&path).unwrap();
        raise_to(&witness, 300);
        let new = fs::read(&spare).unwrap();
        let halves = (0..new.len()).map(|at| [&new[..at], &old[at..]].concat());
        let tears = halves.chain([vec![0; new.len()], Vec::new()]);
        for torn in tears.filter(|torn| *torn != old && *torn != new) {
            fs::write(&spare, &torn).unwrap();
            fs::write(&path, &old).unwrap();
            assert_eq!(stored_index(dir.path()), Some(10));

            fs::write(&spare, &new).unwrap();
            fs::write(&path, &torn).unwrap();
            assert_eq!(stored_index(dir.path()), Some(300));
            assert_eq!(fs::read(&path).unwrap(), new, "repaired");
        }
    }

    #[test]
    fn only_the_first_write_and_a_new_length_replace_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let [path, link] = [FILE, "link"].map(|name| dir.path().join(name));
        let is_replaced_by = |change: &dyn Fn()| {
            fs::hard_link(&path, &link).unwrap();
            change();
            let is_replaced = fs::read(&link).unwrap() != fs::read(&path).unwrap();
            fs::remove_file(&link).unwrap();
            is_replaced
        };
        raise_to(&LogHighWaterMark::open(dir.path()).unwrap(), 10);
        let witness = LogHighWaterMark::open(dir.path()).unwrap();
        assert!(is_replaced_by(&|| raise_to(&witness, 11)));
        assert!(!is_replaced_by(&|| raise_to(&witness, 12)));
        assert_eq!(stored_index(dir.path()), Some(12));
        assert!(!is_replaced_by(&|| witness.lower(Some(5)).unwrap()));
        assert_eq!(stored_index(dir.path()), Some(5));
        assert!(is_replaced_by(&|| witness.lower(None).unwrap()));
        assert_eq!(stored_index(dir.path()), None);
    }

    #[test]
    fn older_releases_can_read_and_lower_the_mark() {
        // Entry 2 in term 1, from a release that has no spare.
        let released =
            b"\xa9\x01\x01\x01\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\x01\x01\x02\0\0\0\0\0\0\0\
            \xd1\x68\x3e\xaa\xab\x8f\x15\x35";
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE);
        let witness = LogHighWaterMark::open(dir.path()).unwrap();
        for last in [1, 2] {
            witness.observe(status(1, last).vote, Some(last));
            witness.raise().unwrap();
        }
        assert_eq!(fs::read(&path).unwrap(), released);

        raise_to(&witness, 10);
        fs::write(&path, released).unwrap();
        assert_eq!(stored_index(dir.path()), Some(2));
    }
}
