//! Who a node is to the others, by number, by data directory and by cluster; and what their refusals mean to it.
//!
//! Callers: `connect` and `listen` in every handshake; `node` at start. See [`Births`] for why.
//! Invariants:
//! 1. What a caller says never ends this node. It ends when more than half of the other members, called at their own
//!    addresses, refuse it for good.
//! 2. The birth of a node is noted only when that node is a member. Removed is who was one, in an earlier list than this
//!    node's present one; not who is missing from it.
//! 3. Without a secret or TLS, a node that has members takes calls only from them and from nodes that name its cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;

use super::super::transport::{Lane, PeerTransport};
use super::super::types::stored_members;
use super::super::{ANYBODY, Consensus, NodeAddress, name_of};
use super::TcpTransport;
use super::handshake::{Answer, Call, Hello, Welcome};
use super::secret::PeerSecrets;
use super::stream::PeerTls;
use punctual_base::canary::planted;
use punctual_base::record;
use punctual_base::rt::{Runtime, TaskHandle, blocking};
use punctual_state::machine::Applied;
use punctual_store::log::births::{Births, Met};

/// Why the others refuse a node for good.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// They know its number by another data directory.
    Replaced,
    /// The cluster writes what it cannot read.
    TooOld,
    /// It was removed from the cluster.
    Removed,
}

/// Called when the other members refuse this one for good; the number is that of one of them. Production ends the process.
pub type OnRefused = Arc<dyn Fn(Refusal, u64) + Send + Sync>;

/// How often members that were not met are greeted, and all by a node that is left out: it may have been removed.
const GREET_EVERY: Duration = Duration::from_secs(1);
/// Everybody is greeted in every so manieth round: who was removed, or came back without its data, learns it then.
const EVERYBODY: u32 = 10;
/// How long one of them may take.
const GREET: Duration = Duration::from_secs(1);

/// What a node knows of its cluster at a moment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    /// The cluster's feature level.
    pub level: u16,
    /// The number that the cluster drew; 0: none yet.
    pub cluster_id: u64,
    /// The committed members, or who is to found the cluster; empty for a node that waits to be added.
    pub members: BTreeSet<u64>,
    /// The log entry that made them members; `None` before the first.
    pub members_at: Option<u64>,
    /// `members` may name nodes that have yet to join. Their births are not noted, or they would later count as removed.
    pub is_tentative: bool,
}

impl Standing {
    /// The members in `applied`, or else `founders`.
    #[must_use]
    pub fn of(applied: &Applied, founders: &BTreeSet<u64>) -> Self {
        let Some((position, _)) = &applied.membership else {
            return Self {
                members: founders.clone(),
                ..Self::default()
            };
        };
        // Bytes that cannot be read name nobody: the node would not have started with them.
        let stored = stored_members(applied.membership.as_ref()).unwrap_or_default();
        Self {
            members: stored.nodes().map(|(id, _)| *id).collect(),
            members_at: Some(position.index),
            ..Self::default()
        }
    }
}

/// Who refuses this node for good, among those it has called.
pub type Refusals = Arc<Mutex<BTreeMap<u64, Refusal>>>;

#[derive(Clone)]
pub struct Presence {
    /// This node.
    pub id: u64,
    /// Name of its cluster.
    pub cluster: String,
    /// Its data directory, and those of the others.
    pub births: Arc<Births>,
    /// What its cluster knows and strangers do not.
    pub secrets: PeerSecrets,
    /// `None`: plain TCP.
    pub tls: Option<Arc<dyn PeerTls>>,
    /// What it knows of its cluster now.
    pub standing: Arc<dyn Fn() -> Standing + Send + Sync>,
    /// Who refuses it; empty at first.
    pub refusals: Refusals,
    /// What to do when most others do.
    pub on_refused: OnRefused,
}

impl Presence {
    /// The number of this node's cluster, 0 if it has none yet: by the state, or by the data directory while the state is
    /// behind.
    pub(super) fn cluster_id(&self, now: &Standing) -> u64 {
        match self.births.cluster() {
            0 => now.cluster_id,
            noted => noted,
        }
    }

    pub(super) fn hello(&self, to: u64, lane: Lane, nonce: [u64; 2]) -> Hello {
        let now = (self.standing)();
        Hello {
            lane,
            from: self.id,
            to,
            from_birth: self.births.own(),
            to_birth: self.births.of(to).unwrap_or(0),
            reads: record::level(),
            needs: now.level,
            cluster: self.cluster.clone(),
            cluster_id: self.cluster_id(&now),
            nonce,
        }
    }

    /// Whether who says `hello` may come in. Changes nothing: nothing of it is proven yet.
    fn judge(&self, hello: &Hello) -> Welcome {
        let now = (self.standing)();
        let own = self.cluster_id(&now);
        let named = own != 0 && hello.cluster_id == own;
        if hello.cluster != self.cluster || (own != 0 && hello.cluster_id != 0 && !named) {
            return Welcome::Cluster;
        }
        let has_to_prove = self.secrets.are_set() || self.tls.is_some();
        let known = self.births.of(hello.from);
        let is_other_disk =
            known.is_some_and(|birth| birth != hello.from_birth) && !planted("wiped_node_votes");
        // An empty node knows itself and the others only by name.
        let is_succeeded = !now.members.contains(&hello.from)
            && now.members.iter().any(|id| name_of(*id) == hello.from);
        if has_to_prove
            && hello.to == name_of(self.id)
            && (is_other_disk || (is_succeeded && known.is_none()))
        {
            return Welcome::Stranger;
        }
        let is_meant = hello.to == self.id || (has_to_prove && hello.to == ANYBODY);
        if !is_meant || hello.from == self.id {
            return Welcome::Node;
        }
        // First whether the caller counts at all: what this node's log advises must not be up to strangers.
        let waits = own == 0 && now.members.is_empty() && now.members_at.is_none();
        if !(waits || named || has_to_prove || now.members.contains(&hello.from)) {
            return Welcome::Unknown;
        }
        if is_other_disk {
            return Welcome::Stranger;
        }
        if self.has_removed(hello.from, &now) {
            return Welcome::Removed;
        }
        if hello.to_birth != 0 && hello.to_birth != self.births.own() {
            return Welcome::Replaced;
        }
        if hello.reads < now.level {
            return Welcome::TooOld;
        }
        if hello.needs > record::level() {
            return Welcome::TooOldHere;
        }
        Welcome::Ok
    }

    /// Whether `node` was a member and is not one any more. A list that is older than the newest one seen proves nothing.
    fn has_removed(&self, node: u64, now: &Standing) -> bool {
        let is_newest = now
            .members_at
            .is_some_and(|at| at >= self.births.members_at());
        is_newest && !now.members.contains(&node) && self.births.of(node).is_some()
    }

    /// The answer to `call`. Who is refused learns nothing of this node.
    pub(super) fn answer(&self, call: &Call, nonce: [u64; 2]) -> Answer {
        let welcome = self.judge(&call.hello);
        let refusal = Answer {
            welcome,
            version: 0,
            birth: 0,
            cluster_id: 0,
            nonce,
        };
        match welcome {
            Welcome::Ok => Answer {
                version: call.version,
                birth: self.births.own(),
                cluster_id: self.cluster_id(&(self.standing)()),
                ..refusal
            },
            _ => refusal,
        }
    }

    /// Whether `birth` is the one that is known of `node`, or the first. Noted if `node` is a member.
    pub(super) async fn meet(&self, rt: &dyn Runtime, node: u64, birth: u64) -> bool {
        if let Some(known) = self.births.of(node) {
            return known == birth;
        }
        let now = (self.standing)();
        if now.is_tentative || !now.members.contains(&node) {
            return true;
        }
        let births = Arc::clone(&self.births);
        let at = now.members_at.unwrap_or(0);
        match blocking(rt, move || births.meet(node, birth, at)).await {
            Some(Ok(met)) => met == Met::Same,
            Some(Err(fault)) => {
                tracing::error!(%fault, node, "cannot save the identity of a newly connected node");
                false
            }
            None => false,
        }
    }

    /// Takes what node `by` answered when it was called, and stops this node when most others refuse it for the same reason.
    pub(super) fn heed(&self, by: u64, welcome: Welcome) {
        let refusal = match welcome {
            Welcome::Stranger => Refusal::Replaced,
            Welcome::TooOld => Refusal::TooOld,
            Welcome::Removed => Refusal::Removed,
            _ => {
                self.refusals.lock().remove(&by);
                return;
            }
        };
        let mut others = (self.standing)().members;
        others.remove(&self.id);
        let agreeing = {
            let mut refusals = self.refusals.lock();
            refusals.retain(|node, _| others.contains(node));
            if others.contains(&by) {
                refusals.insert(by, refusal);
            }
            refusals.values().filter(|said| **said == refusal).count()
        };
        if agreeing * 2 > others.len() {
            (self.on_refused)(refusal, by);
        }
    }

    /// Keeps the number of the cluster beside the births, once the state has it.
    async fn keep_cluster(&self, rt: &dyn Runtime) {
        let drawn = (self.standing)().cluster_id;
        if drawn == 0 || self.births.cluster() != 0 {
            return;
        }
        let births = Arc::clone(&self.births);
        if let Some(Err(fault)) = blocking(rt, move || births.belong_to(drawn)).await {
            tracing::error!(%fault, "cannot save the id of the cluster that this data directory belongs to");
        }
    }
}

/// Greets every one of `members` once, at the same time. A node that came back without its data learns it here, before
/// it takes part in anything.
pub fn introduce(
    transport: &TcpTransport,
    id: u64,
    members: &BTreeMap<u64, NodeAddress>,
) -> BoxFuture<'static, ()> {
    let others = members.iter().filter(|(node, _)| **node != id);
    let greetings: Vec<_> = others
        .map(|(node, address)| transport.greet(*node, address, GREET))
        .collect();
    Box::pin(async move {
        // Whoever does not answer is met later.
        let _answers = join_all(greetings).await;
    })
}

impl Presence {
    /// Greets members for as long as `consensus` lives, those not met yet more often: every node must know every other one
    /// before either loses its disk, not only when it leads.
    #[must_use]
    pub fn get_to_know(
        &self,
        transport: &TcpTransport,
        consensus: Weak<dyn Consensus>,
        rt: &Arc<dyn Runtime>,
    ) -> TaskHandle {
        let (own, transport, tasks) = (self.clone(), transport.clone(), Arc::clone(rt));
        let task = async move {
            for round in 1_u32.. {
                tokio::time::sleep(GREET_EVERY).await;
                let Some(consensus) = consensus.upgrade() else {
                    return;
                };
                own.keep_cluster(tasks.as_ref()).await;
                let mut members = consensus.status().members;
                members.voters.append(&mut members.learners);
                let unmet = |node: &u64, _: &mut _| own.births.of(*node).is_none();
                if round % EVERYBODY != 0 && !consensus.is_left_out() {
                    members.voters.retain(unmet);
                }
                introduce(&transport, own.id, &members.voters).await;
            }
        };
        rt.spawn("peer greetings", Box::pin(task))
    }
}
