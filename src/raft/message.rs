//! What nodes say to each other.
//!
//! Purpose: requests and answers of the peer protocol, independent of the Raft library's serialised forms.
//! Callers: [`super::network`](super) (sending), [`super::server`](super) (receiving).
//! Invariants:
//! 1. A message is a [record](punctual_base::record) and grows by its rules: fields and variants are only appended.
//!    Nodes of two versions understand each other until one uses something new, which the other refuses as a whole.
//! 2. Its length is bounded by its lane before it is read into memory, and decoding believes no length beyond it.
//! 3. Terms and indexes that would overflow never reach Raft, in requests and in answers.

mod numbers;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use punctual_base::fault::Fault;
use punctual_base::record::{self, Format};
use punctual_state::digest::Digest;
use punctual_store::log::witness::Witnessed;
use punctual_store::log::{LogRecord, LogVote, Position};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Request {
    /// Entries to append, or a heartbeat when there are none.
    Append {
        vote: LogVote,
        prev: Option<Position>,
        commit: Option<Position>,
        records: Vec<LogRecord>,
    },
    /// A candidate asks for a vote, or (`pre`) whether it would get one.
    Vote {
        vote: LogVote,
        last: Option<Position>,
        transfer: bool,
        pre: bool,
    },
    /// The leader hands over.
    Transfer {
        from: LogVote,
        to: u64,
        last: Option<Position>,
    },
    /// A follower asks for a read index.
    ReadIndex,
    /// A snapshot follows.
    SnapshotBegin {
        vote: LogVote,
        last: Option<Position>,
        membership: Option<(Position, Vec<u8>)>,
        files: Vec<(String, u64)>,
    },
    /// A piece of file number `file`.
    SnapshotChunk {
        session: u64,
        file: u32,
        offset: u64,
        checksum: u64,
        #[serde(with = "record::shared")]
        bytes: Bytes,
    },
    /// All pieces were sent: install.
    SnapshotEnd { session: u64 },
    /// A request of another node's API.
    Forward(#[serde(with = "record::shared")] Bytes),
    /// What does your wall clock show, and what can you read?
    Clock,
    /// The sender wants the place of the voter whose name it has; `auto`: without an operator.
    Replace {
        peer: String,
        api: String,
        auto: bool,
    },
    /// The leader tells whoever listens at a silent voter's address where the other voters are.
    Invite(super::invite::Invitation),
}

/// An answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    /// Appended up to the end of the request, or to the given entry.
    Appended(Option<Option<Position>>),
    /// The entry before the request is not here.
    Conflict,
    /// The sender's vote is too old.
    HigherVote(LogVote),
    /// Answer to a vote.
    Voted {
        vote: LogVote,
        granted: bool,
        last: Option<Position>,
    },
    /// Answer to a transfer.
    Transferred(bool),
    /// A read index.
    ReadIndex(u64),
    /// Not the leader.
    NotLeader,
    /// No majority answered.
    NoQuorum,
    /// Go on with the snapshot under this session.
    Session(u64),
    /// The snapshot is installed, or refused by a higher vote.
    Installed(LogVote),
    /// Answer to a forwarded request.
    Forwarded(#[serde(with = "record::shared")] Bytes),
    /// What a node says of itself.
    Clock {
        /// Its wall clock, in milliseconds since the epoch.
        wall: i64,
        /// The highest feature level that it reads.
        reads: u16,
        /// What its log holds for good.
        own: Witnessed,
        /// The most that it remembers of the log of who asks.
        yours: Witnessed,
        /// Of its state, lately.
        digests: Vec<Digest>,
    },
    /// The node could not answer.
    Failed(String),
    /// Answer to a newcomer.
    Replacing(super::replace::Progress),
    /// The invitation was meant for this node.
    Invited,
}

fn encode(message: &impl Serialize, capacity: usize) -> Bytes {
    let mut out = Vec::with_capacity(64 + capacity);
    if let Err(error) = record::encode(message, &mut out) {
        // Only for a type that breaks the rules of records, which the tests would show. Nobody takes an empty message.
        tracing::error!(%error, "cannot encode a message to another node");
        out.clear();
    }
    Bytes::from(out)
}

fn decode<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T, Fault> {
    record::decode(Format::Counted, bytes).map_err(|error| error.into_fault(what))
}

impl Request {
    /// The bytes to send.
    pub(super) fn encode(&self) -> Bytes {
        let size = match self {
            Self::Append { records, .. } => records.iter().map(LogRecord::weight).sum(),
            Self::SnapshotChunk { bytes, .. } | Self::Forward(bytes) => bytes.len() as u64,
            _ => 0,
        };
        encode(self, usize::try_from(size).unwrap_or(0))
    }

    /// Reads what [`Self::encode`] wrote.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        decode(bytes, "peer request")
    }
}

impl Reply {
    /// The bytes to send.
    pub(super) fn encode(&self) -> Bytes {
        let size = match self {
            Self::Forwarded(bytes) => bytes.len(),
            _ => 0,
        };
        encode(self, size)
    }

    /// Reads what [`Self::encode`] wrote.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        decode(bytes, "peer answer")
    }
}

#[cfg(test)]
mod tests;
