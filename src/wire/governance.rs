//! Defines the API types for gradual rollouts, bulk repairs and the operation history of managed resources.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, StepPurpose, StepStatus};

/// A rollout in waves. Each wave starts when the providers have finished the previous one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct PolicyWaves {
    /// Number of changes in the first wave. Default: 1.
    pub first: Option<u32>,
    /// Number of changes in each later wave. Default: all remaining changes.
    pub size: Option<u32>,
    /// The plan stops when more changes than this have failed, or when every change in the first wave has failed. Default: 0.
    pub max_failures: Option<u32>,
}

/// Request body of `POST /v1/drift:fix`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct FixDrift {
    /// The collection to repair.
    #[schema(required)]
    pub collection: String,
    /// Repair only the resources at this provider.
    pub provider: Option<String>,
}

/// A current or earlier operation of a schedule at a provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct OperationRecord {
    /// A unique id that is never reused.
    pub operation_id: String,
    /// Why the operation was started.
    pub purpose: StepPurpose,
    /// The version that the operation applies.
    pub resource_version: u64,
    /// The author of its plan, the person who requested the repair, or `automatic repair`.
    pub author: String,
    /// When the operation started.
    pub created_at: Instant,
    /// Its status. An operation that was replaced before it ended is `cancelled`.
    pub status: StepStatus,
}
