//! Records the Raft log's durable vote and last index (its high-water mark) in a separate file, named `witness`.
//!
//! The mark reveals that a disk has silently lost synced data. One flipped bit in a write-ahead log makes RocksDB drop
//! everything after it, and the node would then forget votes and entries that other nodes rely on.
//!
//! Invariants:
//! 1. The mark never exceeds the log: it is raised only after a sync, and is lowered and synced before a truncation.
//! 2. The mark can stop a node, but never changes its log.

use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use super::atomic_file;
use super::{LogStatus, LogVote};
use punctual_base::fault::Fault;
use punctual_base::framing::fields::{Reader, Writer};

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

#[derive(Default)]
struct HighWaterPositions {
    /// The position that is durable in the log.
    durable: Witnessed,
    /// The position that is stored in the file.
    written: Witnessed,
}

/// A file with the vote and last index that this node's log is known to have reached.
pub struct LogHighWaterMark {
    path: PathBuf,
    values: Mutex<HighWaterPositions>,
    /// Locked while the file is written, so that a concurrent `raise` cannot undo a `lower`.
    file: Mutex<()>,
}

impl LogHighWaterMark {
    /// Opens the file in `directory`. The directory must exist.
    ///
    /// # Errors
    /// [`Fault::Corrupt`] if the file is damaged. Treat that as data loss.
    pub fn open(directory: &Path) -> Result<Self, Fault> {
        let path = directory.join("witness");
        let written = match atomic_file::read(&path)? {
            Some(bytes) => decode(&bytes)?,
            None => Witnessed::default(),
        };
        Ok(Self {
            path,
            values: Mutex::new(HighWaterPositions {
                durable: written,
                written,
            }),
            file: Mutex::new(()),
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
        atomic_file::replace(&directory.join("witness"), &encode(&record))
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
        let _one_at_a_time = self.file.lock();
        let record = {
            let values = self.values.lock();
            if values.durable == values.written {
                return Ok(());
            }
            values.durable
        };
        self.write(record)
    }

    /// Durably lowers the stored index to at most `after`, before the log is truncated. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`Fault::Storage`]. The log must then not be truncated.
    pub fn lower(&self, after: Option<u64>) -> Result<(), Fault> {
        let _one_at_a_time = self.file.lock();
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
        self.write(record)
    }

    fn write(&self, record: Witnessed) -> Result<(), Fault> {
        atomic_file::replace(&self.path, &encode(&record))?;
        self.values.lock().written = record;
        Ok(())
    }
}

fn format_optional(number: Option<u64>) -> String {
    number.map_or_else(|| "nothing".to_owned(), |n| n.to_string())
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn damaged_record_is_found() -> Result<(), Fault> {
        let dir = tempfile::tempdir().map_err(fault)?;
        let witness = LogHighWaterMark::open(dir.path())?;
        witness.observe(status(3, 10).vote, Some(10));
        witness.raise()?;
        let path = dir.path().join("witness");
        let good = std::fs::read(&path).map_err(fault)?;
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 4;
            std::fs::write(&path, &bad).map_err(fault)?;
            assert!(LogHighWaterMark::open(dir.path()).is_err(), "byte {at}");
        }
        Ok(())
    }
}
