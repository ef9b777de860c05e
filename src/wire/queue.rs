//! Queues, concurrency keys, pauses and throttles.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, Paused, QueueOrder, Rate, RetryPolicy, Span, Timeouts};

/// How long final executions are kept at least; `null`: the cluster's default. History is dropped in whole classes, so a
/// span counts as the next of 1 h, 6 h, 1 d, 3 d, 7 d, 14 d, 30 d, 90 d, 180 d and 400 d. How long an execution is kept is
/// settled when it ends: a later change, shorter or longer, does not touch what has ended already.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct QueueRetention {
    /// For executions that succeeded.
    pub succeeded: Option<Span>,
    /// For cancelled and expired ones.
    pub other: Option<Span>,
    /// For dead letters.
    pub dead_lettered: Option<Span>,
}

/// A named line of work, served by workers of every tenant.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Queue {
    /// Its name; must equal the one in the path.
    pub queue: Option<String>,
    /// Most executions that are waiting or ready; for one more, submitting is refused and an occurrence is skipped.
    /// `null`: no bound.
    pub max_pending: Option<u64>,
    /// Most live leases; the rest waits. `null`: no bound.
    pub max_leased: Option<u64>,
    /// How many leases may be granted in a span of time; the rest waits. `null`: no bound.
    pub rate: Option<Rate>,
    /// Which ready execution is granted first.
    pub order: Option<QueueOrder>,
    /// Waiting so long counts as one priority more, without an upper end. `null`: a higher priority always goes first.
    pub ageing: Option<Span>,
    /// `max_leased` for each concurrency key that has none of its own. `null`: no bound.
    pub max_leased_per_key: Option<u32>,
    /// Settings for work that names none of its own.
    pub defaults: Option<QueueDefaults>,
    /// Weights of tenants in this queue, 1 to 10,000; others have their own.
    pub weights: Option<BTreeMap<String, u32>>,
    /// Tenants that may use it; `null`: all.
    pub allowed_tenants: Option<Vec<String>>,
    /// How long final executions are kept.
    pub retention: Option<QueueRetention>,
    /// Opaque; the ETag. Checked in a request if present.
    pub revision: Option<String>,
    /// What the server knows of it; ignored in a request.
    #[schema(read_only)]
    pub status: Option<QueueStatus>,
}

/// What a submission, or a schedule when it is written, gets for a field that it leaves out. What exists does not change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct QueueDefaults {
    /// 0 to 9; 9 goes first.
    pub priority: Option<u8>,
    /// Taken as a whole, by work without any `retry`.
    pub retry: Option<RetryPolicy>,
    /// Taken as a whole, by work without any `timeouts`.
    pub timeouts: Option<Timeouts>,
}

/// What the server knows of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct QueueStatus {
    /// Who paused it, when and why; `null`: it is not paused.
    pub paused: Option<Paused>,
    /// When it came into being.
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
    /// Executions that are due and wait for a worker, or for a pause, a rate or a limit of their queue or tenant to let them go.
    pub ready: u64,
    /// Ready, but held back by a concurrency key.
    pub parked: u64,
    /// Executions that a worker has.
    pub leased: u64,
    /// Executions that wait for their next attempt.
    pub backing_off: u64,
}

/// Answer of `…/stats`: how much waits in a queue, and for how long.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct QueueStats {
    /// Name of the queue.
    pub queue: String,
    /// Open executions of all tenants.
    pub backlog: Backlog,
    /// Due time of the ready execution that has waited longest.
    pub oldest_due_at: Option<Instant>,
    /// How long that one has been waiting.
    pub oldest_wait_ms: Option<u64>,
    /// Tenants with open executions, at most 1,000 by name.
    pub tenants: Vec<TenantStats>,
}

/// A tenant's share of a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TenantStats {
    /// Name of the tenant.
    pub tenant: String,
    /// Its weight in this queue.
    pub weight: u32,
    /// Its open executions in this queue.
    pub backlog: Backlog,
}

/// Limits of a concurrency key, over all queues of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct KeyLimits {
    /// The key; must equal the one in the path.
    pub key: Option<String>,
    /// Its slots: each lease takes one, or its `key_slots`; the rest waits. `null`: no bound.
    pub max_leased: Option<u32>,
    /// How many leases may be granted in a span of time; the rest waits. `null`: no bound.
    pub rate: Option<Rate>,
    /// Who paused it, when and why; `null`: it is not paused. Set by the server.
    #[schema(read_only)]
    pub paused: Option<Paused>,
    /// Slots in use now. Set by the server.
    #[schema(read_only)]
    pub leased: Option<u64>,
    /// Executions parked at `max_leased` now. Set by the server.
    #[schema(read_only)]
    pub parked: Option<u64>,
    /// Executions that are due and not parked, among the tenant's 10,000 newest open ones. Set by the server,
    /// in reads.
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
    /// Who paused it, when and why; `null`: it is not paused.
    pub paused: Option<Paused>,
}

/// Body of `:pause` and `:resume` of a queue, tenant, kind, key or the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Pause {
    /// Why, in words for people; at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// When the pause ends by itself; not with `:resume`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub until: Option<Instant>,
    /// Time in which grants come up to full speed, from 1 a second: from this resume, or from `until` of this pause.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ramp: Option<Span>,
}

/// Limits that hold beside all others, for a time or until they are lifted. `{}` lifts them, and ends a ramp.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Throttle {
    /// Most live leases (of a key: slots); not for a kind. `null`: no bound.
    pub max_leased: Option<u64>,
    /// How many leases may be granted in a span of time. `null`: no bound.
    pub rate: Option<Rate>,
    /// When both end by themselves; `null`: never.
    pub until: Option<Instant>,
    /// What the server knows of it; ignored in a request.
    #[schema(read_only)]
    pub status: Option<ThrottleStatus>,
}

/// What the server knows of a throttle.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ThrottleStatus {
    /// What it holds: `cluster`, `tenant`, `queue`, `kind` or `key`.
    pub scope: String,
    /// Which one; of a key `tenant/key`.
    pub name: String,
    /// When the ramp after a pause is over; `null`: there is none.
    pub ramp_ends_at: Option<Instant>,
}

/// Keeps an execution for some workers, for a time after each attempt is due. Then any worker may have it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Preference {
    /// Labels that those workers show, 1 to 32.
    pub labels: BTreeMap<String, String>,
    /// How long it waits for one of them.
    pub wait: Option<Span>,
}
