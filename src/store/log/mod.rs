//! Defines the storage interface for a node's Raft log, which holds votes and entries in one ordered stream.
//! [`mem::MemLog`] implements it for tests and simulation, and the `rocks` crate for production.
//!
//! Invariants:
//! 1. Writes take effect in the order of [`LogStore::submit`]. Each is visible to every reader when that call returns.
//! 2. A [`SyncCallback`] runs only after its write and all earlier ones are on stable storage. After a crash, the log
//!    holds a prefix of the submitted writes that includes every write whose callback ran.
//! 3. The log has no gaps. It holds every index after the last purged one, up to the last entry.
//! 4. A failed write or sync is permanent. Every later call returns an error, and the node must stop.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use self::high_water_mark::Witnessed;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
pub use punctual_model::cluster::Position;

mod atomic_file;
pub mod contents;
pub mod directory_ids;
pub mod divergence_marker;
pub mod format_line;
pub mod high_water_mark;
pub mod identity;
pub mod mem;
pub mod peer_positions;
pub mod record;
pub mod recovery_files;
pub mod trusted_time;

/// Returns the index up to which log files may be deleted: that of the last `synced` purge, not the last `submitted`
/// one. File deletion is immediate, so a crash before the purge is synced would leave a log without its first entries.
#[must_use]
pub fn deletable(submitted: Option<Position>, synced: Option<u64>) -> Option<u64> {
    match planted("files_dropped_before_sync") {
        true => submitted.map(|at| at.index),
        false => synced,
    }
}

/// A node's Raft vote: the term, the candidate, and whether the candidate is known to have won.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogVote {
    /// Term voted in.
    pub term: u64,
    /// Candidate or leader voted for.
    pub leader: u64,
    /// Whether a majority has voted for this candidate.
    pub committed: bool,
}

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LogBody {
    /// The empty entry that a new leader appends first.
    Blank,
    /// A membership in `raft`'s own format.
    Membership(#[serde(with = "punctual_base::record::shared")] Bytes),
    /// An encoded batch of commands.
    Batch(#[serde(with = "punctual_base::record::shared")] Bytes),
}

impl LogBody {
    /// The bytes carried; empty for [`LogBody::Blank`].
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        match self {
            Self::Blank => &[],
            Self::Membership(bytes) | Self::Batch(bytes) => bytes,
        }
    }
}

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogRecord {
    pub position: Position,
    pub body: LogBody,
}

impl LogRecord {
    /// The entry's approximate size in bytes, including headers, in memory, on disk and on the network.
    #[must_use]
    pub fn weight(&self) -> u64 {
        self.body.bytes().len() as u64 + ENTRY_OVERHEAD
    }
}

/// Bytes of a stored entry besides its body: envelope, position, offset, two checksums, length.
const ENTRY_OVERHEAD: u64 = 4 + 24 + 8 + 8 + 4 + 8;

/// Where the log begins and ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogStatus {
    /// The last vote.
    pub vote: Option<LogVote>,
    /// The last entry purged; entries begin after it.
    pub purged: Option<Position>,
    /// The last entry; equal to `purged` when no entry is held.
    pub last: Option<Position>,
}

/// One write to the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogWrite {
    /// Replaces the vote.
    Vote(LogVote),
    /// Adds consecutive entries after the last.
    Append(Vec<LogRecord>),
    /// Removes every entry with an index above this one (`None`: all entries).
    TruncateAfter(Option<u64>),
    /// Removes every entry up to this one, which may lie beyond the last.
    Purge(Position),
}

/// Called once when a write is durable or has failed. It may run on any thread, and must not block.
pub type SyncCallback = Box<dyn FnOnce(Result<(), Fault>) + Send>;

/// The log of one node. One writer at a time, any number of readers.
pub trait LogStore: Send + Sync + 'static {
    /// Where the log begins and ends, all submitted writes included.
    ///
    /// # Errors
    /// The fault that stopped the log.
    fn status(&self) -> Result<LogStatus, Fault>;

    /// The vote and last index that are guaranteed to survive a crash now.
    fn durable(&self) -> Witnessed;

    /// Queues `write` after all earlier writes, and calls `synced` when it is durable.
    ///
    /// # Errors
    /// [`Fault::Invariant`] if the write would leave a gap, or the fault that stopped the log. `synced` is then never
    /// called.
    fn submit(&self, write: LogWrite, synced: SyncCallback) -> Result<(), Fault>;

    /// Like [`LogStore::submit`], but the store may write and sync on the calling thread, which saves two thread
    /// wake-ups.
    ///
    /// # Errors
    /// See [`LogStore::submit`].
    fn submit_in_place(&self, write: LogWrite, synced: SyncCallback) -> Result<(), Fault> {
        self.submit(write, synced)
    }

    /// Reads the entries in `[from, to)`, up to `max_bytes` in total. The first entry may exceed that limit. If `from`
    /// was purged, starts at the oldest remaining entry. The result is empty if the log has no entry in the range.
    ///
    /// # Errors
    /// [`Fault::Storage`], [`Fault::Corrupt`].
    fn read(&self, from: u64, to: u64, max_bytes: u64) -> Result<Vec<LogRecord>, Fault>;

    /// The byte offset of entry `index` since the start of the log, or `None` if the log does not have it. The
    /// difference of two offsets is the size of the entries between them.
    ///
    /// # Errors
    /// See [`LogStore::read`].
    fn offset(&self, index: u64) -> Result<Option<u64>, Fault>;
}
