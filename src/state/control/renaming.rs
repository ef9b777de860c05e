//! Renames a managed schedule that runs at an external provider.
//!
//! Invariant: the id, versions and ownership marker stay the same, so the provider's job need not be changed.

use super::{ResourceRegistry, provider_resources};
use crate::context::Context;
use punctual_base::fault::Fault;
use punctual_model::control::{ResourceName, ResourceSpec};
use punctual_model::provider::{ExternalName, Reconciliation};
use punctual_store::Family;
use punctual_store::keys::control as keys;

/// Moves every row of the resource `from` to the name `to`.
pub(super) fn rename(
    context: &mut Context<'_>,
    from: &ResourceName,
    to: &ResourceName,
) -> Result<(), Fault> {
    let registry = ResourceRegistry(&context.txn);
    let Some((spec, row)) = registry.resource(from)?.zip(registry.reconciliation(from)?) else {
        return Err(Fault::invariant(format!(
            "{from} is renamed and is not at a provider"
        )));
    };
    let renamed = |spec: ResourceSpec| ResourceSpec {
        name: to.clone(),
        ..spec
    };
    for old in registry.history(&spec)? {
        context.delete(Family::Live, keys::version(from, old.version));
        context.put(Family::Live, keys::version(to, old.version), &renamed(old))?;
    }
    context.delete(Family::Live, keys::member(&spec.collection, from));
    context
        .txn
        .put(Family::Live, keys::member(&spec.collection, to), Vec::new());
    context.delete(Family::Live, keys::resource(from));
    context.put(Family::Live, keys::resource(to), &renamed(spec))?;
    for (provider, name) in row.addresses() {
        let entry = ExternalName {
            name: name.to_owned(),
            resource: Some(to.clone()),
            unmanaged: None,
        };
        context.put(Family::Live, keys::external(provider, name), &entry)?;
    }
    context.delete(Family::Live, keys::reconciliation(from));
    let row = Reconciliation {
        name: to.clone(),
        ..row
    };
    context.put(Family::Live, keys::reconciliation(to), &row)?;
    let tenant = provider_resources::owner_of(context, to);
    for name in [from, to] {
        let text = format!("{from} is now {to}");
        context.audit_note(tenant, "resource.rename", name.to_string(), text, None)?;
    }
    Ok(())
}
