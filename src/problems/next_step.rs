//! Defines what a user should do about a problem.

use crate::Scope;
use crate::deadlines::Expiring;
use crate::diagnosis::LeftOut;
use crate::facts::MissingBackup;
use crate::symptom::{Awaited, ParentFault};
use punctual_base::ids::{ExecutionId, OperationId, ScheduleId, WorkerId};
use punctual_budget::Part;
use punctual_wire::Concern;

#[derive(Clone, Debug)]
pub enum NextStep {
    /// The first step, and then the second.
    Then(Box<[Self; 2]>),
    /// Repeat the problem's failed or missed runs. With `resumes`, also resume its schedules that paused themselves.
    Rerun {
        resumes: bool,
    },
    /// Repeat the failed one-off jobs, or discard them. With a `Concern`, the advice names the command that lists them.
    RerunOrDiscard(Option<Concern>),
    /// Repeat the expired one-off jobs first, and then take the inner step. That step resolves the
    /// problem, after which they could no longer be rerun.
    RerunExpired(Box<Self>),
    /// A rerun of the problem is under way.
    WaitForRerun(OperationId),
    /// The schedule's missed run needs no rerun, or cannot have one, for this reason.
    LeaveRun(LeftOut),
    /// Replay `run`, which uses the schedule's current definition. This is advised where `problem rerun` is
    /// unavailable, as it is below feature level 8.
    ReplayRun {
        run: ExecutionId,
        force: bool,
    },
    /// Repeat the work manually. Below feature level 8, no command repeats exactly the missed work.
    RepeatByHand,
    WaitForRetries,
    /// Wait, because no schedule of the group has a run that a rerun would repeat.
    WaitForGroup,
    /// The inner step applies to one of many schedules, and is shown as an example.
    ForExample(Box<Self>),
    IfStillNeeded(Box<Self>),
    WaitOr(Box<Self>),
    FixJob,
    FixRetrying,
    /// End the backoff of a run, because a later one has succeeded.
    RetryOvertaken(ExecutionId),
    ResumeSchedule(ScheduleId),
    /// Take the inner step to replace a run that uses an earlier definition of its schedule.
    ReplaceOutdated(Box<Self>),
    WaitForRun(ScheduleId, ExecutionId),
    WaitForChain(ScheduleId),
    /// Start the host and take the step, or retire the host.
    StartHost(String, Box<Self>),
    StartHosts,
    CheckQueue,
    CheckQueueOrTimeout,
    SpeedUp(ScheduleId),
    ResumeOrAcknowledge(ScheduleId),
    /// Suspend the Kubernetes CronJob. Kubernetes was responsible for this run, so triggering it
    /// here would do the work twice.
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
    CheckLostWorker(WorkerId),
    CancelIfStuck(ExecutionId),
    /// Submit the job again after cancelling it. This is part of the advice to cancel, because no problem will remind
    /// the user later: a cancelled one-off job is not listed.
    SubmitAgain,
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
    /// Discard these dead letters, which retention has already removed, so that the sequences they
    /// hold continue.
    DiscardHolders(Vec<ExecutionId>),
    Resubmit,
    FixLargest,
    ListProblems,
    CorrectCrontab,
    /// Review the work that a restored cluster would start when its hold ends.
    ShowRestore,
    UpdateZoneData,
    FreeDisk,
    /// Check the disk of a damaged node.
    CheckDisk {
        is_repaired: bool,
    },
    FreeMemory(Part),
    ReplaceCertificate,
    /// Renew the thing that is about to expire, such as a token or a calendar's dates.
    Renew(Expiring),
    SetPeerAddress,
    StopOneCopy,
    FixBackup,
    ResumeBackups(MissingBackup),
}

impl NextStep {
    pub(crate) fn then(self, second: Self) -> Self {
        Self::Then(Box::new([self, second]))
    }

    /// Whether the step advises against repeating the schedule's failed or missed run, because that is unnecessary or
    /// impossible.
    pub(crate) fn leaves_run(&self) -> bool {
        match self {
            Self::Then(steps) => steps[1].leaves_run(),
            Self::StartHost(_, step) | Self::IfStillNeeded(step) => step.leaves_run(),
            Self::LeaveRun(_) | Self::WaitForRun(..) | Self::WaitForChain(_) => true,
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests;
