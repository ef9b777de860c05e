//! Defines batches: durable groups of executions with counters, and follow-up jobs that are submitted when the group
//! ends.
//!
//! A run on every host is a batch with one member per host. [`crate::chain`] groups the runs of a schedule's parents.
//!
//! Invariant: [`JobBatch::counts`] matches the batch's [`Member`] rows, until removal of the batch begins.

use serde::{Deserialize, Serialize};

use crate::chain::ParentRun;
use crate::command::executions::CancelMode;
use crate::command::outcome::Refusal;
use crate::dependency::RunIf;
use crate::due::DueKey;
use crate::execution::{ExecutionState, Labels, OccurrenceRef};
use crate::host::EachHost;
use crate::schedule::{JobTemplate, ScheduleSpec};
use punctual_base::ids::{ExecutionId, QueueId, TenantId, TenantNo};
use punctual_base::limits;
use punctual_base::time::{Millis, Timestamp};

/// A batch's generated id. When a schedule runs on every host, the batch of per-host jobs has the id of that run's
/// execution.
pub type BatchId = ExecutionId;

/// Default time after which a batch expires, unless the client has sealed it (declared that all jobs are added).
pub const EXPIRES_AFTER: Millis = Millis::days(1);
/// How long a batch is kept after it has ended.
pub const KEEP: Millis = Millis(limits::BATCH_KEEP_MS.max);
/// Maximum number of a batch's jobs that one command processes, for example when cancelling the batch.
pub const STEP_MEMBERS: usize = 200;
/// Maximum length of [`JobBatch::other_queues`].
const OTHER_QUEUES_MAX: usize = 32;

/// An execution's links to batches and schedule chains.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Links {
    /// The batch that the execution belongs to.
    pub member: Option<Membership>,
    /// Set on the placeholder execution of a run on every host. No worker claims a placeholder: it ends when its batch
    /// ends.
    pub each: Option<EachHost>,
    /// For a follow-up job, the batch that submitted it.
    pub after_batch: Option<BatchId>,
    /// For a chained schedule's execution, the parent runs that it follows.
    pub parents: Vec<ParentRun>,
    /// The manually triggered execution that began this run of a chain of schedules.
    pub started_by: Option<ExecutionId>,
    /// For one host's job in a run on every host: until when a pause or limit held the job back, on the cluster's
    /// replicated clock. `timeouts.start` counts from this time.
    pub held_until: Option<Timestamp>,
    /// Set when a problem's rerun repeats a run that executes on every host. These hosts failed because of a different
    /// problem, so they are not run again, and keep their outcomes from the original run.
    pub kept_hosts: std::collections::BTreeSet<String>,
}

impl Links {
    /// The initial links for an execution of this schedule; `None` unless the schedule runs on every host.
    #[must_use]
    pub fn of_schedule(spec: &ScheduleSpec) -> Option<Box<Self>> {
        spec.each.map(|each| {
            Box::new(Self {
                each: Some(each),
                ..Self::default()
            })
        })
    }
}

/// Identifies a [`Member`] row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Membership {
    pub batch: BatchId,
    /// See [`Member::name`].
    pub name: String,
    /// The batch is a run on every host, so `name` is a host.
    pub is_host: bool,
}

/// One member of a batch. When a failed member is replayed, the replay replaces its execution.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Member {
    /// The host name in a run on every host; otherwise the member's zero-based position, as ten digits.
    pub name: String,
    /// The member's latest execution; `None` for a host that has not been started yet.
    pub execution: Option<ExecutionId>,
    /// The member's final state. In a run on every host, `Expired` means that the host did not start the job in time,
    /// and `Cancelled` without an execution means that its job was never created.
    pub end: Option<ExecutionState>,
}

/// The number of a batch's members in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// In a run on every host, the hosts whose job has not been created yet.
    pub pending: u64,
    /// Members whose execution has not ended.
    pub open: u64,
    pub succeeded: u64,
    pub dead_lettered: u64,
    /// Members that did not start in time. In a run on every host, these are the hosts that missed the run.
    pub expired: u64,
    pub cancelled: u64,
}

impl Counts {
    /// The counter that corresponds to `member`'s current state.
    pub const fn of(&mut self, member: &Member) -> &mut u64 {
        match member.end {
            None if member.execution.is_none() => &mut self.pending,
            None => &mut self.open,
            Some(ExecutionState::Succeeded) => &mut self.succeeded,
            Some(ExecutionState::DeadLettered) => &mut self.dead_lettered,
            Some(ExecutionState::Expired) => &mut self.expired,
            Some(_) => &mut self.cancelled,
        }
    }

    /// Members that have not ended.
    #[must_use]
    pub const fn unfinished(&self) -> u64 {
        self.pending + self.open
    }

    /// Members that are dead letters or have expired.
    #[must_use]
    pub const fn failed(&self) -> u64 {
        self.dead_lettered + self.expired
    }

    /// All members.
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.unfinished() + self.succeeded + self.failed() + self.cancelled
    }
}

/// Whether a batch accepts members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Intake {
    /// The batch accepts new members from any client.
    Open,
    /// The client has finished adding jobs. Only the batch's own unfinished jobs can add more.
    Sealed,
    /// The client did not seal the batch (declare that all jobs are added) in time. It accepts no more jobs, and cannot
    /// succeed.
    Expired,
}

/// A batch's state, as users see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchState {
    /// Clients can still add jobs to the batch.
    Open,
    /// Clients can no longer add jobs, because the batch is sealed, expired or cancelled, but it has not ended yet.
    Running,
    /// Ended: every member succeeded.
    Succeeded,
    /// Ended: some member did not succeed, or a run on every host found no host.
    Failed,
    /// Ended after it was cancelled.
    Cancelled,
    /// Ended: the client did not seal the batch (declare that all jobs are added) in time.
    Expired,
}

impl BatchState {
    /// The state's name in API responses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Running => "running",
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
            Self::Expired => "expired",
        }
    }

    /// Whether a batch that ends in this state submits a follow-up with `run_if`.
    #[must_use]
    pub const fn meets(self, run_if: RunIf) -> bool {
        match self {
            Self::Succeeded => !matches!(run_if, RunIf::Failed),
            Self::Failed | Self::Expired => !matches!(run_if, RunIf::Succeeded),
            Self::Open | Self::Running | Self::Cancelled => false,
        }
    }
}

/// Work on all members of a batch, which takes several steps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchTask {
    /// Adds a member for each matching host.
    ListHosts,
    /// Creates the executions of pending hosts.
    StartHosts,
    /// Cancels the members that have not ended.
    Cancel,
    /// Replays the members that failed.
    Retry,
    /// Deletes the members, and then the batch.
    Remove,
}

/// An execution to submit when a batch ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowUp {
    pub run_if: RunIf,
    /// The job's queue, which is created if it does not exist.
    pub queue: QueueId,
    pub template: JobTemplate,
}

/// The follow-up jobs of a batch. They have their own row, because the batch's row is rewritten whenever a member ends.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowUps {
    pub items: Vec<FollowUp>,
}

/// A stored batch of executions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JobBatch {
    pub tenant: TenantNo,
    pub id: BatchId,
    /// The default queue for the batch's jobs, which also decides which API tokens can access the batch. The queue need
    /// not exist.
    pub queue: QueueId,
    pub description: String,
    /// Creation time, on the cluster's replicated clock.
    pub created_at: Timestamp,
    /// When the batch expires, on the cluster's replicated clock, unless the client has sealed it (declared that all
    /// jobs are added).
    pub expires_at: Timestamp,
    pub intake: Intake,
    /// Set once the batch is cancelled.
    pub cancel: Option<CancelMode>,
    pub counts: Counts,
    /// For each job to run after the batch ([`FollowUps`]): its condition and, once submitted, its execution id.
    pub follow_ups: Vec<(RunIf, Option<ExecutionId>)>,
    /// For a run on every host, its occurrence and settings.
    pub hosts: Option<(OccurrenceRef, EachHost)>,
    /// When the batch ended, on the cluster's replicated clock. A retry clears this field.
    pub ended_at: Option<Timestamp>,
    /// The task in progress, and the name of the last member that it has handled.
    pub task: Option<(BatchTask, Option<String>)>,
    /// Why the batch could not create its next execution, and when it tries again, on the cluster's replicated clock.
    pub blocked: Option<(Refusal, Timestamp)>,
    /// The batch's stored timer, set to [`JobBatch::next_step`].
    pub due_key: Option<DueKey>,
    pub labels: Labels,
    /// When the batch became `blocked`, on the cluster's replicated clock. While this is set, the batch is in the index
    /// of blocked batches.
    pub blocked_since: Option<Timestamp>,
    /// Extends the batch's retention beyond [`KEEP`] to this time on the cluster's replicated clock, because a replay
    /// needs to know which hosts succeeded.
    pub kept_until: Option<Timestamp>,
    /// The members' queues other than `queue`. A trailing `*` stands for all queues with that prefix.
    pub other_queues: Vec<String>,
}

impl JobBatch {
    /// Records the queue of a new member. Too many queues are replaced by their common prefix.
    pub fn note_queue(&mut self, queue: &QueueId) {
        let (all, mut name) = (&mut self.other_queues, queue.to_string());
        if *queue == self.queue || all.contains(&name) {
            return;
        }
        if all.len() >= OTHER_QUEUES_MAX {
            while !all.iter().all(|other| other.starts_with(&name)) {
                name.pop();
            }
            name.push('*');
            all.clear();
        }
        all.push(name);
    }

    /// When the batch may be removed, on the cluster's replicated clock; `None` until it has ended.
    #[must_use]
    pub fn removal_at(&self) -> Option<Timestamp> {
        Some(self.ended_at?.plus(KEEP)).max(self.kept_until)
    }

    #[must_use]
    pub fn state(&self) -> BatchState {
        match self.ended_at {
            Some(_) => self.outcome(),
            None if self.intake == Intake::Open && self.cancel.is_none() => BatchState::Open,
            None => BatchState::Running,
        }
    }

    /// The state in which the batch would end with its current counts.
    #[must_use]
    pub fn outcome(&self) -> BatchState {
        let has_no_host = self.hosts.is_some() && self.counts.total() == 0;
        match self.intake {
            _ if self.cancel.is_some() => BatchState::Cancelled,
            Intake::Expired => BatchState::Expired,
            _ if has_no_host || self.counts.succeeded < self.counts.total() => BatchState::Failed,
            _ => BatchState::Succeeded,
        }
    }

    /// Whether `task` is in progress.
    #[must_use]
    pub fn has_task(&self, task: BatchTask) -> bool {
        self.task.as_ref().is_some_and(|(own, _)| *own == task)
    }

    /// Whether a run on every host has had too many failures to start further hosts.
    #[must_use]
    pub fn is_stopped(&self) -> bool {
        let limit = self.hosts.as_ref().and_then(|(_, each)| each.max_failures);
        limit.is_some_and(|limit| self.counts.dead_lettered >= u64::from(limit))
    }

    /// Whether the number of running hosts has reached `max_parallel`.
    #[must_use]
    pub fn is_full(&self) -> bool {
        let limit = self.hosts.as_ref().and_then(|(_, each)| each.max_parallel);
        limit.is_some_and(|limit| self.counts.open >= u64::from(limit))
    }

    /// When the batch's next step is due, which may be in the past; `None` while it waits for a member to end.
    #[must_use]
    pub fn next_step(&self) -> Option<Timestamp> {
        if let Some((_, at)) = self.blocked {
            return Some(at);
        }
        let waits = self.has_task(BatchTask::StartHosts) && self.is_full() && !self.is_stopped();
        match (&self.task, self.ended_at) {
            (Some(_), _) => (!waits).then_some(self.created_at),
            (None, Some(_)) => self.removal_at(),
            (None, None) if self.state() == BatchState::Open => Some(self.expires_at),
            (None, None) => (self.counts.unfinished() == 0).then_some(self.created_at),
        }
    }
}

/// Creates an open batch. The outcome is `Submitted`, with the batch's id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreateBatch {
    pub tenant: TenantId,
    pub queue: QueueId,
    pub description: String,
    pub labels: Labels,
    /// The batch expires unless the client seals it (declares that all jobs are added) within this time.
    pub expires_after: Millis,
    pub follow_ups: Vec<FollowUp>,
}

/// Makes a submitted execution a member of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddToBatch {
    pub batch: BatchId,
    /// The job in the batch that submits the new execution. Once the batch is closed to clients (sealed), it accepts
    /// the execution only if that job is unfinished.
    pub by: Option<ExecutionId>,
}

/// An action that a user can request for a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BatchAction {
    /// Closes the batch to outside submissions, so that it ends when its members have ended.
    Seal,
    /// Cancels all members, using this mode for leased ones. No further follow-up jobs are submitted.
    Cancel(CancelMode),
    /// Replays the members that failed.
    Retry,
}

/// Seals, cancels or retries a batch. The outcome is `Submitted`, with the id of the batch that does the work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SteerBatch {
    pub tenant: TenantId,
    pub id: BatchId,
    pub action: BatchAction,
}
