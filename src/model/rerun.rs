//! Defines reruns: bulk operations that repeat a problem's lost work, which is the runs and jobs
//! that failed or were missed because of it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use punctual_base::ids::{ExecutionId, Revision, ScheduleId, TenantId};
use punctual_base::time::Timestamp;

/// Selects the lost work of one problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemWork {
    /// The problem's id.
    pub id: String,
    /// Where to search, in order. The first byte of the operation's cursor is a position in this list.
    pub sources: Vec<WorkSource>,
    /// Whether to resume the problem's schedules that paused themselves.
    pub resumes: bool,
}

/// A list of schedules or jobs that may belong to a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WorkSource {
    /// This schedule, and the schedules that run after it.
    Chain(ScheduleId),
    /// The schedules that the problem index lists on their own.
    Schedules,
    /// The schedules that the problem index lists with their schedule group.
    Groups,
    /// The schedules of all open executions. The problem index does not list runs that wait or hang.
    OpenRuns,
    /// The one-off jobs that a [`FailedJobs`](crate::problem::FailedJobs) row counts.
    FailedJobs {
        /// The name of the row.
        name: String,
        /// Jobs that ended before this time, on the replicated clock, were acknowledged.
        since: Timestamp,
    },
    /// The dead letters that hold a sequence.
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
    /// An open run that has an earlier definition. It is cancelled, and a new run takes its place.
    Outdated {
        id: ExecutionId,
        /// Whether to replace the run even if a worker has it, because it hangs.
        may_interrupt: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MissedRun {
    /// The scheduled time; `None` for a triggered run.
    pub nominal_at: Option<Timestamp>,
    /// The finished run; `None` if the time was skipped, or if the run has left the history.
    pub execution: Option<ExecutionId>,
    /// The schedule's [`run_count`](crate::schedule::ScheduleStatus::run_count) when the leader chose the run. A newer run
    /// may repeat it already, so the outcome is then `Superseded`.
    pub run_count: u64,
    /// See [`Links::kept_hosts`](crate::batch::Links::kept_hosts).
    pub kept_hosts: BTreeSet<String>,
    /// An open run that repeats the same time on other hosts. The new run takes over its hosts' outcomes.
    pub follows: Option<ExecutionId>,
}
