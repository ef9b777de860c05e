//! Archives the versions of deleted resources, so that their history can still be read.
//!
//! Invariant: each archive has one deletion entry, and only the newest [`limits::DELETED_RESOURCES`] archives are kept.

use super::ResourceRegistry;
use crate::context::Context;
use punctual_base::fault::Fault;
use punctual_base::feature;
use punctual_base::limits;
use punctual_model::control::{ControlState, ResourceName, ResourceSpec};
use punctual_store::keys::control as keys;
use punctual_store::{Family, KeyRange, value};

impl ResourceRegistry<'_> {
    /// Up to `max` versions of deleted resources that had this name, newest first.
    pub fn archived(self, name: &ResourceName, max: usize) -> Result<Vec<ResourceSpec>, Fault> {
        let range = KeyRange::prefix(&keys::archives(name));
        self.scan(&range, max, |_, bytes| value::decode(bytes))
    }
}

/// Copies the versions of a resource that is about to be removed.
pub(super) fn archive(
    context: &mut Context<'_>,
    state: &mut ControlState,
    row: &ResourceSpec,
) -> Result<(), Fault> {
    if !context.has(feature::DELETED_VERSIONS) {
        return Ok(());
    }
    let (number, mut bytes) = (state.deleted_count, 0);
    state.deleted_count += 1;
    let earlier = ResourceRegistry(&context.txn).history(row)?;
    for version in [row].into_iter().chain(&earlier) {
        bytes += version.desired.spec.len();
        if bytes > limits::DELETED_RESOURCE_BYTES.longest() {
            break;
        }
        context.put(
            Family::Live,
            keys::archived(&row.name, number, version.version),
            version,
        )?;
    }
    context
        .txn
        .put(Family::Live, keys::deletion(number, &row.name), Vec::new());
    number
        .checked_sub(limits::DELETED_RESOURCES.max)
        .map_or(Ok(()), |oldest| remove(context, oldest))
}

fn remove(context: &mut Context<'_>, number: u64) -> Result<(), Fault> {
    let registry = ResourceRegistry(&context.txn);
    let under = |prefix: Vec<u8>| {
        registry.scan(&KeyRange::prefix(&prefix), usize::MAX, |key, _| {
            Ok(key.to_vec())
        })
    };
    let mut all = under(keys::deletions(number))?;
    if let Some(name) = all
        .first()
        .and_then(|key| keys::name_in(key, keys::DELETION_PREFIX_LEN))
    {
        all.extend(under(keys::archive(&name, number))?);
    }
    for key in all {
        context.delete(Family::Live, key);
    }
    Ok(())
}
