//! Holds this node's identity (node id, data directory id and cluster), decides which peers may connect, and reacts
//! when other nodes reject this one. [`DirectoryIds`] explains why data directories are identified.
//!
//! Invariants:
//! 1. An incoming connection never stops this node. It stops only if more than half of the other members, contacted at
//!    their own addresses, reject it permanently.
//! 2. A node's data directory id is recorded only while it is a member. A node counts as removed only if it was in an
//!    earlier membership, not merely because it is missing from the current one.
//! 3. Without a secret or TLS, a node in a cluster accepts connections only from members and from nodes that send its
//!    cluster id.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;

use super::super::transport::{ConnectionKind, PeerTransport};
use super::super::types::stored_members;
use super::super::{ANY_NODE, Consensus, NodeAddress, configured_id};
use super::handshake::{HandshakeHello, HandshakeResponse, HandshakeStatus, IncomingHandshake};
use super::secret::PeerSecrets;
use super::stream::PeerTls;
use super::{CopyMeetings, TcpTransport};
use punctual_base::canary::planted;
use punctual_base::record;
use punctual_base::rt::{Runtime, TaskHandle, blocking};
use punctual_base::ticks::next_tick;
use punctual_state::state_machine::AppliedPosition;
use punctual_store::log::directory_ids::{DirectoryIdMatch, DirectoryIds};

/// The reason why the other members permanently reject a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerRejection {
    /// The others have recorded a different data directory for this node id.
    Replaced,
    /// The node does not support the cluster's feature level.
    TooOld,
    /// The node was removed from the cluster.
    Removed,
}

/// Called when most other members permanently reject this node, with the id of one of them. In production, it ends the
/// process.
pub type RejectionHook = Arc<dyn Fn(PeerRejection, u64) + Send + Sync>;

/// Interval between handshakes with members not seen yet. An isolated node contacts all members, because it may have
/// been removed.
const GREET_EVERY: Duration = Duration::from_secs(1);
/// Every this many rounds of periodic handshakes, all members are contacted, so that this node finds out if it was
/// removed or its disk was wiped.
const FULL_ROUND_EVERY: u32 = 10;
/// Timeout of a periodic handshake.
const GREET: Duration = Duration::from_secs(1);

/// A node's current knowledge of its cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MembershipView {
    /// The cluster's feature level.
    pub level: u16,
    /// The cluster's random id, or 0 if it has none yet.
    pub cluster_id: u64,
    /// The committed members, or the initial nodes of a new cluster. Empty on a node that is waiting to be added.
    pub members: BTreeSet<u64>,
    /// Log index of the membership entry, or `None` before the first one.
    pub members_at: Option<u64>,
    /// Whether `members` may include nodes that have not joined yet. Their data directory ids are not recorded, or they
    /// would later count as removed.
    pub is_tentative: bool,
}

impl MembershipView {
    /// Builds the view from the membership in `applied`. If there is none yet, uses `founders`, the cluster's initial
    /// nodes.
    #[must_use]
    pub fn of(applied: &AppliedPosition, founders: &BTreeSet<u64>) -> Self {
        let Some((position, _)) = &applied.membership else {
            return Self {
                members: founders.clone(),
                ..Self::default()
            };
        };
        // Decoding should not fail here, because the node would not have started with an unreadable membership.
        let stored = stored_members(applied.membership.as_ref()).unwrap_or_default();
        Self {
            members: stored.nodes().map(|(id, _)| *id).collect(),
            members_at: Some(position.index),
            ..Self::default()
        }
    }
}

/// The members that have permanently rejected this node's connections, with their reasons.
pub type PeerRejections = Arc<Mutex<BTreeMap<u64, PeerRejection>>>;

#[derive(Clone)]
pub struct LocalPeer {
    /// This node's id.
    pub id: u64,
    /// The cluster's name.
    pub cluster: String,
    /// The data directory ids of this node and the other members.
    pub directory_ids: Arc<DirectoryIds>,
    /// The shared secrets that authenticate the cluster's nodes.
    pub secrets: PeerSecrets,
    /// The TLS implementation for peer connections, or `None` for plain TCP.
    pub tls: Option<Arc<dyn PeerTls>>,
    /// Returns this node's current view of the cluster.
    pub membership: Arc<dyn Fn() -> MembershipView + Send + Sync>,
    /// The rejections received so far. Initially empty.
    pub rejections: PeerRejections,
    /// Called when most other members reject this node.
    pub on_rejected: RejectionHook,
    pub copies: CopyMeetings,
}

impl LocalPeer {
    /// The cluster's id, or 0 if it has none yet. Prefers the id saved in the data directory, because the state may lag
    /// behind.
    pub(super) fn cluster_id(&self, now: &MembershipView) -> u64 {
        match self.directory_ids.cluster() {
            0 => now.cluster_id,
            noted => noted,
        }
    }

    pub(super) fn hello(
        &self,
        to: u64,
        priority: ConnectionKind,
        nonce: [u64; 2],
    ) -> HandshakeHello {
        let now = (self.membership)();
        HandshakeHello {
            kind: priority,
            from: self.id,
            to,
            from_directory_id: self.directory_ids.own(),
            to_directory_id: self.directory_ids.of(to).unwrap_or(0),
            supported_level: record::level(),
            required_level: now.level,
            cluster: self.cluster.clone(),
            cluster_id: self.cluster_id(&now),
            nonce,
        }
    }

    /// Decides whether the sender of `hello` may connect. Has no side effects, because `hello` is not authenticated
    /// yet.
    fn check_hello(&self, hello: &HandshakeHello) -> HandshakeStatus {
        let now = (self.membership)();
        let own = self.cluster_id(&now);
        let named = own != 0 && hello.cluster_id == own;
        if hello.cluster != self.cluster || (own != 0 && hello.cluster_id != 0 && !named) {
            return HandshakeStatus::Cluster;
        }
        let has_to_prove = self.secrets.are_set() || self.tls.is_some();
        let known = self.directory_ids.of(hello.from);
        let is_other_disk = known
            .is_some_and(|directory_id| directory_id != hello.from_directory_id)
            && !planted("wiped_node_votes");
        // An empty node knows only the configured `node_id`s, not the internal ids that replacement nodes got.
        let is_succeeded = !now.members.contains(&hello.from)
            && now
                .members
                .iter()
                .any(|id| configured_id(*id) == hello.from);
        if has_to_prove
            && hello.to == configured_id(self.id)
            && (is_other_disk || (is_succeeded && known.is_none()))
        {
            return HandshakeStatus::CallerReplaced;
        }
        let is_meant = hello.to == self.id || (has_to_prove && hello.to == ANY_NODE);
        if !is_meant || hello.from == self.id {
            return HandshakeStatus::Node;
        }
        // Reject unknown callers first, so that outsiders cannot make this node log misleading recovery advice.
        let waits = own == 0 && now.members.is_empty() && now.members_at.is_none();
        if !(waits || named || has_to_prove || now.members.contains(&hello.from)) {
            return HandshakeStatus::Unknown;
        }
        if is_other_disk {
            return HandshakeStatus::CallerReplaced;
        }
        if self.has_removed(hello.from, &now) {
            return HandshakeStatus::Removed;
        }
        if hello.to_directory_id != 0 && hello.to_directory_id != self.directory_ids.own() {
            return HandshakeStatus::ListenerReplaced;
        }
        if hello.supported_level < now.level {
            return HandshakeStatus::TooOld;
        }
        if hello.required_level > record::level() {
            return HandshakeStatus::TooOldHere;
        }
        HandshakeStatus::Ok
    }

    /// Whether `node` was a member and no longer is. Returns `false` if the given membership is older than the newest
    /// one seen.
    fn has_removed(&self, node: u64, now: &MembershipView) -> bool {
        let is_newest = now
            .members_at
            .is_some_and(|at| at >= self.directory_ids.members_at());
        is_newest && !now.members.contains(&node) && self.directory_ids.of(node).is_some()
    }

    /// Builds the response to a handshake. A rejection reveals nothing about this node.
    pub(super) fn response_to(
        &self,
        call: &IncomingHandshake,
        nonce: [u64; 2],
    ) -> HandshakeResponse {
        let welcome = self.check_hello(&call.hello);
        let refusal = HandshakeResponse {
            status: welcome,
            version: 0,
            directory_id: 0,
            cluster_id: 0,
            nonce,
        };
        match welcome {
            HandshakeStatus::Ok => HandshakeResponse {
                version: call.version,
                directory_id: self.directory_ids.own(),
                cluster_id: self.cluster_id(&(self.membership)()),
                ..refusal
            },
            _ => refusal,
        }
    }

    /// Returns whether the data directory id is the one recorded for `node`, or the first one seen. Records it if
    /// `node` is a member.
    pub(super) async fn check_directory_id(
        &self,
        rt: &dyn Runtime,
        node: u64,
        directory_id: u64,
    ) -> bool {
        if let Some(known) = self.directory_ids.of(node) {
            return known == directory_id;
        }
        let now = (self.membership)();
        if now.is_tentative || !now.members.contains(&node) {
            return true;
        }
        let directory_ids = Arc::clone(&self.directory_ids);
        let at = now.members_at.unwrap_or(0);
        match blocking(rt, move || {
            directory_ids.check_or_record(node, directory_id, at)
        })
        .await
        {
            Some(Ok(met)) => met == DirectoryIdMatch::Same,
            Some(Err(fault)) => {
                tracing::error!(%fault, node, "cannot save the identity of a newly connected node");
                false
            }
            None => false,
        }
    }

    /// Records the handshake status from node `by`, and stops this node if most other members reject it for the same
    /// reason.
    pub(super) fn record_status(&self, by: u64, welcome: HandshakeStatus) {
        let refusal = match welcome {
            HandshakeStatus::CallerReplaced => PeerRejection::Replaced,
            HandshakeStatus::TooOld => PeerRejection::TooOld,
            HandshakeStatus::Removed => PeerRejection::Removed,
            _ => {
                self.rejections.lock().remove(&by);
                return;
            }
        };
        // Only nodes that this node has called get an entry, which limits their number.
        self.rejections.lock().insert(by, refusal);
        self.stop_if_rejected(&(self.membership)().members, by);
    }

    /// Stops this node if `by` is one of `members` and rejects it, and most of the other members do so for the same reason.
    fn stop_if_rejected(&self, members: &BTreeSet<u64>, by: u64) {
        let rejections = self.rejections.lock().clone();
        let Some(reason) = rejections.get(&by).filter(|_| members.contains(&by)) else {
            return;
        };
        let others = members.iter().filter(|node| **node != self.id);
        let agreeing = others
            .clone()
            .filter(|node| rejections.get(*node) == Some(reason));
        if agreeing.count() * 2 > others.count() {
            (self.on_rejected)(*reason, by);
        }
    }

    /// Saves the cluster id in the data directory, once the replicated state has one.
    pub(super) async fn save_cluster_id(&self, rt: &dyn Runtime) {
        // Check this first. The membership needs the state's lock, whose holder may be waiting for the disk.
        if self.directory_ids.cluster() != 0 {
            return;
        }
        let drawn = (self.membership)().cluster_id;
        if drawn == 0 {
            return;
        }
        let directory_ids = Arc::clone(&self.directory_ids);
        if let Some(Err(fault)) = blocking(rt, move || directory_ids.set_cluster(drawn)).await {
            tracing::error!(%fault, "cannot save the id of the cluster that this data directory belongs to");
        }
    }
}

/// Performs a handshake with all `members` concurrently. A node that has lost its data finds out here, before it joins
/// in Raft.
pub fn handshake_with_all(
    transport: &TcpTransport,
    id: u64,
    members: &BTreeMap<u64, NodeAddress>,
) -> BoxFuture<'static, ()> {
    let others = members.iter().filter(|(node, _)| **node != id);
    let greetings: Vec<_> = others
        .map(|(node, address)| transport.check_peer(*node, address, GREET))
        .collect();
    Box::pin(async move {
        // Members that do not respond are contacted again later.
        let _answers = join_all(greetings).await;
    })
}

impl LocalPeer {
    /// Starts periodic handshakes with all members, more often with those not seen yet. Every node, not just the
    /// leader, must know each member's data directory before a disk is lost. Ends when `consensus` is dropped.
    #[must_use]
    pub fn start_handshakes(
        &self,
        transport: &TcpTransport,
        consensus: Weak<dyn Consensus>,
        rt: &Arc<dyn Runtime>,
    ) -> TaskHandle {
        let (own, transport, tasks) = (self.clone(), transport.clone(), Arc::clone(rt));
        let task = async move {
            for round in 1_u32.. {
                next_tick(GREET_EVERY).await;
                let Some(consensus) = consensus.upgrade() else {
                    return;
                };
                own.save_cluster_id(tasks.as_ref()).await;
                let mut members = consensus.status().members;
                members.voters.append(&mut members.learners);
                let in_log: BTreeSet<u64> = members.voters.keys().copied().collect();
                let unmet = |node: &u64, _: &mut _| own.directory_ids.of(*node).is_none();
                if round % FULL_ROUND_EVERY != 0 && !consensus.is_isolated() {
                    members.voters.retain(unmet);
                }
                handshake_with_all(&transport, own.id, &members.voters).await;
                // Also check for rejections by the members listed in the log. After a restart, the applied state may
                // list old members or none, and no leader will update it if this node was removed.
                for node in &in_log {
                    own.stop_if_rejected(&in_log, *node);
                }
            }
        };
        rt.spawn("peer greetings", Box::pin(task))
    }
}
