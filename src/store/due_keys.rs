//! Encodes the keys of the due index, which stores the next event of each schedule and execution in time buckets.
//!
//! Invariant: an entry's shard is its tenant number modulo [`SHARDS`]. This is part of the storage format.

use crate::Family;
use punctual_base::ids::TenantNo;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::due::{DueEntry, DueKey, DueKind, Level};

/// Number of shards into which each time bucket of timers is divided, by tenant.
pub const SHARDS: u8 = 64;

/// Returns the column family for timers of `level`, which reflects how far ahead they were set.
#[must_use]
pub const fn family(level: Level) -> Family {
    match level {
        Level::Minute => Family::DueMinute,
        Level::Hour => Family::DueHour,
        Level::Day => Family::DueDay,
        Level::Far => Family::DueFar,
    }
}

/// The stored key of a timer: bucket u32, shard u8, time u64, tenant u32, kind u8, id; big-endian.
#[must_use]
pub fn encode(entry: &DueEntry) -> Vec<u8> {
    let mut key = seek(entry.key.level, shard(entry.tenant), entry.key.at);
    key.reserve(5 + entry.id.len());
    key.extend_from_slice(&entry.tenant.0.to_be_bytes());
    key.push(entry.kind as u8);
    key.extend_from_slice(entry.id.as_bytes());
    key
}

/// Decodes a stored key of `level`, or returns `None` if it is malformed.
#[must_use]
pub fn decode(level: Level, key: &[u8]) -> Option<DueEntry> {
    let (_bucket, rest) = key.split_at_checked(4)?;
    let (_shard, rest) = rest.split_first()?;
    let (at, rest) = rest.split_at_checked(8)?;
    let (tenant, rest) = rest.split_at_checked(4)?;
    let (kind, id) = rest.split_first()?;
    let offset = u64::from_be_bytes(at.try_into().ok()?);
    Some(DueEntry {
        key: DueKey {
            level,
            at: Timestamp::MIN.plus(Millis(offset)),
        },
        tenant: TenantNo(u32::from_be_bytes(tenant.try_into().ok()?)),
        kind: DueKind::from_byte(*kind)?,
        id: std::str::from_utf8(id).ok()?.to_owned(),
    })
}

/// Returns the shard that holds a tenant's timers within each time bucket.
#[must_use]
pub fn shard(tenant: TenantNo) -> u8 {
    u8::try_from(tenant.0 % u32::from(SHARDS)).unwrap_or(0)
}

/// The key at which to start scanning `shard` for entries due at or after `at`, within the bucket of `at`.
#[must_use]
pub fn seek(level: Level, shard: u8, at: Timestamp) -> Vec<u8> {
    let mut key = Vec::with_capacity(48);
    key.extend_from_slice(&level.bucket(at).to_be_bytes());
    key.push(shard);
    key.extend_from_slice(&at.since(Timestamp::MIN).0.to_be_bytes());
    key
}

/// The smallest possible key of a bucket.
#[must_use]
pub fn bucket_start(bucket: u32) -> Vec<u8> {
    bucket.to_be_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_round_trip_and_sort_by_bucket_shard_and_time() {
        let now = Timestamp::from_millis(1_800_000_000_000);
        let entry = |ms: u64, tenant: u32| DueEntry {
            key: DueKey::new(now, now.plus(Millis(ms))),
            tenant: TenantNo(tenant),
            kind: DueKind::Occurrence,
            id: "daily".into(),
        };
        let a = entry(5_000, 1);
        assert_eq!(decode(a.key.level, &encode(&a)), Some(a));
        let key = |ms, tenant| encode(&entry(ms, tenant));
        assert!(key(5_000, 1) < key(6_000, 1));
        assert!(key(6_000, 1) < key(5_000, 2), "shard before time");
        assert!(key(5_000, 2) < key(90_000, 1), "bucket before shard");
        assert_eq!(decode(Level::Minute, b"short"), None);
    }
}
