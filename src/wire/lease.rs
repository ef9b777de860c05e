//! The worker's calls: claim, renew, complete, fail, release, report; and an operator's revoke.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Cause, ExecutionState, FinalReason, Instant, Json, LostReason};

/// How a worker names a lease.
#[derive(
    Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
pub struct LeaseRef {
    /// Id of the execution.
    pub execution_id: String,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// Fencing token: grows with every new lease of the execution.
    pub fencing_token: u64,
}

/// A wish for work. Only `worker_id` is required (and `queues`, where the path names none).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Claim {
    /// Unique per process start; 1 to 200 characters.
    #[schema(required)]
    pub worker_id: String,
    /// At least 128 random bits as text: a repeat within five minutes answers the leases of the first answer.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_id: Option<String>,
    /// Queues in order of preference, at most 32; `*` alone: every queue. Not where the path names one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queues: Option<Vec<String>>,
    /// Most leases to give, up to 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<u32>,
    /// Most payload bytes of all leases together, up to 8 MiB; the first lease is given whatever its size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_bytes: Option<u64>,
    /// How long to wait for work, at most 60,000. Keep it to a third of `lease_ms`: a lease counts from when the
    /// claim was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait_ms: Option<u64>,
    /// Length of each lease: 1 s to 24 h.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// Most leases that the worker may hold in all; `null`: no bound.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub slots: Option<u32>,
    /// Kinds that it has handlers for, at most 256; `null`: all.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kinds: Option<Vec<String>>,
    /// Labels that it shows to executions with `requires`; at most 32. `ann,bob` shows both values, and `*` every one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// It will confirm the start (by a renewal) within this, 100 ms to 10 s; `null`: not asked for. Otherwise the
    /// work is given back, and no attempt is spent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub start_confirmation_ms: Option<u64>,
    /// Reports on earlier leases, at most 1,000. Applied first, in the same log entry.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reports: Vec<ReportItem>,
}

/// A granted lease with what its worker is told.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Lease {
    /// Id of the execution. Every call about the lease names it, `attempt` and `fencing_token`.
    pub execution_id: String,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// The fencing token; hand it to every system that the work touches.
    pub fencing_token: u64,
    /// Name of its schedule; `null`: submitted directly.
    pub schedule_id: Option<String>,
    /// Generation of the schedule's definition that it was created with.
    pub generation: Option<u64>,
    /// Tenant that owns it.
    pub tenant: String,
    /// Queue that it was claimed from.
    pub queue: String,
    /// What kind of work it is: the name of the handler that it needs.
    pub kind: String,
    /// Why the execution exists: its occurrence came, or somebody asked for it.
    pub cause: Cause,
    /// What to work on, as it was submitted; at most 256 KiB.
    pub payload: Json,
    /// Length of the lease; each renewal gives as much again.
    pub lease_ms: u64,
    /// Time left when the answer was made.
    pub expires_in_ms: u64,
    /// The same as an instant on the cluster's clock.
    pub lease_expires_at: Option<Instant>,
    /// Nominal time of its occurrence, the same in every attempt; `null`: submitted, or fired by hand.
    pub nominal_at: Option<Instant>,
    /// When it was to run: nominal time plus jitter, or what the submission said.
    pub due_at: Option<Instant>,
    /// From its due time to its first lease.
    pub lateness_ms: u64,
    /// When the first of its attempt and total time-outs ends the attempt; `null`: it has neither.
    pub deadline_at: Option<Instant>,
    /// Attempts that its retry policy allows in all.
    pub max_attempts: u32,
    /// Error that the attempt before reported; `null`: none.
    pub previous_error: Json,
    /// Last progress that an earlier attempt reported, at most 16 KiB: a place to go on from.
    pub progress: Json,
    /// Labels of the execution.
    pub labels: BTreeMap<String, String>,
    /// W3C trace context of its creator.
    pub traceparent: Option<String>,
}

impl Lease {
    /// How later calls name it.
    #[must_use]
    pub fn reference(&self) -> LeaseRef {
        LeaseRef {
            execution_id: self.execution_id.clone(),
            attempt: self.attempt,
            fencing_token: self.fencing_token,
        }
    }
}

/// Answer to a claim.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ClaimResult {
    /// What was granted; empty when nothing came in time.
    pub leases: Vec<Lease>,
    /// Answers to `reports`, in order.
    pub reports: Vec<ReportResult>,
    /// The leases are those of an earlier claim with the same `request_id`.
    pub replayed: bool,
    /// An operator wants this worker to claim no more: finish, and sign off.
    pub drain: bool,
    /// How long to wait before the next claim.
    pub poll_after_ms: u64,
    /// The cluster's clock when the answer was made: compare `deadline_at` with it, not with your own.
    pub server_time: Option<Instant>,
}

/// Body of `leases:renew`: the worker is still at it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RenewLeases {
    /// Id of the worker, as in its claims.
    #[schema(required)]
    pub worker_id: String,
    /// Leases to renew, at most 1,000; each has an answer of its own.
    #[schema(required)]
    pub leases: Vec<RenewItem>,
}

/// One lease to renew, with the progress of its work.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RenewItem {
    /// Id of the execution, as its lease names it.
    #[schema(required)]
    pub execution_id: String,
    /// Number of the attempt, as its lease names it.
    #[schema(required)]
    pub attempt: u32,
    /// Fencing token of the lease; with one that is over, the answer is `lease_lost` and nothing changes.
    #[schema(required)]
    pub fencing_token: u64,
    /// New length, from now on: 1 s to 24 h; `null`: as before.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_ms: Option<u64>,
    /// Kept with the attempt; `null` or left out: as before. At most 16 KiB.
    #[serde(skip_serializing_if = "Json::is_null")]
    pub progress: Json,
}

/// Body of `leases:complete`: work that is done.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CompleteLeases {
    /// Id of the worker, as in its claims.
    #[schema(required)]
    pub worker_id: String,
    /// What is done, at most 1,000; each has an answer of its own.
    #[schema(required)]
    pub leases: Vec<CompleteItem>,
}

/// One lease whose work is done, with its result.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CompleteItem {
    /// Id of the execution, as its lease names it.
    #[schema(required)]
    pub execution_id: String,
    /// Number of the attempt, as its lease names it.
    #[schema(required)]
    pub attempt: u32,
    /// Fencing token of the lease; with one that is over, the answer is `lease_lost` and nothing changes.
    #[schema(required)]
    pub fencing_token: u64,
    /// Kept with the execution; at most 64 KiB.
    #[serde(skip_serializing_if = "Json::is_null")]
    pub result: Json,
}

/// A worker's error. Its text is cut to 16 KiB and marked.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct WorkerError {
    /// What kind of error, at most 128 bytes; compared with `retry.non_retryable`.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// What went wrong, for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub message: Option<String>,
    /// Anything more, as JSON.
    #[serde(skip_serializing_if = "Json::is_null")]
    pub details: Json,
}

/// Body of `leases:fail`: attempts that failed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct FailLeases {
    /// Id of the worker, as in its claims.
    #[schema(required)]
    pub worker_id: String,
    /// What failed, at most 1,000; each has an answer of its own.
    #[schema(required)]
    pub leases: Vec<FailItem>,
}

/// One lease whose attempt failed, with its error.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct FailItem {
    /// Id of the execution, as its lease names it.
    #[schema(required)]
    pub execution_id: String,
    /// Number of the attempt, as its lease names it.
    #[schema(required)]
    pub attempt: u32,
    /// Fencing token of the lease; with one that is over, the answer is `lease_lost` and nothing changes.
    #[schema(required)]
    pub fencing_token: u64,
    /// What went wrong; kept with the attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<WorkerError>,
    /// `false`: dead-letter at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retryable: Option<bool>,
    /// The worker's own delay, clamped to `max_backoff`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_in_ms: Option<u64>,
}

/// Body of `leases:release`: work that is given back.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ReleaseLeases {
    /// Id of the worker, as in its claims.
    #[schema(required)]
    pub worker_id: String,
    /// What is given back, at most 1,000; each has an answer of its own.
    #[schema(required)]
    pub leases: Vec<ReleaseItem>,
}

/// One lease given back; no attempt is spent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ReleaseItem {
    /// Id of the execution, as its lease names it.
    #[schema(required)]
    pub execution_id: String,
    /// Number of the attempt, as its lease names it.
    #[schema(required)]
    pub attempt: u32,
    /// Fencing token of the lease; with one that is over, the answer is `lease_lost` and nothing changes.
    #[schema(required)]
    pub fencing_token: u64,
    /// How long it rests before it may be leased again; at most 24 h.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// Why, in words for people; at most 1 KiB, kept with the attempt.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// What an item of a report says.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReportAction {
    /// The work is done.
    #[default]
    Complete,
    /// The attempt failed; the retry policy decides what follows.
    Fail,
    /// The work is given back; no attempt is spent.
    Release,
}

/// Body of `leases:report`: completions, failures and releases in one call.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ReportLeases {
    /// Id of the worker, as in its claims.
    #[schema(required)]
    pub worker_id: String,
    /// What became of the leases, at most 1,000; each has an answer of its own.
    #[schema(required)]
    pub leases: Vec<ReportItem>,
}

/// One item of a report: `action` says which of the other fields may be there.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ReportItem {
    /// What became of the work. Required.
    #[schema(required, nullable = false)]
    pub action: Option<ReportAction>,
    /// Id of the execution, as its lease names it.
    #[schema(required)]
    pub execution_id: String,
    /// Number of the attempt, as its lease names it.
    #[schema(required)]
    pub attempt: u32,
    /// Fencing token of the lease; with one that is over, the answer is `lease_lost` and nothing changes.
    #[schema(required)]
    pub fencing_token: u64,
    /// For `complete`: kept with the execution; at most 64 KiB.
    #[serde(skip_serializing_if = "Json::is_null")]
    pub result: Json,
    /// For `fail`: what went wrong.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error: Option<WorkerError>,
    /// For `fail`; `false`: dead-letter at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retryable: Option<bool>,
    /// For `fail`: the worker's own delay, cut to `max_backoff`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry_in_ms: Option<u64>,
    /// For `release`: how long it rests before it may be leased again; at most 24 h.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay_ms: Option<u64>,
    /// For `release`: why, in words for people; at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Whether a call on a lease was accepted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReportStatus {
    /// Accepted, now or the first time.
    Ok,
    /// The lease is over: nothing changed. Stop the work.
    #[default]
    LeaseLost,
}

/// The answer to one item of renew, complete, fail, release or report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ReportResult {
    /// Id of the execution, from the request.
    pub execution_id: String,
    /// Number of the attempt, from the request.
    pub attempt: u32,
    /// Fencing token, from the request.
    pub fencing_token: u64,
    /// Whether the report or renewal was accepted.
    pub status: ReportStatus,
    /// A repeat of an accepted report. Only with `ok`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replayed: Option<bool>,
    /// State of the execution now. Only with `ok`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub state: Option<ExecutionState>,
    /// Time left of the lease, after a renewal.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub expires_in_ms: Option<u64>,
    /// A cancel was requested: stop if you can. Only with `ok`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cancel_requested: Option<bool>,
    /// Next attempt, for `backing_off` or a delayed release.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next_attempt_at: Option<Instant>,
    /// Why it is final.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<FinalReason>)]
    pub final_reason: Option<String>,
    /// What ended the lease. Only with `lease_lost`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<LostReason>)]
    pub reason: Option<String>,
}

/// Answer of renew, complete, fail, release and report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ReportResults {
    /// One answer for each item, in request order.
    pub results: Vec<ReportResult>,
    /// An operator wants this worker to claim no more: finish, and sign off.
    pub drain: bool,
    /// The cluster's clock when the answer was made.
    pub server_time: Option<Instant>,
}

/// Body of `leases:revoke`: an operator takes leases away. Each counts as a lease loss.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RevokeLeases {
    /// Leases to take away, at most 1,000.
    #[schema(required)]
    pub leases: Vec<RevokeItem>,
    /// Why: for the audit log, and kept as the error of the attempts that end.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// One lease to take away.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RevokeItem {
    /// Owner of the execution.
    pub tenant: Option<String>,
    /// Id of the execution.
    #[schema(required)]
    pub execution_id: String,
    /// Only if this is its token; `null`: whatever lease it has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fencing_token: Option<u64>,
}

/// Answer of `leases:revoke`: how many leases it ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct RevokeResult {
    /// Leases that were live and have ended.
    pub revoked: u32,
}
