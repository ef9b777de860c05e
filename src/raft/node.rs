//! Starts and owns one Raft node, with its log, state machine, network and background tasks.
//!
//! Invariants:
//! 1. If Raft fails or panics, or any other part of the node has a fault, the stop hook runs once. The process must
//!    then end.
//! 2. Tasks hold the shared state weakly or end with Raft, so that a dropped node leaves nothing running.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::metrics::RaftMetrics;
use openraft::{Config, Instant, Raft, ServerState, SnapshotPolicy};
use parking_lot::Mutex;

use super::log::LogAdapter;
use super::network::NetworkFactory;
use super::revision_counter::RevisionCounter;
use super::runtime::NodeRuntime;
use super::server::PeerServer;
use super::settings::RaftSettings;
use super::snapshot_receiver::SnapshotReceiver;
use super::state_machine::StateMachineAdapter;
use super::stop_hook::{StopHandle, StopHook};
use super::transport::{PeerHandler, PeerTransport};
use super::types::{TypeConfig, fault_of, to_members, to_position, to_vote};
use super::{ConsensusStatus, ForwardHandler, NodeAddress, Role};
use punctual_base::fault::Fault;
use punctual_base::rt::{AbortOnDrop, Runtime};
use punctual_base::time::Millis;
use punctual_state::state_machine::ReplicatedStateMachine;
use punctual_store::log::peer_positions::PeerLogPositions;
use punctual_store::log::recovery_files::RecoveryFiles;
use punctual_store::log::{LogStore, LogVote, Position};

/// The dependencies and settings for [`RaftNode::start`].
pub struct RaftDependencies {
    /// This node's id. It must not be 0, and no other node may ever use it, even after this node is removed.
    pub id: u64,
    /// The cluster's name, used in log messages.
    pub cluster: String,
    pub settings: RaftSettings,
    pub log: Arc<dyn LogStore>,
    /// The saved record of how far the other nodes' logs have reached.
    pub peer_progress: PeerLogPositions,
    /// The files that record this node's data damage and the cluster's members, outside the state store.
    pub recovery: Arc<RecoveryFiles>,
    pub machine: Arc<dyn ReplicatedStateMachine>,
    pub transport: Arc<dyn PeerTransport>,
    /// Handles API requests that other nodes forward.
    pub forwards: Arc<dyn ForwardHandler>,
    /// Tasks, clock, randomness.
    pub rt: Arc<dyn Runtime>,
    /// Called when this node must stop because of a fatal fault.
    pub on_stop: StopHook,
}

pub(super) type RaftInstance<R> = Raft<TypeConfig<R>, StateMachineAdapter<R>>;

/// State shared by all tasks of one Raft node.
pub(super) struct SharedRaftState<R: NodeRuntime> {
    pub(super) id: u64,
    pub(super) raft: RaftInstance<R>,
    pub(super) settings: RaftSettings,
    pub(super) log: Arc<dyn LogStore>,
    pub(super) peer_progress: PeerLogPositions,
    pub(super) data_loss_check: super::data_loss_check::DataLossCheck,
    pub(super) stop: StopHandle,
    pub(super) machine: Arc<dyn ReplicatedStateMachine>,
    pub(super) transport: Arc<dyn PeerTransport>,
    pub(super) forwards: Arc<dyn ForwardHandler>,
    pub(super) rt: Arc<dyn Runtime>,
    pub(super) changes: RevisionCounter,
    pub(super) clocks: super::peer_polling::PeerClockTable,
    /// The leader that this node follows, and when it was last heard.
    pub(super) leader_contact: Mutex<Option<(u64, tokio::time::Instant)>>,
    pub(super) leaders: Arc<super::leader_loss::LeaderChanges>,
    pub(super) health: super::peer_health::PeerHealth,
    pub(super) gate: Arc<super::step_down::SendGate>,
    pub(super) permit_writer: OnceLock<super::repair::PermitWriter>,
    /// The leader's latest invitation to replace a dead voter, if this node has not acted on it yet.
    pub(super) invitation: Mutex<Option<super::Invitation>>,
    /// The log size and snapshot age, as last measured for metrics.
    pub(super) sizes: super::compaction::LogMetrics,
    pub(super) transfers: Arc<super::snapshot_transfers::SnapshotTransfers>,
    recovered: AtomicBool,
    installs: AtomicU64,
}

/// A running node. Clones share it; dropping the last one ends its tasks.
pub struct RaftNode<R: NodeRuntime> {
    pub(super) shared: Arc<SharedRaftState<R>>,
    pub(super) proposals: super::propose::ProposalQueue<R>,
    pub(super) barrier: super::read_barrier::ReadBarrier,
    tasks: Arc<Vec<AbortOnDrop>>,
}

impl<R: NodeRuntime> Clone for RaftNode<R> {
    fn clone(&self) -> Self {
        Self {
            shared: Arc::clone(&self.shared),
            proposals: self.proposals.clone(),
            barrier: self.barrier.clone(),
            tasks: Arc::clone(&self.tasks),
        }
    }
}

/// Builds openraft's configuration. `elects` says whether the node may start elections immediately.
fn library_config(cluster: &str, s: &RaftSettings, elects: bool) -> Result<Arc<Config>, Fault> {
    let config = Config {
        cluster_name: cluster.to_owned(),
        heartbeat_interval: s.heartbeat_ms,
        election_timeout_min: s.election_min_ms,
        election_timeout_max: s.election_max_ms,
        max_payload_entries: s.append_entries_max,
        // The `compaction` module triggers snapshots and purges itself, by size, and purges only flushed entries.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // This only affects openraft's blocking `add_learner`, which we do not use. Promotion to voter checks the lag
        // itself.
        replication_lag_threshold: u64::MAX,
        enable_pre_vote: Some(true),
        enable_elect: elects,
        // A restarted leader would otherwise start an election before `data_loss_check` has passed.
        enable_leader_restore: Some(false),
        ..Config::default()
    };
    config.validate().map(Arc::new).map_err(|e| fault_of(&e))
}

impl RaftDependencies {
    fn check(&self) -> Result<(), Fault> {
        self.settings.check()?;
        if self.id == 0 {
            return Err(Fault::invariant("node ids begin at 1"));
        }
        let (log, machine) = (self.log.as_ref(), self.machine.as_ref());
        super::lost_entries::compare(log, machine)?;
        super::lost_entries::check_purged(log, machine, self.recovery.damage().is_some())
    }

    fn gate(&self) -> Result<super::step_down::SendGate, Fault> {
        let damage = super::damage::DamageRecord::new(self.id, Arc::clone(&self.recovery));
        damage.save_members(self.machine.applied(), self.machine.cluster_id())?;
        Ok(super::step_down::SendGate::new(
            damage,
            self.machine.has_state(),
        ))
    }
}

impl<R: NodeRuntime> RaftNode<R> {
    /// Opens log and state, and starts Raft. Call it inside the runtime that Raft shall run on. The returned handler
    /// must be given to the peer listener.
    ///
    /// # Errors
    /// Bad settings; a log or state that cannot be read or that contradict each other.
    pub async fn start(parts: RaftDependencies) -> Result<(Self, Arc<dyn PeerHandler>), Fault> {
        parts.check()?;
        let gate = Arc::new(parts.gate()?);
        let (status, saved) = (parts.log.status()?, &parts.peer_progress);
        let loss_check = super::data_loss_check::DataLossCheck::new(parts.id, &status, saved);
        let config = library_config(&parts.cluster, &parts.settings, loss_check.is_done())?;
        let stop = StopHandle::new(parts.on_stop);
        let mut network = NetworkFactory::new(
            Arc::clone(&parts.transport),
            parts.settings.clone(),
            stop.clone(),
        );
        network.gate = Arc::clone(&gate);
        let machine = Arc::clone(&parts.machine);
        network.level = Arc::new(move || machine.feature_level());
        let log = LogAdapter::new(
            Arc::clone(&parts.log),
            Arc::clone(&parts.machine),
            stop.clone(),
            network.heartbeats(),
            Arc::clone(&network.gate.slow_disk),
        );
        let transfers = Arc::clone(&network.transfers);
        let mut machine =
            StateMachineAdapter::new(Arc::clone(&parts.machine), Arc::clone(&parts.log));
        machine.gate = Arc::clone(&gate);
        let failure = Arc::clone(&machine.failure);
        let raft = RaftInstance::<R>::new(parts.id, config, network, log, machine)
            .await
            .map_err(|e| fault_of(&e))?;
        let shared = Arc::new(SharedRaftState {
            id: parts.id,
            raft,
            settings: parts.settings,
            log: parts.log,
            peer_progress: parts.peer_progress,
            data_loss_check: loss_check,
            stop,
            machine: parts.machine,
            transport: parts.transport,
            forwards: parts.forwards,
            rt: parts.rt,
            changes: RevisionCounter::default(),
            clocks: super::peer_polling::PeerClockTable::default(),
            leader_contact: Mutex::new(None),
            leaders: Arc::default(),
            health: super::peer_health::PeerHealth::default(),
            gate,
            permit_writer: OnceLock::new(),
            invitation: Mutex::new(None),
            sizes: super::compaction::LogMetrics::default(),
            transfers,
            recovered: AtomicBool::new(false),
            installs: AtomicU64::new(0),
        });
        Ok(Self::start_tasks(shared, failure))
    }

    fn start_tasks(
        shared: Arc<SharedRaftState<R>>,
        failure: Arc<OnceLock<Fault>>,
    ) -> (Self, Arc<dyn PeerHandler>) {
        let incoming = Arc::new(SnapshotReceiver::new(Arc::clone(&shared)));
        let sweeping = super::snapshot_receiver::start_cleanup(&incoming);
        let server: Arc<dyn PeerHandler> = Arc::new(PeerServer::new(Arc::clone(&shared), incoming));
        let (proposals, proposing) = super::propose::start(&shared);
        let (barrier, reading) = super::read_barrier::start(&shared);
        let tasks = vec![
            proposing,
            reading,
            watch(&shared, failure),
            recover(&shared),
            super::data_loss_check::start(&shared),
            super::step_down::start(&shared),
            super::compaction::start(&shared),
            super::peer_polling::start(&shared),
            super::failure_detector::start(&shared),
            sweeping,
        ];
        let node = Self {
            shared,
            proposals,
            barrier,
            tasks: Arc::new(tasks.into_iter().map(AbortOnDrop::from).collect()),
        };
        (node, server)
    }

    /// Creates a new cluster of `members`, unless this node already has a log or a vote. Every initial node may call it
    /// with the same members, because the first entry is then identical everywhere.
    ///
    /// # Errors
    /// Raft rejects the members, or stops.
    pub async fn bootstrap(&self, members: BTreeMap<u64, NodeAddress>) -> Result<(), Fault> {
        let fresh = {
            let status = self.shared.log.status()?;
            status.vote.is_none() && status.last.is_none()
        };
        if !fresh {
            return Ok(());
        }
        match self.shared.raft.initialize(members).await {
            Ok(()) => Ok(()),
            // Another node initialised the cluster first, and its vote or log has already arrived.
            Err(error) if error.api_error().is_some_and(is_not_allowed) => Ok(()),
            Err(error) => Err(fault_of(&error)),
        }
    }

    /// Reports whether this node's disk hangs. Meanwhile, the node gives up leadership and asks for no votes.
    pub fn set_disk_stalled(&self, is_stalled: bool) {
        self.shared.gate.set_disk_stalled(is_stalled);
        self.shared.changes.bump();
    }

    /// How many snapshots this node has installed since it started.
    #[must_use]
    pub fn installed_snapshots(&self) -> u64 {
        self.shared.installs.load(Ordering::Relaxed)
    }
}

fn is_not_allowed<R: NodeRuntime>(e: &openraft::error::InitializeError<TypeConfig<R>>) -> bool {
    matches!(e, openraft::error::InitializeError::NotAllowed(_))
}

impl<R: NodeRuntime> SharedRaftState<R> {
    pub(super) fn metrics(&self) -> RaftMetrics<TypeConfig<R>> {
        self.raft.metrics().borrow_watched().clone()
    }

    /// The vote this node has seen last.
    pub(super) fn vote(&self) -> LogVote {
        to_vote(&self.raft.metrics().borrow_watched().vote)
    }

    pub(super) fn address_of(&self, node: u64) -> Option<NodeAddress> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics
            .membership_config
            .membership()
            .get_node(&node)
            .cloned()
    }

    /// The last entry that is applied.
    pub(super) fn applied(&self) -> Option<Position> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        metrics.last_applied.as_ref().map(to_position)
    }

    /// Number of committed entries that are not applied yet.
    pub(super) fn apply_lag(&self) -> u64 {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let next = |id: &Option<super::types::EntryId>| id.as_ref().map_or(0, |id| id.index() + 1);
        next(&metrics.local_committed).saturating_sub(next(&metrics.last_applied))
    }

    /// Waits until nothing committed is left to apply; `false` when `within` has passed or Raft has stopped.
    pub(super) async fn wait_for_apply(&self, within: Duration) -> bool {
        let mut watching = self.raft.metrics();
        let drained = async {
            while self.apply_lag() > 0 {
                if watching.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        tokio::time::timeout(within, drained).await.unwrap_or(false)
    }

    pub(super) fn count_install(&self) {
        self.installs.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn status(&self) -> ConsensusStatus {
        let revision = self.changes.revision();
        let metrics = self.metrics();
        let mut members = to_members(&metrics.membership_config);
        // openraft adds or removes a single voter without a joint membership. The change can be lost until it commits.
        let committed = &metrics.committed_membership_config;
        members.joint |= committed.log_id().is_some()
            && committed.get_joint_config().last()
                != metrics.membership_config.get_joint_config().last();
        let running = metrics.running_state.is_ok();
        let is_leader = metrics.state == ServerState::Leader;
        let alone = members.voters.len() == 1;
        ConsensusStatus {
            revision,
            id: self.id,
            term: metrics.current_term,
            role: role(&metrics),
            leader: metrics.current_leader,
            last_log: metrics.last_log_index,
            committed: metrics.local_committed.map(|id| id.index()),
            applied: metrics.last_applied.map(|id| id.index()),
            snapshot: metrics.snapshot.map(|id| id.index()),
            snapshot_age_ms: self.sizes.snapshot_age_ms(),
            purged: metrics.purged.map(|id| id.index()),
            log_bytes: self.sizes.log_bytes(),
            members,
            replicated: metrics
                .replication
                .map(|r| {
                    r.iter()
                        .map(|(id, upto)| (*id, upto.map(|u| u.index())))
                        .collect()
                })
                .unwrap_or_default(),
            running,
            quorum_ack_age_ms: if !is_leader {
                None
            } else if alone {
                Some(0)
            } else {
                metrics
                    .last_quorum_acked
                    .map(|at| Millis::from(at.elapsed()).0)
            },
            recovered: self.recovered.load(Ordering::Acquire),
        }
    }
}

fn role<R: NodeRuntime>(metrics: &RaftMetrics<TypeConfig<R>>) -> Role {
    if metrics.running_state.is_err() {
        return Role::Stopped;
    }
    match metrics.state {
        ServerState::Learner => Role::Learner,
        ServerState::Follower => Role::Follower,
        ServerState::Candidate => Role::Candidate,
        ServerState::Leader => Role::Leader,
        ServerState::Shutdown => Role::Stopped,
    }
}

/// Starts a task that raises the status revision on each change, and calls the stop hook if Raft fails.
///
/// The task waits on openraft's server metrics, because the full metrics change several times per entry. openraft
/// publishes the server metrics first, so the task then waits for the full metrics, which the status reads, to match.
fn watch<R: NodeRuntime>(
    shared: &Arc<SharedRaftState<R>>,
    machine_failure: Arc<OnceLock<Fault>>,
) -> punctual_base::rt::TaskHandle {
    let mut full = shared.raft.metrics();
    let mut server = shared.raft.server_metrics();
    let changes = shared.changes.clone();
    let leaders = Arc::clone(&shared.leaders);
    let (stop, weak) = (shared.stop.clone(), Arc::downgrade(shared));
    let task = async move {
        let (mut seen, mut was_alone) = (None, false);
        loop {
            let (now, stopped) = {
                let metrics = full.borrow_watched();
                (
                    (
                        metrics.state,
                        metrics.vote,
                        metrics.current_leader,
                        metrics.membership_config.clone(),
                    ),
                    metrics.running_state.clone().err(),
                )
            };
            let in_step = {
                let metrics = server.borrow_watched();
                metrics.state == now.0
                    && metrics.vote == now.1
                    && metrics.current_leader == now.2
                    && metrics.membership_config == now.3
            };
            if seen.as_ref() != Some(&now) {
                if let Some(shared) = weak.upgrade() {
                    // Without other members, the heartbeat timer would only wake an idle node.
                    let is_alone = now.3.nodes().map(|(id, _)| *id).eq([shared.id]);
                    if std::mem::replace(&mut was_alone, is_alone) != is_alone {
                        shared.raft.runtime_config().heartbeat(!is_alone);
                    }
                }
                seen = Some(now);
                leaders.signal.notify_waiters();
                changes.bump();
            }
            if let Some(fatal) = stopped {
                changes.bump();
                if !matches!(fatal, openraft::error::Fatal::Stopped) {
                    stop.because(&fault_of(&fatal));
                } else if let Some(fault) = machine_failure.get() {
                    stop.because(fault);
                }
                return;
            }
            let gone = if in_step {
                server.changed().await.is_err()
            } else {
                full.changed().await.is_err()
            };
            // Both channels close together. Unless Raft panicked, it first reports its end in the full metrics.
            if gone && full.borrow_watched().running_state.is_ok() {
                changes.bump();
                stop.because(&Fault::invariant("Raft has panicked"));
                return;
            }
        }
    };
    shared.rt.spawn("raft-watch", Box::pin(task))
}

/// Starts a task that sets `recovered` once this node has reapplied everything that it may have served before its
/// restart.
fn recover<R: NodeRuntime>(shared: &Arc<SharedRaftState<R>>) -> punctual_base::rt::TaskHandle {
    let weak = Arc::downgrade(shared);
    let raft = shared.raft.clone();
    let task = async move {
        if raft.wait_for_recovery(None).await.is_err() {
            return;
        }
        if let Some(shared) = weak.upgrade() {
            shared.recovered.store(true, Ordering::Release);
            shared.changes.bump();
        }
    };
    shared.rt.spawn("raft-recovery", Box::pin(task))
}
