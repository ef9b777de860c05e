//! Defines the stored rows for occurrence history, the audit log, dead letter groups, client-chosen ids and unique
//! keys.

use serde::{Deserialize, Serialize};

use crate::execution::{Cause, ExecutionState, FinalReason};
use crate::schedule::SkipRecord;
use punctual_base::ids::{ExecutionId, Kind, QueueNo, TenantId, TenantNo};
use punctual_base::time::Timestamp;

/// A row of a schedule's occurrence history: a finished run or a range of skipped times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LedgerRow {
    /// An execution that ended.
    Ran {
        /// The scheduled time or, for a manual run, the time of the trigger on the cluster's replicated clock.
        nominal_at: Timestamp,
        /// Distinguishes the schedule from a deleted one with the same name.
        incarnation: u64,
        execution: ExecutionId,
        /// Why the execution was created.
        cause: Cause,
        /// The execution's final state.
        state: ExecutionState,
        reason: FinalReason,
        /// When the execution ended, on the cluster's replicated clock.
        finished_at: Timestamp,
    },
    /// Scheduled times that did not run.
    Skipped {
        /// Distinguishes the schedule from a deleted one with the same name.
        incarnation: u64,
        /// The range of skipped times, and the reason.
        record: SkipRecord,
    },
}

/// Who issued a command.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Actor {
    /// The leader itself: firing, expiry, retention.
    #[default]
    Leader,
    /// A caller without a name (no auth configured).
    Anonymous,
    /// A named caller.
    Named(String),
}

impl Actor {
    /// The actor's name in API responses and audit records.
    #[must_use]
    pub fn as_str(&self) -> &str {
        match self {
            Self::Leader => "leader",
            Self::Anonymous => "anonymous",
            Self::Named(name) => name,
        }
    }
}

/// One change by a person, or by the leader on a person's behalf (timed pauses, self-pauses).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditRecord {
    /// Time of the change, on the cluster's replicated clock.
    pub at: Timestamp,
    pub actor: Actor,
    /// The reason that the user gave.
    pub reason: Option<String>,
    /// Id of the request.
    pub request_id: Option<String>,
    /// Verb and noun, such as `schedule.pause`.
    pub action: String,
    /// Name of the object (`tenant/schedule`, `queue`, …). From data version (feature level) 3 on, `operation.create`
    /// appends a space and [`OperationSpec::summary`](crate::operation::OperationSpec::summary).
    pub target: String,
    /// Text that may quote a job or an external scheduler. Only callers who may read payloads see it, so the audit
    /// log's hash chain does not cover it.
    pub detail: Option<String>,
}

/// A position in the audit log's hash chain. It is all zeros before the first link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainPoint {
    /// Number of links so far.
    pub number: u64,
    /// SHA-256 over the previous hash and this link's records.
    pub hash: [u8; 32],
}

/// A link of the audit hash chain, covering the audit records of one log entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditLink {
    pub point: ChainPoint,
    /// Each audit record's tenant and position within the Raft log entry, in order. The rest of a record's key is the
    /// same as in the link's key.
    pub records: Vec<(TenantNo, u32)>,
}

/// The name of a deleted tenant, for as long as it has audit records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTenant {
    pub number: TenantNo,
    pub id: TenantId,
}

/// The lookup row of a client-chosen execution id, which says where the execution is stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChosenId {
    /// Hash of the submission that used the id.
    pub fingerprint: u64,
    /// Once the execution has finished, the retention period and time bucket of its history row. When that bucket
    /// expires, the id counts as unused.
    pub history: Option<(u8, u32)>,
}

/// The execution that holds a unique key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UniqueHolder {
    /// The unfinished execution that currently holds the unique key.
    pub execution: ExecutionId,
    /// The execution that waits for the holder to end, and then takes over the key.
    pub next: Option<ExecutionId>,
    /// When the first of the current series of debounced submissions arrived, on the cluster's replicated clock. Each
    /// later submission replaces the one before it, but `max_wait` still counts from this time. The debounced job is
    /// `next` if that is set, and otherwise `execution`.
    pub series_began: Option<Timestamp>,
}

/// Summarises one tenant's dead letters that have similar errors and ended in the same time bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadGroup {
    /// The type of the last error, or the outcome of the last attempt.
    pub error_type: String,
    /// First line of the error message, without numbers, ids and quoted text.
    pub message: String,
    /// Number of dead letters in the group.
    pub count: u64,
    /// Time of the first dead letter, on the cluster's replicated clock.
    pub first_at: Timestamp,
    /// Time of the latest dead letter, on the cluster's replicated clock.
    pub last_at: Timestamp,
    /// Start of the current streak of dead letters. A gap of one hour ends a streak.
    pub run_from: Timestamp,
    /// Number of dead letters in the current streak.
    pub run_count: u64,
    /// The latest dead letter; `None` if it was discarded.
    pub last: Option<ExecutionId>,
    /// Job kind of the latest dead letter.
    pub kind: Option<Kind>,
    /// The number of groups that the tenant has in this bucket. Set only in the catch-all row for dead letters without
    /// their own group.
    pub groups: u32,
    /// The dead letters' queue; 0 in the row that collects dead letters without an error group of their own.
    pub queue: QueueNo,
    /// Whether the latest dead letter was also recorded as a problem, which needs feature level 4.
    pub is_tracked: bool,
}
