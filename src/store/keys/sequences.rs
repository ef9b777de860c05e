//! Builds the keys of sequences, in the `live` column family.

use super::{ProblemRow, named, problem};
use punctual_base::ids::{ExecutionId, TenantNo};

/// First key byte for a sequence.
pub const SEQUENCE: u8 = b'O';
/// First key byte for a member that waits for its turn in a sequence.
pub const SEQUENCE_MEMBER: u8 = b'o';

/// Key of a sequence.
#[must_use]
pub fn sequence(tenant: TenantNo, key: &str) -> Vec<u8> {
    named(SEQUENCE, tenant, key)
}

/// Key prefix of a sequence's waiting members.
#[must_use]
pub fn sequence_members(tenant: TenantNo, key: &str) -> Vec<u8> {
    let mut prefix = named(SEQUENCE_MEMBER, tenant, key);
    prefix.push(0);
    prefix
}

/// Key of the job that waits at `position` in the sequence `key`.
#[must_use]
pub fn sequence_member(tenant: TenantNo, key: &str, position: u64) -> Vec<u8> {
    let mut member = sequence_members(tenant, key);
    member.extend_from_slice(&position.to_be_bytes());
    member
}

/// Key of the problem index row for the sequence `key`, which `dead_letter` blocks. With an empty `key`, it is a prefix
/// for looking up the sequence by its dead letter.
#[must_use]
pub fn held_sequence(tenant: TenantNo, dead_letter: &ExecutionId, key: &str) -> Vec<u8> {
    let name = format!("{dead_letter}\0{key}");
    problem(tenant, ProblemRow::HeldSequence, &name)
}

/// Splits the name of a [`held_sequence`] row into the dead letter's id and the sequence's key.
#[must_use]
pub fn split_held_sequence(name: &str) -> Option<(ExecutionId, &str)> {
    let (id, key) = name.split_once('\0')?;
    Some((ExecutionId::new(id).ok()?, key))
}
