//! Defines the API types that explain why a job is running or waiting.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// Response body of `:explain`: what an execution, a schedule or a queue is waiting for. The scheduler uses the same checks
/// (gates) to grant leases.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Explanation {
    /// A one-sentence summary.
    pub summary: String,
    /// The state of the execution or schedule. For a queue, it is `active` or `paused`.
    pub state: String,
    /// When the object entered this state.
    pub since: Option<Instant>,
    /// The first check (gate) that blocks the object. `null` if none does.
    pub waiting_for: Option<ExplainedGate>,
    /// All gates, in the order in which they are checked.
    pub gates: Vec<ExplainedGate>,
    /// A schedule's open executions, or a queue's ready executions grouped by their requirements, each with what blocks it. Only
    /// the first entries are listed.
    pub waiting: Vec<WaitingWork>,
    /// Additional information.
    pub notes: Vec<String>,
    /// The cluster's time when the explanation was created.
    pub at: Option<Instant>,
}

/// A condition that must be met before work can run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ExplainedGate {
    /// The name of the condition: `due`, `backoff`, `overlap`, `after`, `sequence`, `hosts`, `cluster_pause`,
    /// `tenant_pause`, `queue_pause`, `kind_pause`, `key_pause`, `queue_access`, `key_limit`, `queue_key_limit`,
    /// `queue_limit`, `tenant_limit`, `cluster_throttle`, `tenant_throttle`, `queue_throttle`, `kind_throttle`,
    /// `key_throttle`, `queue_brake`, `kind_brake`, `key_brake`, `queue_rate`, `tenant_rate`, `key_rate`,
    /// `queue_key_rate`, `memory` or `worker`. Schedules also have `schedule_pause`, `completed`, `parents`, `quota`
    /// and `latest_run`. A failed `latest_run` reports a problem, but does not block the next run. More names may be
    /// added.
    pub gate: String,
    /// Whether the condition is met.
    pub passed: bool,
    /// A sentence that explains why this check blocks work. `null` if it does not.
    pub detail: Option<String>,
    /// Who set the pause or limit that blocks work.
    pub by: Option<String>,
    /// The reason that the user gave.
    pub reason: Option<String>,
    /// When this check started to block work.
    pub since: Option<Instant>,
    /// The earliest time at which the gate opens automatically; `null` if it opens only when other work ends or a user changes
    /// it.
    pub until: Option<Instant>,
    /// The limit that is reached.
    pub limit: Option<u64>,
    /// The current usage of that limit.
    pub used: Option<u64>,
    /// Ids of the executions that must finish first, at most 10.
    pub blockers: Vec<String>,
}

/// One waiting execution, or a group of similar ones, with the reason for the wait.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct WaitingWork {
    /// Name of the tenant.
    pub tenant: String,
    /// The execution's id, if the entry describes a single execution.
    pub execution_id: Option<String>,
    /// The execution's state, if the entry describes a single execution.
    pub state: Option<String>,
    /// The job kind, which names the handler that a worker must have.
    pub kind: Option<String>,
    /// The concurrency key of the executions.
    pub concurrency_key: Option<String>,
    /// Labels that a worker must have to claim the execution.
    pub requires: BTreeMap<String, String>,
    /// Number of executions in this entry.
    pub count: u64,
    /// Whether `count` is a lower bound, because only the front of the queue was examined.
    pub at_least: bool,
    /// When the first of these executions became ready.
    pub since: Option<Instant>,
    /// The check that blocks these executions. `null` if none does.
    pub waiting_for: Option<ExplainedGate>,
}
