//! Providers, and what their workers are told and report. A worker reads and writes jobs; the server compares and decides.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Brake, BrakeState, Instant, Json, LeaseRef, ProviderType, Rate, SendOutcome, Span};

/// The `spec` of a manifest of kind `Provider`. Addresses and credentials are in the worker's configuration, under the same name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ProviderSpec {
    /// The type of the provider.
    #[serde(rename = "type")]
    #[schema(required)]
    pub kind: Option<ProviderType>,
    /// The cluster that it is part of, for caps of policies.
    pub cluster: Option<String>,
    /// The time zone in which the provider evaluates cron expressions. Default: UTC.
    pub time_zone: Option<String>,
    /// Maximum number of steps at once. Default: 4.
    pub max_in_flight: Option<u32>,
    /// How many attempts may begin in a span of time. Default: no limit.
    pub rate: Option<Rate>,
    /// How long a call may take. Default: 10 s.
    pub send_deadline: Option<Span>,
    /// How long after `send_deadline` a request may still take effect or become visible. Default: 5 s.
    pub settle: Option<Span>,
    /// How long a call may be repeated with its token. Default: always, because writes are idempotent.
    pub token_ttl: Option<Span>,
    /// How long an outcome may stay unknown before the resource is quarantined. Default: 30 min.
    pub unknown_budget: Option<Span>,
    /// Time between two scans. Default: 5 min.
    pub scan_every: Option<Span>,
    /// How long a move from or to it keeps the old job. Default: 10 min.
    pub soak: Option<Span>,
    /// The circuit breaker of the provider's queue. Default: a circuit breaker with default settings.
    pub breaker: Option<Brake>,
}

/// A provider, and how it is doing.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ProviderInstance {
    /// The `name` of its manifest.
    pub name: String,
    /// The type of the provider.
    #[serde(rename = "type")]
    pub kind: ProviderType,
    /// Its settings in effect, with the defaults. `rate` and `breaker` are those of its queue, and shown there.
    pub settings: ProviderSpec,
    /// Name of its queue, and of the schedule of its scans in the tenant `sys`.
    pub queue: String,
    /// The state of the provider's circuit breaker; `null` if it has none.
    pub breaker: Option<BrakeState>,
    /// Its queue is paused.
    pub paused: bool,
    /// When its last complete scan began.
    pub watermark: Option<Instant>,
    /// Its last scan was incomplete, or none was complete for three scan periods.
    pub stale: bool,
    /// Why its last scan was incomplete.
    pub scan_error: Option<String>,
    /// Jobs without a manifest in its last complete scan.
    pub unmanaged: u64,
    /// Number of requests authorised since the provider was created.
    pub sent_total: u64,
    /// Number of requests that the provider throttled.
    pub throttled_total: u64,
    /// Number of requests whose response was lost and whose outcome was later observed.
    pub resolved_total: u64,
    /// Total time from those requests to their observations.
    pub resolved_total_ms: u64,
    /// What to do; `null`: nothing.
    pub action: Option<String>,
}

/// A job as a provider has it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ProviderJob {
    /// Its name at the provider.
    #[schema(required)]
    pub name: String,
    /// The job's definition, in the form of a manifest's `spec`. In responses it is `null` if the token cannot read payloads.
    pub spec: Json,
    /// Whether it is switched on.
    #[schema(required)]
    pub enabled: bool,
    /// `owner` of the last mutation; `null`: it has no marker.
    pub owner: Option<String>,
    /// `fence` of the last mutation; `null`: none is kept.
    pub fence: Option<u64>,
    /// Why the provider will not run it.
    pub problem: Option<String>,
    /// Another job has the same name.
    pub duplicate: Option<bool>,
    /// When the last mutation took effect, by the provider's clock.
    pub changed_at: Option<Instant>,
    /// When its latest run began, by the provider's clock; `null`: it has none, or no history is kept.
    pub last_run_at: Option<Instant>,
}

/// The payload of an execution of kind `sys.step`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StepPayload {
    /// Such as `Schedule/billing/close-day`.
    pub resource: String,
    /// The job to observe.
    pub name: String,
}

/// What a worker has just observed: exactly one of `job`, `absent` and `error`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct StepReport {
    /// Id of the worker, as in its claims.
    #[schema(required)]
    pub worker_id: String,
    /// The lease of the step.
    #[schema(required)]
    pub lease: LeaseRef,
    /// The job is there.
    pub job: Option<ProviderJob>,
    /// The provider says that there is no such job.
    pub absent: Option<bool>,
    /// Why it could not be read.
    pub error: Option<String>,
    /// In the second report: the outcome of the request that preceded this observation.
    pub sent: Option<SendResult>,
    /// Name and version of the adapter.
    pub adapter_version: Option<String>,
}

/// The outcome of one request to a provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SendResult {
    /// If in doubt, `unknown`.
    #[schema(required)]
    pub outcome: SendOutcome,
    /// The provider's response or error. The audit log stores only its hash.
    pub detail: Option<String>,
    /// The provider's id of the request.
    pub request_id: Option<String>,
    /// With `throttled`: how long to pause all requests to the provider, at most an hour. If omitted, only this step waits.
    pub retry_after_ms: Option<u64>,
}

/// What the worker does next.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct StepAnswer {
    /// Make this call once, observe, and report again. `null`: send nothing; the lease is over.
    pub send: Option<Mutation>,
}

/// One request that a worker may send to a provider. It is recorded as possibly applied.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Mutation {
    /// The job.
    pub name: String,
    /// Delete it; otherwise create or replace it.
    pub delete: bool,
    /// Its whole definition.
    pub spec: Json,
    /// Whether it is switched on.
    pub enabled: bool,
    /// The marker to keep with it: one word.
    pub owner: String,
    /// The version of the resource.
    pub version: u64,
    /// A fencing value. Store it, even after a deletion, and reject lower values. A retry has the same value.
    pub fence: u64,
    /// Idempotency token, 32 hexadecimal digits. Calls with one token differ only in `deadline_ms`.
    pub token: String,
    /// Abandon the request this long after sending the report.
    pub deadline_ms: u64,
}

/// The result of an execution of kind `sys.scan`: exactly one of `jobs` and `error`. It ends the lease.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ScanReport {
    /// Id of the worker, as in its claims.
    #[schema(required)]
    pub worker_id: String,
    /// The lease of the scan.
    #[schema(required)]
    pub lease: LeaseRef,
    /// Every job of the provider, from all pages.
    pub jobs: Option<Vec<ProviderJob>>,
    /// Why not all could be read.
    pub error: Option<String>,
}

/// The server's evaluation of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ScanAnswer {
    /// Whether the scan was complete and advanced the watermark.
    pub complete: bool,
    /// Resources that look changed, and are observed one by one now.
    pub suspects: u64,
}
