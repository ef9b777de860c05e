//! Defines queues, their limits and their execution counts. Every node keeps all queues in memory.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::notification::Notify;
use crate::policy::{PauseInfo, RateLimit, RetryPolicy, Timeouts};
use punctual_base::ids::{QueueId, Revision, TenantId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::QueueOrder;

/// The user-defined settings of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueSpec {
    /// Maximum number of ready or waiting executions; `None`: no limit.
    pub max_pending: Option<u64>,
    /// Maximum number of live leases; `None`: no limit.
    pub max_leased: Option<u64>,
    /// Limits how fast jobs are handed to workers.
    pub rate: Option<RateLimit>,
    /// Whether fairness between tenants or priority takes precedence.
    pub order: QueueOrder,
    /// Overrides tenants' weights in this queue. Unlisted tenants use their own weight.
    pub weights: BTreeMap<TenantId, u32>,
    /// The tenants that may use the queue; `None`: all.
    pub allowed_tenants: Option<BTreeSet<TenantId>>,
    /// How long final executions are kept: succeeded ones, others, dead letters. `None`: the cluster's default.
    pub retention: QueueRetention,
    /// Default slot limit for concurrency keys without their own `max_leased`; `None`: no limit.
    pub max_leased_per_key: Option<u32>,
    /// Waiting time that raises an execution's priority by one; `None`: priorities are strict.
    pub ageing: Option<Millis>,
    /// Default job settings, which the API fills into requests. The state machine does not read them.
    pub defaults: Option<Box<QueueDefaults>>,
    /// Whether concurrency keys take turns within each tenant and priority. Only the leader reads it.
    pub fair_keys: bool,
    /// Default rate limit in this queue for concurrency keys without their own `rate`; `None`: no limit.
    pub rate_per_key: Option<RateLimit>,
}

/// A queue's default settings for jobs that do not specify their own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueDefaults {
    pub priority: Option<u8>,
    pub retry: Option<RetryPolicy>,
    pub timeouts: Option<Timeouts>,
}

/// Retention of final executions; `None`: the cluster's default.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueueRetention {
    /// Retention of succeeded executions.
    pub succeeded: Option<Millis>,
    /// Retention of cancelled and expired executions.
    pub other: Option<Millis>,
    /// Retention of dead letters.
    pub dead_lettered: Option<Millis>,
}

/// A stored queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Queue {
    pub id: QueueId,
    pub spec: QueueSpec,
    /// Set while the queue is paused and grants no leases.
    pub paused: Option<PauseInfo>,
    /// Creation time, on the cluster's replicated clock.
    pub created_at: Timestamp,
    /// Revision of the last change by a user.
    pub revision: Revision,
    /// Rate limiter state for `spec.rate`: the GCRA algorithm's theoretical arrival time in nanoseconds since the
    /// epoch.
    pub rate_tat_ns: u64,
    /// The queue's dead letter limit and removal counts. They are outside `spec`, so that an older client cannot erase
    /// them.
    pub dead_letters: Option<DeadLetterState>,
    /// The tenant whose job implicitly created the queue, and against whose share of queues it counts; `None` if an
    /// operator created it.
    pub created_by: Option<TenantNo>,
    /// Bytes of output kept per attempt; `None`: the default. It is outside `spec`, so that an older client cannot
    /// erase it.
    pub log_max_bytes: Option<u64>,
    /// Notification settings for all jobs in the queue. They are outside `spec`, so that an older client cannot erase
    /// them.
    pub notify: Option<Box<Notify>>,
    /// Set if this is the queue of an invited host: the tenant that the host serves. Fewer tokens may use such a queue.
    pub invited_for: Option<TenantId>,
}

/// The dead letter limit of a queue, and how many dead letters the server removed from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeadLetterState {
    /// Maximum number of dead letters that each tenant keeps in the queue; `None`: no limit.
    pub max: Option<u64>,
    /// Number of dead letters removed because their retention ended.
    pub expired: u64,
    /// Number of dead letters removed because of `max`.
    pub dropped: u64,
    /// When a dead letter was last removed because of retention or `max`, on the cluster's replicated clock.
    pub last_removed_at: Option<Timestamp>,
}

/// Keeps a deleted queue's name, for the executions in history that ran in it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedQueue {
    /// The queue's name. A new queue may reuse it, under a different number.
    pub id: QueueId,
    /// Time of the deletion, on the cluster's replicated clock.
    pub deleted_at: Timestamp,
}

/// Counts one tenant's open executions and schedules in one queue. The state machine writes the counts once per log
/// entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LineCounts {
    /// Executions that are not due yet.
    pub waiting: u64,
    /// Executions in the ready queue.
    pub ready: u64,
    /// Ready executions that wait for a free slot of their concurrency key.
    pub parked: u64,
    pub leased: u64,
    pub backing_off: u64,
    /// The tenant's schedules that use the queue, including completed ones. They do not count towards
    /// [`LineCounts::open`].
    pub schedules: u64,
}

impl LineCounts {
    /// Total number of open executions.
    #[must_use]
    pub const fn open(&self) -> u64 {
        self.waiting
            .saturating_add(self.ready)
            .saturating_add(self.parked)
            .saturating_add(self.leased)
            .saturating_add(self.backing_off)
    }
}

/// A concurrency key's limits and usage. A key belongs to one tenant and applies across all queues.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyState {
    /// Maximum number of leases that jobs with this key can hold at once; `None`: no limit, so the key has no waiting
    /// list.
    pub max_leased: Option<u32>,
    /// Limits how fast jobs are handed to workers.
    pub rate: Option<RateLimit>,
    /// Rate limiter state for `rate`: the theoretical arrival time of the GCRA algorithm.
    pub rate_tat_ns: u64,
    /// Number of executions that wait for a free slot of this key. Running ones are counted from their leases instead.
    pub parked: u64,
    /// Set while the key is paused and its executions get no leases.
    pub paused: Option<Box<PauseInfo>>,
    /// Slots reserved for an execution that needs more of them than were free. No lease starts until this many are
    /// free; otherwise jobs that need fewer slots would starve it.
    pub reserved: u32,
}
