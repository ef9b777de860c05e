//! Keys of batches, chains and hosts.

use super::{named, with_u32};
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_model::batch::BatchId;

/// First byte of a schedule's followers in `meta`.
pub const FOLLOWERS: u8 = b'f';
/// First byte of a batch in `live`.
pub const BATCH: u8 = b'B';
/// First byte of a batch's member in `live`.
pub const MEMBER: u8 = b'b';
/// First byte of a batch's follow-ups in `live`.
pub const FOLLOW_UPS: u8 = b'F';
/// First byte of an entry in the index of blocked batches, in `live`.
pub const BLOCKED_BATCH: u8 = b'k';
/// First byte of a join in `live`.
pub const JOIN: u8 = b'W';
/// First byte of a host in `live`.
pub const HOST: u8 = b'H';

/// `live`: all of a tenant's rows with this first byte.
#[must_use]
pub fn of_tenant(tag: u8, tenant: TenantNo) -> Vec<u8> {
    with_u32(tag, tenant.0)
}

/// `meta`: the schedules that run after `parent`.
#[must_use]
pub fn followers(tenant: TenantNo, parent: &ScheduleId) -> Vec<u8> {
    named(FOLLOWERS, tenant, parent.as_str())
}

/// `live`: a batch.
#[must_use]
pub fn batch(tenant: TenantNo, id: &BatchId) -> Vec<u8> {
    named(BATCH, tenant, id.as_str())
}

/// `live`: marks a batch that cannot create an execution. The value is empty.
#[must_use]
pub fn blocked_batch(tenant: TenantNo, id: &BatchId) -> Vec<u8> {
    named(BLOCKED_BATCH, tenant, id.as_str())
}

/// `live`: a batch's follow-ups.
#[must_use]
pub fn follow_ups(tenant: TenantNo, id: &BatchId) -> Vec<u8> {
    named(FOLLOW_UPS, tenant, id.as_str())
}

/// `live`: a member of a batch. With an empty name, the prefix of all its members.
#[must_use]
pub fn member(tenant: TenantNo, batch: &BatchId, name: &str) -> Vec<u8> {
    let mut key = named(MEMBER, tenant, batch.as_str());
    key.push(0);
    key.extend_from_slice(name.as_bytes());
    key
}

/// `live`: the join with this [name](punctual_model::chain::ChainRun::join_name).
#[must_use]
pub fn join(tenant: TenantNo, name: &str) -> Vec<u8> {
    named(JOIN, tenant, name)
}

/// `live`: a host of one tenant, or of all tenants. With an empty name, the prefix of all such hosts.
#[must_use]
pub fn host(tenant: Option<TenantNo>, name: &str) -> Vec<u8> {
    named(HOST, tenant.unwrap_or(TenantNo(0)), name)
}
