//! Executions: submitting, reading and cancelling them.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    AttemptOutcome, CancelMode, Cause, ExecutionState, FinalReason, HttpCall, Instant, ItemStatus,
    Json, Notify, OnConflict, Otherwise, PastPolicy, Preference, RetryPolicy, RunIf, Span,
    Timeouts, View,
};

/// A key that only one open execution of the tenant may hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Unique {
    /// Any text of 1 to 256 bytes.
    pub key: String,
    /// What to do when an open execution holds it.
    #[serde(default)]
    pub on_conflict: Option<OnConflict>,
}

/// Work submitted directly. Only `kind` or `http` is required.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SubmitExecution {
    /// Chosen id, unique in the tenant; left out: minted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub execution_id: Option<String>,
    /// Name of the handler that a worker must have; 1 to 128 characters.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Name of its queue, which comes into being when first named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// Given to the worker; at most 256 KiB.
    #[serde(skip_serializing_if = "Json::is_null")]
    pub payload: Json,
    /// Instead of `kind` and `payload`: an HTTP call, which a node makes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpCall>,
    /// When it may run; default: now. Not together with `delay`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_at: Option<Instant>,
    /// How long from now it may run, at most ten years. Not together with `due_at`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Span>,
    /// What to do with a `due_at` in the past.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub past: Option<PastPolicy>,
    /// At most one open with the same key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unique: Option<Unique>,
    /// 0 to 9; 9 goes first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub priority: Option<u8>,
    /// Limits how many executions with the same key run together in the tenant.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub concurrency_key: Option<String>,
    /// Names and values to find it by, at most 32.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub labels: Option<BTreeMap<String, String>>,
    /// Labels that a worker must show to get it, at most 32.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requires: Option<BTreeMap<String, String>>,
    /// Slots of its concurrency key that a lease takes; left out: one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_slots: Option<u32>,
    /// Workers that get it first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefers: Option<Preference>,
    /// How often and when a failed attempt is tried again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub retry: Option<RetryPolicy>,
    /// How long it may take.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub timeouts: Option<Timeouts>,
    /// What is told of its end, and to whom.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify: Option<Notify>,
    /// Ids of executions of the tenant that must end first. They must exist, or stand earlier in the same batch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Vec<String>>,
    /// How they must end: all `succeeded` (if left out), one at least `failed`, or all `ended` in any way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_if: Option<RunIf>,
    /// What becomes of it if they end differently: `cancel` (if left out) or `dead_letter`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub otherwise: Option<Otherwise>,
    /// `basic`: the payload was left out of what this was made from, so it is refused; read that with `?view=full`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub view: Option<View>,
}

/// Body of `executions:batch`: at most 1,000, each as a submission of its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SubmitBatch {
    /// The submissions, at most 1,000.
    pub items: Vec<SubmitExecution>,
}

/// What became of one submission of a batch.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SubmitResult {
    /// Id of the new execution, or of the existing one; `null` when refused.
    #[serde(default)]
    pub execution_id: Option<String>,
    /// `created`, `existing`, `replaced`; `null` when refused.
    #[serde(default)]
    pub outcome: Option<String>,
    /// Status and, when refused, why.
    pub result: ItemStatus,
}

/// Answer of `executions:batch`; each submission has a result of its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct SubmitBatchResult {
    /// One for each submission, in request order.
    pub items: Vec<SubmitResult>,
}

/// One unit of work to finish.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Execution {
    /// Id, unique in the tenant.
    pub execution_id: String,
    /// Tenant that owns it.
    pub tenant: String,
    /// Name of its schedule; `null`: submitted directly.
    pub schedule_id: Option<String>,
    /// Tells its schedule from an earlier one of the same name.
    pub incarnation: Option<u64>,
    /// Generation of the schedule's definition that it was created with.
    pub generation: Option<u64>,
    /// Name of the handler that a worker must have.
    pub kind: String,
    /// Name of its queue.
    pub queue: String,
    /// Why it exists: its occurrence came, or somebody asked for it.
    pub cause: Cause,
    /// Given to the worker; left out in the basic view.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub payload: Option<Json>,
    /// 0 to 9; 9 goes first.
    pub priority: u8,
    /// Limits how many executions with the same key run together in the tenant.
    pub concurrency_key: Option<String>,
    /// Forbids a second open execution with the same key in the tenant.
    pub unique_key: Option<String>,
    /// Names and values to find it by.
    pub labels: BTreeMap<String, String>,
    /// Labels that a worker must show to get it.
    pub requires: BTreeMap<String, String>,
    /// Slots of its concurrency key that a lease takes; left out: one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub key_slots: Option<u32>,
    /// Workers that get it first.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub prefers: Option<Preference>,
    /// How often and when a failed attempt is tried again.
    pub retry: RetryPolicy,
    /// How long it may take.
    pub timeouts: Timeouts,
    /// What is told of its end, and to whom; left out: nothing.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub notify: Option<Notify>,
    /// Executions that must end first.
    pub after: Vec<String>,
    /// How they must end; `null`: there are none.
    pub run_if: Option<RunIf>,
    /// What becomes of it if they end differently.
    pub otherwise: Option<Otherwise>,
    /// W3C trace context of its creator.
    pub traceparent: Option<String>,
    /// Where it stands; the last four states are final.
    pub state: ExecutionState,
    /// Since when it is in this state.
    pub state_since: Option<Instant>,
    /// What it waits for, in a few words for people; `null`: it runs or is final. `:explain` tells more.
    pub waiting_for: Option<String>,
    /// Nominal time of its occurrence; `null`: submitted, or fired by hand.
    pub nominal_at: Option<Instant>,
    /// When it may run for the first time.
    pub due_at: Option<Instant>,
    /// When it was created.
    pub created_at: Option<Instant>,
    /// When it was leased for the first time.
    pub started_at: Option<Instant>,
    /// When it became final.
    pub finished_at: Option<Instant>,
    /// From its due time to its first lease.
    pub lateness_ms: Option<u64>,
    /// When it may be leased again, while it is backing off.
    pub next_attempt_at: Option<Instant>,
    /// Attempts spent so far.
    pub attempts_started: u32,
    /// Leases that ended without a report, or were taken away.
    pub lease_losses: u32,
    /// Leases given back or not delivered; they spend no attempt.
    pub releases: u32,
    /// Failures that spent no attempt because a brake was engaged.
    pub spared: u32,
    /// Last progress that a worker reported, at most 16 KiB.
    pub progress: Json,
    /// What the worker returned, at most 64 KiB.
    pub result: Json,
    /// Error, result or progress was cut to its bound.
    pub truncated: bool,
    /// Who asked for it to be cancelled, when and why.
    pub cancel: Option<CancelRequested>,
    /// Why it is final.
    #[schema(value_type = Option<FinalReason>)]
    pub final_reason: Option<String>,
    /// The dead letter that it runs again.
    pub replay_of: Option<String>,
    /// The operation that made it.
    pub operation: Option<String>,
    /// The execution that runs this dead letter again.
    pub replayed_as: Option<String>,
    /// The dead letters that failed alike: a name for the parameter `group` of lists.
    pub error_group: Option<String>,
    /// Its ETag: changes when a person changes it. Opaque.
    pub revision: String,
    /// `basic`: the payload was left out; read it with `?view=full`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub view: Option<View>,
    /// The first attempt and the latest others, oldest first; the last one may be under way.
    pub attempts: Vec<Attempt>,
}

/// One try under one lease.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Attempt {
    /// Number of the attempt, from 1; a lease that spends none repeats it.
    pub attempt: u32,
    /// Fencing token of its lease.
    pub fencing_token: u64,
    /// Id of the worker that had it.
    pub worker_id: String,
    /// When it was granted.
    pub leased_at: Option<Instant>,
    /// When it ended; `null`: under way.
    pub ended_at: Option<Instant>,
    /// How it ended; `null`: under way.
    #[schema(value_type = Option<AttemptOutcome>)]
    pub outcome: Option<String>,
    /// Error that the worker reported, at most 16 KiB.
    pub error: Json,
    /// The error was cut or left out for its size.
    pub truncated: bool,
    /// Delay before the attempt that follows; `null`: none follows.
    pub delay_ms: Option<u64>,
    /// When its lease ends unless it is renewed, for the attempt under way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub lease_expires_at: Option<Instant>,
}

/// A request to cancel, on record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CancelRequested {
    /// When somebody asked.
    pub at: Instant,
    /// Who asked: a name, or `anonymous`.
    pub by: String,
    /// Why, in their words.
    #[serde(default)]
    pub reason: Option<String>,
}

/// Body of `:cancel`; may be left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Cancel {
    /// What happens to an execution that is leased.
    pub mode: Option<CancelMode>,
    /// Why, in words for people; at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// What a cancel did.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Cancelled {
    /// It is cancelled now.
    #[default]
    Cancelled,
    /// It is leased: the worker will be told.
    Requested,
    /// It was final already.
    AlreadyFinal,
}

/// Answer of `:cancel`: what it did.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct CancelResult {
    /// Id of the execution.
    pub execution_id: String,
    /// What the cancel did.
    pub outcome: Cancelled,
    /// State of the execution now.
    pub state: ExecutionState,
}

/// Body of `:replay`; may be left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Replay {
    /// Run it once more although it was replayed; else the replay that there is answers. One that ended as
    /// `dependency_unmet` then waits for nothing.
    pub force: Option<bool>,
    /// Why, in words for people; at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Body of `:retry_now`; may be left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RetryNow {
    /// Why, in words for people; at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// Body of `:reschedule`: exactly one of `due_at` and `delay`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Reschedule {
    /// When it may run; an instant in the past: at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub due_at: Option<Instant>,
    /// How long from now it may run, at most ten years.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<Span>,
    /// Why, in words for people; at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}
