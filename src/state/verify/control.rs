//! Verifies the control plane's rows: each resource must match its index entries, and each plan its parts.

use super::{StateVerifier, row_name};
use crate::control::ResourceRegistry;
use punctual_base::fault::Fault;
use punctual_model::control::{
    ChangePlan, ControlState, PlanPart, ResourceKind, ResourceName, ResourceSpec,
};
use punctual_model::provider::{CallsInFlight, ExternalName, ProviderInstance, Reconciliation};
use punctual_store::keys::control as keys;
use punctual_store::{Family, value};

/// The first key byte of each kind of control plane row.
pub(super) const TAGS: [u8; 11] = [
    keys::PROVIDER,
    keys::RECONCILIATION,
    keys::EXTERNAL,
    keys::FLIGHTS,
    keys::RESOURCE,
    keys::MEMBER,
    keys::VERSION,
    keys::PLAN,
    keys::PART,
    keys::STATE,
    keys::HOLD,
];

impl StateVerifier<'_> {
    pub(super) fn control(&mut self, key: &[u8], bytes: &[u8]) -> Result<(), Fault> {
        let what = match self.is_linked(key, bytes) {
            Ok(true) => return Ok(()),
            Ok(false) => {
                "the row is inconsistent with the other rows of the same managed resource or plan"
                    .to_owned()
            }
            Err(Fault::Corrupt(why)) => why,
            Err(fault) => return Err(fault),
        };
        self.problem(|| row_name(Family::Live, key), what);
        Ok(())
    }

    fn is_linked(&mut self, key: &[u8], bytes: &[u8]) -> Result<bool, Fault> {
        const COUNTED: &str = "managed resources";
        let registry = ResourceRegistry(self.view);
        let entries = |row: &ResourceSpec| {
            let hold = row.cleanup_at().map(|until| keys::hold(until, &row.name));
            hold.into_iter()
                .chain([keys::member(&row.collection, &row.name)])
        };
        let is_entry = |from: usize| -> Result<bool, Fault> {
            let row = registry.resource(&keys::name_in(key, from).unwrap_or_default())?;
            Ok(row.is_some_and(|row| entries(&row).any(|entry| entry == key)))
        };
        let are_there = |wanted: &mut dyn Iterator<Item = Vec<u8>>| -> Result<bool, Fault> {
            for key in wanted {
                if registry.0.get(Family::Live, &key)?.is_none() {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        match key.first().copied().unwrap_or_default() {
            keys::RESOURCE => {
                self.count(COUNTED);
                are_there(&mut entries(&value::decode(bytes)?))
            }
            keys::MEMBER => is_entry(key.iter().take_while(|byte| **byte != 0).count() + 1),
            keys::HOLD => is_entry(keys::HOLD_PREFIX_LEN),
            keys::VERSION if key.get(1) == Some(&keys::DELETION) => {
                let name = keys::name_in(key, keys::DELETION_PREFIX_LEN).unwrap_or_default();
                Ok(!registry.archived(&name, 1)?.is_empty())
            }
            keys::VERSION if key.get(1) == Some(&keys::ARCHIVED) => {
                let old: ResourceSpec = value::decode(bytes)?;
                let number = key
                    .strip_prefix(keys::archives(&old.name).as_slice())
                    .and_then(<[u8]>::first_chunk);
                let entry =
                    number.map(|bytes| keys::deletion(!u64::from_be_bytes(*bytes), &old.name));
                Ok(entry.is_some() && are_there(&mut entry.into_iter())?)
            }
            keys::VERSION => {
                let old: ResourceSpec = value::decode(bytes)?;
                Ok(registry
                    .resource(&old.name)?
                    .is_some_and(|row| row.resource_id == old.resource_id))
            }
            keys::PLAN => {
                self.count("plans");
                let plan: ChangePlan = value::decode(bytes)?;
                are_there(
                    &mut (0..plan.parts_stored).map(|number| keys::part(&plan.frozen.hash, number)),
                )
            }
            keys::PART => {
                value::decode::<PlanPart>(bytes)?;
                let id = String::from_utf8_lossy(
                    key.get(1..key.len().saturating_sub(4)).unwrap_or_default(),
                );
                Ok(registry
                    .plan(&id)?
                    .is_some_and(|plan| key < keys::part(&id, plan.parts_stored).as_slice()))
            }
            // The state row sorts after the resources, so they have all been counted by now.
            keys::STATE => Ok(value::decode::<ControlState>(bytes)?.resource_count
                == self.report.checked.get(COUNTED).copied().unwrap_or(0)),
            _ => is_linked_at_provider(registry, key, bytes),
        }
    }
}

fn is_linked_at_provider(
    registry: ResourceRegistry<'_>,
    key: &[u8],
    bytes: &[u8],
) -> Result<bool, Fault> {
    match key.first().copied().unwrap_or_default() {
        keys::PROVIDER => {
            let row: ProviderInstance = value::decode(bytes)?;
            Ok(registry
                .resource(&ResourceName::new(ResourceKind::Provider, row.name))?
                .is_some())
        }
        keys::RECONCILIATION => {
            let row: Reconciliation = value::decode(bytes)?;
            let holder = registry
                .external(&row.site.desired)?
                .and_then(|entry| entry.resource);
            let is_newest = |spec: ResourceSpec| {
                // During a deletion, the job may be disabled with its observed definition instead of the desired one.
                let goes = row.operation.action == punctual_model::control::ChangeAction::Delete;
                spec.version == row.operation.resource_version
                    && (goes || spec.desired == row.site.desired)
            };
            Ok(holder.as_ref() == row.site.address().map(|_| &row.name)
                && registry.resource(&row.name)?.is_some_and(is_newest))
        }
        keys::EXTERNAL => match value::decode::<ExternalName>(bytes)?.resource {
            Some(name) => Ok(registry.reconciliation(&name)?.is_some_and(|row| {
                row.addresses()
                    .any(|(provider, name)| keys::external(provider, name) == key)
            })),
            None => Ok(true),
        },
        _ => value::decode::<CallsInFlight>(bytes).map(|_| true),
    }
}
