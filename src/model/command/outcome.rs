//! Outcomes and effects: what apply answers.
//!
//! Purpose: an [`Outcome`] goes to the caller of a command, by its position in the batch; an [`Effect`] goes to the
//! leader, as a hint. Outcomes of commands with an idempotency key are stored, so these types follow the
//! rules of [`punctual_base::record`].
//! Invariants: a [`Refusal`] changed nothing. Losing an effect costs latency, never correctness.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::batch::BatchState;
use crate::due::DueEntry;
use crate::execution::{AttemptOutcome, ExecutionState, FinalReason};
use crate::lease::Lease;
use crate::policy::Preference;
use crate::schedule::SkipReason;
use punctual_base::ids::{ExecutionId, Kind, QueueNo, Revision, ScheduleId, TenantNo, WorkerId};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::LostReason;

/// What a write did to the object it names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Written {
    /// It did not exist.
    Created,
    /// It changed.
    Updated,
    /// It was so already.
    Unchanged,
    /// Another one, made earlier, answers.
    Existing,
    /// It took the place of another one.
    Replaced,
    /// It is gone.
    Deleted,
}

/// The answer to one command.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// A command without a more exact answer was carried out.
    Done,
    /// A tenant, queue, key, pause or setting was written.
    Written {
        /// What it did.
        written: Written,
        /// Revision of the object now.
        revision: Revision,
    },
    /// A schedule was written.
    Schedule {
        /// What it did.
        written: Written,
        incarnation: u64,
        generation: u64,
        revision: Revision,
        /// Occurrences of a pause that a resume created after all.
        caught_up: u64,
        /// Occurrences of a pause that a resume skipped.
        skipped: u64,
    },
    /// An execution was created or found.
    Submitted {
        /// What it did.
        written: Written,
        tenant: TenantNo,
        execution: ExecutionId,
    },
    /// Occurrences were decided.
    Fired {
        created: Vec<ExecutionId>,
        /// Nominal times skipped.
        skipped: u64,
    },
    /// What a cancel did.
    Cancelled(CancelDid),
    /// Grants, by item.
    Granted(Vec<GrantResult>),
    /// Reports, by item.
    Reported(Vec<ReportResult>),
    /// Items of a `ProcessDue`, `Expire` or `Revoke` that were carried out.
    Processed { done: u32 },
    /// Refused; nothing changed.
    Refused(Refusal),
    /// The stored outcome of an earlier command with the same idempotency key.
    Replayed(Box<Outcome>),
}

/// The answer of a command with an idempotency key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IdempotencyRecord {
    /// Of the request's body.
    pub fingerprint: u64,
    /// What was answered.
    pub outcome: Outcome,
    /// Log index (base included) of the entry that answered.
    pub index: u64,
}

/// What a cancel did.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CancelDid {
    /// It was not leased (or `mode: now`) and is cancelled.
    Cancelled,
    /// It is leased: the worker will be told.
    Requested,
    /// It was final already.
    AlreadyFinal(ExecutionState),
}

/// The answer to one grant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantResult {
    /// Granted. What else a worker needs (payload, times) is read from the execution's row.
    Granted(Box<Granted>),
    /// Not granted.
    Refused {
        tenant: TenantNo,
        execution: ExecutionId,
        why: GrantRefusal,
    },
}

/// A granted lease with what its worker is told.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Granted {
    pub lease: Arc<Lease>,
    /// The execution as it was granted (payload inline or by reference).
    pub execution: Arc<crate::execution::Execution>,
}

/// Why an execution was not granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrantRefusal {
    /// It is no longer ready.
    NotReady,
    /// Something it belongs to is paused.
    Paused,
    /// Its concurrency key is full: it is parked now.
    KeyFull,
    /// The queue's lease limit is reached.
    QueueFull,
    /// The tenant's lease limit is reached.
    TenantFull,
    /// A rate limit admits the next one at this log time.
    RateLimited { until: Timestamp },
    /// The tenant may not use the queue.
    NotAllowed,
    /// This entry granted an execution of the same id in another tenant: one of the next will do.
    Namesake,
    /// A brake lets no more through just now.
    Braked,
    /// A throttle, or a limit of its key that does not park it, lets no more through just now. It stays where it is.
    Throttled,
}

/// The answer to one item of a report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReportResult {
    /// Accepted, now or the first time.
    Ok {
        /// A repeat of an accepted report.
        replayed: bool,
        /// State of the execution now.
        state: ExecutionState,
        /// Time left of the lease, for a renewal: from `received_at` on the log's clock.
        expires_in: Option<Millis>,
        /// A cancel was requested.
        cancel_requested: bool,
        /// Next attempt, for `backing_off` or a delayed release.
        next_attempt_at: Option<Timestamp>,
        /// Why it is final.
        final_reason: Option<FinalReason>,
    },
    /// Stale: changes nothing.
    LeaseLost {
        /// The word of api.md: `lease_expired`, `attempt_timeout`, …, `unknown`.
        reason: LostReason,
    },
}

/// Why a command changed nothing: the broken rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// The batch's term is not in office.
    NotInOffice,
    /// What the maker read has changed: plan again.
    Superseded,
    /// The tenant does not exist.
    TenantNotFound,
    /// The queue does not exist.
    QueueNotFound,
    /// The schedule does not exist.
    ScheduleNotFound,
    /// The execution does not exist.
    ExecutionNotFound,
    /// The object's revision is another one.
    RevisionMismatch {
        /// The present one; none when the object does not exist.
        current: Revision,
    },
    /// It exists already.
    AlreadyExists {
        /// The present revision.
        revision: Revision,
    },
    /// The chosen id belongs to another execution with other content.
    IdConflict,
    /// The unique key is held.
    UniqueKeyHeld {
        /// By this open execution.
        holder: ExecutionId,
    },
    /// The idempotency key was used with another request.
    IdempotencyConflict,
    /// An execution of the schedule is open.
    Overlap { blocker: ExecutionId },
    /// A quota is used up.
    QuotaExceeded {
        /// Its name in the API.
        quota: Quota,
        limit: u64,
        /// What is in use.
        current: u64,
    },
    /// The tenant may not use the queue.
    QueueNotAllowed,
    /// The queue holds work or a schedule names it.
    QueueInUse {
        /// Open executions in it.
        open: u64,
    },
    /// The execution is not final.
    NotFinal,
    /// The schedule is completed: it cannot be paused, resumed or triggered.
    ScheduleCompleted,
    /// `default` can be neither deleted nor renamed.
    Protected,
    /// Only dead letters are replayed and discarded.
    NotDeadLettered {
        /// What the execution is instead.
        state: ExecutionState,
    },
    /// The execution is final.
    AlreadyFinal {
        /// How it ended.
        state: ExecutionState,
    },
    /// A worker has the execution.
    Leased,
    /// The operation does not exist.
    OperationNotFound,
    /// The operation has ended.
    OperationEnded,
    /// An execution to run after is not known.
    DependencyNotFound { execution: ExecutionId },
    /// An execution to run after has not ended as it must.
    DependencyUnmet { blocker: ExecutionId },
    /// The tenant is being deleted.
    TenantDeleting {
        /// By this operation.
        operation: punctual_base::ids::OperationId,
    },
    /// The calendar does not exist.
    CalendarNotFound,
    /// Schedules name the calendar.
    CalendarInUse {
        /// So many.
        schedules: u64,
    },
    /// It is about a plan or a managed object.
    Control(super::control::ControlRefusal),
    /// The batch does not exist.
    BatchNotFound,
    /// The batch accepts no such member or action in this state.
    BatchClosed { state: BatchState },
    /// The schedule would run after itself.
    ScheduleCycle {
        /// From the schedule to itself; each one runs after the next.
        path: Vec<ScheduleId>,
    },
    /// It is no longer known on which hosts the run succeeded, so a replay needs `force`.
    HostOutcomesExpired,
    /// This execution has the new member's id or unique key, and is not in the batch.
    NotAMember { holder: ExecutionId },
    /// A schedule of the chain already waits to run the time that is to be backfilled.
    ChainUnderWay,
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
    /// Tokens in the cluster, or minted by one token.
    Tokens,
    /// Operations of a tenant that are under way.
    Operations,
    /// Executions that wait for one execution.
    Dependents,
    /// Brakes in the cluster.
    Brakes,
    /// Calendars in the cluster.
    Calendars,
    /// Calendars of a tenant.
    TenantCalendars,
    /// Managed resources in the cluster.
    Resources,
    /// Policies in the cluster.
    Policies,
    /// Throttles and ramps in the cluster.
    Throttles,
    /// Labels of a tenant that are indexed, or whose index is still being removed.
    IndexedLabels,
    /// Channels in the cluster.
    Channels,
    /// Batches of a tenant that have not ended.
    Batches,
    /// Members of a batch.
    BatchMembers,
    /// Schedules that run after one schedule.
    Followers,
    /// Schedules in the cluster that others run after.
    FollowedSchedules,
    /// Schedules that one time of a backfill runs.
    ChainBackfill,
}

impl Quota {
    /// The name in answers.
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
            Self::IndexedLabels => "indexed_labels_max",
        }
    }
}

/// A ready execution, as the leader's lines hold it: enough to decide a grant without reading its row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadyItem {
    pub queue: QueueNo,
    pub tenant: TenantNo,
    pub priority: u8,
    /// Time in its line key.
    pub line_at: Timestamp,
    pub execution: ExecutionId,
    /// The rest, as stored in the line's value.
    pub hint: LineValue,
}

/// The value of a ready line's row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineValue {
    /// Handler needed.
    pub kind: Kind,
    /// Payload bytes.
    pub payload_len: u32,
    pub concurrency_key: Option<String>,
    /// Labels that the worker must show.
    pub requires: std::collections::BTreeMap<String, String>,
    /// Workers that get it first.
    pub prefers: Option<Box<Preference>>,
}

/// What apply tells the leader to do. Data, not action; delivered after the entry is in the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Something becomes due at `entry.key.at`: arm it if that is near.
    ArmDue(DueEntry),
    /// An entry left the index before its time.
    DisarmDue(DueEntry),
    /// An execution entered a ready line.
    OfferReady(Box<ReadyItem>),
    /// An execution left its ready line other than by a grant.
    WithdrawReady {
        queue: QueueNo,
        tenant: TenantNo,
        priority: u8,
        /// Time in its line key.
        line_at: Timestamp,
        execution: ExecutionId,
    },
    /// A lease began or got a new deadline: watch it until `ends_at`.
    WatchLease {
        tenant: TenantNo,
        execution: ExecutionId,
        fencing_token: u64,
        /// When something ends it.
        ends_at: Timestamp,
    },
    /// A lease ended: slots are free.
    ForgetLease {
        tenant: TenantNo,
        queue: QueueNo,
        execution: ExecutionId,
        fencing_token: u64,
        worker: WorkerId,
        /// Its concurrency key, of which a slot is free.
        concurrency_key: Option<String>,
        /// What became of the attempt.
        outcome: AttemptOutcome,
        /// The attempt is spent, and another one follows.
        is_retried: bool,
    },
    /// An execution became final: answer who waits for its result, and count it.
    AnnounceFinal {
        tenant: TenantNo,
        queue: QueueNo,
        execution: ExecutionId,
        state: ExecutionState,
        reason: FinalReason,
        /// The schedule whose execution it was: what comes next of an `after_end` rule, or at an overlap, may change.
        schedule: Option<ScheduleId>,
    },
    /// Occurrences became no executions: count them.
    NoteSkipped {
        /// The queue of their schedule.
        queue: QueueNo,
        reason: SkipReason,
        count: u64,
    },
    /// A pause, limit, weight or queue changed: admission must look again at everything.
    ReviewAdmission,
    /// Something happened to a batch, chain or host: count it.
    NoteGroup(GroupEvent),
}

/// What the metrics count about batches, chains and hosts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupEvent {
    /// A batch ended.
    BatchEnded,
    /// A host did not start its execution in time.
    HostMissed,
    /// A host was not recorded, because the limit is reached.
    HostRejected,
    /// This many nominal times did not run because of a parent.
    ParentSkips(u64),
}
