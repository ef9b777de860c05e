//! Defines reruns: bulk operations that repeat a problem's lost work, which is the runs and jobs
//! that failed or were missed because of it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use punctual_base::ids::{ExecutionId, Revision, ScheduleId, TenantId};
use punctual_base::time::Timestamp;

/// Selects the runs and jobs that failed or were missed because of one problem, so that a bulk operation can repeat
/// them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemWork {
    /// The problem's id.
    pub id: String,
    /// The lists to search for those runs and jobs, in order. The first byte of the bulk operation's cursor is an index
    /// into `sources`.
    pub sources: Vec<WorkSource>,
    /// Whether to also resume the schedules that paused themselves because of the problem.
    pub resumes: bool,
}

/// A list of schedules or jobs that may belong to a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkSource {
    /// This schedule, and the downstream schedules that are chained to it.
    Chain(ScheduleId),
    /// The schedules that have their own entry in the problem index, instead of being listed under a schedule group.
    Schedules,
    /// The schedules that the problem index lists under their schedule group, instead of individually.
    Groups,
    /// The schedules of all unfinished executions. This finds runs that wait or hang, which the problem index does not
    /// list.
    OpenRuns,
    /// The one-off jobs that a [`FailedJobs`](crate::problem::FailedJobs) row counts.
    FailedJobs {
        /// The name of the row.
        name: String,
        /// Jobs that ended before this time, on the replicated clock, are left out because somebody has acknowledged
        /// them.
        since: Timestamp,
    },
    /// The dead letters that block the later jobs of their sequence.
    Holders,
}

/// Repeats one run of a schedule with the schedule's present definition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RerunSchedule {
    pub tenant: TenantId,
    pub id: ScheduleId,
    /// The schedule's revision when the leader chose the run. The outcome is `Superseded` if it has changed.
    pub revision: Revision,
    pub run: LostRun,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LostRun {
    /// A run that ended without success, or a scheduled time that was skipped.
    Missed(MissedRun),
    /// An unfinished run that was created from an older definition of its schedule. It is cancelled and replaced by a
    /// new run.
    Outdated {
        id: ExecutionId,
        /// Whether to replace the run even while a worker is running it. This is set for a run that hangs.
        may_interrupt: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedRun {
    /// The scheduled time; `None` for a triggered run.
    pub nominal_at: Option<Timestamp>,
    /// The run that ended without success. `None` if the scheduled time was skipped, or if the run is no longer in the
    /// history.
    pub execution: Option<ExecutionId>,
    /// The schedule's [`run_count`](crate::schedule::ScheduleStatus::run_count) when the leader chose the run. If the
    /// count has grown since, the outcome is `Superseded`, because a newer run may already have repeated this one.
    pub run_count: u64,
    /// See [`Links::kept_hosts`](crate::batch::Links::kept_hosts).
    pub kept_hosts: BTreeSet<String>,
    /// If the schedule runs on every host: an unfinished run that is already repeating this scheduled time on some
    /// hosts. The new run takes those hosts' outcomes from it.
    pub follows: Option<ExecutionId>,
}
