//! Builds the keys of the audit log, its hash chain and the change feed, which are all stored in log order.

use super::{AUDIT, history, with_u32};
use punctual_base::ids::TenantNo;
use punctual_model::retention::RetentionClass;

/// Key of the state of the change feed, in the `meta` column family.
pub const FEED: &[u8] = b"F";
/// Key of the audit log's latest chained hash, in the `meta` column family.
pub const CHAIN_HEAD: &[u8] = b"H";
/// First key byte for the audit log's chained hash at the start of a time bucket, in the `meta` column family.
pub const CHAIN_ANCHOR: u8 = b'h';
/// Key tag for change feed events, in the `history` column family.
pub const EVENTS: u8 = b'F';
/// Key tag for a link of the audit hash chain, in the `history` column family.
pub const CHAIN_LINK: u8 = b'H';
/// Key tag for a deleted tenant's name, in the `history` column family.
pub const DELETED_TENANT: u8 = b'T';

/// The decoded parts of a key in the `history` column family, without its retention class.
#[derive(Clone, Copy, Debug)]
pub struct HistoryKey<'a> {
    pub bucket: u32,
    pub tenant: TenantNo,
    pub tag: u8,
    pub rest: &'a [u8],
}

impl<'a> HistoryKey<'a> {
    /// Length of the key before `rest`.
    pub const PREFIX_LEN: usize = 10;

    /// Decodes a key, or returns `None` if it is too short.
    #[must_use]
    pub fn read(key: &'a [u8]) -> Option<Self> {
        let (bucket, rest) = key.get(1..)?.split_first_chunk()?;
        let (tenant, rest) = rest.split_first_chunk()?;
        let (tag, rest) = rest.split_first()?;
        Some(Self {
            bucket: u32::from_be_bytes(*bucket),
            tenant: TenantNo(u32::from_be_bytes(*tenant)),
            tag: *tag,
            rest,
        })
    }

    /// The log index in the key of an audit record, hash chain link or change feed row.
    #[must_use]
    pub fn log_index(&self) -> u64 {
        self.rest
            .first_chunk()
            .copied()
            .map_or(0, u64::from_be_bytes)
    }

    /// The position within its log entry of an audit record or change feed row.
    #[must_use]
    pub fn slot(&self) -> u32 {
        self.rest
            .last_chunk()
            .copied()
            .map_or(0, u32::from_be_bytes)
    }
}

/// Key prefix of a tenant's audit records in one history bucket. Tenant 0 holds the records without a tenant.
#[must_use]
pub fn audit_prefix(class: RetentionClass, bucket: u32, tenant: TenantNo) -> Vec<u8> {
    history(class, bucket, tenant, AUDIT)
}

/// Key of one audit record, by log position, in the `history` column family.
#[must_use]
pub fn audit(
    class: RetentionClass,
    bucket: u32,
    tenant: TenantNo,
    index: u64,
    slot: u32,
) -> Vec<u8> {
    let mut key = audit_prefix(class, bucket, tenant);
    key.extend_from_slice(&index.to_be_bytes());
    key.extend_from_slice(&slot.to_be_bytes());
    key
}

/// Key of the audit log's chained hash at the start of a time bucket, in the `meta` column family.
#[must_use]
pub fn chain_anchor(bucket: u32) -> Vec<u8> {
    with_u32(CHAIN_ANCHOR, bucket)
}

/// Key of the hash chain link for one log entry's audit records, in the `history` column family.
#[must_use]
pub fn chain_link(class: RetentionClass, bucket: u32, token: u64) -> Vec<u8> {
    let mut key = history(class, bucket, TenantNo(0), CHAIN_LINK);
    key.extend_from_slice(&token.to_be_bytes());
    key
}

/// Key of one log entry's change feed events, starting with event number `first`, in the `history` column family.
#[must_use]
pub fn events(class: RetentionClass, bucket: u32, token: u64, first: u32) -> Vec<u8> {
    let mut key = history(class, bucket, TenantNo(0), EVENTS);
    key.extend_from_slice(&token.to_be_bytes());
    key.extend_from_slice(&first.to_be_bytes());
    key
}

/// Key prefix of the tenants deleted in one history bucket. The tenant's number completes the key.
#[must_use]
pub fn deleted_tenants(class: RetentionClass, bucket: u32) -> Vec<u8> {
    history(class, bucket, TenantNo(0), DELETED_TENANT)
}
