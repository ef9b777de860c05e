//! Builds the keys that every job uses, without allocating. The parent module returns the same keys as vectors.

use super::{EXECUTION, FINAL, LEASE, READY, SCHEDULE, STATUS};
use crate::InlineKey;
use punctual_base::ids::{ExecutionId, QueueNo, ScheduleId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::retention::RetentionClass;

/// See [`super::execution`].
#[must_use]
pub fn execution(tenant: TenantNo, id: &ExecutionId) -> InlineKey {
    let (tenant, id) = (tenant.0.to_be_bytes(), id.as_str().as_bytes());
    InlineKey::concat([&[EXECUTION], &tenant, id])
}

/// See [`super::schedule`].
#[must_use]
pub fn schedule(tenant: TenantNo, id: &ScheduleId) -> InlineKey {
    InlineKey::concat([&[SCHEDULE], &tenant.0.to_be_bytes(), id.as_str().as_bytes()])
}

/// See [`super::status`].
#[must_use]
pub fn status(tenant: TenantNo, id: &ScheduleId) -> InlineKey {
    InlineKey::concat([&[STATUS], &tenant.0.to_be_bytes(), id.as_str().as_bytes()])
}

/// See [`super::lease`].
#[must_use]
pub fn lease(tenant: TenantNo, id: &ExecutionId) -> InlineKey {
    let (tenant, id) = (tenant.0.to_be_bytes(), id.as_str().as_bytes());
    InlineKey::concat([&[LEASE], &tenant, id])
}

/// See [`super::ready`].
#[must_use]
pub fn ready(
    queue: QueueNo,
    tenant: TenantNo,
    priority: u8,
    at: Timestamp,
    id: &ExecutionId,
) -> InlineKey {
    InlineKey::concat([
        &[READY],
        &queue.0.to_be_bytes(),
        &tenant.0.to_be_bytes(),
        &super::rank_and_time(priority, at),
        id.as_str().as_bytes(),
    ])
}

/// See [`super::final_execution`].
#[must_use]
pub fn final_execution(
    class: RetentionClass,
    bucket: u32,
    tenant: TenantNo,
    id: &ExecutionId,
) -> InlineKey {
    InlineKey::concat([
        &[class.0],
        &bucket.to_be_bytes(),
        &tenant.0.to_be_bytes(),
        &[FINAL],
        id.as_str().as_bytes(),
    ])
}
