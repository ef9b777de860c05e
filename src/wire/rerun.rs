//! Defines the API types for repeating the lost work of a problem.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// A request to repeat a problem's lost work: its runs and one-off jobs that failed or were missed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RerunProblem {
    /// Also resume the problem's schedules that paused themselves.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub resume: Option<bool>,
    /// Maximum number of runs to start each second, as in a bulk operation.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<u32>,
    /// A reason for the audit log, at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// The result of a request to repeat a problem's failed or missed runs and one-off jobs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RerunResult {
    /// The number of runs and jobs to repeat.
    pub count: u64,
    /// Whether the server stopped counting early, so that `count` is a lower bound. The runs and jobs that were not
    /// counted are still repeated.
    pub at_least: bool,
    /// The runs and jobs to repeat. Only the first 1,000 are listed.
    pub runs: Vec<LostRun>,
    /// The number of schedules to resume.
    pub resumed: u64,
    /// The number of runs and jobs that are not repeated.
    pub left_out_count: u64,
    /// The first 1,000 runs and jobs that are not repeated, each with the reason.
    pub left_out: Vec<LostRun>,
    /// The ids of the bulk operations that do the work, usually one for each tenant. Empty in a dry run, and if there is
    /// nothing to do.
    pub operations: Vec<String>,
}

/// A schedule's run or a one-off job that is part of a reported problem, usually because it failed or was missed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LostRun {
    /// Its tenant.
    pub tenant: String,
    /// Its schedule; `null` for a one-off job.
    pub schedule: Option<String>,
    /// The id of its execution; `null` if the scheduled time was skipped and so has no execution.
    pub execution_id: Option<String>,
    /// Its scheduled time; `null` for a one-off job or a triggered run.
    pub nominal_at: Option<Instant>,
    /// Whether the run is unfinished and uses an earlier definition of its schedule. If so, the rerun cancels it and
    /// creates a new run in its place.
    pub replaces: bool,
    /// Why the run or job is not repeated: `already_repeated`, `paused`, `deleted`, `moved`, `running`,
    /// `awaits_parent`, `not_kept` or `done_elsewhere`. More reasons may be added.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// An explanation of `reason`, for display to users.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub detail: Option<String>,
}
