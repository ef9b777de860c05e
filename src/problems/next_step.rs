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
    /// Repeat the problem's lost work. With `resumes`, also resume its schedules that paused themselves.
    Rerun {
        resumes: bool,
    },
    /// Repeat failed one-off jobs, or look at them with the object's usual command and discard them.
    RerunOrDiscard(Option<Concern>),
    /// The step ends the problem, so one-off jobs that have expired must be repeated before it.
    RerunExpired(Box<Self>),
    /// A rerun of the problem is under way.
    WaitForRerun(OperationId),
    /// A rerun would leave the schedule's lost run out.
    LeaveRun(LeftOut),
    /// Below feature level 8, repeat a run that has the present definition.
    ReplayRun {
        run: ExecutionId,
        force: bool,
    },
    /// Below feature level 8, no command repeats exactly the lost work.
    RepeatByHand,
    WaitForRetries,
    /// No schedule of the group has a run that a rerun would repeat.
    WaitForGroup,
    /// The step for one of many schedules.
    ForExample(Box<Self>),
    IfStillNeeded(Box<Self>),
    WaitOr(Box<Self>),
    FixJob,
    FixRetrying,
    /// End the backoff of a run, because a later one has succeeded.
    RetryOvertaken(ExecutionId),
    ResumeSchedule(ScheduleId),
    /// The run has an earlier definition. The step replaces it.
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
    CheckLostWorker(WorkerId),
    CancelIfStuck(ExecutionId),
    /// A cancelled job without a schedule is no problem, so no later advice recalls it.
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
    /// End the holds of dead letters that retention has removed.
    DiscardHolders(Vec<ExecutionId>),
    Resubmit,
    FixLargest,
    ListProblems,
    CorrectCrontab,
    /// Look at the work of a held cluster.
    ShowRestore,
    UpdateZoneData,
    FreeDisk,
    /// Check the disk of a damaged node.
    CheckDisk {
        is_repaired: bool,
    },
    FreeMemory(Part),
    ReplaceCertificate,
    /// Move a deadline.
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

    /// Whether the step only says that the schedule's lost run needs no rerun, or cannot have one.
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
