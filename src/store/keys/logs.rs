//! Builds the keys of job logs, in the `body` column family.

use super::named;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::log::LogExpiry;

/// First byte of a log chunk's key.
pub const LOG_CHUNK: u8 = b'L';
/// First key byte of a row that records when an execution's logs expire.
pub const LOG_EXPIRY: u8 = b'x';
/// Used instead of a retention class for logs that should be deleted now.
pub const LOG_DISCARDED: u8 = u8::MAX;

/// Key of a log chunk. It contains the chunk's end offset, so that a seek finds the chunk that contains a given offset.
#[must_use]
pub fn log_chunk(tenant: TenantNo, id: &ExecutionId, token: u64, end: u64) -> Vec<u8> {
    let mut key = named(LOG_CHUNK, tenant, id.as_str());
    key.push(0);
    key.extend_from_slice(&token.to_be_bytes());
    key.extend_from_slice(&end.to_be_bytes());
    key
}

/// The smallest key of the logs that expire with a bucket of history.
#[must_use]
pub fn log_expiry_bucket(class: u8, bucket: u32) -> Vec<u8> {
    [&[LOG_EXPIRY, class], bucket.to_be_bytes().as_slice()].concat()
}

#[must_use]
pub fn log_expiry(row: &LogExpiry) -> Vec<u8> {
    let (class, bucket) = row.place.unwrap_or((LOG_DISCARDED, 0));
    let mut key = log_expiry_bucket(class, bucket);
    key.extend_from_slice(&row.tenant.0.to_be_bytes());
    key.extend_from_slice(row.execution.as_str().as_bytes());
    key.push(0);
    key.extend_from_slice(&row.tokens.0.to_be_bytes());
    key
}
