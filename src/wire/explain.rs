//! Explanations: why something runs, or waits.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// Answer of `:explain`: what an execution, a schedule or a queue waits for. Grants are decided by the same gates.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Explanation {
    /// The answer in one sentence.
    pub summary: String,
    /// State of the execution or schedule; of a queue `active` or `paused`.
    pub state: String,
    /// Since when it is in this state.
    pub since: Option<Instant>,
    /// The first gate that holds it back; `null`: none does.
    pub waiting_for: Option<ExplainedGate>,
    /// Every gate on its way, in the order in which they are judged.
    pub gates: Vec<ExplainedGate>,
    /// Of a schedule its open executions, of a queue its ready work by what it needs, each with what holds it back. The first
    /// ones only.
    pub waiting: Vec<WaitingWork>,
    /// What else there is to know.
    pub notes: Vec<String>,
    /// Time of the cluster at which this was true.
    pub at: Option<Instant>,
}

/// One thing that must let work through before it goes on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ExplainedGate {
    /// Its name: `due`, `backoff`, `overlap`, `after`, `cluster_pause`, `tenant_pause`, `queue_pause`, `kind_pause`, `key_pause`, `queue_access`,
    /// `key_limit`, `queue_key_limit`, `queue_limit`, `tenant_limit`, `cluster_throttle`, `tenant_throttle`, `queue_throttle`,
    /// `kind_throttle`, `key_throttle`, `queue_brake`, `kind_brake`, `key_brake`,
    /// `queue_rate`, `tenant_rate`, `key_rate`, `worker`; of schedules also
    /// `schedule_pause`, `completed`, `quota`. The list grows.
    pub gate: String,
    /// Nothing waits here.
    pub passed: bool,
    /// Why something waits here, in one sentence; `null`: nothing does.
    pub detail: Option<String>,
    /// Who shut it.
    pub by: Option<String>,
    /// Why they did, in their words.
    pub reason: Option<String>,
    /// Since when it is shut.
    pub since: Option<Instant>,
    /// When it opens by itself at the earliest; `null`: when something ends or somebody changes it.
    pub until: Option<Instant>,
    /// The limit that is reached.
    pub limit: Option<u64>,
    /// What is in use of it.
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
    /// Labels that a worker must show to get it.
    pub requires: BTreeMap<String, String>,
    /// How many executions are meant.
    pub count: u64,
    /// There may be more of them: only the head of the line was looked at.
    pub at_least: bool,
    /// Since when the first of them has been ready.
    pub since: Option<Instant>,
    /// What holds it back; `null`: nothing does.
    pub waiting_for: Option<ExplainedGate>,
}
