//! Rows about what has been: ledger, audit, chosen ids, unique keys.
//!
//! Callers: `state`, `api` reads.

use serde::{Deserialize, Serialize};

use crate::execution::{Cause, ExecutionState, FinalReason};
use crate::schedule::SkipRecord;
use punctual_base::ids::{ExecutionId, Kind, QueueNo, TenantId, TenantNo};
use punctual_base::time::Timestamp;

/// One outcome of a schedule's nominal times.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LedgerRow {
    /// An execution that ended.
    Ran {
        /// Its nominal time; of one that was fired by hand, the log time at which that was.
        nominal_at: Timestamp,
        /// Which schedule of the name.
        incarnation: u64,
        execution: ExecutionId,
        /// Why it existed.
        cause: Cause,
        /// How it ended.
        state: ExecutionState,
        reason: FinalReason,
        /// Log time.
        finished_at: Timestamp,
    },
    /// Nominal times that did not run.
    Skipped {
        /// Which schedule of the name.
        incarnation: u64,
        /// The run of them.
        record: SkipRecord,
    },
}

/// Who wants a change.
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
    /// The word in answers and records.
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
    /// Log time.
    pub at: Timestamp,
    pub actor: Actor,
    /// Why, in their words.
    pub reason: Option<String>,
    /// Id of the request.
    pub request_id: Option<String>,
    /// Verb and noun, such as `schedule.pause`.
    pub action: String,
    /// Name of the object (`tenant/schedule`, `queue`, …). From feature level 3 on, `operation.create` appends a space and
    /// [`OperationSpec::summary`](crate::operation::OperationSpec::summary).
    pub target: String,
    /// Text that may quote a job or a provider. Only callers that see payloads get it, so it is not in the hash chain.
    pub detail: Option<String>,
}

/// The audit chain after some link; all zeros before the first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChainPoint {
    /// Links so far.
    pub number: u64,
    /// SHA-256 over the hash before it and the link's records.
    pub hash: [u8; 32],
}

/// The audit records of one entry, tied to all before them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AuditLink {
    pub point: ChainPoint,
    /// Owner and slot of each record, in order: the rest of its key is the link's.
    pub records: Vec<(TenantNo, u32)>,
}

/// The name of a deleted tenant, for as long as it has audit records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedTenant {
    pub number: TenantNo,
    pub id: TenantId,
}

/// That a caller chose an execution id, and where the execution is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChosenId {
    /// Hash of what the creator sent.
    pub fingerprint: u64,
    /// Once final: class and bucket of its history row. Below the watermark it counts as absent.
    pub history: Option<(u8, u32)>,
}

/// Who holds a unique key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UniqueHolder {
    /// The open execution.
    pub execution: ExecutionId,
    /// The one that waits for its end, and holds the key then.
    pub next: Option<ExecutionId>,
}

/// Dead letters of one tenant that failed alike, in one bucket of history.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadGroup {
    /// Type of their last error, or the way in which the last attempt ended.
    pub error_type: String,
    /// First line of its message, without numbers, ids and quoted text.
    pub message: String,
    /// How many there are.
    pub count: u64,
    /// Log time of the first one.
    pub first_at: Timestamp,
    /// Log time of the latest one.
    pub last_at: Timestamp,
    /// Since when they have come without a break of an hour.
    pub run_from: Timestamp,
    /// How many have come since then.
    pub run_count: u64,
    /// The latest one; `None`: it was discarded.
    pub last: Option<ExecutionId>,
    /// Kind of the latest one.
    pub kind: Option<Kind>,
    /// In the row of those without a group of their own: how many groups the tenant has in the bucket.
    pub groups: u32,
    /// The queue that they were in; 0 for those without a group of their own.
    pub queue: QueueNo,
}
