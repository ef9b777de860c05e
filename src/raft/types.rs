//! Configures openraft's generic types, and converts between them and ours, such as [`LogRecord`].
//!
//! Invariants:
//! 1. Conversions are lossless.
//! 2. A term may have several leaders in succession (never two at once), so a leadership is identified by both term and
//!    node.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;

use bytes::Bytes;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::storage::SnapshotMeta;
use openraft::vote::RaftVote;
use openraft::{EntryPayload, LogId, Membership, RaftTypeConfig, StoredMembership, Vote};

use super::runtime::NodeRuntime;
use super::{Members, NodeAddress};
use punctual_base::fault::Fault;
use punctual_base::framing::fields::{Reader, Writer};
use punctual_state::state_machine::EntryResult;
use punctual_store::log::{LogBody, LogRecord, LogVote, Position};

/// openraft's type configuration for runtime `R`.
pub(super) struct TypeConfig<R>(PhantomData<fn() -> R>);

impl<R> fmt::Debug for TypeConfig<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Types")
    }
}
impl<R> Clone for TypeConfig<R> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<R> Copy for TypeConfig<R> {}
impl<R> Default for TypeConfig<R> {
    fn default() -> Self {
        Self(PhantomData)
    }
}
impl<R> PartialEq for TypeConfig<R> {
    fn eq(&self, _other: &Self) -> bool {
        true
    }
}
impl<R> Eq for TypeConfig<R> {}
impl<R> PartialOrd for TypeConfig<R> {
    fn partial_cmp(&self, other: &Self) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}
impl<R> Ord for TypeConfig<R> {
    fn cmp(&self, _other: &Self) -> std::cmp::Ordering {
        std::cmp::Ordering::Equal
    }
}

/// An encoded batch of commands, used as openraft's entry payload.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct EncodedBatch(pub(super) Bytes);

impl fmt::Debug for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "batch of {} bytes", self.0.len())
    }
}
impl fmt::Display for EncodedBatch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// The result of applying an entry, used as openraft's response type.
#[derive(Clone, Default)]
pub(super) struct ApplyResponse(pub(super) EntryResult);

impl fmt::Debug for ApplyResponse {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_some() {
            "answer"
        } else {
            "nothing"
        })
    }
}

pub(super) type RaftLeaderId = LeaderId<u64, u64>;
pub(super) type EntryId = LogId<RaftLeaderId>;
pub(super) type MemberSet = Membership<u64, NodeAddress>;
pub(super) type StoredMembers = StoredMembership<RaftLeaderId, MemberSet>;
pub(super) type RaftSnapshotMeta = SnapshotMeta<RaftLeaderId, MemberSet>;
pub(super) type RaftEntryBody = EntryPayload<EncodedBatch, MemberSet>;
pub(super) type OpenraftEntry = openraft::Entry<RaftLeaderId, RaftEntryBody>;
pub(super) type OpenraftVote = Vote<RaftLeaderId>;

impl<R: NodeRuntime> RaftTypeConfig for TypeConfig<R> {
    type D = EncodedBatch;
    type R = ApplyResponse;
    type NodeId = u64;
    type Node = NodeAddress;
    type Term = u64;
    type LeaderId = RaftLeaderId;
    type Vote = OpenraftVote;
    type Membership = MemberSet;
    type MembershipEdit = openraft::ChangeMembers<u64, NodeAddress>;
    type Payload = RaftEntryBody;
    type Entry = OpenraftEntry;
    type AsyncRuntime = R;
    type Responder<T>
        = openraft::impls::ProgressResponder<Self, T>
    where
        T: openraft::OptionalSend + 'static;
    type Batch<T>
        = openraft::impls::InlineBatch<T>
    where
        T: openraft::OptionalSend + 'static;
    type ErrorSource = openraft::impls::BoxedErrorSource;
}

/// Converts a fault to the error type of openraft's storage traits.
pub(super) fn io_error(fault: &Fault) -> io::Error {
    io::Error::other(fault.to_string())
}

pub(super) fn to_position(id: &EntryId) -> Position {
    Position {
        term: id.committed_leader_id().term,
        leader: id.committed_leader_id().node_id,
        index: id.index(),
    }
}

pub(super) fn from_position(p: &Position) -> EntryId {
    LogId::new(
        LeaderId {
            term: p.term,
            node_id: p.leader,
        },
        p.index,
    )
}

pub(super) fn to_vote(vote: &OpenraftVote) -> LogVote {
    LogVote {
        term: vote.leader_id().term,
        leader: vote.leader_id().node_id,
        committed: vote.is_committed(),
    }
}

pub(super) fn from_vote(vote: &LogVote) -> OpenraftVote {
    OpenraftVote::from_leader_id(
        LeaderId {
            term: vote.term,
            node_id: vote.leader,
        },
        vote.committed,
    )
}

pub(super) fn to_record(entry: OpenraftEntry) -> LogRecord {
    LogRecord {
        position: to_position(&entry.log_id),
        body: match entry.payload {
            EntryPayload::Blank => LogBody::Blank,
            EntryPayload::Normal(batch) => LogBody::Batch(batch.0),
            EntryPayload::Membership(members) => LogBody::Membership(encode_members(&members)),
        },
    }
}

pub(super) fn from_record(record: LogRecord) -> Result<OpenraftEntry, Fault> {
    Ok(OpenraftEntry {
        log_id: from_position(&record.position),
        payload: match record.body {
            LogBody::Blank => EntryPayload::Blank,
            LogBody::Batch(bytes) => EntryPayload::Normal(EncodedBatch(bytes)),
            LogBody::Membership(bytes) => EntryPayload::Membership(decode_members(bytes)?),
        },
    })
}

const MEMBERS_FORMAT: u8 = 0xA8;
const MEMBERS_VERSION: u8 = 1;

/// Encodes a membership in our own format: the voter sets (two during a change), then every node's addresses.
pub(super) fn encode_members(members: &MemberSet) -> Bytes {
    let mut w = Writer::default();
    w.u8(MEMBERS_FORMAT);
    w.u8(MEMBERS_VERSION);
    w.count(members.get_joint_config().len());
    for voters in members.get_joint_config() {
        w.count(voters.len());
        for voter in voters {
            w.u64(*voter);
        }
    }
    w.count(members.nodes().count());
    for (id, address) in members.nodes() {
        w.u64(*id);
        w.text(&address.peer);
        w.text(&address.api);
    }
    Bytes::from(w.finish())
}

/// Encodes a membership in which `node` is the only voter, in the stored format.
///
/// # Errors
/// [`Fault::Invariant`], which cannot happen for a node id of at least 1.
pub fn sole_member(node: u64, address: NodeAddress) -> Result<Bytes, Fault> {
    let nodes = BTreeMap::from([(node, address)]);
    let members = MemberSet::new(vec![BTreeSet::from([node])], nodes);
    let members = members.map_err(|error| Fault::invariant(error.to_string()))?;
    Ok(encode_members(&members))
}

/// The addresses of the nodes in a stored membership.
///
/// # Errors
/// If `members` is not in the stored format.
pub fn member_addresses(members: Bytes) -> Result<Vec<NodeAddress>, Fault> {
    let members = decode_members(members)?;
    Ok(members.nodes().map(|(_, it)| it.clone()).collect())
}

pub(super) fn decode_members(bytes: Bytes) -> Result<MemberSet, Fault> {
    let mut r = Reader::new(bytes, "membership");
    let (format, version) = (r.u8()?, r.u8()?);
    if format != MEMBERS_FORMAT || version != MEMBERS_VERSION {
        return Err(Fault::UnknownFormat(format!(
            "membership with format {format}, version {version}"
        )));
    }
    let mut configs = Vec::new();
    for _ in 0..r.count(4)? {
        let mut voters = BTreeSet::new();
        for _ in 0..r.count(8)? {
            voters.insert(r.u64()?);
        }
        configs.push(voters);
    }
    let mut nodes = BTreeMap::new();
    for _ in 0..r.count(16)? {
        let id = r.u64()?;
        let peer = r.text()?;
        let api = r.text()?;
        nodes.insert(id, NodeAddress { peer, api });
    }
    let broken = r.bad("has no voters, or has a voter without an address");
    r.end()?;
    if configs.iter().any(BTreeSet::is_empty) {
        return Err(broken);
    }
    MemberSet::new(configs, nodes).map_err(|_| broken)
}

pub(super) fn to_members(stored: &StoredMembers) -> Members {
    let set = stored.membership();
    let mut members = Members {
        index: stored.log_id().as_ref().map(LogId::index),
        joint: set.get_joint_config().len() > 1,
        ..Members::default()
    };
    let voters: BTreeSet<u64> = set.voter_ids().collect();
    for (id, address) in set.nodes() {
        let side = if voters.contains(id) {
            &mut members.voters
        } else {
            &mut members.learners
        };
        side.insert(*id, address.clone());
    }
    members
}

/// Decodes the state machine's stored membership into openraft's type.
pub(super) fn stored_members(applied: Option<&(Position, Bytes)>) -> Result<StoredMembers, Fault> {
    match applied {
        None => Ok(StoredMembers::default()),
        Some((position, bytes)) => Ok(StoredMembers::new(
            Some(from_position(position)),
            decode_members(bytes.clone())?,
        )),
    }
}

/// Converts an openraft error to a storage fault.
pub(super) fn fault_of(error: &(impl std::error::Error + ?Sized)) -> Fault {
    Fault::Storage {
        context: "raft".to_owned(),
        source: Arc::new(io::Error::other(error.to_string())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(n: u64) -> NodeAddress {
        NodeAddress {
            peer: format!("10.0.0.{n}:7071"),
            api: format!("http://10.0.0.{n}:7070"),
        }
    }

    #[test]
    fn members_come_back_as_written_joint_and_learners_included() -> Result<(), Fault> {
        let nodes: BTreeMap<u64, NodeAddress> = (1..=4).map(|n| (n, address(n))).collect();
        let configs = vec![BTreeSet::from([1, 2, 3]), BTreeSet::from([1, 2])];
        let members = MemberSet::new(configs, nodes).map_err(|e| fault_of(&e))?;
        assert_eq!(decode_members(encode_members(&members))?, members);
        assert_eq!(
            decode_members(encode_members(&MemberSet::default()))?,
            MemberSet::default()
        );
        let no_voters = MemberSet::from(BTreeMap::new());
        assert!(decode_members(encode_members(&no_voters)).is_err());
        Ok(())
    }

    #[test]
    fn membership_bytes_are_frozen() -> Result<(), Fault> {
        let nodes = BTreeMap::from([(
            7,
            NodeAddress {
                peer: "p".into(),
                api: "a".into(),
            },
        )]);
        let members = MemberSet::new(vec![BTreeSet::from([7])], nodes).map_err(|e| fault_of(&e))?;
        let expected: &[u8] = &[
            0xA8, 1, 1, 0, 0, 0, 1, 0, 0, 0, 7, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 7, 0, 0, 0, 0, 0,
            0, 0, 1, 0, 0, 0, b'p', 1, 0, 0, 0, b'a',
        ];
        assert_eq!(encode_members(&members), expected);
        Ok(())
    }
}
