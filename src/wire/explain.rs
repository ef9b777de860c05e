//! Explanations: why something runs, or waits.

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
    /// State of the execution or schedule; of a queue `active` or `paused`.
    pub state: String,
    /// When the object entered this state.
    pub since: Option<Instant>,
    /// The first gate that holds it back; `null`: none does.
    pub waiting_for: Option<ExplainedGate>,
    /// All gates, in the order in which they are checked.
    pub gates: Vec<ExplainedGate>,
    /// A schedule's open executions, or a queue's ready executions grouped by their requirements, each with what blocks it. Only
    /// the first entries are listed.
    pub waiting: Vec<WaitingWork>,
    /// Additional information.
    pub notes: Vec<String>,
    /// Time of the cluster at which this was true.
    pub at: Option<Instant>,
}

/// A condition that must be met before work can run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ExplainedGate {
    /// Its name: `due`, `backoff`, `overlap`, `after`, `cluster_pause`, `tenant_pause`, `queue_pause`, `kind_pause`, `key_pause`, `queue_access`,
    /// `key_limit`, `queue_key_limit`, `queue_limit`, `tenant_limit`, `cluster_throttle`, `tenant_throttle`, `queue_throttle`,
    /// `kind_throttle`, `key_throttle`, `queue_brake`, `kind_brake`, `key_brake`,
    /// `queue_rate`, `tenant_rate`, `key_rate`, `worker`; of schedules also
    /// `schedule_pause`, `completed`, `quota`. The list grows.
    pub gate: String,
    /// Whether the condition is met.
    pub passed: bool,
    /// Why something waits here, in one sentence; `null`: nothing does.
    pub detail: Option<String>,
    /// Who closed the gate.
    pub by: Option<String>,
    /// The reason that the user gave.
    pub reason: Option<String>,
    /// When the gate closed.
    pub since: Option<Instant>,
    /// The earliest time at which the gate opens automatically; `null` if it opens only when other work ends or a user changes
    /// it.
    pub until: Option<Instant>,
    /// The limit that is reached.
    pub limit: Option<u64>,
    /// The current usage of that limit.
    pub used: Option<u64>,
    /// Open executions that stand in the way, at most 10.
    pub blockers: Vec<String>,
}

/// Work that waits, with what it waits for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct WaitingWork {
    /// Name of the tenant.
    pub tenant: String,
    /// Its id, for one execution.
    pub execution_id: Option<String>,
    /// State of the one execution.
    pub state: Option<String>,
    /// Name of the handler that it needs.
    pub kind: Option<String>,
    /// Concurrency key that it has.
    pub concurrency_key: Option<String>,
    /// Labels that a worker must have to claim the execution.
    pub requires: BTreeMap<String, String>,
    /// Number of executions in this entry.
    pub count: u64,
    /// Whether `count` is a lower bound, because only the front of the queue was examined.
    pub at_least: bool,
    /// Since when the first of them has been ready.
    pub since: Option<Instant>,
    /// What holds it back; `null`: nothing does.
    pub waiting_for: Option<ExplainedGate>,
}
