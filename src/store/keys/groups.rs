//! Builds the keys of batches, chains and hosts.

use super::{named, with_u32};
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_model::batch::BatchId;

/// First key byte for a schedule's list of child schedules, in the `meta` column family.
pub const FOLLOWERS: u8 = b'f';
/// First key byte for a batch, in the `live` column family.
pub const BATCH: u8 = b'B';
/// First key byte for a batch's member, in the `live` column family.
pub const MEMBER: u8 = b'b';
/// First key byte for the jobs to submit when a batch ends, in the `live` column family.
pub const FOLLOW_UPS: u8 = b'F';
/// First key byte for an entry in the index of blocked batches, in the `live` column family.
pub const BLOCKED_BATCH: u8 = b'k';
/// First key byte for a chained run that waits for its parents, in the `live` column family.
pub const JOIN: u8 = b'W';
/// First key byte for a host, in the `live` column family.
pub const HOST: u8 = b'H';

/// Key prefix of a tenant's rows of type `tag`, in the `live` column family.
#[must_use]
pub fn of_tenant(tag: u8, tenant: TenantNo) -> Vec<u8> {
    with_u32(tag, tenant.0)
}

/// Key of the list of schedules that run after `parent`, in the `meta` column family.
#[must_use]
pub fn followers(tenant: TenantNo, parent: &ScheduleId) -> Vec<u8> {
    named(FOLLOWERS, tenant, parent.as_str())
}

/// Key of a batch, in the `live` column family.
#[must_use]
pub fn batch(tenant: TenantNo, id: &BatchId) -> Vec<u8> {
    named(BATCH, tenant, id.as_str())
}

/// Key that marks a batch as unable to create an execution, in the `live` column family. The value is empty.
#[must_use]
pub fn blocked_batch(tenant: TenantNo, id: &BatchId) -> Vec<u8> {
    named(BLOCKED_BATCH, tenant, id.as_str())
}

/// Key of the jobs to submit when a batch ends, in the `live` column family.
#[must_use]
pub fn follow_ups(tenant: TenantNo, id: &BatchId) -> Vec<u8> {
    named(FOLLOW_UPS, tenant, id.as_str())
}

/// Key of a batch member in the `live` column family. An empty name gives the prefix of all the batch's members.
#[must_use]
pub fn member(tenant: TenantNo, batch: &BatchId, name: &str) -> Vec<u8> {
    let mut key = named(MEMBER, tenant, batch.as_str());
    key.push(0);
    key.extend_from_slice(name.as_bytes());
    key
}

/// Key of the row that collects the parents' results for a chained run, by its
/// [name](punctual_model::chain::ChainRun::join_name), in the `live` column family.
#[must_use]
pub fn join(tenant: TenantNo, name: &str) -> Vec<u8> {
    named(JOIN, tenant, name)
}

/// Key of a host that serves one tenant or all tenants, in the `live` column family. An empty name gives the prefix of
/// all such hosts.
#[must_use]
pub fn host(tenant: Option<TenantNo>, name: &str) -> Vec<u8> {
    named(HOST, tenant.unwrap_or(TenantNo(0)), name)
}
