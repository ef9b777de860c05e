//! Builds the control plane's keys, all in the `live` column family. A resource is encoded as one byte for its kind,
//! then its name.

use super::push_time;
use punctual_base::time::Timestamp;
use punctual_model::control::{ResourceKind, ResourceName, plan_id};

pub const RESOURCE: u8 = b'R';
/// Key prefix of the index of resources by collection.
pub const MEMBER: u8 = b'r';
/// Key prefix of earlier versions of resources.
pub const VERSION: u8 = b'V';
pub const PLAN: u8 = b'P';
pub const PART: u8 = b'p';
/// The one-byte key of the control plane's global state.
pub const STATE: u8 = b'X';
/// Key prefix of the index of resources that await deletion, ordered by the end of their grace period (hold).
pub const HOLD: u8 = b'x';
pub const PROVIDER: u8 = b'Y';
pub const RECONCILIATION: u8 = b'y';
/// Key prefix of the index of external job names by provider.
pub const EXTERNAL: u8 = b'j';
/// The one-byte key of the list of provider requests in flight.
pub const FLIGHTS: u8 = b'J';
/// Offset of the resource name in a key built by [`hold`].
pub const HOLD_PREFIX_LEN: usize = 10;

fn named(prefix: &[u8], name: &ResourceName) -> Vec<u8> {
    [prefix, &[name.kind as u8], name.name.as_bytes()].concat()
}

/// Decodes the resource name that starts at offset `from` in a key.
#[must_use]
pub fn name_in(key: &[u8], from: usize) -> Option<ResourceName> {
    let (kind, name) = key.get(from..)?.split_first()?;
    Some(ResourceName::new(
        *ResourceKind::ALL.get(usize::from(*kind))?,
        std::str::from_utf8(name).ok()?,
    ))
}

#[must_use]
pub fn resource(name: &ResourceName) -> Vec<u8> {
    named(&[RESOURCE], name)
}

#[must_use]
pub fn members(collection: &str) -> Vec<u8> {
    [&[MEMBER], collection.as_bytes(), &[0]].concat()
}

#[must_use]
pub fn member(collection: &str, name: &ResourceName) -> Vec<u8> {
    named(&members(collection), name)
}

#[must_use]
pub fn version(name: &ResourceName, version: u64) -> Vec<u8> {
    [
        named(&[VERSION], name).as_slice(),
        &[0],
        &version.to_be_bytes(),
    ]
    .concat()
}

/// Key of a plan. Accepts the plan's hash or its id.
#[must_use]
pub fn plan(hash: &str) -> Vec<u8> {
    [&[PLAN], plan_id(hash).as_bytes()].concat()
}

#[must_use]
pub fn part(hash: &str, number: u32) -> Vec<u8> {
    [&[PART], plan_id(hash).as_bytes(), &number.to_be_bytes()].concat()
}

/// The smallest key of the resources whose grace period before deletion ends at or after `at`.
#[must_use]
pub fn holds_from(at: Timestamp) -> Vec<u8> {
    let mut key = vec![HOLD];
    push_time(&mut key, at);
    key
}

/// Key that schedules a resource's deletion for `until`, when its grace period ends. For equal times, a schedule sorts
/// before its queue.
#[must_use]
pub fn hold(until: Timestamp, name: &ResourceName) -> Vec<u8> {
    let mut prefix = holds_from(until);
    prefix.push(u8::MAX - name.kind as u8);
    named(&prefix, name)
}

#[must_use]
pub fn provider(name: &str) -> Vec<u8> {
    [&[PROVIDER], name.as_bytes()].concat()
}

#[must_use]
pub fn reconciliation(name: &ResourceName) -> Vec<u8> {
    named(&[RECONCILIATION], name)
}

#[must_use]
pub fn external(provider: &str, name: &str) -> Vec<u8> {
    [&[EXTERNAL], provider.as_bytes(), &[0], name.as_bytes()].concat()
}

/// Second key byte, after [`VERSION`], for the versions of a deleted resource.
pub const ARCHIVED: u8 = 0xFE;
/// Second key byte, after [`VERSION`], for the list of deleted resources in order of deletion.
pub const DELETION: u8 = 0xFF;
/// Offset of the resource name in a key built by [`deletion`].
pub const DELETION_PREFIX_LEN: usize = 10;

/// Key prefix of entry `number` in the list of deleted resources.
#[must_use]
pub fn deletions(number: u64) -> Vec<u8> {
    [[VERSION, DELETION].as_slice(), &number.to_be_bytes()].concat()
}

#[must_use]
pub fn deletion(number: u64, name: &ResourceName) -> Vec<u8> {
    named(&deletions(number), name)
}

/// Decodes a key built by [`deletion`].
#[must_use]
pub fn deletion_in(key: &[u8]) -> Option<(u64, ResourceName)> {
    let number = key.strip_prefix(&[VERSION, DELETION])?.first_chunk()?;
    Some((
        u64::from_be_bytes(*number),
        name_in(key, DELETION_PREFIX_LEN)?,
    ))
}

/// Prefix of the versions of all deleted resources of this name.
#[must_use]
pub fn archives(name: &ResourceName) -> Vec<u8> {
    [named(&[VERSION, ARCHIVED], name).as_slice(), &[0]].concat()
}

/// Key prefix of a deleted resource's archived versions. `number` is the deletion's sequence number, and the newest
/// deletion sorts first.
#[must_use]
pub fn archive(name: &ResourceName, number: u64) -> Vec<u8> {
    [archives(name).as_slice(), &(!number).to_be_bytes()].concat()
}

/// Key of one version of a deleted resource. The newest version sorts first.
#[must_use]
pub fn archived(name: &ResourceName, number: u64, version: u64) -> Vec<u8> {
    [archive(name, number).as_slice(), &(!version).to_be_bytes()].concat()
}
