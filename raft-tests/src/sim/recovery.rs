//! Damages a node's files, and does for a damaged node what the `node` crate does: it starts the node without its state
//! or without Raft, and follows its [`Remedy`].
//!
//! Invariants checked:
//! 1. A node repairs itself only with `auto_repair`, and only if a majority without it has every applied entry on disk.
//! 2. A node that stops advises emptying its directory only if the others are a majority. Otherwise it names the runbook.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use punctual_base::fault::Fault;
use punctual_raft::damage::{diagnose, of_state};
use punctual_raft::repair::{Absentee, Remedy};
use punctual_raft::{Consensus, Members, RaftNode, StandIn, configured_id, replacement_id};
use punctual_state::state_machine::{AppliedPosition, ReplicatedStateMachine};
use punctual_store::log::LogStore;
use punctual_store::log::directory_ids::DirectoryIds;
use punctual_store::log::high_water_mark::LogDataLoss;
use punctual_store::log::recovery_files::{Damage, RecoveryFiles};
use punctual_store::{Checkpoint, CheckpointFile, View};
use rand::RngExt;
use tokio::time::sleep;

use super::chaos::with_node;
use super::handshakes::HandshakeEndpoint;
use super::runtime::{SimRuntime, TaskScope, is_alive, spawn_in};
use super::world::{NodeContext, World, address};

/// A part of a data directory that can be damaged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DamagedFile {
    /// A table of the state. The node runs on, until a read or a snapshot meets the damage.
    Table,
    /// The state's manifest, so that the state does not open.
    Manifest,
    /// The log, the vote or the witness.
    Log,
    /// The id of the data directory.
    Identity,
    /// The saved list of members, which the node writes again.
    Members,
}

impl DamagedFile {
    pub(super) const ALL: [Self; 5] = [
        Self::Table,
        Self::Manifest,
        Self::Log,
        Self::Identity,
        Self::Members,
    ];

    pub(super) fn ends_voting(self) -> bool {
        matches!(self, Self::Log | Self::Identity)
    }

    fn damage(self) -> Damage {
        let fault = match self {
            Self::Log => LogDataLoss::new("its last entries are gone").into(),
            Self::Identity => Fault::corrupt("births is damaged"),
            Self::Table | Self::Manifest | Self::Members => of_state(bad_block()),
        };
        diagnose(&fault).expect("each of these is damage")
    }
}

fn bad_block() -> Fault {
    Fault::corrupt("Corruption: block checksum mismatch")
}

/// A node's damage, and the progress of its recovery. It survives crashes.
#[derive(Clone, Default)]
pub(super) struct Condition {
    pub(super) files: Arc<RecoveryFiles>,
    /// The file that keeps the node from starting as usual.
    pub(super) unreadable: Option<DamagedFile>,
    /// Whether a table file of the node's state is damaged. Installing a snapshot replaces that
    /// file.
    pub(super) has_bad_table: Arc<AtomicBool>,
    /// The process that waits without running Raft.
    pub(super) absentee: Option<TaskScope>,
    /// Whether the node is empty, and must ask to replace a voter.
    pub(super) is_rejoining: bool,
    /// Whether a new node has taken over, and must remove this one without help.
    pub(super) has_successor: bool,
    /// Whether the node has stopped, and waits for an operator.
    pub(super) has_given_up: bool,
}

impl Condition {
    fn is_healthy(&self) -> bool {
        self.unreadable.is_none()
            && !self.has_bad_table.load(Ordering::Relaxed)
            && !self.is_rejoining
    }
}

/// A checkpoint that shares a table with the state.
pub(super) struct SharedTables(pub(super) Arc<dyn Checkpoint>, pub(super) Arc<AtomicBool>);

impl Checkpoint for SharedTables {
    fn files(&self) -> &[CheckpointFile] {
        self.0.files()
    }

    fn read(&self, name: &str, offset: u64, len: usize) -> Result<Vec<u8>, Fault> {
        self.0.read(name, offset, len)
    }

    fn verify(&self) -> Result<(), Fault> {
        match self.1.load(Ordering::Relaxed) {
            true => Err(bad_block()),
            false => self.0.verify(),
        }
    }

    fn view(&self) -> Result<Arc<dyn View>, Fault> {
        self.0.view()
    }
}

impl World {
    pub(super) fn condition(&self, id: u64) -> Condition {
        self.inner.nodes.lock()[&id].condition.clone()
    }

    /// A node that is damaged or has not finished rejoining.
    pub(super) fn recovering_node(&self) -> Option<u64> {
        let nodes = self.inner.nodes.lock();
        let mut all = nodes.iter().filter(|(_, slot)| !slot.gone);
        all.find(|(_, slot)| !slot.condition.is_healthy())
            .map(|(id, _)| *id)
    }

    /// The newest membership that a running node knows.
    pub(super) fn newest_members(&self) -> Members {
        let rafts = self.running().into_iter().filter_map(|id| self.raft(id));
        let all = rafts.map(|raft| raft.status().members);
        all.max_by_key(|it| it.index).unwrap_or_default()
    }

    /// Damages a file of a running node. Only a table is damaged without a restart.
    pub(super) fn damage(&self, id: u64, file: DamagedFile) {
        self.counters()
            .add(&format!("damaged_{file:?}").to_lowercase(), 1);
        if file == DamagedFile::Table {
            return self
                .condition(id)
                .has_bad_table
                .store(true, Ordering::Relaxed);
        }
        self.crash(id);
        with_node(self, id, |slot| match file {
            DamagedFile::Members => slot.condition.files = Arc::default(),
            _ => slot.condition.unreadable = Some(file),
        });
        let world = self.clone();
        self.spawn(async move { world.start(id).await });
    }

    /// Lets a read meet the node's damaged table. Returns `false` once there is no need to try again.
    pub(super) fn read_bad_table(&self, id: u64) -> bool {
        let (condition, is_gone) = (self.condition(id), self.inner.nodes.lock()[&id].gone);
        let is_bad = condition.has_bad_table.load(Ordering::Relaxed) && !is_gone;
        is_bad
            && !self
                .raft(id)
                .is_some_and(|raft| raft.note_failed_read(&bad_block()))
    }

    /// Opens the node's state, or a stand-in for it. Returns `None` if the node must not run Raft.
    pub(super) fn open_state(
        &self,
        node: &NodeContext,
        log: &dyn LogStore,
    ) -> Result<Option<Arc<dyn ReplicatedStateMachine>>, Fault> {
        let Condition {
            files, unreadable, ..
        } = self.condition(node.scope.node);
        let Some(file) = unreadable else {
            return self.inner.workload.open(node).map(Some);
        };
        if !file.ends_voting() {
            files.note_damage(&file.damage())?;
            if let Some(stand_in) = StandIn::open(node.scope.node, &files, log) {
                self.counters().add("stand_ins", 1);
                return Ok(Some(Arc::new(stand_in)));
            }
        }
        self.start_absentee(node, file, &files)?;
        Ok(None)
    }

    fn start_absentee(
        &self,
        node: &NodeContext,
        file: DamagedFile,
        files: &RecoveryFiles,
    ) -> Result<(), Fault> {
        let saved = files
            .members()
            .ok_or_else(|| Fault::invariant("it has saved no members"))?;
        let applied = AppliedPosition {
            position: Some(saved.position),
            membership: Some(saved.membership.clone()),
        };
        let (world, scope) = (self.clone(), node.scope);
        let mut door = HandshakeEndpoint::new(node, move || applied.clone());
        if file == DamagedFile::Identity {
            door.presence.id = replacement_id(configured_id(scope.node), node.rt.random_u64());
            door.presence.directory_ids = Arc::new(DirectoryIds::in_memory(door.presence.id));
        }
        let transport = self.inner.network.transport(Arc::new(door));
        with_node(self, scope.node, |slot| {
            slot.condition.absentee = Some(scope)
        });
        drop(spawn_in(scope, async move {
            let absentee = Absentee {
                damage: &file.damage(),
                saved: &saved,
                transport: transport.as_ref(),
                settings: &world.options().raft,
            };
            world.follow(scope, absentee.await_remedy(&|| None).await);
        }));
        Ok(())
    }

    /// Starts the tasks with which a node that runs Raft reacts to damage, and rejoins.
    pub(super) fn start_recovery_tasks(&self, scope: TaskScope, raft: &RaftNode<SimRuntime>) {
        let (world, node, id) = (self.clone(), raft.clone(), scope.node);
        drop(spawn_in(scope, async move {
            world.follow(scope, node.await_remedy(&|| None).await);
        }));
        if !self.condition(id).is_rejoining {
            return;
        }
        let (world, node) = (self.clone(), raft.clone());
        let nodes = self.inner.nodes.lock();
        let others = nodes
            .iter()
            .filter(|(other, slot)| **other != id && !slot.gone);
        let others = others.map(|(other, _)| address(*other).peer).collect();
        drop(nodes);
        drop(spawn_in(scope, async move {
            if let Err(holder) = node.join_as_voter(address(id), others).await {
                world
                    .observer()
                    .violation(format!("node {id} cannot rejoin beside node {holder}"));
            }
            with_node(&world, id, |slot| slot.condition.is_rejoining = false);
        }));
    }

    fn follow(&self, scope: TaskScope, remedy: Remedy) {
        let (world, id) = (self.clone(), scope.node);
        if let Some(wrong) = self.objection(id, &remedy) {
            self.observer().violation(format!("node {id} {wrong}"));
        }
        self.spawn(async move {
            // Wait a moment, so that a crash can happen before the node has acted on the remedy.
            sleep(Duration::from_millis(20)).await;
            if !is_alive(scope) {
                return;
            }
            if remedy == Remedy::Repair {
                world.counters().add("repairs", 1);
                return world.restart_empty(id).await;
            }
            world.counters().add("damaged_nodes_stopped", 1);
            world.crash(id);
            with_node(&world, id, |slot| slot.condition.has_given_up = true);
        });
    }

    fn objection(&self, id: u64, remedy: &Remedy) -> Option<String> {
        let (members, applied) = (self.newest_members(), self.observer().last_applied());
        let nodes = self.inner.nodes.lock();
        let mut others: BTreeSet<u64> = members.voters.keys().copied().collect();
        others.retain(|other| *other != id && !nodes[other].gone);
        // During a membership change, accept any count. `voters` then has both the old and the new
        // voters, so it cannot define a majority.
        let is_majority = |count: usize| members.joint || count * 2 > members.voters.len();
        let has_all = |other: &&u64| {
            let (log, _) = nodes[*other].disk.log.durable();
            log.last.is_some_and(|last| last.index >= applied)
        };
        let running = others.iter().filter(|it| nodes[*it].running.is_some());
        match remedy {
            Remedy::Repair if !self.options().raft.auto_repair => {
                Some("repairs itself without the setting".to_owned())
            }
            Remedy::Repair => (!is_majority(others.iter().filter(has_all).count()))
                .then(|| format!("repairs itself, but no majority without it has entry {applied}")),
            Remedy::Stop(why) if self.options().raft.auto_repair => {
                Some(format!("stops instead of repairing itself: {why}"))
            }
            Remedy::Stop(why) if why.contains("empty its data directory") => {
                (!is_majority(running.count())).then(|| format!("gives dangerous advice: {why}"))
            }
            Remedy::Stop(why) => (!why.contains("Recover from a lost majority"))
                .then(|| format!("names no runbook: {why}")),
        }
    }

    /// Empties a node's data directory, and starts it under a new Raft id.
    pub(super) async fn restart_empty(&self, old: u64) {
        let new = replacement_id(configured_id(old), self.inner.rng.lock().random());
        self.destroy(old);
        self.add_node(new);
        with_node(self, old, |slot| slot.condition.has_successor = true);
        with_node(self, new, |slot| slot.condition.is_rejoining = true);
        self.start(new).await;
    }
}
