//! Defines the API types for providers and their workers. A worker only reads and writes external jobs; the server
//! compares them with the manifests and decides what to change.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::object::object;
use crate::{
    Brake, BrakeState, Instant, JobRuns, Json, LeaseRef, ProviderType, Rate, SendOutcome, Span,
};

/// The `spec` of a manifest of kind `Provider`. Addresses and credentials are in the worker's configuration, under the same name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ProviderSpec {
    /// The type of the provider.
    #[serde(rename = "type")]
    #[schema(required)]
    pub kind: Option<ProviderType>,
    /// A name that groups providers, so that a policy's `max_in_flight` can limit them together.
    pub cluster: Option<String>,
    /// The time zone in which the provider evaluates cron expressions. Default: UTC.
    pub time_zone: Option<String>,
    /// Maximum number of concurrent changes at the provider. Default: 4.
    pub max_in_flight: Option<u32>,
    /// Rate limit for changes at the provider. Default: no limit.
    pub rate: Option<Rate>,
    /// Timeout of a write to the provider. Default: 10 s.
    pub send_deadline: Option<Span>,
    /// How long after `send_deadline` a request may still take effect or become visible. Default: 5 s.
    pub settle: Option<Span>,
    /// How long a write may be retried with the same idempotency token. Default: no limit, because writes are idempotent.
    pub token_ttl: Option<Span>,
    /// How long an outcome may stay unknown before the resource is quarantined. Default: 30 min.
    pub unknown_budget: Option<Span>,
    /// Time between two scans of the provider's jobs for drift. Default: 5 min.
    pub scan_every: Option<Span>,
    /// When a job moves to or from this provider: how long the old job is kept, disabled, before it is deleted. Default: 10 min.
    pub soak: Option<Span>,
    /// The circuit breaker of the provider's queue. Default: a circuit breaker with default settings.
    pub breaker: Option<Brake>,
}

/// A provider (an external scheduler) with its current status.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ProviderInstance {
    /// The provider's name, from its manifest.
    pub name: String,
    /// The type of the provider.
    #[serde(rename = "type")]
    pub kind: ProviderType,
    /// The provider's settings, with defaults filled in. `rate` and `breaker` are shown on the provider's queue instead.
    pub settings: ProviderSpec,
    /// Name of the provider's queue. The schedule that scans the provider has the same name, in the tenant `sys`.
    pub queue: String,
    /// The state of the provider's circuit breaker; `null` if it has none.
    pub breaker: Option<BrakeState>,
    /// Whether the provider's queue is paused, which stops its writes and scans.
    pub paused: bool,
    /// When the provider's last complete scan began.
    pub watermark: Option<Instant>,
    /// Whether the last scan was incomplete, or no scan was complete for three scan periods.
    pub stale: bool,
    /// Why its last scan was incomplete.
    pub scan_error: Option<String>,
    /// Number of jobs without a manifest that the last complete scan found.
    pub unmanaged: u64,
    /// Number of requests authorised since the provider was created.
    pub sent_total: u64,
    /// Number of requests that the provider throttled.
    pub throttled_total: u64,
    /// Number of requests whose response was lost and whose outcome was later observed.
    pub resolved_total: u64,
    /// Total time that it took to learn the outcomes of the requests in `resolved_total`.
    pub resolved_total_ms: u64,
    /// The action that an operator should take. `null` if none is needed.
    pub action: Option<String>,
}

object! {
    /// A job as it currently exists at a provider.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct ProviderJob {
        /// The job's name at the provider.
        #[schema(required)]
        pub name: String,
        /// The job's definition, in the form of a manifest's `spec`. In responses it is `null` if the token cannot read payloads.
        pub spec: Json,
        /// Whether the job is enabled.
        #[schema(required)]
        pub enabled: bool,
        /// The `owner` value of the last write to the job. `null` if the job has none.
        pub owner: Option<String>,
        /// The `fence` value of the last write to the job. `null` if the provider has stored none.
        pub fence: Option<u64>,
        /// Why the provider will not run the job, if that is the case.
        pub problem: Option<String>,
        /// Whether another job at the provider has the same name.
        pub duplicate: Option<bool>,
        /// When the last write to the job took effect, by the provider's clock.
        pub changed_at: Option<Instant>,
        /// When its latest run began, by the provider's clock; `null`: it has none, or no history is kept.
        pub last_run_at: Option<Instant>,
        /// The job's run history. Send `{}` if the job has not run yet, and `null` if the provider keeps no history. Always `null`
        /// in responses.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub runs: Option<JobRuns>,
    }
}

/// The payload of the internal job (`sys.step`) that reads or changes one job in an external scheduler.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct StepPayload {
    /// The resource's kind and name, such as `Schedule/billing/close-day`.
    pub resource: String,
    /// The name of the job to read at the provider.
    pub name: String,
}

object! {
    /// A provider worker's report on one job that it has just read. Give exactly one of `job`, `absent` and `error`.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct StepReport {
        /// Id of the worker, as in its claims.
        #[schema(required)]
        pub worker_id: String,
        /// The lease of the step.
        #[schema(required)]
        pub lease: LeaseRef,
        /// The job, if it exists at the provider.
        pub job: Option<ProviderJob>,
        /// The provider says that there is no such job.
        pub absent: Option<bool>,
        /// Why the job could not be read.
        pub error: Option<String>,
        /// In the second report: the outcome of the request that preceded this observation.
        pub sent: Option<SendResult>,
        /// Name and version of the adapter.
        pub adapter_version: Option<String>,
    }
}

/// The outcome of one request to a provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct SendResult {
    /// Whether the request took effect. If in doubt, send `unknown`.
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
    /// The write to send to the provider, once. Then read the job and report again. `null` means that there is nothing to send,
    /// and the lease has ended.
    pub send: Option<Mutation>,
}

/// One request that a worker may send to a provider. It is recorded as possibly applied.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Mutation {
    /// The job's name at the provider.
    pub name: String,
    /// Whether to delete the job. If `false`, create or replace it.
    pub delete: bool,
    /// The job's complete definition.
    pub spec: Json,
    /// Whether the job is enabled.
    pub enabled: bool,
    /// A single word that identifies the job's owner. Store it with the job.
    pub owner: String,
    /// The version of the resource.
    pub version: u64,
    /// A fencing value. Store it, even after a deletion, and reject lower values. A retry has the same value.
    pub fence: u64,
    /// Idempotency token, 32 hexadecimal digits. Requests with the same token differ only in `deadline_ms`.
    pub token: String,
    /// Abandon the request this long after sending the report.
    pub deadline_ms: u64,
}

object! {
    /// The result of an execution of kind `sys.scan`: exactly one of `jobs` and `error`. It ends the lease.
    #[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
    pub struct ScanReport {
        /// Id of the worker, as in its claims.
        #[schema(required)]
        pub worker_id: String,
        /// The lease of the scan.
        #[schema(required)]
        pub lease: LeaseRef,
        /// Every job of the provider, from all pages.
        pub jobs: Option<Vec<ProviderJob>>,
        /// Why the provider's jobs could not all be listed.
        pub error: Option<String>,
    }
}

/// The server's evaluation of a scan.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ScanAnswer {
    /// Whether the server accepted the scan as a complete list of the provider's jobs.
    pub complete: bool,
    /// Number of resources that appear to have changed. Each will now be read on its own.
    pub suspects: u64,
}
