//! Makes a leader step down if it cannot serve requests. Raft alone would keep it as leader, because its heartbeats
//! stop the followers from starting an election.
//!
//! | Fault | Action |
//! |---|---|
//! | The leader reaches no majority | It sends no heartbeats until a majority responds again |
//! | Its disk hangs, and the other voters can work without it | It sends no heartbeats until the disk responds again |
//! | No majority can connect to it, so followers cannot forward requests | It transfers leadership |
//! | It is [unfit](super::fitness) for another reason, and a better voter can lead | It transfers leadership |
//!
//! openraft's `quorum_loss_probe_interval` covers the first case too, but acts whenever acknowledgements are late. Each
//! slow sync on the followers would then cause an election. The polls used here need no disk.
//!
//! Invariant: holding messages back is the same as losing them, so it cannot affect safety. It writes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, timeout};

use super::damage::DamageRecord;
use super::fitness::{self, Fitness, Unfit};
use super::message::{Reply, Request};
use super::node::SharedRaftState;
use super::peer_health::MemberFault;
use super::runtime::NodeRuntime;
use super::settings::RaftSettings;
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
    /// Whether this node takes no part in Raft, because it has asked to repair itself.
    is_withdrawn: AtomicBool,
    pub(super) fitness: Fitness,
    pub(super) damage: DamageRecord,
    pub(super) slow_disk: Arc<SlowDisk>,
}

impl SendGate {
    pub(super) fn new(damage: DamageRecord, has_state: bool) -> Self {
        let fitness = Fitness::default();
        fitness.update(|it| {
            (it.is_damaged, it.lacks_state) = (damage.files.damage().is_some(), !has_state);
        });
        Self {
            fitness,
            damage,
            ..Self::default()
        }
    }

    pub(super) fn holds_back(&self, to: u64, request: &Request, settings: &RaftSettings) -> bool {
        match request {
            _ if self.is_withdrawn() || self.fitness.holds_back(to, request, settings) => true,
            Request::Vote { pre, .. } => {
                self.is_disk_stalled() || (*pre && self.slow_disk.pauses_elections())
            }
            Request::Append { vote, .. } | Request::SnapshotBegin { vote, .. } => {
                self.is_silent_in(vote.term)
            }
            _ => false,
        }
    }

    /// Returns the reason why this node should not prepare a snapshot for node `to`, or `None` if it may prepare one.
    pub(super) fn withholds_snapshot(&self, to: u64) -> Option<&'static str> {
        if self.damage.was_met() || self.fitness.symptoms().lacks_state {
            return Some("this node's state is damaged");
        }
        let is_paused = self.fitness.is_paused(to);
        is_paused.then_some("the other node has no disk space")
    }

    pub(super) fn is_withdrawn(&self) -> bool {
        self.is_withdrawn.load(Ordering::SeqCst)
    }

    pub(super) fn set_withdrawn(&self, is_withdrawn: bool) {
        self.is_withdrawn.store(is_withdrawn, Ordering::SeqCst);
    }

    pub(super) fn is_silent_in(&self, term: u64) -> bool {
        term > 0 && self.silent_term.load(Ordering::Relaxed) == term
    }

    pub(super) fn is_disk_stalled(&self) -> bool {
        self.fitness.symptoms().is_disk_stalled
    }

    pub(super) fn set_disk_stalled(&self, is_stalled: bool) {
        self.fitness.update(|it| it.is_disk_stalled = is_stalled);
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
                shared.gate.fitness.set_paused(BTreeSet::new());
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
    /// When this node last handed over leadership because it was unfit to lead, and how long it must wait before it
    /// does so again.
    handed_over: Option<(Instant, Duration)>,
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
        let keeps_up = |id| status.replicated.get(&id).copied().flatten() >= written;
        pause_full_members(shared, status, keeps_up);
        // Hand over leadership only for a lack of space or for damage. A wrong clock and a hung
        // disk are handled elsewhere.
        let unfit = gate
            .fitness
            .own()
            .filter(|it| it.is_space() || it.is_damage());
        if let Some(unfit) = unfit.filter(|_| reason.is_none()) {
            self.hand_over(shared, unfit, keeps_up).await;
        }
        trusted_for.max(settings.retry_pause())
    }

    async fn hand_over<R: NodeRuntime>(
        &mut self,
        shared: &SharedRaftState<R>,
        unfit: Unfit,
        keeps_up: impl Fn(u64) -> bool,
    ) {
        let recent = self
            .handed_over
            .filter(|(at, _)| at.elapsed() < TRANSFER_PAUSE * 2);
        if recent.is_some_and(|(at, pause)| at.elapsed() < pause) {
            return;
        }
        let others = fitness::ask_voters(shared).await;
        let is_enough = |test: &dyn Fn(u64) -> bool| is_majority(shared, test);
        let Some(to) = fitness::successor(unfit, &others, is_enough, keeps_up) else {
            return;
        };
        let reason = unfit.as_str();
        tracing::warn!(
            reason,
            to,
            "this node is unfit to lead, so it is handing leadership over"
        );
        // Double the pause before the next handover, because a transfer can fail, and the other
        // node can hand leadership back.
        let pause = recent.map_or(Duration::from_secs(1), |(_, pause)| pause * 2);
        self.handed_over = Some((Instant::now(), pause.min(TRANSFER_PAUSE)));
        consensus::transfer(shared, Some(to)).await;
    }
}

/// Stops sending log entries to members whose disks are almost full, as long as the other voters form a working
/// majority without them.
fn pause_full_members<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    status: &ConsensusStatus,
    keeps_up: impl Fn(u64) -> bool,
) {
    let fitness = &shared.gate.fitness;
    let is_full = |id: &u64| fitness.of_peer(*id) == Some(Unfit::NoSpace);
    let mut full = BTreeSet::from_iter(status.replicated.keys().copied().filter(is_full));
    let works = |id: u64| {
        id == shared.id || (!is_full(&id) && keeps_up(id) && shared.health.fault_of(id).is_none())
    };
    if !full.is_empty() && !is_majority(shared, works) {
        full.clear();
    }
    fitness.set_paused(full);
}

/// Whether the voters that pass `test` are a majority. During a membership change, both sets of voters need one.
pub(super) fn is_majority<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    test: impl Fn(u64) -> bool,
) -> bool {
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
