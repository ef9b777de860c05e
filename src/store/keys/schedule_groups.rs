//! Builds the keys that list and count the schedules of each schedule group, in the `live` column family.

use super::named;
use punctual_base::ids::{Kind, QueueNo, TenantNo};

/// First key byte for a schedule's entry in its group. The value is empty.
pub const GROUP_MEMBER: u8 = b'm';
/// First key byte for the number of a group's schedules in one queue.
pub const GROUP_COUNT: u8 = b'g';

/// Key prefix of a group's rows of type `tag`.
#[must_use]
pub fn of_group(tag: u8, tenant: TenantNo, group: &Kind) -> Vec<u8> {
    let mut key = named(tag, tenant, group.as_str());
    key.push(0);
    key
}

/// Key of a schedule's entry in its group.
#[must_use]
pub fn group_member(tenant: TenantNo, group: &Kind, schedule: &str) -> Vec<u8> {
    let mut key = of_group(GROUP_MEMBER, tenant, group);
    key.extend_from_slice(schedule.as_bytes());
    key
}

/// Key of the number of a group's schedules in one queue.
#[must_use]
pub fn group_count(tenant: TenantNo, group: &Kind, queue: QueueNo) -> Vec<u8> {
    let mut key = of_group(GROUP_COUNT, tenant, group);
    key.extend_from_slice(&queue.0.to_be_bytes());
    key
}

/// Splits a `GROUP_MEMBER` or `GROUP_COUNT` key into the tenant, the group and the remaining bytes. Those bytes are the
/// schedule's name in a member key, and the queue's number in a count key.
#[must_use]
pub fn split_group_key(key: &[u8]) -> Option<(TenantNo, Kind, &[u8])> {
    let (tenant, rest) = key.get(1..)?.split_first_chunk()?;
    let (group, rest) = rest.split_at_checked(rest.iter().position(|byte| *byte == 0)?)?;
    let group = Kind::new(std::str::from_utf8(group).ok()?).ok()?;
    Some((TenantNo(u32::from_be_bytes(*tenant)), group, rest.get(1..)?))
}
