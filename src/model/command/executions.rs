//! Commands about executions outside a lease.

use serde::{Deserialize, Serialize};

use crate::after::After;
use crate::batch::AddToBatch;
pub use crate::batch::{CreateBatch, SteerBatch};
use crate::command::Expect;
use crate::due::DueEntry;
use crate::schedule::JobTemplate;
use punctual_base::ids::{ExecutionId, QueueId, TenantId};
use punctual_base::time::Timestamp;
pub use punctual_base::vocabulary::{CancelMode, OnConflict};

/// Most items in one [`ProcessDue`].
pub const DUE_ITEMS_MAX: usize = 200;

/// See each variant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecutionCommand {
    /// Creates one directly.
    Submit(Box<SubmitExecution>),
    /// Asks for its end.
    Cancel(CancelExecution),
    /// Deletes a final one.
    Delete(DeleteExecution),
    /// Moves executions whose time has come.
    ProcessDue(ProcessDue),
    /// Runs a dead letter again.
    Replay(ReplayExecution),
    /// Moves the time of one that waits.
    Reschedule(RescheduleExecution),
    /// Creates a batch.
    CreateBatch(Box<CreateBatch>),
    /// Seals, cancels or retries a batch.
    SteerBatch(SteerBatch),
}

/// A unique key with what to do when it is taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UniqueKey {
    /// The key, unique among open executions of the tenant.
    pub key: String,
    /// When it is held.
    pub on_conflict: OnConflict,
    /// With [`OnConflict::BufferOne`]: the new execution replaces the one that has not started.
    pub keep_latest: bool,
}

/// Creates an execution. With a chosen id that exists: `existing` when the fingerprint is equal, else a conflict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubmitExecution {
    /// Owner; must exist.
    pub tenant: TenantId,
    /// Its line; created if it does not exist.
    pub queue: QueueId,
    /// Chosen id; `None`: minted.
    pub id: Option<ExecutionId>,
    /// What to run.
    pub template: JobTemplate,
    /// When it may become ready; at or before log time: at once.
    pub due_at: Timestamp,
    /// At most one open.
    pub unique: Option<UniqueKey>,
    /// W3C trace context of the caller.
    pub traceparent: Option<String>,
    /// Hash of the request's content (canonical JSON).
    pub fingerprint: u64,
    /// The dead letter that it runs again.
    pub replay_of: Option<ExecutionId>,
    /// Executions that must end first.
    pub after: Option<After>,
    /// `due_at` was given as a calendar time, and is that plus this offset. `None`: it is the end of a delay.
    pub due_offset: Option<i64>,
    /// The batch that it joins.
    pub batch: Option<AddToBatch>,
}

/// Cancels an execution.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelExecution {
    pub tenant: TenantId,
    pub id: ExecutionId,
    /// For a leased one.
    pub mode: CancelMode,
    /// What must hold.
    pub expect: Expect,
}

/// Deletes a final execution's history row (its ledger row stays).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteExecution {
    pub tenant: TenantId,
    pub id: ExecutionId,
    /// Only if it is a dead letter.
    pub dead_only: bool,
}

/// Makes a new execution of a dead letter: the same work with the same settings, due now. A dead letter that was replayed
/// answers `existing` with that replay, unless `force`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayExecution {
    pub tenant: TenantId,
    /// The dead letter.
    pub id: ExecutionId,
    /// Once more, although it was replayed; and at once, although it never ran for the sake of a dependency.
    pub force: bool,
    /// W3C trace context of the caller.
    pub traceparent: Option<String>,
}

/// Changes when an open execution that is not leased may run: its due time, or after a first lease its next attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RescheduleExecution {
    pub tenant: TenantId,
    pub id: ExecutionId,
    /// When; `None`: at once, and one that may run already, or does, stays as it is.
    pub due_at: Option<Timestamp>,
    /// What must hold.
    pub expect: Expect,
    /// `due_at` was given as a calendar time, and is that plus this offset. `None`: it is the end of a delay.
    pub due_offset: Option<i64>,
}

/// Moves what is due: waiting or backing off → ready (or dead-lettered, when `timeouts.total` has passed); deadline of a
/// ready one → expired or dead-lettered. An item whose owner no longer has
/// exactly this entry is passed over (it moved meanwhile). Items later than log time are passed over too.
/// An execution whose due time has not followed the latest correction of the clock does only that, whenever it is due.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessDue {
    /// Entries of kinds `Execution`, `StartDeadline`, `Alarm`, `Batch` and `Join`; at most [`DUE_ITEMS_MAX`].
    pub items: Vec<DueEntry>,
}
