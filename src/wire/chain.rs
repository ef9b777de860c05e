//! Defines the API types for chains, in which schedules run after other schedules.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::object::object;
use crate::{ExecutionState, Instant, Json, RunIf};

object! {
    /// The outcome of an execution that another one ran after.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct ParentResult {
        /// The parent schedule; `null` for an execution in `after`.
        pub schedule_id: Option<String>,
        /// The parent's execution.
        pub execution_id: String,
        /// How the execution ended; `null` if it is no longer in history.
        pub state: Option<ExecutionState>,
        /// The result that its worker returned.
        pub result: Json,
        /// The types that the worker's library needs to restore `result`, if JSON alone does not say.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub result_types: Option<Json>,
        /// Whether `result` was left out for its size. Results are limited to 256 KiB in a lease, and 8 MiB in a claim. Read the
        /// execution to get it.
        pub truncated: bool,
        /// Whether the execution has left the history, so that its result is no longer known. `truncated` is then also true.
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        pub expired: bool,
        /// The parent's job kind, unless it has left the history.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub kind: Option<String>,
    }
}

/// The schedules that are connected by `after_schedules`, with their states in one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Chain {
    /// The nominal time of the run that is shown; `null` for a manual run, or if there is no run yet.
    pub nominal_at: Option<Instant>,
    /// For a manual run: the triggered execution that started it.
    pub started_by: Option<String>,
    /// The schedules, by `depth` and then by name, so parents come before their children.
    pub schedules: Vec<ChainedSchedule>,
    /// Whether schedules were left out because the chain has more than 200.
    pub truncated: bool,
}

/// One schedule of a chain, with its state in one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ChainedSchedule {
    /// The schedule's name.
    pub schedule_id: String,
    /// Its parents.
    pub after_schedules: Vec<String>,
    /// How its parents' runs must end; `null` if it has no parents.
    pub run_if: Option<RunIf>,
    /// 0 for a schedule without parents, otherwise one more than its deepest parent.
    pub depth: u32,
    /// `active`, `paused` or `completed`; `missing` for a parent that does not exist or that the token cannot access.
    pub schedule_state: String,
    /// Its state in the run: the state of its execution, `awaiting_parents` or `skipped`; `null` if nothing is recorded.
    pub state: Option<String>,
    /// Its execution in the run.
    pub execution_id: Option<String>,
    /// Why it was skipped, or why its execution ended.
    pub reason: Option<String>,
    /// The parents that it is waiting for, or the parent that caused its skip.
    pub blocked_by: Vec<String>,
}
