//! Defines what a user should do about a problem.

use crate::Scope;
use crate::deadlines::Expiring;
use crate::facts::MissingBackup;
use crate::symptom::{Awaited, ParentFault};
use punctual_base::ids::{ExecutionId, Kind, ScheduleId};
use punctual_budget::Part;
use punctual_wire::Concern;

#[derive(Clone, Debug)]
pub enum NextStep {
    /// The first step, and then the second.
    Then(Box<[Self; 2]>),
    /// Run the schedule's present definition. A replay would repeat the old job, so it is only the second choice.
    Rerun {
        schedule: ScheduleId,
        cancels_outdated: bool,
        or_replay: Option<ExecutionId>,
    },
    /// Repeat a run on the hosts that did not succeed.
    ReplayHosts(ExecutionId),
    /// Replay the latest failed run of each schedule in a group. If `resumes`, some schedules have paused themselves.
    ReplayGroup {
        group: Kind,
        error_group: Option<u64>,
        resumes: bool,
        /// A token that is limited to some queues must name one.
        queue: Option<String>,
    },
    WaitForRetries,
    /// The step for one of many schedules.
    ForExample(Box<Self>),
    IfStillNeeded(Box<Self>),
    WaitOr(Box<Self>),
    FixJob,
    FixRetrying(ScheduleId),
    /// End the backoff of a run, because a later one has succeeded.
    RetryOvertaken(ExecutionId),
    ResumeAndRerun(ScheduleId),
    ReplaceOutdated(ScheduleId),
    WaitForRun(ScheduleId, ExecutionId),
    WaitForChain(ScheduleId),
    /// Start the host and take the step, or retire the host.
    StartHost(String, Box<Self>),
    StartHosts,
    CheckQueue,
    CheckQueueOrTimeout,
    SpeedUp(ScheduleId),
    ResumeOrAcknowledge(ScheduleId),
    /// Kubernetes was responsible for the run, so a trigger would repeat its work.
    SuspendCronJob,
    CreateChannel(String),
    TestChannel(String),
    CorrectCalendars,
    CheckProvider(String),
    CheckParent(ScheduleId),
    FixParent(ScheduleId, ParentFault),
    Resume(Scope),
    AbortDeletion,
    RaiseQuota,
    AllowTenant,
    /// Provide what the jobs wait for. The execution is one of them.
    Unblock(Awaited, Option<ExecutionId>),
    /// Free memory for running jobs, and take the step if that does not help.
    RunFewerJobs(Box<Self>),
    CheckLostWorker(ExecutionId),
    CancelIfStuck(ExecutionId),
    ShowRun(ExecutionId),
    ExplainRun(ExecutionId),
    ExplainSchedule(ScheduleId),
    /// Look at the object with its usual command.
    Inspect(Concern),
    ReplayOrDiscard {
        may_have_expired: bool,
    },
    /// Replay the dead letter that holds a sequence.
    ReplayHolder(ExecutionId),
    /// Replay a queue's dead letters with one error, because they hold sequences.
    ReplayHolders {
        queue: String,
        error_group: u64,
    },
    /// End the holds of dead letters that retention has removed.
    DiscardHolders(Vec<ExecutionId>),
    Resubmit,
    FixLargest,
    ListProblems,
    CorrectCrontab,
    UpdateZoneData,
    FreeDisk,
    FreeMemory(Part),
    ReplaceCertificate,
    /// Move a deadline.
    Renew(Expiring),
    SetPeerAddress,
    FixBackup,
    ResumeBackups(MissingBackup),
}

impl NextStep {
    pub(crate) fn then(self, second: Self) -> Self {
        Self::Then(Box::new([self, second]))
    }

    pub(crate) fn trigger(schedule: &ScheduleId) -> Self {
        Self::Rerun {
            schedule: schedule.clone(),
            cancels_outdated: false,
            or_replay: None,
        }
    }
}
