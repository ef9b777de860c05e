//! Adapts [`Machine`] to openraft's state machine traits. It applies committed entries in batches of limited size, and
//! builds and installs snapshots.
//!
//! Invariants:
//! 1. A proposer gets its response only after the batch with its entry is applied.
//! 2. A snapshot's log position is read from the snapshot itself, never from memory.
//! 3. At most one snapshot is kept for sending.

use std::io;
use std::marker::PhantomData;
use std::sync::Arc;

use futures::{Stream, TryStreamExt};
use openraft::storage::{
    ApplyResponder, EntryResponder, RaftSnapshotBuilder, RaftStateMachine, Snapshot,
};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::Mutex;

use super::NodeAddress;
use super::runtime::NodeRuntime;
use super::types::{
    Answer, EntryId, ImageMeta, LeaderName, StoredMembers, Types, encode_members, from_position,
    io_error, stored_members, to_position,
};
use punctual_base::fault::Fault;
use punctual_base::pace::Pace;
use punctual_state::machine::{Applied, Machine};
use punctual_store::log::{LogBody, LogRecord};
use punctual_store::{Checkpoint, Staging};

/// Limit on the bytes of entries in one call of [`Machine::apply`].
const APPLY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Maximum number of entries applied in one call.
const APPLY_ENTRIES_MAX: usize = 1024;
/// Batches up to this size are applied inline, because moving other tasks off the thread would take longer.
const APPLY_IN_PLACE_MAX: usize = 16 * 1024;
/// Chunk size for copying a node's own snapshot into its staging area.
const COPY_BYTES: usize = 1024 * 1024;

/// The data of a snapshot on this node.
pub(super) enum Image {
    /// A checkpoint of this node's state, to be sent.
    Local(Arc<dyn Checkpoint>),
    /// A completely received snapshot, ready to be installed.
    Received(Box<dyn Staging>),
}

pub(super) type ImageSnapshot = Snapshot<LeaderName, u64, NodeAddress, Image>;

struct Kept {
    meta: ImageMeta,
    checkpoint: Arc<dyn Checkpoint>,
}

/// openraft's interface to the state machine. Clones share the state machine and the current snapshot.
pub(super) struct MachineAdapter<R> {
    machine: Arc<dyn Machine>,
    kept: Arc<Mutex<Option<Kept>>>,
    /// Tracks how long small batches take. They become slow when their reads miss the cache.
    applies: Pace,
    runtime: PhantomData<fn() -> R>,
}

impl<R> Clone for MachineAdapter<R> {
    fn clone(&self) -> Self {
        Self {
            machine: Arc::clone(&self.machine),
            kept: Arc::clone(&self.kept),
            applies: self.applies,
            runtime: PhantomData,
        }
    }
}

fn meta_of(applied: &Applied) -> Result<ImageMeta, Fault> {
    Ok(ImageMeta {
        last_log_id: applied.position.as_ref().map(from_position),
        last_membership: stored_members(applied.membership.as_ref())?,
    })
}

struct Chunk<R: NodeRuntime> {
    entries: Vec<LogRecord>,
    responders: Vec<Option<ApplyResponder<Types<R>>>>,
    bytes: usize,
}

impl<R: NodeRuntime> Chunk<R> {
    fn new() -> Self {
        Self {
            entries: Vec::new(),
            responders: Vec::new(),
            bytes: 0,
        }
    }

    fn push(&mut self, (entry, responder): EntryResponder<Types<R>>) {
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

impl<R: NodeRuntime> MachineAdapter<R> {
    pub(super) fn new(machine: Arc<dyn Machine>) -> Self {
        Self {
            machine,
            kept: Arc::new(Mutex::new(None)),
            applies: Pace::default(),
            runtime: PhantomData,
        }
    }

    fn apply_chunk(&mut self, chunk: Chunk<R>) -> io::Result<()> {
        let count = chunk.entries.len();
        let apply = || self.machine.apply(chunk.entries);
        let (is_small, began) = (
            chunk.bytes <= APPLY_IN_PLACE_MAX,
            tokio::time::Instant::now(),
        );
        let answers = if is_small && self.applies.is_quick() {
            apply()
        } else {
            R::blocking(apply)
        };
        if is_small {
            self.applies.note(began.elapsed());
        }
        let answers = answers.map_err(|f| io_error(&f))?;
        if answers.len() != count {
            let fault = Fault::invariant("apply answered another number of entries than it got");
            return Err(io_error(&fault));
        }
        for (responder, answer) in chunk.responders.into_iter().zip(answers) {
            if let Some(responder) = responder {
                responder.send(Answer(answer));
            }
        }
        Ok(())
    }

    fn build(&self) -> Result<ImageSnapshot, Fault> {
        let (applied, checkpoint) = R::blocking(|| self.machine.checkpoint())?;
        let meta = meta_of(&applied)?;
        *self.kept.lock() = Some(Kept {
            meta: meta.clone(),
            checkpoint: Arc::clone(&checkpoint),
        });
        Ok(Snapshot {
            meta,
            snapshot: Image::Local(checkpoint),
        })
    }

    /// Copies a local snapshot into the staging area, so that it can be installed on this same node.
    fn stage_copy(&self, checkpoint: &dyn Checkpoint) -> Result<Box<dyn Staging>, Fault> {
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

    fn install(&self, meta: &ImageMeta, image: Image) -> Result<(), Fault> {
        let staging = match image {
            Image::Received(staging) => staging,
            Image::Local(checkpoint) => self.stage_copy(checkpoint.as_ref())?,
        };
        let applied = self.machine.install(staging)?;
        if applied.position.as_ref().map(from_position) != meta.last_log_id {
            return Err(Fault::invariant(format!(
                "the installed image ends at {:?}, its sender said {:?}",
                applied.position, meta.last_log_id
            )));
        }
        // Replace the snapshot kept for sending, so that this node never sends one older than the one just installed.
        let (applied, checkpoint) = self.machine.checkpoint()?;
        *self.kept.lock() = Some(Kept {
            meta: meta_of(&applied)?,
            checkpoint,
        });
        Ok(())
    }
}

impl<R: NodeRuntime> RaftSnapshotBuilder<Types<R>> for MachineAdapter<R> {
    type SnapshotData = Image;

    async fn build_snapshot(&mut self) -> io::Result<ImageSnapshot> {
        self.build().map_err(|f| io_error(&f))
    }
}

impl<R: NodeRuntime> RaftStateMachine<Types<R>> for MachineAdapter<R> {
    type SnapshotData = Image;
    type SnapshotBuilder = Self;

    async fn applied_state(&mut self) -> io::Result<(Option<EntryId>, StoredMembers)> {
        let applied = self.machine.applied();
        let members = stored_members(applied.membership.as_ref()).map_err(|f| io_error(&f))?;
        Ok((applied.position.as_ref().map(from_position), members))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types<R>>>> + Unpin + OptionalSend,
    {
        let mut chunk = Chunk::new();
        while let Some(entry) = entries.try_next().await? {
            chunk.push(entry);
            if chunk.is_full() {
                self.apply_chunk(std::mem::replace(&mut chunk, Chunk::new()))?;
            }
        }
        if chunk.entries.is_empty() {
            return Ok(());
        }
        self.apply_chunk(chunk)
    }

    async fn get_snapshot_builder(&mut self) -> Self {
        self.clone()
    }

    async fn install_snapshot(&mut self, meta: &ImageMeta, image: Image) -> io::Result<()> {
        R::blocking(|| self.install(meta, image)).map_err(|f| io_error(&f))
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<ImageSnapshot>> {
        Ok(self.kept.lock().as_ref().map(|kept| Snapshot {
            meta: kept.meta.clone(),
            snapshot: Image::Local(Arc::clone(&kept.checkpoint)),
        }))
    }
}
