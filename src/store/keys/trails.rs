//! Keys of what is kept in the order of the log: the audit log with its chain, and the change feed.

use super::{AUDIT, history, with_u32};
use punctual_base::ids::TenantNo;
use punctual_model::retention::RetentionClass;

/// `meta`: the state of the change feed.
pub const FEED: &[u8] = b"F";
/// `meta`: the audit chain after its latest link.
pub const CHAIN_HEAD: &[u8] = b"H";
/// First byte of an anchor of the audit chain in `meta`.
pub const CHAIN_ANCHOR: u8 = b'h';
/// Tag of events in `history`.
pub const EVENTS: u8 = b'F';
/// Tag of a link of the audit chain in `history`.
pub const CHAIN_LINK: u8 = b'H';
/// Tag of a deleted tenant's name in `history`.
pub const DELETED_TENANT: u8 = b'T';

/// A key of `history` behind its class.
#[derive(Clone, Copy, Debug)]
pub struct HistoryKey<'a> {
    pub bucket: u32,
    pub tenant: TenantNo,
    pub tag: u8,
    pub rest: &'a [u8],
}

impl<'a> HistoryKey<'a> {
    /// Bytes before `rest`.
    pub const PREFIX_LEN: usize = 10;

    /// `None`: it is too short.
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

    /// Of an audit record, a link or events: the token of their entry.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.rest
            .first_chunk()
            .copied()
            .map_or(0, u64::from_be_bytes)
    }

    /// Of an audit record or events: their place in the entry.
    #[must_use]
    pub fn slot(&self) -> u32 {
        self.rest
            .last_chunk()
            .copied()
            .map_or(0, u32::from_be_bytes)
    }
}

/// `history`: the audit records of a tenant (0: of none) in one bucket.
#[must_use]
pub fn audit_prefix(class: RetentionClass, bucket: u32, tenant: TenantNo) -> Vec<u8> {
    history(class, bucket, tenant, AUDIT)
}

/// `history`: one audit record, by log position.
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

/// `meta`: the audit chain before the first link of a bucket.
#[must_use]
pub fn chain_anchor(bucket: u32) -> Vec<u8> {
    with_u32(CHAIN_ANCHOR, bucket)
}

/// `history`: the link of one entry's audit records.
#[must_use]
pub fn chain_link(class: RetentionClass, bucket: u32, token: u64) -> Vec<u8> {
    let mut key = history(class, bucket, TenantNo(0), CHAIN_LINK);
    key.extend_from_slice(&token.to_be_bytes());
    key
}

/// `history`: events of one entry, from its `first` on.
#[must_use]
pub fn events(class: RetentionClass, bucket: u32, token: u64, first: u32) -> Vec<u8> {
    let mut key = history(class, bucket, TenantNo(0), EVENTS);
    key.extend_from_slice(&token.to_be_bytes());
    key.extend_from_slice(&first.to_be_bytes());
    key
}

/// `history`: the tenants that were deleted in one bucket; the number of each follows.
#[must_use]
pub fn deleted_tenants(class: RetentionClass, bucket: u32) -> Vec<u8> {
    history(class, bucket, TenantNo(0), DELETED_TENANT)
}
