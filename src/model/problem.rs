//! Defines the stored evidence from which problems are derived, and the commands that acknowledge and announce them.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::alert::{AlertChange, HeardChange};
use punctual_base::ids::{ChannelId, ExecutionId, Kind, QueueNo, ScheduleId, TenantNo};
use punctual_base::time::Timestamp;
pub use punctual_base::vocabulary::ProblemCause;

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
    /// Why the work could not start, if the cause lay outside the schedule.
    pub blocker: Option<Blocker>,
}

/// What kept a job from starting. It is recorded because it may be gone by the time somebody looks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocker {
    pub queue: QueueNo,
    /// The name of the grant condition that stopped the job, such as `queue_pause`.
    pub condition: Option<String>,
    /// Whether other jobs of the queue were running, or a limit was reached.
    pub was_busy: bool,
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
    /// A miss with another cause, which `miss` has followed but not repaired.
    pub earlier: Option<Miss>,
    /// The hosts that missed a run and have run none since, each with that run's due time on the replicated clock.
    pub missed_hosts: BTreeMap<String, Timestamp>,
    /// Whether a run since the latest success did not succeed for a reason that is no problem, such as a planned pause.
    pub has_excused_run: bool,
    /// The schedule's unfinished runs that were retried or postponed. They are tracked only if the schedule is in a
    /// group.
    pub watched_runs: BTreeMap<ExecutionId, WatchedRun>,
    /// Set if this schedule is counted together with other schedules of its group that fail in the same way.
    /// `is_indexed` is then false, because the problem index lists the schedule only under its group.
    pub member: Option<Box<SetMember>>,
}

/// An unfinished run whose latest attempt did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WatchedRun {
    /// The number of failed attempts.
    pub failures: u32,
    /// The first line of the latest error.
    pub error: String,
}

/// Records that a schedule belongs to an [`AffectedSet`]: the schedules of its group that fail in the same way.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetMember {
    pub group: Kind,
    /// The key of the `AffectedSet` in `GroupProblems::sets`.
    pub set: String,
    /// If the schedule's jobs have failed, the key of their error in `GroupProblems::errors`.
    pub error: Option<u64>,
    /// When the schedule joined the set, on the replicated clock.
    pub since: Timestamp,
}

/// Counts the schedules of one schedule group that may have a problem, with one count for each condition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupProblems {
    pub sets: BTreeMap<String, AffectedSet>,
    /// The distinct errors that the entries of `sets` refer to, by id.
    pub errors: BTreeMap<u64, ErrorShape>,
}

/// Counts the schedules of a schedule group that fail in the same way: they have the same queue, condition and error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AffectedSet {
    pub queue: QueueNo,
    /// The key of these schedules' error in `GroupProblems::errors`, if their jobs have failed.
    pub error: Option<u64>,
    pub count: u64,
    /// When a schedule was last added to `count`, on the replicated clock.
    pub grew_at: Timestamp,
}

/// The pattern of an error message that many schedules of a group share. It ignores the ids and names that vary between
/// them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorShape {
    /// A hash of each word of the message, or 0 for a word that varies between schedules. No text is stored, so the
    /// `purge_after` setting has nothing to remove here.
    pub words: Vec<u64>,
    /// The lowest number of schedules that have had this error at once since `surged_at`.
    pub low_count: u64,
    /// When the number of schedules with this error last grew severalfold, on the replicated clock.
    pub surged_at: Option<Timestamp>,
}

/// Similar failed jobs that have no schedule, and that nobody has replayed, discarded or acknowledged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedJobs {
    pub queue: QueueNo,
    /// Their group of dead letters; `None` for expired jobs, and for removed schedules whose last run left no dead letter.
    pub error_group: Option<u64>,
    pub count: u64,
    /// No job that ended before this time on the replicated clock is counted.
    pub since: Timestamp,
    /// The kind, or the former schedule, of the latest job.
    pub job: String,
    pub execution: Option<ExecutionId>,
    /// The first line of the latest error.
    pub error: String,
    /// When `execution` ended, on the replicated clock, if that is known.
    pub last_at: Option<Timestamp>,
    /// The other job kinds among the failed one-off jobs that this row counts. `job` holds only the latest kind, so its
    /// old value is added here when a job of a different kind fails.
    pub earlier_kinds: BTreeSet<String>,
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
    pub alerts: Vec<AlertChange>,
    pub evidence: Vec<EvidenceChange>,
    pub heard: Vec<HeardChange>,
}

/// Evidence that only the leader can find. It is stored so that the next leader has it too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EvidenceChange {
    /// A tenant's jobs in a queue have begun, or ceased, to fall behind.
    Backlog {
        tenant: TenantNo,
        queue: QueueNo,
        is_growing: bool,
    },
    /// A queue in which one-off jobs expired has a worker for them again.
    WorkerReturned { tenant: TenantNo, queue: QueueNo },
    /// The schedule failed or was paused before the problem index recorded that.
    OldOutcome {
        tenant: TenantNo,
        schedule: ScheduleId,
    },
    /// All such schedules have been found.
    OldOutcomesExamined,
    /// A channel that was missing exists now, or is no longer named.
    ChannelFixed {
        tenant: TenantNo,
        channel: ChannelId,
    },
    /// Deletes the [`FailedJobs`] row `name`, which counts failed calls to an external scheduler (provider), because
    /// those failures no longer matter.
    StepsMadeGood {
        tenant: TenantNo,
        name: String,
        /// The row's count when the leader read it. If the count has changed since, another call has failed, and the
        /// row is not deleted.
        count: u64,
    },
}
