//! Stores and removes providers (external schedulers, such as pg_cron), and checks whether a plan may change a schedule
//! at one.

use super::ResourceRegistry;
use crate::apply::Apply;
use crate::context::Context;
use crate::desired_state::drift::is_enabled;
use crate::memory::{MemoryState, read};
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueId, ScheduleId, TenantId};
use punctual_base::system;
use punctual_model::command::Expect;
use punctual_model::command::admin::DeleteQueue;
use punctual_model::command::executions::{CancelExecution, CancelMode};
use punctual_model::command::schedules::{DeleteSchedule, TriggerSchedule};
use punctual_model::control::{
    ChangeAction, ChangeBase, DesiredState, PART_CHANGES, PlannedChange, ResourceName,
};
use punctual_model::provider::{
    ExternalName, ObservedJob, ProviderInstance, ProviderSettings, Reconciliation, StepStatus,
};
use punctual_model::schedule::{ScheduleState, ScheduleStatus};
use punctual_store::keys::control as keys;
use punctual_store::{Family, KeyRange, value};

impl ResourceRegistry<'_> {
    pub fn provider(self, name: &str) -> Result<Option<ProviderInstance>, Fault> {
        read(self.0, Family::Live, &keys::provider(name))
    }

    pub fn providers(self) -> Result<Vec<ProviderInstance>, Fault> {
        self.scan(
            &KeyRange::prefix(&[keys::PROVIDER]),
            usize::MAX,
            |_, bytes| value::decode(bytes),
        )
    }

    pub fn reconciliation(self, name: &ResourceName) -> Result<Option<Reconciliation>, Fault> {
        read(self.0, Family::Live, &keys::reconciliation(name))
    }

    pub fn externals(self, provider: &str) -> Result<Vec<ExternalName>, Fault> {
        self.scan(
            &KeyRange::prefix(&keys::external(provider, "")),
            usize::MAX,
            |_, bytes| value::decode(bytes),
        )
    }

    /// Like [`Self::externals`], without the definitions of unmanaged jobs.
    pub fn external_names(self, provider: &str) -> Result<Vec<ExternalName>, Fault> {
        let range = KeyRange::prefix(&keys::external(provider, ""));
        self.scan(&range, usize::MAX, |_, bytes| {
            Ok(ExternalName {
                unmanaged: None,
                ..value::decode(bytes)?
            })
        })
    }

    pub fn unmanaged_job(self, provider: &str, name: &str) -> Result<Option<ObservedJob>, Fault> {
        let entry: Option<ExternalName> =
            read(self.0, Family::Live, &keys::external(provider, name))?;
        Ok(entry.and_then(|it| it.unmanaged))
    }

    /// Looks up the resource or unmanaged job that uses the external name in `desired`.
    pub fn external(self, desired: &DesiredState) -> Result<Option<ExternalName>, Fault> {
        match &desired.foreign {
            Some(options) => read(
                self.0,
                Family::Live,
                &keys::external(&desired.provider, &options.external_name),
            ),
            None => Ok(None),
        }
    }

    /// Returns a provider-related reason why the change cannot be applied now, if there is one.
    pub fn obstacle(
        self,
        state: &MemoryState,
        change: &PlannedChange,
    ) -> Result<Option<String>, Fault> {
        let own = change.renamed_from.as_ref().unwrap_or(&change.name);
        let row = match change.base {
            ChangeBase::Managed(_) => self.reconciliation(own)?,
            _ => None,
        };
        let (before, after) = (change.before.as_ref(), change.after.as_ref());
        if let Some(after) = after
            && let Some(other) = self
                .external(after)?
                .and_then(|entry| entry.resource)
                .filter(|other| other != own)
        {
            return Ok(Some(format!(
                "the manifest's external_name belongs to {other}; choose another"
            )));
        }
        let name = |side: &DesiredState| {
            side.foreign
                .as_ref()
                .map(|options| options.external_name.clone())
        };
        let why = match before.zip(after) {
            _ if row.as_ref().is_some_and(|row| row.source.is_some()) => {
                "the job is being moved to another provider; wait for the move to finish, or undo it"
            }
            _ if *own != change.name && !row.as_ref().is_some_and(is_in_sync) => {
                "only a schedule that is in sync can be renamed; repair it under its old name first"
            }
            _ if change.action == ChangeAction::Release
                && row
                    .as_ref()
                    .is_some_and(|row| row.may_have_applied.is_some()) =>
            {
                "the outcome of the last request to the provider is unknown; wait until it is resolved, or run `punctual resource abandon`"
            }
            Some((before, after)) if before.provider != after.provider => {
                let runs = match row.filter(|_| before.foreign.is_some()) {
                    Some(row) => is_in_sync(&row),
                    None => self
                        .status(state, &change.name)?
                        .is_some_and(|status| status.state == ScheduleState::Active),
                };
                if runs
                    && change.action == ChangeAction::Update
                    && is_enabled(before)
                    && is_enabled(after)
                {
                    return Ok(None);
                }
                "only a schedule that is enabled and in sync can be moved; resume or repair it first, or prune it and create another"
            }
            Some((before, after)) if name(before) != name(after) => {
                "external_name cannot change; prune the schedule, and create another"
            }
            _ if (change.version == 0 || *own != change.name)
                && after.and_then(name).is_some()
                && self.status(state, &change.name)?.is_some() =>
            {
                "Punctual already runs a schedule with that name; choose another name, or adopt the existing schedule and then move it to the provider"
            }
            _ => return Ok(None),
        };
        Ok(Some(why.to_owned()))
    }

    pub(super) fn status(
        self,
        state: &MemoryState,
        name: &ResourceName,
    ) -> Result<Option<ScheduleStatus>, Fault> {
        let key = name.schedule().and_then(|(tenant, id)| {
            Some(punctual_store::keys::status(
                *state.tenant_numbers.get(&tenant)?,
                &id,
            ))
        });
        key.map_or(Ok(None), |key| read(self.0, Family::Live, &key))
    }
}

fn is_in_sync(row: &Reconciliation) -> bool {
    row.operation.ended == Some(StepStatus::Succeeded)
        && row.drift.is_none()
        && row.quarantine.is_none()
}

fn scans(provider: &str) -> Option<(TenantId, ScheduleId)> {
    TenantId::new(system::TENANT)
        .ok()
        .zip(ScheduleId::new(&system::queue(provider)).ok())
}

/// Stores a provider and triggers a scan. The provider's queue and scan schedule must already exist.
pub(super) fn put(
    context: &mut Context<'_>,
    name: &str,
    settings: &ProviderSettings,
) -> Result<(), Fault> {
    let new = || ProviderInstance {
        name: name.to_owned(),
        created_at: context.now,
        ..ProviderInstance::default()
    };
    let mut row = ResourceRegistry(&context.txn)
        .provider(name)?
        .unwrap_or_else(new);
    row.settings = settings.clone();
    if let Some((tenant, id)) = scans(name) {
        let _unless_one_is_open = TriggerSchedule {
            tenant,
            id,
            payload: None,
            overlap: None,
            traceparent: None,
            requires: None,
            seen_queue: None,
            cancels: Vec::new(),
        }
        .try_apply(context)?;
    }
    context.put(Family::Live, keys::provider(name), &row)
}

/// Removes a provider. Returns `false` if it still has resources, or if more calls are needed to delete all its rows.
pub(super) fn remove(context: &mut Context<'_>, name: &str) -> Result<bool, Fault> {
    let (names, expect) = (
        ResourceRegistry(&context.txn).external_names(name)?,
        Expect::Any,
    );
    if names.iter().any(|entry| entry.resource.is_some()) {
        return Ok(false);
    }
    if let Some((tenant, id)) = scans(name) {
        let status =
            ResourceRegistry(&context.txn).status(context.state, &super::schedule(&tenant, &id))?;
        for id in status.into_iter().flat_map(|status| status.open) {
            let _it_is_open = CancelExecution {
                tenant: tenant.clone(),
                id,
                mode: CancelMode::Now,
                expect,
            }
            .try_apply(context)?;
        }
        let _unless_it_is_gone = DeleteSchedule::new(tenant, id, expect).try_apply(context)?;
    }
    for entry in names.iter().take(PART_CHANGES) {
        context.delete(Family::Live, keys::external(name, &entry.name));
    }
    if names.len() > PART_CHANGES {
        return Ok(false);
    }
    if let Ok(queue) = QueueId::new(&system::queue(name)) {
        let _unless_it_is_in_use = DeleteQueue { queue, expect }.try_apply(context)?;
    }
    context.delete(Family::Live, keys::provider(name));
    Ok(true)
}
