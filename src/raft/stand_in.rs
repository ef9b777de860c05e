//! Replaces an unusable state machine, so that a node with an intact log can still vote and store log entries.
//!
//! The stand-in tracks only the applied log position and the membership. It starts from the [saved
//! members](RecoveryFiles). Those are written before every purge of the log, so the log holds all later membership
//! changes.
//!
//! Invariants:
//! 1. The stand-in reports no entry as durably applied, so the log is not purged to save space.
//! 2. The stand-in sends no snapshot, and discards the data of any that it receives. That is safe, because a received
//!    snapshot holds only entries that were committed without this node.

use std::any::Any;
use std::sync::Arc;

use parking_lot::Mutex;

use punctual_base::fault::Fault;
use punctual_state::state_machine::{AppliedPosition, EntryResult, ReplicatedStateMachine};
use punctual_store::log::recovery_files::RecoveryFiles;
use punctual_store::log::{LogBody, LogRecord, LogStore};
use punctual_store::{Checkpoint, CheckpointFile, MemStore, StagingArea, View};

/// A placeholder state machine that stores no data, for a node whose state store is damaged. Pass it to
/// [`crate::RaftNode::start`] with the `files` and `log` that it was opened with.
pub struct StandIn {
    files: Arc<RecoveryFiles>,
    applied: Mutex<AppliedPosition>,
}

fn saved(files: &RecoveryFiles) -> AppliedPosition {
    let (position, membership) = files
        .members()
        .map(|it| (it.position, it.membership))
        .unzip();
    AppliedPosition {
        position,
        membership,
    }
}

impl StandIn {
    /// Creates a stand-in from the membership saved in `files`. Returns `None` if that membership is missing, belongs
    /// to a node other than `id`, or is older than the entries purged from `log`.
    #[must_use]
    pub fn open(id: u64, files: &Arc<RecoveryFiles>, log: &dyn LogStore) -> Option<Self> {
        let (members, purged) = (files.members()?, log.status().ok()?.purged);
        (members.node == id && purged <= Some(members.position)).then(|| Self {
            files: Arc::clone(files),
            applied: Mutex::new(saved(files)),
        })
    }
}

impl ReplicatedStateMachine for StandIn {
    fn has_state(&self) -> bool {
        false
    }

    fn cluster_id(&self) -> u64 {
        self.files.members().map_or(0, |it| it.cluster)
    }

    fn applied(&self) -> AppliedPosition {
        self.applied.lock().clone()
    }

    fn durable_index(&self) -> u64 {
        0
    }

    fn apply(&self, entries: Vec<LogRecord>) -> Result<Vec<EntryResult>, Fault> {
        let mut applied = self.applied.lock();
        let apply = |entry: LogRecord| {
            applied.position = Some(entry.position);
            if let LogBody::Membership(bytes) = entry.body {
                applied.membership = Some((entry.position, bytes));
            }
            None
        };
        Ok(entries.into_iter().map(apply).collect())
    }

    fn flush(&self) -> Result<u64, Fault> {
        Ok(0)
    }

    fn checkpoint(&self) -> Result<(AppliedPosition, Arc<dyn Checkpoint>), Fault> {
        Ok((self.applied(), Arc::new(NoFiles)))
    }

    fn stage(&self) -> Result<Box<dyn StagingArea>, Fault> {
        Ok(Box::new(NoFiles))
    }

    /// Discards a received snapshot's data. The snapshot's log position and membership were saved just before this
    /// call, and become the applied position and membership.
    fn install(&self, _: Box<dyn StagingArea>) -> Result<AppliedPosition, Fault> {
        *self.applied.lock() = saved(&self.files);
        Ok(self.applied())
    }
}

struct NoFiles;

fn no_state<T>() -> Result<T, Fault> {
    Err(Fault::invariant("this node runs without its state"))
}

impl Checkpoint for NoFiles {
    fn files(&self) -> &[CheckpointFile] {
        &[]
    }

    fn read(&self, _: &str, _: u64, _: usize) -> Result<Vec<u8>, Fault> {
        no_state()
    }

    fn verify(&self) -> Result<(), Fault> {
        no_state()
    }

    fn view(&self) -> Result<Arc<dyn View>, Fault> {
        no_state()
    }
}

impl StagingArea for NoFiles {
    fn append(&mut self, _: &str, _: &[u8]) -> Result<(), Fault> {
        Ok(())
    }

    fn seal(&mut self) -> Result<Arc<dyn View>, Fault> {
        Ok(Arc::new(MemStore::new()))
    }

    fn into_any(self: Box<Self>) -> Box<dyn Any> {
        self
    }
}
