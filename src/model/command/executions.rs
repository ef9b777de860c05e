//! Defines the commands that create and change executions, apart from lease commands.

use serde::{Deserialize, Serialize};

use crate::batch::AddToBatch;
pub use crate::batch::{CreateBatch, SteerBatch};
use crate::command::Expect;
use crate::dependency::After;
use crate::due::DueEntry;
use crate::schedule::JobTemplate;
use crate::sequence::SequenceSpec;
use punctual_base::ids::{ExecutionId, QueueId, TenantId};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::{CancelMode, OnConflict};

/// Maximum number of items in one [`ProcessDue`].
pub const DUE_ITEMS_MAX: usize = 200;

/// A command that creates or changes executions or batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExecutionCommand {
    /// Creates an execution without a schedule.
    Submit(Box<SubmitExecution>),
    /// Cancels an execution.
    Cancel(CancelExecution),
    /// Deletes a finished execution.
    Delete(DeleteExecution),
    /// Processes executions and timers that have become due.
    ProcessDue(ProcessDue),
    /// Runs a dead letter again.
    Replay(ReplayExecution),
    /// Changes the due time of a waiting execution.
    Reschedule(RescheduleExecution),
    /// Creates a batch.
    CreateBatch(Box<CreateBatch>),
    /// Seals, cancels or retries a batch.
    SteerBatch(SteerBatch),
}

/// A unique key and its conflict policy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UniqueKey {
    /// The key, unique among open executions of the tenant.
    pub key: String,
    /// What to do if an open execution already has the key.
    pub on_conflict: OnConflict,
    /// With [`OnConflict::BufferOne`]: the new execution replaces the one that has not started.
    pub keep_latest: bool,
    /// The longest delay that debouncing with `keep_latest` may cause. Each submission replaces the previous one, but
    /// the execution is due at most this long after the first submission.
    pub max_wait: Option<Millis>,
}

/// Creates an execution. If the client-chosen id already exists, the outcome is `existing` when the fingerprints match,
/// and a conflict otherwise.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SubmitExecution {
    /// The owning tenant, which must exist.
    pub tenant: TenantId,
    /// The execution's queue, which is created if it does not exist.
    pub queue: QueueId,
    /// The client-chosen id; `None`: an id is generated.
    pub id: Option<ExecutionId>,
    pub template: JobTemplate,
    /// When the execution becomes ready. A time that has already passed means immediately.
    pub due_at: Timestamp,
    /// Prevents a second open execution with the same key.
    pub unique: Option<UniqueKey>,
    /// W3C trace context of the caller.
    pub traceparent: Option<String>,
    /// Hash of the request's content (canonical JSON).
    pub fingerprint: u64,
    /// The dead letter that this execution replays.
    pub replay_of: Option<ExecutionId>,
    /// Executions that must end first.
    pub after: Option<After>,
    /// If the user gave an absolute time, the clock correction (in milliseconds) that was added to it to get `due_at`.
    /// `None` if the user gave a delay.
    pub due_offset: Option<i64>,
    /// The batch to add the execution to.
    pub batch: Option<AddToBatch>,
    /// The sequence to add the execution to. The API rejects a submission that combines this with `unique`, `after` or
    /// `batch`.
    pub sequence: Option<SequenceSpec>,
}

/// Cancels an execution.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CancelExecution {
    pub tenant: TenantId,
    pub id: ExecutionId,
    /// How to cancel the execution if it is leased.
    pub mode: CancelMode,
    /// Precondition on the execution's current revision.
    pub expect: Expect,
}

/// Deletes a finished execution's history row. Its entry in the schedule's occurrence history stays.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteExecution {
    pub tenant: TenantId,
    pub id: ExecutionId,
    /// Delete the execution only if it is a dead letter.
    pub dead_only: bool,
}

/// Replays a dead letter as a new execution with the same job and settings, due now. If it was already replayed, the
/// outcome is `existing` with that replay, unless `force` is set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplayExecution {
    pub tenant: TenantId,
    /// The dead letter.
    pub id: ExecutionId,
    /// Replay even if there is an earlier replay or an unmet dependency. From data version (feature level) 3 on, this
    /// also allows replaying finished executions that are not dead letters.
    pub force: bool,
    /// W3C trace context of the caller.
    pub traceparent: Option<String>,
}

/// Changes when an open, unleased execution may run: its due time or, after its first lease, the time of its next
/// attempt.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RescheduleExecution {
    pub tenant: TenantId,
    pub id: ExecutionId,
    /// The new time. `None` means now, and leaves a ready or running execution unchanged.
    pub due_at: Option<Timestamp>,
    /// Precondition on the execution's current revision.
    pub expect: Expect,
    /// If the user gave an absolute time, the clock correction (in milliseconds) that was added to it to get `due_at`.
    /// `None` if the user gave a delay.
    pub due_offset: Option<i64>,
}

/// Handles stored timers that have become due. A waiting or backing-off execution becomes ready, or is dead-lettered if
/// `timeouts.total` has passed. A ready execution that reaches its deadline expires or is dead-lettered.
///
/// A timer is ignored if it has been replaced, or is not yet due on the cluster's replicated clock. If an execution's
/// due time does not reflect the latest clock correction, the command only corrects that time, whether or not it is
/// due.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProcessDue {
    /// The due timers, of the kinds `Execution`, `StartDeadline`, `Alarm`, `Batch`, `Join` and `Notification`; at most
    /// [`DUE_ITEMS_MAX`].
    pub items: Vec<DueEntry>,
}
