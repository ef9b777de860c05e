//! Adapts [`ReplicatedStateMachine`] to openraft's state machine traits. It applies committed entries in batches of limited size, and
//! builds and installs snapshots.
//!
//! Invariants:
//! 1. A proposer gets its response only after its entry is applied.
//! 2. A snapshot's log position is read from the snapshot itself, never from memory.
//! 3. At most one snapshot is kept for sending.
//! 4. The members at a snapshot's position are saved before the log can be purged up to it, for [`super::stand_in`].

use std::io;
use std::marker::PhantomData;
use std::sync::{Arc, OnceLock};

use futures::{Stream, TryStreamExt};
use openraft::storage::{
    ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot,
};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;

use super::damage::of_state;
use super::openraft_guards;
use super::runtime::NodeRuntime;
use super::types::{
    ApplyResponse, EntryId, MemberSet, RaftLeaderId, RaftSnapshotMeta, StoredMembers, TypeConfig,
    encode_members, fault_of, from_position, io_error, stored_members, to_position,
};
use punctual_base::fault::Fault;
use punctual_base::pace::Pace;
use punctual_base::rt::WorkThread;
use punctual_state::state_machine::{AppliedPosition, ReplicatedStateMachine};
use punctual_store::log::{LogBody, LogRecord, LogStore};
use punctual_store::{Checkpoint, StagingArea};

/// Limit on the bytes of entries that are applied together.
const APPLY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of entries that are applied together.
const APPLY_ENTRIES_MAX: usize = 1024;
/// Batches up to this size are applied inline, because moving other tasks off the thread would take longer.
const APPLY_IN_PLACE_MAX: usize = 16 * 1024;
/// Chunk size for copying a node's own snapshot into its staging area.
const COPY_BYTES: usize = 1024 * 1024;

/// The data of a snapshot on this node.
pub(super) enum SnapshotContents {
    /// A checkpoint of this node's state, to be sent.
    Local(Arc<dyn Checkpoint>),
    /// A completely received snapshot, ready to be installed.
    Received(Box<dyn StagingArea>),
}

pub(super) type RaftSnapshot = Snapshot<RaftLeaderId, MemberSet, SnapshotContents>;

struct CurrentSnapshot {
    meta: RaftSnapshotMeta,
    checkpoint: Arc<dyn Checkpoint>,
}

/// openraft's interface to the state machine. Clones share the state machine and the current snapshot.
pub(super) struct StateMachineAdapter<R> {
    machine: Arc<dyn ReplicatedStateMachine>,
    log: Arc<dyn LogStore>,
    /// Why applying or installing failed. openraft can lose that error and report an ordinary shutdown.
    pub(super) failure: Arc<OnceLock<Fault>>,
    kept: Arc<Mutex<Option<CurrentSnapshot>>>,
    /// Tracks how long small batches take. They become slow when their reads miss the cache.
    applies: Pace,
    /// The thread that applies large entries, so that Raft's own thread stays free.
    thread: WorkThread,
    pub(super) gate: Arc<super::step_down::SendGate>,
    runtime: PhantomData<fn() -> R>,
}

impl<R> Clone for StateMachineAdapter<R> {
    fn clone(&self) -> Self {
        Self {
            machine: Arc::clone(&self.machine),
            log: Arc::clone(&self.log),
            failure: Arc::clone(&self.failure),
            kept: Arc::clone(&self.kept),
            applies: self.applies,
            thread: WorkThread::default(),
            gate: Arc::clone(&self.gate),
            runtime: PhantomData,
        }
    }
}

fn meta_of(applied: &AppliedPosition) -> Result<RaftSnapshotMeta, Fault> {
    Ok(RaftSnapshotMeta {
        last_log_id: applied.position.as_ref().map(from_position),
        last_membership: stored_members(applied.membership.as_ref())?,
    })
}

struct ApplyBatch<R: NodeRuntime> {
    entries: Vec<LogRecord>,
    responders: Vec<Option<ApplyResponder<TypeConfig<R>>>>,
    bytes: usize,
}

impl<R: NodeRuntime> ApplyBatch<R> {
    fn new() -> Self {
        Self {
            entries: Vec::new(),
            responders: Vec::new(),
            bytes: 0,
        }
    }

    fn push(&mut self, (entry, responder): EntryResponder<TypeConfig<R>>) {
        let body = match entry.payload {
            EntryPayload::Blank => LogBody::Blank,
            EntryPayload::Normal(batch) => {
                self.bytes = self.bytes.saturating_add(batch.0.len());
                LogBody::Batch(batch.0)
            }
            EntryPayload::Membership(members) => LogBody::Membership(encode_members(&members)),
        };
        self.entries.push(LogRecord {
            position: to_position(&entry.log_id),
            body,
        });
        self.responders.push(responder);
    }

    fn is_full(&self) -> bool {
        self.bytes >= APPLY_BYTES_MAX || self.entries.len() >= APPLY_ENTRIES_MAX
    }
}

impl<R: NodeRuntime> StateMachineAdapter<R> {
    pub(super) fn new(machine: Arc<dyn ReplicatedStateMachine>, log: Arc<dyn LogStore>) -> Self {
        Self {
            machine,
            log,
            failure: Arc::default(),
            kept: Arc::new(Mutex::new(None)),
            applies: Pace::default(),
            thread: WorkThread::default(),
            gate: Arc::default(),
            runtime: PhantomData,
        }
    }

    fn record_failure(&self, error: &io::Error) {
        self.failure.get_or_init(|| fault_of(error));
    }

    async fn apply_chunk(&mut self, chunk: ApplyBatch<R>) -> io::Result<()> {
        let is_membership = |entry: &LogRecord| matches!(entry.body, LogBody::Membership(_));
        let has_membership = chunk.entries.iter().any(is_membership);
        let (machine, bytes) = (Arc::clone(&self.machine), chunk.bytes);
        let cluster = machine.cluster_id();
        let apply = move || -> Result<(), Fault> {
            for (entry, responder) in chunk.entries.into_iter().zip(chunk.responders) {
                let result = machine.apply(vec![entry]).map_err(of_state)?.pop();
                let result = result.ok_or_else(|| Fault::invariant("every entry has a result"))?;
                // Respond at once, so that this entry's clients can work while the next entries are applied.
                if let Some(responder) = responder {
                    responder.send(ApplyResponse(result));
                }
            }
            Ok(())
        };
        let (is_small, began) = (bytes <= APPLY_IN_PLACE_MAX, tokio::time::Instant::now());
        // During a flush, RocksDB syncs a directory under its lock. So even a small entry can wait for the disk.
        let result = if is_small && self.applies.is_quick() && !self.gate.slow_disk.is_slow() {
            apply()
        } else if R::HAS_THREADS {
            let (reply, result) = tokio::sync::oneshot::channel();
            let work = Box::new(move || _ = reply.send(apply()));
            self.thread.spawn(&tokio::runtime::Handle::current(), work);
            let ended = |_| {
                Err(Fault::invariant(
                    "the thread that applies the log has ended",
                ))
            };
            result.await.unwrap_or_else(ended)
        } else {
            R::blocking(apply)
        };
        if is_small {
            self.applies.note(began.elapsed());
        }
        result.map_err(|f| io_error(&f))?;
        if has_membership || self.machine.cluster_id() != cluster {
            R::blocking(|| self.save_members(self.machine.applied())).map_err(|f| io_error(&f))?;
        }
        Ok(())
    }

    fn save_members(&self, applied: AppliedPosition) -> Result<(), Fault> {
        let cluster = self.machine.cluster_id();
        self.gate.damage.save_members(applied, cluster)
    }

    fn build(&self) -> Result<RaftSnapshot, Fault> {
        let (applied, checkpoint) = R::blocking(|| self.machine.checkpoint()).map_err(of_state)?;
        let meta = meta_of(&applied)?;
        R::blocking(|| self.save_members(applied))?;
        *self.kept.lock() = Some(CurrentSnapshot {
            meta: meta.clone(),
            checkpoint: Arc::clone(&checkpoint),
        });
        Ok(Snapshot {
            meta,
            snapshot: SnapshotContents::Local(checkpoint),
        })
    }

    /// Copies a local snapshot into the staging area, so that it can be installed on this same node.
    fn stage_copy(&self, checkpoint: &dyn Checkpoint) -> Result<Box<dyn StagingArea>, Fault> {
        let mut staging = self.machine.stage()?;
        for file in checkpoint.files() {
            staging.append(&file.name, &[])?;
            let mut offset = 0u64;
            while offset < file.len {
                let bytes = checkpoint.read(&file.name, offset, COPY_BYTES)?;
                if bytes.is_empty() {
                    return Err(Fault::corrupt(format!("{} is short", file.name)));
                }
                offset = offset.saturating_add(bytes.len() as u64);
                staging.append(&file.name, &bytes)?;
            }
        }
        staging.seal()?;
        Ok(staging)
    }

    fn install(&self, meta: &RaftSnapshotMeta, image: SnapshotContents) -> Result<(), Fault> {
        let staging = match image {
            SnapshotContents::Received(staging) => staging,
            SnapshotContents::Local(checkpoint) => self.stage_copy(checkpoint.as_ref())?,
        };
        let members = &meta.last_membership;
        let membership_at = members.log_id().as_ref().map(to_position);
        self.save_members(AppliedPosition {
            position: meta.last_log_id.as_ref().map(to_position),
            membership: membership_at.map(|at| (at, encode_members(members.membership()))),
        })?;
        let applied = self.machine.install(staging)?;
        if applied.position.as_ref().map(from_position) != meta.last_log_id {
            return Err(Fault::invariant(format!(
                "the installed image ends at {:?}, its sender said {:?}",
                applied.position, meta.last_log_id
            )));
        }
        // Save the members again, now with the cluster's id. A new node learns that id only from the installed
        // snapshot.
        self.save_members(applied)?;
        if self.machine.has_state() {
            self.gate.damage.files.forget_damaged_state()?;
            self.gate.fitness.update(|it| it.is_damaged = false);
        }
        // Replace the snapshot kept for sending, so that this node never sends one older than the one just installed.
        let (applied, checkpoint) = self.machine.checkpoint()?;
        *self.kept.lock() = Some(CurrentSnapshot {
            meta: meta_of(&applied)?,
            checkpoint,
        });
        Ok(())
    }
}

impl<R: NodeRuntime> RaftSnapshotBuilder<TypeConfig<R>> for StateMachineAdapter<R> {
    type SnapshotData = SnapshotContents;

    async fn build_snapshot(&mut self) -> io::Result<RaftSnapshot> {
        self.build().map_err(|f| io_error(&f))
    }
}

impl<R: NodeRuntime> RaftStateMachine<TypeConfig<R>> for StateMachineAdapter<R> {
    type SnapshotData = SnapshotContents;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<EntryId>, StoredMembers)> {
        let applied = self.machine.applied();
        let members = stored_members(applied.membership.as_ref()).map_err(|f| io_error(&f))?;
        Ok((applied.position.as_ref().map(from_position), members))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig<R>>>> + Unpin + OptionalSend,
    {
        let applying = async {
            let mut chunk = ApplyBatch::new();
            while let Some((entry, responder)) = entries.try_next().await? {
                let entry = openraft_guards::reload_batch(self.log.as_ref(), entry);
                chunk.push((entry.map_err(|f| io_error(&f))?, responder));
                if chunk.is_full() {
                    self.apply_chunk(std::mem::replace(&mut chunk, ApplyBatch::new()))
                        .await?;
                }
            }
            if chunk.entries.is_empty() {
                return Ok(());
            }
            self.apply_chunk(chunk).await
        };
        applying.await.inspect_err(|e| self.record_failure(e))
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(
        &mut self,
        meta: &RaftSnapshotMeta,
        image: SnapshotContents,
    ) -> io::Result<()> {
        R::blocking(|| self.install(meta, image))
            .map_err(|f| io_error(&of_state(f)))
            .inspect_err(|e| self.record_failure(e))
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<RaftSnapshot>> {
        Ok(self.kept.lock().as_ref().map(|kept| Snapshot {
            meta: kept.meta.clone(),
            snapshot: SnapshotContents::Local(Arc::clone(&kept.checkpoint)),
        }))
    }
}
