//! Defines the API types for queues, concurrency keys, pauses and throttles.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::object::object;
use crate::{Instant, Paused, QueueOrder, Rate, RetryPolicy, Span, Timeouts};

/// Minimum time to keep finished executions; `null` means the cluster's default. A duration is rounded up to 1 h, 6 h, 1 d, 3 d,
/// 7 d, 14 d, 30 d, 90 d, 180 d or 400 d. Retention is fixed when an execution finishes, so later changes do not affect finished
/// executions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct QueueRetention {
    /// How long to keep executions that succeeded.
    pub succeeded: Option<Span>,
    /// How long to keep cancelled and expired executions.
    pub other: Option<Span>,
    /// How long to keep dead letters.
    pub dead_lettered: Option<Span>,
}

object! {
    /// A named queue of executions, which tenants share.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct Queue {
        /// The object's name. In a request, it must match the name in the path.
        pub queue: Option<String>,
        /// Maximum number of waiting or ready executions. At the limit, submissions are rejected and occurrences are skipped. `null`:
        /// no limit.
        pub max_pending: Option<u64>,
        /// Maximum number of concurrent leases; other executions wait. `null`: no limit.
        pub max_leased: Option<u64>,
        /// Rate limit for granting leases; other executions wait. `null`: no limit.
        pub rate: Option<Rate>,
        /// Which ready execution is granted first.
        pub order: Option<QueueOrder>,
        /// An execution gains one priority level each time it has waited this long, without a cap. With `null`, a higher priority
        /// always goes first.
        pub ageing: Option<Span>,
        /// `max_leased` for each concurrency key that has none of its own. `null`: no limit.
        pub max_leased_per_key: Option<u32>,
        /// Rate limit in this queue for each concurrency key that has no `rate` of its own. Omitted or `null`: no limit.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub rate_per_key: Option<Rate>,
        /// Whether concurrency keys take turns within each tenant and priority. Jobs without a key share one turn. The default
        /// is `false`. A request body with `revision`, but with neither this field nor `rate_per_key`, keeps both settings.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub fair_keys: Option<bool>,
        /// Default settings for submissions and schedules in this queue.
        pub defaults: Option<QueueDefaults>,
        /// Weights of tenants in this queue, 1 to 10,000. Tenants not listed use their own weight.
        pub weights: Option<BTreeMap<String, u32>>,
        /// The tenants that may use the queue. `null` means all.
        pub allowed_tenants: Option<Vec<String>>,
        /// How long final executions are kept.
        pub retention: Option<QueueRetention>,
        /// The object's ETag, an opaque value. If a request includes it, the change applies only if the revision still matches.
        pub revision: Option<String>,
        /// Current status, set by the server and ignored in requests.
        #[schema(read_only)]
        pub status: Option<QueueStatus>,
    }
}

/// Defaults for fields that a submission or a schedule omits. They apply at write time, so existing executions and schedules do
/// not change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct QueueDefaults {
    /// Priority from 0 to 9. Higher priorities run first.
    pub priority: Option<u8>,
    /// Default retry policy. Used only if `retry` is omitted entirely; fields are not merged.
    pub retry: Option<RetryPolicy>,
    /// Default timeouts. Used only if `timeouts` is omitted entirely; fields are not merged.
    pub timeouts: Option<Timeouts>,
}

/// The current status of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct QueueStatus {
    /// Who paused it, when and why. `null` if it is not paused.
    pub paused: Option<Paused>,
    /// When the queue was created.
    pub created_at: Option<Instant>,
    /// Open executions of all tenants.
    pub backlog: Backlog,
}

/// Open executions by state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Backlog {
    /// Executions that are due later.
    pub waiting: u64,
    /// Executions that are due and are waiting for a worker, or are blocked by a pause, rate limit or other limit of their queue
    /// or tenant.
    pub ready: u64,
    /// Executions that are due, but are waiting for a free slot of their concurrency key.
    pub parked: u64,
    /// Executions that workers are running.
    pub leased: u64,
    /// Executions that wait for their next attempt.
    pub backing_off: u64,
}

object! {
    /// Response body of `…/stats`: the size and age of a queue's backlog.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct QueueStats {
        /// Name of the queue.
        pub queue: String,
        /// Open executions of all tenants.
        pub backlog: Backlog,
        /// Due time of the ready execution that has waited longest.
        pub oldest_due_at: Option<Instant>,
        /// How long the oldest ready execution has been waiting.
        pub oldest_wait_ms: Option<u64>,
        /// Tenants with open executions, at most 1,000 by name.
        pub tenants: Vec<TenantStats>,
        /// The queue's dead letter limit, and how many dead letters the server removed.
        pub dead_letters: DeadLetterStats,
    }
}

/// A queue's dead letter limit, and how many dead letters of all tenants the server removed from the queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DeadLetterStats {
    /// Maximum number of dead letters that each tenant keeps in the queue. `null`: no limit.
    pub max: Option<u64>,
    /// Dead letters removed because their retention ended.
    pub expired: u64,
    /// Dead letters removed because of `max`.
    pub dropped: u64,
    /// When the server last removed one for either reason.
    pub last_removed_at: Option<Instant>,
}

/// A tenant's share of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TenantStats {
    /// Name of the tenant.
    pub tenant: String,
    /// The tenant's weight in this queue.
    pub weight: u32,
    /// The tenant's open executions in this queue.
    pub backlog: Backlog,
}

/// Limits of a concurrency key, over all queues of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct KeyLimits {
    /// The key; must equal the one in the path.
    pub key: Option<String>,
    /// Number of slots. Each lease uses one, or its `key_slots`; other executions wait. `null`: no limit.
    pub max_leased: Option<u32>,
    /// Rate limit for granting leases; other executions wait. `null`: no limit.
    pub rate: Option<Rate>,
    /// Who paused it, when and why; `null`: it is not paused. Set by the server.
    #[schema(read_only)]
    pub paused: Option<Paused>,
    /// Slots in use now. Set by the server.
    #[schema(read_only)]
    pub leased: Option<u64>,
    /// Number of executions that are waiting for a free slot. Set by the server.
    #[schema(read_only)]
    pub parked: Option<u64>,
    /// Number of executions that are due and are not waiting for a slot. Only the tenant's 10,000 newest open executions are
    /// counted. Set by the server, in responses to reads.
    #[schema(read_only)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ready: Option<u64>,
}

/// Whether a kind is paused, in every queue and for every tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct KindPause {
    /// Name of the kind.
    pub kind: String,
    /// Who paused it, when and why. `null` if it is not paused.
    pub paused: Option<Paused>,
}

/// Request body of `:pause` and `:resume` of a queue, tenant, kind, key or the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Pause {
    /// An optional human-readable reason, at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When the pause ends by itself; not with `:resume`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Instant>,
    /// Time over which the lease rate rises from 1 a second to full speed. It starts at this resume, or at this pause's `until`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ramp: Option<Span>,
}

/// Temporary limits that apply in addition to all others, until they expire or are removed. `{}` removes them and ends any ramp.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Throttle {
    /// Maximum number of concurrent leases (slots, for a key). Not available for a kind. `null`: no limit.
    pub max_leased: Option<u64>,
    /// Rate limit for granting leases. `null`: no limit.
    pub rate: Option<Rate>,
    /// When the throttle expires; `null`: never.
    pub until: Option<Instant>,
    /// Current status, set by the server and ignored in requests.
    #[schema(read_only)]
    pub status: Option<ThrottleStatus>,
}

/// The current status of a throttle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ThrottleStatus {
    /// What is throttled: `cluster`, `tenant`, `queue`, `kind` or `key`.
    pub scope: String,
    /// Name of the object; `tenant/key` for a concurrency key.
    pub name: String,
    /// When resumed work will have ramped up to full speed. `null` if it is not ramping up.
    pub ramp_ends_at: Option<Instant>,
}

/// Reserves an execution for preferred workers for a time after each attempt is due. After that, any worker can claim it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Preference {
    /// Labels that the preferred workers have, 1 to 32.
    pub labels: BTreeMap<String, String>,
    /// How long to wait for a preferred worker.
    pub wait: Option<Span>,
}
