//! Defines the API types for reading and cancelling executions.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::object::object;
use crate::{
    AttemptOutcome, CancelMode, Cause, CommandSummary, ExecutionState, FinalReason, Instant, Json,
    Notify, Otherwise, Preference, RetryPolicy, RunIf, Sequence, Span, Timeouts, View,
};

object! {
    /// One run of a job, including its retries.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct Execution {
        /// Id, unique in the tenant.
        pub execution_id: String,
        /// The tenant that owns the execution.
        pub tenant: String,
        /// Name of the schedule that created the execution. `null` if it was submitted directly.
        pub schedule_id: Option<String>,
        /// Distinguishes the execution's schedule from an earlier schedule with the same name.
        pub incarnation: Option<u64>,
        /// The version (`generation`) of the schedule's definition from which the execution was created.
        pub generation: Option<u64>,
        /// Name of the handler that a worker must have.
        pub kind: String,
        /// Name of its queue.
        pub queue: String,
        /// Why the execution was created, such as a schedule's occurrence or a submission.
        pub cause: Cause,
        /// The job's input, which the worker receives. Omitted in the basic view.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload: Option<Json>,
        /// The type notes that a client library submitted with `payload`, by language. Omitted in the basic view.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub payload_types: Option<Json>,
        /// Priority from 0 to 9. Higher priorities run first.
        pub priority: u8,
        /// Limits how many executions with the same key run together in the tenant.
        pub concurrency_key: Option<String>,
        /// Forbids a second open execution with the same key in the tenant.
        pub unique_key: Option<String>,
        /// Labels for filtering executions.
        pub labels: BTreeMap<String, String>,
        /// Labels that a worker must have to claim the execution.
        pub requires: BTreeMap<String, String>,
        /// Number of slots of the concurrency key that one lease uses. Default: 1.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub key_slots: Option<u32>,
        /// Workers that get the first chance to claim the execution.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub prefers: Option<Preference>,
        /// How many times a failed attempt is retried, and how long to wait before each retry.
        pub retry: RetryPolicy,
        /// Time limits for the execution.
        pub timeouts: Timeouts,
        /// Notifications to send when the execution finishes. Absent if there are none.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub notify: Option<Notify>,
        /// Executions that must end first.
        pub after: Vec<String>,
        /// How the executions in `after` must finish; `null` if there are none.
        pub run_if: Option<RunIf>,
        /// What happens to this execution if `run_if` is not met.
        pub otherwise: Option<Otherwise>,
        /// W3C trace context of the request that created the execution.
        pub traceparent: Option<String>,
        /// The W3C `tracestate` that came with `traceparent`, up to 512 bytes.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub tracestate: Option<String>,
        /// The current state. `succeeded`, `cancelled`, `dead_lettered` and `expired` are final.
        pub state: ExecutionState,
        /// When the execution entered this state.
        pub state_since: Option<Instant>,
        /// A short description of what the execution is waiting for; `null` if it is running or finished. `:explain` gives details.
        pub waiting_for: Option<String>,
        /// The scheduled time of this run, before jitter. `null` if it was submitted directly or triggered manually.
        pub nominal_at: Option<Instant>,
        /// When the first attempt is due.
        pub due_at: Option<Instant>,
        /// When the execution was created.
        pub created_at: Option<Instant>,
        /// When a worker first leased the execution.
        pub started_at: Option<Instant>,
        /// When the execution reached a final state.
        pub finished_at: Option<Instant>,
        /// Time from the due time to the first lease.
        pub lateness_ms: Option<u64>,
        /// When the next attempt may start, if the execution is waiting to be retried.
        pub next_attempt_at: Option<Instant>,
        /// Number of attempts used so far.
        pub attempts_started: u32,
        /// Number of leases that ended without a report or were revoked.
        pub lease_losses: u32,
        /// Number of leases that were released or not delivered. They do not count as attempts.
        pub releases: u32,
        /// Number of failures that did not count as attempts because a circuit breaker was engaged.
        pub spared: u32,
        /// Last progress that a worker reported, at most 16 KiB.
        pub progress: Json,
        /// What the worker returned, at most 64 KiB.
        pub result: Json,
        /// The types that the worker's library needs to restore `result`, if JSON alone does not say.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub result_types: Option<Json>,
        /// Whether the error, result or progress was truncated to its size limit.
        pub truncated: bool,
        /// Who requested the execution's cancellation, when and why.
        pub cancel: Option<CancelRequested>,
        /// Why the execution reached its final state.
        #[schema(value_type = Option<FinalReason>)]
        pub final_reason: Option<String>,
        /// The dead letter that this execution replays.
        pub replay_of: Option<String>,
        /// The bulk operation that created this execution.
        pub operation: Option<String>,
        /// The execution that runs this dead letter again.
        pub replayed_as: Option<String>,
        /// Identifies dead letters with a similar error. Pass it as the `group` parameter of a list request.
        pub error_group: Option<String>,
        /// The execution's ETag, an opaque value that changes when a user modifies the execution.
        pub revision: String,
        /// `basic`: the payload was left out; read it with `?view=full`.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub view: Option<View>,
        /// The first attempt and the most recent ones, oldest first. The last one may still be running.
        pub attempts: Vec<Attempt>,
        /// The batch that the execution is a member of.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub batch_id: Option<String>,
        /// The host that the execution is for, in a run on every host.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub host: Option<String>,
        /// `host` if the execution stands for a whole run on every host. No worker gets it. It ends with the batch that has the
        /// same id.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub each: Option<String>,
        /// The batch whose follow-up the execution is.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub follow_up_of: Option<String>,
        /// The program and host, if the job is a command.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub command_summary: Option<CommandSummary>,
        /// The sequence that the execution is a member of.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub sequence: Option<Sequence>,
    }
}

/// One attempt to run an execution, under one lease.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Attempt {
    /// Number of the attempt, from 1. The number repeats after a lease that did not count as an attempt.
    pub attempt: u32,
    /// Fencing token of its lease.
    pub fencing_token: u64,
    /// Id of the worker that held the lease.
    pub worker_id: String,
    /// When the worker received the lease.
    pub leased_at: Option<Instant>,
    /// When the attempt ended. `null` while it is running.
    pub ended_at: Option<Instant>,
    /// How the attempt ended. `null` while it is running.
    #[schema(value_type = Option<AttemptOutcome>)]
    pub outcome: Option<String>,
    /// Error that the worker reported, at most 16 KiB.
    pub error: Json,
    /// Whether the error was truncated or omitted because of its size.
    pub truncated: bool,
    /// Delay before the next attempt. `null` if there is no next attempt.
    pub delay_ms: Option<u64>,
    /// For a running attempt: when its lease expires unless the worker renews it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_expires_at: Option<Instant>,
}

/// A recorded request to cancel an execution.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CancelRequested {
    /// When cancellation was requested.
    pub at: Instant,
    /// Who asked: a name, or `anonymous`.
    pub by: String,
    /// The reason that the user gave.
    #[serde(default)]
    pub reason: Option<String>,
}

/// Request body of `:cancel`; optional.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Cancel {
    /// How to cancel a running execution: `request` asks its worker to stop, and `now` ends its lease at once.
    pub mode: Option<CancelMode>,
    /// An optional human-readable reason, at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The outcome of a cancel request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Cancelled {
    /// It is cancelled now.
    #[default]
    Cancelled,
    /// The execution is leased; its worker will be asked to stop.
    Requested,
    /// It was final already.
    AlreadyFinal,
}

/// Response body of `:cancel`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CancelResult {
    /// Id of the execution.
    pub execution_id: String,
    /// The outcome of the cancel request.
    pub outcome: Cancelled,
    /// State of the execution now.
    pub state: ExecutionState,
}

/// Request body of `:replay`; optional.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Replay {
    /// Replay the dead letter even if it was replayed before; without `force`, the response is the existing replay. With `force`,
    /// an execution that ended as `dependency_unmet` runs without waiting for its dependencies.
    pub force: Option<bool>,
    /// An optional human-readable reason, at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Request body of `:retry_now`; optional.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RetryNow {
    /// An optional human-readable reason, at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Request body of `:reschedule`: exactly one of `due_at` and `delay`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Reschedule {
    /// The new due time. A time in the past makes the execution due at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_at: Option<Instant>,
    /// Time from now until the execution is due, at most ten years.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Span>,
    /// An optional human-readable reason, at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
