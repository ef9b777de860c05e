//! Defines the requests and responses between nodes, independently of openraft's own serialisation.
//!
//! Invariants:
//! 1. Messages use the [record format](punctual_base::record), so fields and variants are only appended. Different
//!    versions interoperate until one sends something new, and the other then rejects the whole message.
//! 2. A message's length is checked against its connection's limit before it is read. Decoding trusts no length beyond
//!    the message.
//! 3. Terms and indexes that could overflow never reach Raft, in requests or responses.

mod range_checks;

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use punctual_base::fault::Fault;
use punctual_base::record::{self, Format};
use punctual_state::digest::Digest;
use punctual_store::log::high_water_mark::Witnessed;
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
    /// The leader transfers leadership to node `to`.
    Transfer {
        from: LogVote,
        to: u64,
        last: Option<Position>,
    },
    /// A follower asks the leader which log index it must apply before it can serve an up-to-date read.
    ReadIndex,
    /// Starts a snapshot transfer.
    SnapshotBegin {
        vote: LogVote,
        last: Option<Position>,
        membership: Option<(Position, Vec<u8>)>,
        files: Vec<(String, u64)>,
    },
    /// A chunk of the snapshot's file with index `file`.
    SnapshotChunk {
        session: u64,
        file: u32,
        offset: u64,
        checksum: u64,
        #[serde(with = "record::shared")]
        bytes: Bytes,
    },
    /// All chunks were sent, so the receiver should install the snapshot.
    SnapshotEnd { session: u64 },
    /// An API request forwarded by another node.
    Forward(#[serde(with = "record::shared")] Bytes),
    /// Asks for the node's wall clock, supported feature level, log position and state digests.
    Clock,
    /// The sender asks to replace the voter with the same `node_id`. With `auto`, no operator needs to approve.
    Replace {
        peer: String,
        api: String,
        auto: bool,
    },
    /// The leader sends the other voters' addresses to the address of an unresponsive voter.
    Invite(super::invite::Invitation),
    /// Asks the receiver for a handshake with `node` at `peer`. Since 0.4.0.
    Reach { node: u64, peer: String },
    /// Asks the leader to store new addresses for a member. Since 0.4.0.
    SetAddress(super::addresses::AddressChange),
    /// Tells the receiver whether the sender is unfit to lead and why, and asks for the receiver's fitness. Since
    /// 0.7.0.
    Fitness(Option<super::Unfit>),
    /// A damaged node asks the leader for permission to repair itself. Since 0.7.0.
    Repair(super::repair::RepairRequest),
}

/// A response to a [`Request`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Reply {
    /// The entries were appended: all of them if `None`, or else only those up to the given position.
    Appended(Option<Option<Position>>),
    /// The receiver's log lacks the entry that precedes those in the request.
    Conflict,
    /// The request was rejected, because the receiver has seen this newer Raft vote (term and candidate).
    HigherVote(LogVote),
    /// Response to a vote request.
    Voted {
        vote: LogVote,
        granted: bool,
        last: Option<Position>,
    },
    /// Whether a leadership transfer was accepted.
    Transferred(bool),
    ReadIndex(u64),
    NotLeader,
    /// No majority confirmed the leader.
    NoQuorum,
    /// The snapshot transfer may continue with this session id.
    Session(u64),
    /// The snapshot was installed, or was rejected because the receiver has a higher vote.
    Installed(LogVote),
    /// Response to a forwarded request.
    Forwarded(#[serde(with = "record::shared")] Bytes),
    /// A node's status, in response to [`Request::Clock`].
    Clock {
        /// The node's wall clock, in milliseconds since the epoch.
        wall: i64,
        /// The highest feature level that the node supports.
        reads: u16,
        /// The responder's durable vote and last durable, committed log index.
        own: Witnessed,
        /// The highest vote and log index that the responder has seen from the requester.
        yours: Witnessed,
        /// Recent hashes of the responder's state, used to detect divergence.
        digests: Vec<Digest>,
    },
    /// The request failed with this message.
    Failed(String),
    /// Response to a node that asks to join or to replace a voter.
    Replacing(super::replace::Progress),
    /// Confirms a [`Request::Invite`]: this node has the `node_id` of the voter to be replaced.
    Invited,
    /// Response to [`Request::Reach`], with the error if the handshake failed.
    Reached(Option<String>),
    /// The leader's response to [`Request::SetAddress`], with the error if it stored nothing.
    AddressSet(Option<String>),
    /// Why the responder should not lead, in response to [`Request::Fitness`].
    Fitness(Option<super::Unfit>),
    /// Response to [`Request::Repair`].
    Repair(super::repair::Permission),
}

fn encode(message: &impl Serialize, capacity: usize) -> Bytes {
    let mut out = Vec::with_capacity(64 + capacity);
    if let Err(error) = record::encode(message, &mut out) {
        // This only happens if a type violates the record format, which tests would catch. The receiver rejects the
        // empty message.
        tracing::error!(%error, "cannot encode a message to another node");
        out.clear();
    }
    Bytes::from(out)
}

fn decode<T: DeserializeOwned>(bytes: &[u8], what: &str) -> Result<T, Fault> {
    record::decode(Format::Counted, bytes).map_err(|error| error.into_fault(what))
}

impl Request {
    pub(super) fn encode(&self) -> Bytes {
        let size = match self {
            Self::Append { records, .. } => records.iter().map(LogRecord::weight).sum(),
            Self::SnapshotChunk { bytes, .. } | Self::Forward(bytes) => bytes.len() as u64,
            _ => 0,
        };
        encode(self, usize::try_from(size).unwrap_or(0))
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        decode(bytes, "peer request")
    }
}

impl Reply {
    pub(super) fn encode(&self) -> Bytes {
        let size = match self {
            Self::Forwarded(bytes) => bytes.len(),
            _ => 0,
        };
        encode(self, size)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, Fault> {
        decode(bytes, "peer answer")
    }
}

#[cfg(test)]
mod tests;
