//! Builds the keys of the label index. An entry has no value, and its key ends with an execution id.

use super::{history, with_u32};
use punctual_base::ids::TenantNo;
use punctual_model::retention::RetentionClass;

/// Identifies label index keys: the first byte in the `live` column family, and the tag in `history`.
pub const LABEL: u8 = b'I';

/// Where a finished execution is stored: its retention period and time bucket. `None` for an unfinished execution.
type HistoryLocation = Option<(RetentionClass, u32)>;

/// Key prefix of the index entries for executions in `place` that have this label. The label's value is hashed to keep
/// keys short, so a reader must check it against the execution's actual label.
#[must_use]
pub fn label_prefix(place: HistoryLocation, tenant: TenantNo, name: &str, value: &str) -> Vec<u8> {
    let mut key = match place {
        None => with_u32(LABEL, tenant.0),
        Some((class, bucket)) => history(class, bucket, tenant, LABEL),
    };
    key.extend_from_slice(name.as_bytes());
    key.push(0);
    key.extend_from_slice(&xxhash_rust::xxh3::xxh3_64(value.as_bytes()).to_be_bytes());
    key
}

/// The execution's id, from the part of a key after its tenant and tag.
#[must_use]
pub fn read_label_entry(rest: &[u8]) -> Option<&str> {
    let (_name, rest) = rest.split_at_checked(rest.iter().position(|byte| *byte == 0)?)?;
    let id = rest.get(1 + size_of::<u64>()..)?;
    str::from_utf8(id).ok()
}
