//! Makes a leader that cannot serve give way. Raft alone keeps it, because its heartbeats stop followers from voting.
//!
//! | Fault | Action |
//! |---|---|
//! | The leader reaches no majority | It sends no heartbeats until a majority responds again |
//! | Its disk hangs, and the other voters can work without it | It sends no heartbeats until the disk responds again |
//! | No majority can connect to it, so followers cannot forward requests | It transfers leadership |
//!
//! openraft's `quorum_loss_probe_interval` covers the first case too, but acts whenever acknowledgements are late. Each
//! slow sync on the followers would then cause an election. The polls used here need no disk.
//!
//! Invariant: holding messages back is the same as losing them, so it cannot affect safety. It writes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, timeout};

use super::message::{Reply, Request};
use super::node::SharedRaftState;
use super::peer_health::MemberFault;
use super::runtime::NodeRuntime;
use super::slow_disk::SlowDisk;
use super::{ConsensusStatus, consensus, peer_polling};
use punctual_base::rt::TaskHandle;

/// Minimum interval between a node's transfers, so that a fault that affects every leader causes few elections.
const TRANSFER_PAUSE: Duration = Duration::from_secs(30);

/// Decides which of Raft's messages this node holds back.
#[derive(Default)]
pub(super) struct SendGate {
    /// The term in which this leader is silent, or 0.
    silent_term: AtomicU64,
    is_disk_stalled: AtomicBool,
    pub(super) slow_disk: Arc<SlowDisk>,
}

impl SendGate {
    pub(super) fn holds_back(&self, request: &Request) -> bool {
        match request {
            Request::Vote { pre, .. } => {
                self.is_disk_stalled() || (*pre && self.slow_disk.pauses_elections())
            }
            Request::Append { vote, .. } | Request::SnapshotBegin { vote, .. } => {
                self.is_silent_in(vote.term)
            }
            _ => false,
        }
    }

    pub(super) fn is_silent_in(&self, term: u64) -> bool {
        term > 0 && self.silent_term.load(Ordering::Relaxed) == term
    }

    pub(super) fn is_disk_stalled(&self) -> bool {
        self.is_disk_stalled.load(Ordering::Relaxed)
    }

    pub(super) fn set_disk_stalled(&self, is_stalled: bool) {
        self.is_disk_stalled.store(is_stalled, Ordering::Relaxed);
    }

    fn set_silence(&self, term: u64, reason: Option<&str>) {
        let new = reason.map_or(0, |_| term);
        let was_silent = self.silent_term.swap(new, Ordering::Relaxed) == term;
        if let Some(reason) = reason.filter(|_| !was_silent) {
            tracing::warn!(
                term,
                "this node has stopped sending heartbeats so that another can lead, because {reason}"
            );
        }
    }
}

/// Starts the task that checks this node whenever it leads other voters.
pub(super) fn start<R: NodeRuntime>(shared: &Arc<SharedRaftState<R>>) -> TaskHandle {
    let weak = Arc::downgrade(shared);
    let task = async move {
        let mut watch = LeaderCheck::default();
        while let Some(shared) = weak.upgrade() {
            let status = shared.status();
            let changed = shared.changes.above(status.revision);
            if status.is_leader() && status.members.voters.len() > 1 {
                let pause = watch.run(&shared, &status).await;
                drop(shared);
                let _unchanged = timeout(pause, changed).await;
            } else {
                shared.gate.set_silence(status.term, None);
                drop(shared);
                changed.await;
            }
        }
    };
    shared.rt.spawn("raft-step-down", Box::pin(task))
}

#[derive(Default)]
struct LeaderCheck {
    /// The end of the log at the previous check.
    last_log: Option<u64>,
    transferred_at: Option<Instant>,
}

impl LeaderCheck {
    /// Returns the time until the next check.
    async fn run<R: NodeRuntime>(
        &mut self,
        shared: &SharedRaftState<R>,
        status: &ConsensusStatus,
    ) -> Duration {
        let (gate, settings) = (&shared.gate, &shared.settings);
        let written = std::mem::replace(&mut self.last_log, status.last_log);
        // An election needs a majority of votes, but only one candidate. The others can catch up from the new leader.
        // If no voter keeps up, all disks are slow, and another leader would be no better.
        let can_take_over = |replies: &Replies| {
            let is_healthy = |id: u64| matches!(replies.get(&id), Some(Reply::Clock { .. }));
            let mut logs = status.replicated.iter();
            is_majority(shared, is_healthy)
                && logs.any(|(id, last)| is_healthy(*id) && *last >= written)
        };
        let reaches_majority = |replies: &Replies| {
            is_majority(shared, |id| id == shared.id || replies.contains_key(&id))
        };
        let ack_age = status
            .quorum_ack_age_ms
            .map_or(Duration::MAX, Duration::from_millis);
        let trusted_for = settings.quorum_doubt().saturating_sub(ack_age);
        let reason = if gate.is_disk_stalled()
            && (gate.is_silent_in(status.term) || poll_until(shared, status, can_take_over).await)
        {
            Some("its disk is not responding")
        } else if trusted_for.is_zero() && !poll_until(shared, status, reaches_majority).await {
            Some("it reaches no majority")
        } else {
            None
        };
        gate.set_silence(status.term, reason);
        if reason.is_none()
            && self
                .transferred_at
                .is_none_or(|at| at.elapsed() >= TRANSFER_PAUSE)
            && is_hard_to_reach(shared, status)
        {
            tracing::warn!(
                "most nodes cannot connect to this node, so it is handing leadership over; check its peer address and firewall"
            );
            self.transferred_at = Some(Instant::now());
            consensus::transfer(shared, None).await;
        }
        trusted_for.max(settings.retry_pause())
    }
}

/// Whether the voters that pass `test` are a majority. During a membership change, both sets of voters need one.
fn is_majority<R: NodeRuntime>(shared: &SharedRaftState<R>, test: impl Fn(u64) -> bool) -> bool {
    let members = shared.metrics().membership_config;
    let mut sets = members.get_joint_config().iter();
    sets.all(|set| set.iter().filter(|id| test(**id)).count() * 2 > set.len())
}

/// See [`super::Consensus::is_majority_stalled`]. The leader keeps sending heartbeats, because no other could commit.
pub(super) fn is_majority_stalled<R: NodeRuntime>(shared: &SharedRaftState<R>) -> bool {
    shared.health.has_stalled_disk()
        && !is_majority(shared, |id| match shared.health.fault_of(id) {
            Some(MemberFault::DiskStalled) => false,
            // The leader may reach a node that a follower cannot.
            Some(MemberFault::Silent) => !shared.status().is_leader(),
            Some(MemberFault::CannotConnect) | None => true,
        })
}

type Replies = BTreeMap<u64, Reply>;

/// Polls the other voters, and returns whether their replies pass `is_enough`.
async fn poll_until<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    status: &ConsensusStatus,
    is_enough: impl Fn(&Replies) -> bool,
) -> bool {
    let mut polls = FuturesUnordered::new();
    for (&id, address) in &status.members.voters {
        if id != shared.id {
            polls.push(async move { (id, peer_polling::ask(shared, id, address).await) });
        }
    }
    let mut replies = Replies::new();
    while let Some((id, reply)) = polls.next().await {
        replies.extend(reply.map(|reply| (id, reply)));
        if is_enough(&replies) {
            return true;
        }
    }
    false
}

/// Whether no majority can connect to this leader, although the other voters could elect one of themselves.
fn is_hard_to_reach<R: NodeRuntime>(shared: &SharedRaftState<R>, status: &ConsensusStatus) -> bool {
    let fault = |id| shared.health.fault_of(id);
    let responds = |id| matches!(fault(id), None | Some(MemberFault::CannotConnect));
    // A node without a stored address would drop out of the cluster as a follower.
    status
        .leader_address()
        .is_some_and(|it| !it.peer.is_empty())
        && !is_majority(shared, |id| fault(id).is_none())
        && is_majority(shared, |id| id != shared.id && responds(id))
}
