//! Defines the stored evidence from which problems are derived, and the commands that acknowledge and announce them.

use serde::{Deserialize, Serialize};

use punctual_base::ids::{ExecutionId, QueueNo, ScheduleId, TenantNo};
use punctual_base::time::Timestamp;

/// Consecutive skips or failed attempts from which they count as repeated.
pub const REPEATED: u32 = 3;

/// Why due work of a schedule did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MissCause {
    Failed,
    Expired,
    Cancelled,
    /// Its tenant or the cluster was paused.
    Paused,
    Quota,
    Misfire,
    Overlap,
    /// A calendar or daylight saving change excluded the time.
    Calendar,
    /// This parent schedule did not run or did not succeed.
    Parent(ScheduleId),
}

/// Due work of a schedule that ended without success.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Miss {
    pub cause: MissCause,
    /// The latest scheduled or trigger time that was missed, in calendar time.
    pub due_at: Timestamp,
    /// The first time in a row that was missed for this cause, in calendar time.
    pub since: Timestamp,
    /// How many times in a row were missed for this cause.
    pub count: u64,
    pub execution: Option<ExecutionId>,
    /// The execution's group of dead letters.
    pub error_group: Option<u64>,
    /// The first line of the error. It is copied here because the execution leaves the history.
    pub error: String,
}

/// What has gone wrong with a schedule since it last succeeded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScheduleEvidence {
    /// The latest miss that needs attention.
    pub miss: Option<Miss>,
    /// Skips that the user asked for. They become `miss` if they go on for too long.
    pub tolerated: Option<Miss>,
    /// The cause that was last sent as the event `problem`.
    pub announced: Option<String>,
    /// Whether the problem index lists the schedule.
    pub is_indexed: bool,
}

/// Similar failed jobs that have no schedule, and that nobody has replayed, discarded or acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedJobs {
    pub queue: QueueNo,
    /// Their group of dead letters; `None` for removed schedules whose last run left no dead letter.
    pub error_group: Option<u64>,
    pub count: u64,
    /// No job that ended before this time on the replicated clock is counted.
    pub since: Timestamp,
    /// The kind, or the former schedule, of the latest job.
    pub job: String,
    pub execution: Option<ExecutionId>,
    /// The first line of the latest error.
    pub error: String,
}

/// Records that a person knows about a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Acknowledgement {
    pub by: String,
    /// When it was given, on the replicated clock.
    pub at: Timestamp,
    /// Identifies the incident, so that a later one with the same problem id is shown again.
    pub incident: String,
}

/// Acknowledges one tenant's part of a problem.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AcknowledgeProblem {
    /// 0 if the problem belongs to no tenant.
    pub tenant: TenantNo,
    pub id: String,
    pub incident: String,
    /// Names the problem in the audit log.
    pub subject: String,
    /// The name of the [`FailedJobs`] row, which is deleted so that counting starts again.
    pub failed_jobs: Option<String>,
}

/// A change of a schedule's problem, for the event `problem`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProblemChange {
    pub tenant: TenantNo,
    pub schedule: ScheduleId,
    /// The schedule's number of successes when the leader looked. A later success makes the change outdated.
    pub succeeded: u64,
    /// The cause and its description; `None` if the problem has ended.
    pub problem: Option<(String, String)>,
}

/// The leader's periodic report on problems that began or ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReviewProblems {
    pub changes: Vec<ProblemChange>,
    /// The acknowledgements of problems that have ended, by tenant and problem id.
    pub ended: Vec<(TenantNo, String, Acknowledgement)>,
}
