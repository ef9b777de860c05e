//! Defines tenants, the unit of isolation and quotas. Every node keeps all tenants in memory.

use serde::{Deserialize, Serialize};

use crate::activity::HourTally;
use crate::label_index::LabelIndex;
use crate::notification::Notify;
use crate::policy::{PauseInfo, RateLimit};
use crate::queue::QueueRetention;
use punctual_base::ids::{OperationId, Revision, TenantId};
use punctual_base::time::Timestamp;

/// The user-defined settings of a tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantSpec {
    /// The tenant's relative share of each queue's workers, 1–10,000.
    pub weight: u32,
    /// Maximum number of live leases; `None`: no limit.
    pub max_leased: Option<u64>,
    /// Limits how fast jobs are handed to workers.
    pub rate: Option<RateLimit>,
    /// Maximum number of schedules; `None`: no limit.
    pub schedules_max: Option<u64>,
    /// Maximum number of open executions; `None`: no limit.
    pub open_executions_max: Option<u64>,
    /// Retention of the tenant's finished executions, unless their queue sets its own.
    pub retention: Option<QueueRetention>,
}

impl Default for TenantSpec {
    fn default() -> Self {
        Self {
            weight: 1,
            max_leased: None,
            rate: None,
            schedules_max: None,
            open_executions_max: None,
            retention: None,
        }
    }
}

/// A stored tenant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    pub id: TenantId,
    pub spec: TenantSpec,
    /// Set while the tenant is paused: its schedules do not fire, and its executions get no leases.
    pub paused: Option<PauseInfo>,
    /// Creation time, on the cluster's replicated clock.
    pub created_at: Timestamp,
    /// Revision of the last change by a user.
    pub revision: Revision,
    /// Rate limiter state for `spec.rate`: the theoretical arrival time of the GCRA algorithm.
    pub rate_tat_ns: u64,
    /// The bulk operation that is deleting the tenant. Until it ends, the tenant is paused and cannot be changed.
    pub deletion: Option<OperationId>,
    /// The labels by which its executions can be found without a scan.
    pub label_index: Option<LabelIndex>,
    /// Notification settings for all the tenant's jobs. They are outside `spec`, so that an older client cannot erase
    /// them.
    pub notify: Option<Box<Notify>>,
}

/// A tenant's usage, as counted against its quotas. The state machine writes it once per log entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantUsage {
    /// Number of schedules, including completed ones.
    pub schedules: u64,
    /// Open executions.
    pub open: u64,
    /// Live leases.
    pub leased: u64,
    /// Batches that have not ended.
    pub batches: u64,
    /// The latest hours in which jobs ended, oldest first; at most [`crate::activity::HOURS`].
    pub hours: Vec<HourTally>,
}

impl TenantUsage {
    /// The counts that can be checked against the stored rows.
    #[must_use]
    pub const fn without_hours(&self) -> Self {
        Self {
            hours: Vec::new(),
            ..*self
        }
    }
}
