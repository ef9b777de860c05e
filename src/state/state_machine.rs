//! Defines the interface through which Raft drives a state machine. It keeps openraft's types out of the `state` crate,
//! and the state's types out of the `raft` crate.

use std::any::Any;
use std::sync::Arc;

use bytes::Bytes;

use crate::digest::Digest;
use punctual_base::fault::Fault;
use punctual_store::log::{LogRecord, Position};
use punctual_store::{Checkpoint, StagingArea};

/// The result of applying one entry: a batch's outcomes, which are opaque to `raft`, or `None` for other entries.
pub type EntryResult = Option<Arc<dyn Any + Send + Sync>>;

/// The last log position and membership that a state machine has applied.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AppliedPosition {
    /// The last applied entry, or `None` if the state is empty.
    pub position: Option<Position>,
    /// Last applied membership with the position of its entry; `None` before the first.
    pub membership: Option<(Position, Bytes)>,
}

/// A replicated state machine. Calls come from one task, in log order; each may block on the disk.
pub trait ReplicatedStateMachine: Send + Sync + 'static {
    /// Whether this state machine has real state. `false` for the placeholder that lets a node with
    /// damaged state still vote.
    fn has_state(&self) -> bool {
        true
    }

    /// The cluster's feature level, according to this state.
    fn feature_level(&self) -> u16 {
        1
    }

    /// The cluster's random id according to this state, or 0 if it has none yet.
    fn cluster_id(&self) -> u64 {
        0
    }

    /// Returns the last applied position, which is visible to readers but may not be durable yet.
    fn applied(&self) -> AppliedPosition;

    /// The index up to which the state is durable on this node: the log may be purged only up to here.
    fn durable_index(&self) -> u64;

    /// Applies `entries` in order, each atomically, and returns a result for each. After an error, no later entry is
    /// applied and the node must stop.
    ///
    /// # Errors
    /// Any [`Fault`]. The in-memory state may then be ahead of the store, and must not be used.
    fn apply(&self, entries: Vec<LogRecord>) -> Result<Vec<EntryResult>, Fault>;

    /// Makes the state durable and returns the durable index.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    fn flush(&self) -> Result<u64, Fault>;

    /// Creates a checkpoint to send as a snapshot. The applied position is read from the checkpoint itself.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`]; the state stays as it is.
    fn checkpoint(&self) -> Result<(AppliedPosition, Arc<dyn Checkpoint>), Fault>;

    /// Returns the latest hashes of the state, for comparison with other nodes. Any task may call this, and it never
    /// blocks.
    fn digests(&self) -> Vec<Digest> {
        Vec::new()
    }

    /// Creates a staging area for receiving a snapshot.
    ///
    /// # Errors
    /// [`Fault::Storage`].
    fn stage(&self) -> Result<Box<dyn StagingArea>, Fault>;

    /// Replaces the whole state with a received snapshot, and returns its applied position.
    ///
    /// # Errors
    /// Any [`Fault`]; the old state is kept unless the new one is complete.
    fn install(&self, staged: Box<dyn StagingArea>) -> Result<AppliedPosition, Fault>;
}
