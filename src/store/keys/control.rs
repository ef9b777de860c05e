//! Keys of the control plane, all in `live`. A resource is written as its kind (one byte) and its name.

use super::push_time;
use punctual_base::time::Timestamp;
use punctual_model::control::{ResourceKind, ResourceName, plan_id};

pub const RESOURCE: u8 = b'R';
/// Resources by collection.
pub const MEMBER: u8 = b'r';
/// Earlier versions of resources.
pub const VERSION: u8 = b'V';
pub const PLAN: u8 = b'P';
pub const PART: u8 = b'p';
/// The whole key of the singleton.
pub const STATE: u8 = b'X';
/// Pruned resources by the end of their hold.
pub const HOLD: u8 = b'x';
pub const PROVIDER: u8 = b'Y';
pub const RECONCILIATION: u8 = b'y';
/// Names of jobs by provider.
pub const EXTERNAL: u8 = b'j';
/// The whole key of the calls in flight.
pub const FLIGHTS: u8 = b'J';
/// Bytes in front of the resource in the key of a hold.
pub const HOLD_PREFIX_LEN: usize = 10;

fn named(prefix: &[u8], name: &ResourceName) -> Vec<u8> {
    [prefix, &[name.kind as u8], name.name.as_bytes()].concat()
}

/// The resource that a key names from byte `from` on.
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

/// By its hash or its id.
#[must_use]
pub fn plan(hash: &str) -> Vec<u8> {
    [&[PLAN], plan_id(hash).as_bytes()].concat()
}

#[must_use]
pub fn part(hash: &str, number: u32) -> Vec<u8> {
    [&[PART], plan_id(hash).as_bytes(), &number.to_be_bytes()].concat()
}

/// Holds that end before `at` sort in front of it.
#[must_use]
pub fn holds_from(at: Timestamp) -> Vec<u8> {
    let mut key = vec![HOLD];
    push_time(&mut key, at);
    key
}

/// Of holds that end together, a schedule's comes before that of its queue.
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

/// Follows [`VERSION`] in place of a kind: a version of a deleted resource.
pub const ARCHIVED: u8 = 0xFE;
/// Follows [`VERSION`] in place of a kind: deleted resources in the order of their deletion.
pub const DELETION: u8 = 0xFF;
/// Bytes in front of the resource in the key of a deletion.
pub const DELETION_PREFIX_LEN: usize = 10;

/// Prefix of the key of deletion `number`.
#[must_use]
pub fn deletions(number: u64) -> Vec<u8> {
    [[VERSION, DELETION].as_slice(), &number.to_be_bytes()].concat()
}

#[must_use]
pub fn deletion(number: u64, name: &ResourceName) -> Vec<u8> {
    named(&deletions(number), name)
}

/// Prefix of the versions of all deleted resources of this name.
#[must_use]
pub fn archives(name: &ResourceName) -> Vec<u8> {
    [named(&[VERSION, ARCHIVED], name).as_slice(), &[0]].concat()
}

/// Prefix of the versions that deletion `number` archived. The newest deletion sorts first.
#[must_use]
pub fn archive(name: &ResourceName, number: u64) -> Vec<u8> {
    [archives(name).as_slice(), &(!number).to_be_bytes()].concat()
}

/// The newest version sorts first.
#[must_use]
pub fn archived(name: &ResourceName, number: u64, version: u64) -> Vec<u8> {
    [archive(name, number).as_slice(), &(!version).to_be_bytes()].concat()
}
