//! Checks planned changes to jobs in external schedulers against the stored state. Also builds the plan that accepts an
//! edit made outside Punctual.

use std::collections::{BTreeMap, BTreeSet};

use crate::responses;
use punctual_manifest::external_jobs::check_provider_support;
use punctual_manifest::{ManifestChecker, field_error, provider};
use punctual_model::command::control::ControlRefusal;
use punctual_model::command::outcome::Refusal;
use punctual_model::control::{
    ChangeAction, DesiredState, PlannedChange, ResourceKind, ResourceName,
};
use punctual_model::provider::{ObservedJob, ProviderType};
use punctual_state::control::ResourceRegistry;
use punctual_state::desired_state::plan::PlannerInput;
use punctual_state::reader::StateReader;
use punctual_validate::problem::{Code, Error};

/// Returns the last observed state of an external job that differs from its manifest. For a new resource, returns the
/// unmanaged job with the name in `wanted`.
pub(crate) fn observe(
    registry: ResourceRegistry<'_>,
    name: &ResourceName,
    wanted: &DesiredState,
) -> Result<Option<ObservedJob>, Error> {
    Ok(match registry.reconciliation(name)? {
        Some(row) => row.checkpoint.observed.filter(|_| row.drift.is_some()),
        None => registry.external(wanted)?.and_then(|entry| entry.unmanaged),
    })
}

/// Builds a plan request that accepts an edit made outside Punctual: the observed job becomes the resource's next
/// version.
pub(crate) fn acceptance(
    registry: ResourceRegistry<'_>,
    checker: &ManifestChecker,
    name: &str,
) -> Result<PlannerInput, Error> {
    let row = responses::resource_row(registry, name)?;
    let mut desired = row.desired.clone();
    let options = desired
        .foreign
        .as_mut()
        .ok_or(ControlRefusal::NotAtProvider)?;
    let Some(job) = observe(registry, &row.name, &row.desired)? else {
        return Err(Error::new(
            Code::ResourceBusy,
            "there is no change to accept: the job matches its manifest, or was deleted. To accept a deletion, remove the manifest and apply with --prune",
        ));
    };
    options.disabled = !job.enabled;
    desired.spec = checker.job(&serde_json::from_str(&job.spec).unwrap_or_default())?;
    Ok(PlannerInput {
        collection: row.collection,
        wanted: [(row.name, Some(desired))].into(),
        unpin: true,
        is_partial: true,
        ..PlannerInput::default()
    })
}

/// Validates the changes of one plan, in order.
#[derive(Default)]
pub(crate) struct ChangeValidator {
    /// The providers that earlier changes in the plan create or update.
    providers: BTreeMap<String, ProviderType>,
    tenants: BTreeSet<String>,
    names: BTreeSet<(String, String)>,
}

impl ChangeValidator {
    /// Rejects new schedules for an external scheduler whose manifest was removed. Otherwise it could never be deleted.
    fn check_not_pruned(
        &self,
        registry: ResourceRegistry<'_>,
        provider: &str,
    ) -> Result<(), Error> {
        let row = registry.resource(&ResourceName::new(ResourceKind::Provider, provider))?;
        if row.is_some_and(|row| row.held_until.is_some()) && !self.providers.contains_key(provider)
        {
            let detail = format!(
                "the provider {provider} was pruned and is being deleted; restore its manifest, or use another provider"
            );
            return Err(field_error("", "provider_not_found", detail));
        }
        Ok(())
    }

    /// Validates one change. Also records in `change.before` whether the job is currently disabled.
    pub(super) fn check(
        &mut self,
        reader: &StateReader<'_>,
        change: &mut PlannedChange,
    ) -> Result<(), Error> {
        let (registry, name) = (reader.registry(), &change.name);
        if let Some(why) = registry.obstacle(reader, change)? {
            return Err(ControlRefusal::Busy(why).into());
        }
        let Some(after) = &change.after else {
            return Ok(());
        };
        if name.kind == ResourceKind::Tenant {
            self.tenants.insert(name.name.clone());
        }
        if name.kind == ResourceKind::Provider {
            let kind = provider::kind_of(after);
            if change
                .before
                .as_ref()
                .is_some_and(|before| provider::kind_of(before) != kind)
            {
                let detail = "cannot change once the provider exists; add a new provider, and move the schedules to it";
                return Err(field_error("/type", "invalid", detail));
            }
            self.providers.insert(name.name.clone(), kind);
        }
        let Some(options) = &after.foreign else {
            return Ok(());
        };
        if name.tenant().is_some_and(|tenant| {
            !self.tenants.contains(tenant) && !reader.tenant_numbers.contains_key(tenant)
        }) {
            return Err(Refusal::TenantNotFound.into());
        }
        let stored = registry
            .provider(&after.provider)?
            .map(|row| row.settings.kind);
        let Some(kind) = stored.or(self.providers.get(&after.provider).copied()) else {
            return Err(field_error(
                "",
                "provider_not_found",
                format!(
                    "there is no provider {}; add a manifest of kind Provider",
                    after.provider
                ),
            ));
        };
        if !self
            .names
            .insert((after.provider.clone(), options.external_name.clone()))
        {
            return Err(field_error(
                "",
                "duplicate",
                "another manifest has the same provider and external_name; change one",
            ));
        }
        let stays = (change.before.as_ref()).is_some_and(|it| it.provider == after.provider);
        if !stays || change.action != ChangeAction::Update {
            self.check_not_pruned(registry, &after.provider)?;
        }
        check_provider_support(kind, after)?;
        complete_before(registry, change)
    }
}

fn complete_before(
    registry: ResourceRegistry<'_>,
    change: &mut PlannedChange,
) -> Result<(), Error> {
    if let Some(before) = change
        .before
        .as_mut()
        .and_then(|before| before.foreign.as_mut())
        && let Some(after) = &change.after
        && let Some(job) = observe(registry, &change.name, after)?
    {
        before.disabled = !job.enabled;
    }
    // When an edit made outside Punctual is accepted, the job already equals the new state. Show reviewers the
    // difference from the stored manifest instead.
    if change.before == change.after
        && let Some(row) = registry.resource(&change.name)?
    {
        change.before = Some(row.desired);
    }
    Ok(())
}
