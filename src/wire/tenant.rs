//! Defines the API types for tenants.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, Paused, QueueRetention, Rate};

/// A namespace for schedules and executions with its own quotas, usually one team or customer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Tenant {
    /// The object's name. In a request, it must match the name in the path.
    pub tenant: Option<String>,
    /// The tenant's share of a queue's leases, relative to other tenants' weights: 1 to 10,000.
    pub weight: Option<u32>,
    /// Maximum number of concurrent leases; other executions wait. `null`: no limit.
    pub max_leased: Option<u64>,
    /// Rate limit for granting leases; other executions wait. `null`: no limit.
    pub rate: Option<Rate>,
    /// Maximum number of schedules; creating more is rejected. `null`: no limit.
    pub schedules_max: Option<u64>,
    /// Maximum number of open executions. At the limit, submissions are rejected and occurrences are skipped. `null`: no limit.
    pub open_executions_max: Option<u64>,
    /// How long to keep the tenant's finished executions if their queue sets no retention.
    pub retention: Option<QueueRetention>,
    /// The object's ETag, an opaque value. If a request includes it, the change applies only if the revision still matches.
    pub revision: Option<String>,
    /// Current status, set by the server and ignored in requests.
    #[schema(read_only)]
    pub status: Option<TenantStatus>,
}

/// The current status of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TenantStatus {
    /// Who paused it, when and why. `null` if it is not paused.
    pub paused: Option<Paused>,
    /// When the tenant was created.
    pub created_at: Option<Instant>,
    /// The operation that is deleting the tenant, or `null`.
    pub deletion: Option<String>,
}

/// A tenant's usage and quotas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TenantUsage {
    /// Name of the tenant.
    pub tenant: String,
    /// Number of schedules, including completed ones.
    pub schedules: u64,
    /// Maximum number of schedules that it may have; `null`: no limit.
    pub schedules_max: Option<u64>,
    /// Number of the tenant's executions that have not finished.
    pub open_executions: u64,
    /// Maximum number of open executions that it may have; `null`: no limit.
    pub open_executions_max: Option<u64>,
    /// Number of the tenant's executions that workers are running.
    pub leased: u64,
    /// Maximum number of the tenant's executions that may run at once. `null`: no limit.
    pub max_leased: Option<u64>,
}
