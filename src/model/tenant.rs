//! Tenants: isolation and quota boundary.
//!
//! Callers: `state`, `leader::admission`, `api`. Held whole in memory on every node.

use serde::{Deserialize, Serialize};

use crate::label_index::LabelIndex;
use crate::notice::Notify;
use crate::policy::{PauseInfo, RateLimit};
use crate::queue::QueueRetention;
use punctual_base::ids::{OperationId, Revision, TenantId};
use punctual_base::time::Timestamp;

/// What a person defines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantSpec {
    /// Share of leased work in a queue, 1–10,000.
    pub weight: u32,
    /// Most live leases; `None`: no bound.
    pub max_leased: Option<u64>,
    /// Grants per span.
    pub rate: Option<RateLimit>,
    /// Most schedules; `None`: no bound.
    pub schedules_max: Option<u64>,
    /// Most open executions; `None`: no bound.
    pub open_executions_max: Option<u64>,
    /// How long its final executions are kept where their queue does not say.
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

/// A tenant's row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tenant {
    pub id: TenantId,
    /// What a person defined.
    pub spec: TenantSpec,
    /// Paused: nothing of it fires or is granted.
    pub paused: Option<PauseInfo>,
    /// Log time of creation.
    pub created_at: Timestamp,
    /// The last change by a person.
    pub revision: Revision,
    /// GCRA state of `rate`.
    pub rate_tat_ns: u64,
    /// The operation that is deleting it. Until that ends it is paused, and nobody changes it.
    pub deletion: Option<OperationId>,
    /// The labels by which its executions can be found without a scan.
    pub label_index: Option<LabelIndex>,
    /// The channels that hear about all its jobs. Outside `spec`, so that an older client cannot erase them.
    pub notify: Option<Box<Notify>>,
}

/// What a tenant uses. Kept by apply, written once an entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantUsage {
    /// Schedules, completed ones too.
    pub schedules: u64,
    /// Open executions.
    pub open: u64,
    /// Live leases.
    pub leased: u64,
    /// Batches that have not ended.
    pub batches: u64,
}
