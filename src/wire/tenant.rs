//! Tenants.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, Paused, QueueRetention, Rate};

/// An isolation and quota boundary.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Tenant {
    /// Its name; must equal the one in the path.
    pub tenant: Option<String>,
    /// Its share of the leases in a queue, against the weights of others: 1 to 10,000.
    pub weight: Option<u32>,
    /// Most live leases; the rest waits. `null`: no bound.
    pub max_leased: Option<u64>,
    /// How many leases may be granted in a span of time; the rest waits. `null`: no bound.
    pub rate: Option<Rate>,
    /// Most schedules; one more is refused. `null`: no bound.
    pub schedules_max: Option<u64>,
    /// Most open executions; for one more, submitting is refused and an occurrence is skipped. `null`: no bound.
    pub open_executions_max: Option<u64>,
    /// How long its final executions are kept where their queue does not say.
    pub retention: Option<QueueRetention>,
    /// Opaque; the ETag. Checked in a request if present.
    pub revision: Option<String>,
    /// What the server knows of it; ignored in a request.
    #[schema(read_only)]
    pub status: Option<TenantStatus>,
}

/// What the server knows of a tenant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TenantStatus {
    /// Who paused it, when and why; `null`: it is not paused.
    pub paused: Option<Paused>,
    /// When it came into being.
    pub created_at: Option<Instant>,
    /// The operation that is deleting it; `null`: none is.
    pub deletion: Option<String>,
}

/// What a tenant uses, beside its quotas.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct TenantUsage {
    /// Name of the tenant.
    pub tenant: String,
    /// Schedules, completed ones too.
    pub schedules: u64,
    /// Most schedules that it may have; `null`: no bound.
    pub schedules_max: Option<u64>,
    /// Its executions that are not final.
    pub open_executions: u64,
    /// Most open executions that it may have; `null`: no bound.
    pub open_executions_max: Option<u64>,
    /// Live leases of its executions.
    pub leased: u64,
    /// Most live leases that it may have; `null`: no bound.
    pub max_leased: Option<u64>,
}
