//! Defines the results of applying commands. An [`Outcome`] goes to the caller of a command, matched by its position in
//! the batch. An [`Effect`] goes to the leader as a hint.
//!
//! Outcomes of commands with an idempotency key are stored, so these types follow the rules of
//! [`punctual_base::record`].
//!
//! Invariants: a rejected command ([`Refusal`]) changes nothing. Losing an effect costs latency, never correctness.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::batch::BatchState;
use crate::due::DueEntry;
use crate::execution::{AttemptOutcome, ExecutionState, FinalReason};
use crate::lease::Lease;
use crate::policy::Preference;
use crate::schedule::SkipReason;
use crate::suspicion::Suspicion;
use punctual_base::ids::{
    ExecutionId, Kind, QueueId, QueueNo, Revision, ScheduleId, TenantNo, WorkerId,
};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::LostReason;

/// The effect of a write on its target object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Written {
    Created,
    Updated,
    /// The object already had the requested state.
    Unchanged,
    /// An existing object is returned instead of a new one.
    Existing,
    /// The new object replaced another one.
    Replaced,
    Deleted,
}

/// The result of applying one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The command succeeded and has no further result.
    Done,
    /// A tenant, queue, key, pause or setting was written.
    Written {
        written: Written,
        /// Revision of the object now.
        revision: Revision,
    },
    /// A schedule was written.
    Schedule {
        written: Written,
        incarnation: u64,
        generation: u64,
        revision: Revision,
        /// Number of occurrences missed during a pause that the resume caught up.
        caught_up: u64,
        /// Number of occurrences missed during a pause that the resume skipped.
        skipped: u64,
    },
    /// An execution was created or found.
    Submitted {
        written: Written,
        tenant: TenantNo,
        execution: ExecutionId,
    },
    /// A schedule's due occurrences were turned into executions or skipped.
    Fired {
        created: Vec<ExecutionId>,
        /// Number of scheduled times skipped.
        skipped: u64,
    },
    /// The result of a cancellation.
    Cancelled(CancelDid),
    /// One result for each requested grant.
    Granted(Vec<GrantResult>),
    /// One result for each report item.
    Reported(Vec<ReportResult>),
    /// The number of items that a command such as `ProcessDue`, `Expire` or `Revoke` carried out.
    Processed { done: u32 },
    /// The command was rejected and changed nothing.
    Refused(Refusal),
    /// The stored outcome of an earlier command with the same idempotency key.
    Replayed(Box<Outcome>),
    /// The first `count` schedules of the command were created, all with this revision.
    SchedulesCreated { count: u32, revision: Revision },
}

/// The stored outcome of a command with an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// Hash of the request body, or the epoch in a record of `StartWriteEpoch`.
    pub fingerprint: u64,
    pub outcome: Outcome,
    /// Index of the Raft log entry that produced the outcome, plus the offset that restoring a backup adds.
    pub index: u64,
}

/// The result of a request to cancel an execution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelDid {
    /// The execution is cancelled, because it was not leased or the mode was `now`.
    Cancelled,
    /// The execution is leased, and its worker will be asked to stop.
    Requested,
    /// The execution had already finished.
    AlreadyFinal(ExecutionState),
}

/// The result of trying to grant one lease.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantResult {
    /// The lease was granted. The payload and times that the worker needs come from the execution's row.
    Granted(Box<Granted>),
    /// The lease was not granted, for the reason `why`.
    Refused {
        tenant: TenantNo,
        execution: ExecutionId,
        why: GrantRefusal,
    },
}

/// A granted lease, with the execution to send to the worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Granted {
    pub lease: Arc<Lease>,
    /// The execution as it was granted (payload inline or by reference).
    pub execution: Arc<crate::execution::Execution>,
}

/// Why an execution was not granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantRefusal {
    /// The execution is no longer ready.
    NotReady,
    /// The cluster, or the execution's tenant, queue, kind or key, is paused.
    Paused,
    /// The concurrency key is at its limit, so the execution has moved to the key's waiting list.
    KeyFull,
    /// The queue's lease limit is reached.
    QueueFull,
    /// The tenant's lease limit is reached.
    TenantFull,
    /// A rate limit allows no new lease before `until`, on the cluster's replicated clock.
    RateLimited { until: Timestamp },
    /// The tenant may not use the queue.
    NotAllowed,
    /// This log entry already granted an execution with the same id in another tenant. A later entry can grant this
    /// one.
    Namesake,
    /// A circuit breaker allows no further grant at the moment.
    Braked,
    /// A throttle, or a per-key limit without its own waiting list, allows no new lease at the moment. The execution
    /// stays in its queue.
    Throttled,
}

/// The result of one item of a worker's report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportResult {
    /// The report was accepted, or repeats an accepted report.
    Ok {
        /// A repeat of an accepted report.
        replayed: bool,
        /// State of the execution now.
        state: ExecutionState,
        /// For a renewal, the lease's remaining time, counted from when the leader received the request.
        expires_in: Option<Millis>,
        /// A cancel was requested.
        cancel_requested: bool,
        /// When the next attempt may start, if the job is backing off before a retry or its worker gave it back with a
        /// delay.
        next_attempt_at: Option<Timestamp>,
        /// Why the execution finished, if it has.
        final_reason: Option<FinalReason>,
    },
    /// The lease has already ended, so the report changes nothing.
    LeaseLost {
        /// Why the lease ended.
        reason: LostReason,
    },
}

/// The reason why the state machine rejected a command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The command batch's term is not the current leadership term.
    NotInOffice,
    /// The state that the command was based on has changed. Read it again and rebuild the command.
    Superseded,
    /// The tenant does not exist.
    TenantNotFound,
    /// The queue does not exist.
    QueueNotFound,
    /// The schedule does not exist.
    ScheduleNotFound,
    /// The execution does not exist.
    ExecutionNotFound,
    /// The object's revision differs from the expected one.
    RevisionMismatch {
        /// The current revision; the default value if the object does not exist.
        current: Revision,
    },
    /// The object already exists.
    AlreadyExists {
        /// The present revision.
        revision: Revision,
    },
    /// The client-chosen id already belongs to an execution with different content.
    IdConflict,
    /// Another execution holds the unique key.
    UniqueKeyHeld {
        /// The open execution that holds the key.
        holder: ExecutionId,
    },
    /// The idempotency key was used with another request.
    IdempotencyConflict,
    /// The schedule's overlap policy forbids a new run while the execution `blocker` is unfinished.
    Overlap { blocker: ExecutionId },
    /// A quota is used up.
    QuotaExceeded {
        quota: Quota,
        limit: u64,
        /// The current usage.
        current: u64,
    },
    /// The tenant may not use the queue.
    QueueNotAllowed,
    /// The queue has open executions, or a schedule uses it.
    QueueInUse {
        /// Number of open executions in the queue.
        open: u64,
    },
    /// The execution has not finished yet.
    NotFinal,
    /// The schedule is completed: it cannot be paused, resumed or triggered.
    ScheduleCompleted,
    /// The built-in tenant and queue named `default` cannot be deleted or renamed.
    Protected,
    /// Only dead letters are replayed and discarded.
    NotDeadLettered {
        /// The execution's actual state.
        state: ExecutionState,
    },
    /// The execution has already finished.
    AlreadyFinal { state: ExecutionState },
    /// A worker holds a lease on the execution.
    Leased,
    /// The operation does not exist.
    OperationNotFound,
    /// The operation has ended.
    OperationEnded,
    /// An execution named as a dependency does not exist.
    DependencyNotFound { execution: ExecutionId },
    /// A dependency has not ended as `run_if` requires.
    DependencyUnmet { blocker: ExecutionId },
    /// The tenant is being deleted.
    TenantDeleting {
        /// The bulk operation that deletes the tenant.
        operation: punctual_base::ids::OperationId,
    },
    /// The calendar does not exist.
    CalendarNotFound,
    /// Schedules still use the calendar.
    CalendarInUse {
        /// Number of schedules that use the calendar.
        schedules: u64,
    },
    /// A rejection concerning a plan or a managed object.
    Control(super::control::ControlRefusal),
    /// The batch does not exist.
    BatchNotFound,
    /// The batch's current state does not allow the new job or the requested action.
    BatchClosed { state: BatchState },
    /// The schedule would run after itself.
    ScheduleCycle {
        /// The cycle, starting and ending with the schedule. Each schedule runs after the next one.
        path: Vec<ScheduleId>,
    },
    /// It is no longer known on which hosts the run succeeded, so a replay needs `force`.
    HostOutcomesExpired,
    /// The job cannot join the batch, because `holder`, an execution outside the batch, already has its id or unique
    /// key.
    NotAMember { holder: ExecutionId },
    /// A schedule of the chain already waits to run the time that is to be backfilled.
    ChainUnderWay,
    /// The caller has no right on the invited host with this queue. `is_unfiltered` means that a bulk operation reaches it
    /// only because it names no queue. The API decides this, not the state machine.
    InvitedHost { queue: QueueId, is_unfiltered: bool },
    /// Rejected because the execution is still waiting for its turn in a sequence. `blocker` is the job at the head of
    /// the sequence.
    WaitsInSequence { blocker: ExecutionId },
    /// Rejected because an earlier job in the same request and sequence was rejected. Accepting this job would break
    /// their order.
    SequenceGap,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Quota {
    /// `tenant.schedules_max`.
    Schedules,
    /// `tenant.open_executions_max`.
    OpenExecutions,
    /// `queue.max_pending`.
    MaxPending,
    /// Tenants in the cluster.
    Tenants,
    /// Queues in the cluster.
    Queues,
    /// Concurrency keys with limits in the cluster.
    Keys,
    /// Paused kinds in the cluster.
    PausedKinds,
    /// Tokens in the cluster, or tokens derived from one token.
    Tokens,
    /// Operations of a tenant that are under way.
    Operations,
    /// Executions that wait for one execution.
    Dependents,
    /// Circuit breakers in the cluster.
    Brakes,
    /// Calendars in the cluster.
    Calendars,
    /// Calendars of a tenant.
    TenantCalendars,
    /// Managed resources in the cluster.
    Resources,
    /// Policies in the cluster.
    Policies,
    /// Throttles in the cluster, including those that raise the rate gradually after a pause.
    Throttles,
    /// Labels of a tenant that are indexed, or whose index is still being removed.
    IndexedLabels,
    /// Channels in the cluster.
    Channels,
    /// Batches of a tenant that have not ended.
    Batches,
    /// Members of a batch.
    BatchMembers,
    /// The limit on how many schedules can run after the same parent schedule.
    Followers,
    /// The cluster-wide limit on parent schedules, which other schedules run after.
    FollowedSchedules,
    /// Schedules that a chain backfill runs for one scheduled time.
    ChainBackfill,
    /// Queues in which a tenant has open executions or schedules.
    QueuesInUse,
}

impl Quota {
    /// The quota's name in API responses.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Schedules => "schedules_max",
            Self::Calendars | Self::TenantCalendars => "calendars_max",
            Self::OpenExecutions => "open_executions_max",
            Self::MaxPending => "max_pending",
            Self::Tenants => "tenants_max",
            Self::Queues => "queues_max",
            Self::Keys => "keys_max",
            Self::PausedKinds => "paused_kinds_max",
            Self::Resources => "resources_max",
            Self::Policies => "policies_max",
            Self::Tokens => "tokens_max",
            Self::Operations => "operations_max",
            Self::Dependents => "dependents_max",
            Self::Brakes => "brakes_max",
            Self::Throttles => "throttles_max",
            Self::Channels => "channels_max",
            Self::Batches => "open_batches_max",
            Self::BatchMembers => "batch_members_max",
            Self::Followers => "followers_max",
            Self::FollowedSchedules => "followed_schedules_max",
            Self::ChainBackfill => "chain_reach_max",
            Self::QueuesInUse => "queues_in_use_max",
            Self::IndexedLabels => "indexed_labels_max",
        }
    }
}

/// An execution in the leader's ready queue, with enough data to decide on a grant without reading its row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadyItem {
    pub queue: QueueNo,
    pub tenant: TenantNo,
    pub priority: u8,
    /// The timestamp in the ready queue key, which orders executions of equal priority.
    pub line_at: Timestamp,
    pub execution: ExecutionId,
    /// The fields needed to match the execution to a worker.
    pub hint: LineValue,
}

/// The value of a ready queue row: the fields needed to match an execution to a worker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineValue {
    /// The handler that the worker must have.
    pub kind: Kind,
    /// Payload bytes.
    pub payload_len: u32,
    pub concurrency_key: Option<String>,
    /// Labels that the worker must have.
    pub requires: std::collections::BTreeMap<String, String>,
    /// The workers that are offered the execution first.
    pub prefers: Option<Box<Preference>>,
    /// Whether the job may have crashed an earlier worker.
    pub suspicion: Option<Suspicion>,
}

/// A hint from the state machine to the leader. Effects are plain data, delivered after the entry's changes are in the
/// store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// A timer was stored. The leader also tracks it in memory if it is due soon.
    ArmDue(DueEntry),
    /// A stored timer was removed before it became due.
    DisarmDue(DueEntry),
    /// An execution entered a ready queue.
    OfferReady(Box<ReadyItem>),
    /// An execution left its ready queue without being granted.
    WithdrawReady {
        queue: QueueNo,
        tenant: TenantNo,
        priority: u8,
        /// The timestamp in the execution's ready queue key.
        line_at: Timestamp,
        execution: ExecutionId,
    },
    /// A lease began or got a new deadline: watch it until `ends_at`.
    WatchLease {
        tenant: TenantNo,
        execution: ExecutionId,
        fencing_token: u64,
        /// The lease's earliest deadline.
        ends_at: Timestamp,
    },
    /// A lease ended, so it no longer counts against concurrency limits.
    ForgetLease {
        tenant: TenantNo,
        queue: QueueNo,
        execution: ExecutionId,
        fencing_token: u64,
        worker: WorkerId,
        /// The concurrency key whose slots the lease has freed.
        concurrency_key: Option<String>,
        outcome: AttemptOutcome,
        /// Whether the attempt was used up and another one will follow.
        is_retried: bool,
    },
    /// An execution finished. The leader responds to requests that wait for its result, and updates the metrics.
    AnnounceFinal {
        tenant: TenantNo,
        queue: QueueNo,
        execution: ExecutionId,
        state: ExecutionState,
        reason: FinalReason,
        /// The execution's schedule, whose next run may now change because of an `after_end` rule or an overlap policy.
        schedule: Option<ScheduleId>,
        /// Whether the totals of recent activity leave the execution out.
        is_transient: bool,
    },
    /// Occurrences were skipped. The leader counts them in the metrics.
    NoteSkipped {
        /// The schedule's queue.
        queue: QueueNo,
        reason: SkipReason,
        count: u64,
    },
    /// A pause, limit, weight or queue changed, so the leader must recheck which jobs may be granted.
    ReviewAdmission,
    /// A batch, chain or host event for the leader to count in the metrics.
    NoteGroup(GroupEvent),
}

/// A batch, chain, host or notification event that the metrics count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupEvent {
    /// A batch ended.
    BatchEnded,
    /// A host did not start its execution in time.
    HostMissed,
    /// A new host was not recorded, because the maximum number of hosts is reached.
    HostRejected,
    /// A limit or a quota prevented a notification.
    NotificationDropped,
    /// This many runs of a chained schedule were skipped because of a parent schedule.
    ParentSkips(u64),
}
