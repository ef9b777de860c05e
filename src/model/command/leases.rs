//! Defines the commands that grant, renew and end leases.

use serde::{Deserialize, Serialize};

use crate::log::LogChunk;
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo, WorkerId};
use punctual_base::time::Millis;

/// Maximum number of items in one lease command.
pub const ITEMS_MAX: usize = 250;

/// A command that grants, updates or ends leases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseCommand {
    /// Gives ready executions to one worker.
    Grant(GrantLeases),
    /// Applies a worker's reports about its leases.
    Report(ReportLeases),
    /// Ends leases whose time is over.
    Expire(ExpireLeases),
    /// Ends leases at an operator's request, or because the claim response could not be delivered.
    Revoke(RevokeLeases),
}

/// Grants leases on ready executions, in order. The state machine rechecks each execution's state, pauses, limits and
/// rates, and returns the reason if it cannot grant the lease. An execution that is blocked by its concurrency key
/// moves to that key's waiting list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantLeases {
    /// The worker that receives the leases.
    pub worker: WorkerId,
    /// The claim's request id.
    pub request_id: Option<String>,
    /// Length of each lease, 1 s – 24 h.
    pub duration: Millis,
    /// Time within which the worker must confirm the start; at most 10 s.
    pub start_confirmation: Option<Millis>,
    /// The executions to lease.
    pub items: Vec<GrantItem>,
    /// Time within which the worker must confirm the start, but only for executions that would become dead letters if
    /// this lease were lost.
    pub last_attempt_confirmation: Option<Millis>,
}

/// One execution to grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantItem {
    pub queue: QueueNo,
    pub tenant: TenantNo,
    pub execution: ExecutionId,
}

/// Identifies a lease in a worker's report. The state machine checks it against the live lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRef {
    pub execution: ExecutionId,
    pub attempt: u32,
    pub fencing_token: u64,
}

/// A worker's reports about its leases. Deadlines are checked against the time when the leader received the request
/// (`received_at`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportLeases {
    pub worker: WorkerId,
    /// The reports; at most [`ITEMS_MAX`].
    pub items: Vec<ReportItem>,
}

/// A worker's update about one lease, such as a renewal or a result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReportItem {
    pub lease: LeaseRef,
    pub action: ReportAction,
}

/// The update that a worker reports for one lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportAction {
    /// Extends the lease, because the job is still running.
    Renew {
        /// New lease duration, counted from `received_at`; `None` keeps the previous duration.
        duration: Option<Millis>,
        /// The job's progress as JSON text; `None` keeps the previous value.
        progress: Option<Vec<u8>>,
    },
    /// The job succeeded.
    Complete {
        /// The job's result as JSON text; empty if there is none.
        result: Vec<u8>,
        /// Whether the result was truncated.
        truncated: bool,
    },
    /// The job failed.
    Fail {
        /// JSON text of the error; empty: none.
        error: Vec<u8>,
        /// The error's type, compared with `retry.non_retryable`.
        error_type: Option<String>,
        /// Whether the worker allows a retry. `false` dead-letters the execution immediately.
        retryable: bool,
        /// The retry delay that the worker requests, clamped to `max_backoff`.
        retry_in: Option<Millis>,
        /// Uniformly distributed random number for the backoff's jitter.
        draw: u32,
        /// Whether the error was truncated.
        truncated: bool,
    },
    /// Gives the execution back without using up an attempt.
    Release {
        /// Delay before the execution may be leased again.
        delay: Millis,
        reason: Option<String>,
        /// Random number for the jitter, in case the release causes a backoff.
        draw: u32,
    },
    /// Output of the job. It does not renew the lease.
    Log(LogChunk),
}

/// Ends leases that have passed a deadline on the cluster's replicated clock: the lease deadline, the attempt or total
/// timeout, or the start confirmation. A lease that was renewed meanwhile is left alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireLeases {
    /// The leases to expire; at most [`ITEMS_MAX`].
    pub items: Vec<ExpireItem>,
}

/// One lease to expire.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireItem {
    pub tenant: TenantNo,
    pub lease: LeaseRef,
    /// Uniformly distributed random number for the backoff's jitter.
    pub draw: u32,
}

/// Why a lease is revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RevokeCause {
    /// An operator revoked the lease. This counts as a lease loss.
    Operator,
    /// The claim response could not be delivered. This uses up no attempt.
    Undelivered,
    /// The worker signed off. This uses up no attempt.
    SignOff,
}

/// Ends leases before their deadline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeLeases {
    pub cause: RevokeCause,
    /// The leases to revoke; at most [`ITEMS_MAX`].
    pub items: Vec<ExpireItem>,
}
