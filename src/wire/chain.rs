//! Schedules that run after other schedules or on every host, and what their executions and leases show of that.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{
    Batch, Execution, ExecutionState, Extended, Instant, Json, OccurrenceRecord, RunIf, Schedule,
};

/// A schedule with all its fields.
pub type FullSchedule = Extended<Schedule, ScheduleAdded>;
/// An execution with all its fields.
pub type FullExecution = Extended<Execution, ExecutionAdded>;
/// A record of a schedule's history with all its fields.
pub type FullOccurrence = Extended<OccurrenceRecord, OccurrenceRecordAdded>;

/// Fields added to [`Schedule`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ScheduleAdded {
    /// Runs the schedule after these schedules of the same tenant (its parents), once for each nominal time that they share.
    /// `rule` must then be empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after_schedules: Option<Vec<String>>,
    /// How the parents' runs must end: all `succeeded` (default), at least one `failed`, or all `ended` in any state.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub run_if: Option<RunIf>,
    /// `host`: each run is a batch with one execution for every known host that has a matching worker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub each: Option<String>,
    /// With `each`: the maximum number of hosts that run at the same time. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_parallel: Option<u32>,
    /// With `each`: no further host starts after this many have failed. Missed hosts do not count. Default: no limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_failures: Option<u32>,
}

impl ScheduleAdded {
    /// The JSON names of its fields.
    pub const FIELDS: &[&str] = &[
        "after_schedules",
        "run_if",
        "each",
        "max_parallel",
        "max_failures",
    ];
}

/// Fields added to [`Execution`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct ExecutionAdded {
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
}

/// Fields added to [`OccurrenceRecord`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct OccurrenceRecordAdded {
    /// Why a chained schedule did not run: `parent_failed`, `parent_not_failed`, `parent_skipped` or `parent_missing`. If
    /// present, show it instead of `reason`, which is then `superseded`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent_reason: Option<String>,
    /// The parent schedule that caused the skip.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
}

/// Fields added to [`Lease`](crate::Lease).
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LeaseAdded {
    /// The executions that this one ran after, with their results: the runs of its schedule's parents, or the executions in
    /// its `after`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub parents: Vec<ParentResult>,
    /// The batch that the execution is a member of. The job can add members by submitting with `?batch=ID&added_by=ITS_OWN_ID`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub batch_id: Option<String>,
    /// The host that the execution is for, in a run on every host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// For a follow-up: its batch, as it is now.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<Batch>)]
    pub batch: Option<Box<Batch>>,
}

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
    /// Whether `result` was left out for its size. Results are limited to 256 KiB in a lease, and 8 MiB in a claim. Read the
    /// execution to get it.
    pub truncated: bool,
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
