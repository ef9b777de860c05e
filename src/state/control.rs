//! Applies the commands of the control plane, which manages objects from manifest files. They store and execute change
//! plans, delete resources after a grace period, and manage schedules at external schedulers (providers). This module
//! also protects managed objects from direct edits.
//!
//! Invariants:
//! 1. A managed object's definition changes only through a plan step, or through a forced write, which is recorded as
//!    drift.
//! 2. Each step checks all its own preconditions: the plan's hash, the policy evaluation, the approvals, and each
//!    change's base revision.

mod deleted_resources;
mod plans;
mod provider_reports;
mod provider_resources;
mod providers;
mod quota;
mod registry;
mod renaming;
mod resources;
#[cfg(test)]
mod tests;

pub(crate) use quota::check_schedule_quota;
pub use registry::ResourceRegistry;

use crate::apply::{Apply, ApplyResult, NO_TENANT, body};
use crate::context::Context;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use punctual_base::ids::{ScheduleId, TenantId, TenantNo};
use punctual_model::channel::Subscriber;
use punctual_model::command::Command;
use punctual_model::command::admin::{AdminCommand, DeleteQueue, PutQueue};
use punctual_model::command::control::{ControlRefusal, ForceWrite};
use punctual_model::command::operations::OperationItem;
use punctual_model::command::outcome::{Outcome, Written};
use punctual_model::command::schedules::ScheduleCommand;
use punctual_model::control::{ResourceKind, ResourceName, Signed};
use punctual_store::Family;
use punctual_store::keys::control as keys;

pub(super) fn schedule(tenant: &TenantId, id: &ScheduleId) -> ResourceName {
    ResourceName::new(ResourceKind::Schedule, format_args!("{tenant}/{id}"))
}

/// The resource whose definition a command writes or deletes. Pauses and triggers are not edits.
pub(super) fn edited_by(command: &Command) -> Option<ResourceName> {
    Some(match command {
        Command::Schedule(ScheduleCommand::Put(put)) => schedule(&put.tenant, &put.id),
        Command::Schedule(ScheduleCommand::Delete(delete)) => schedule(&delete.tenant, &delete.id),
        Command::Schedule(ScheduleCommand::PutCalendar(put)) => ResourceName::new(
            ResourceKind::Calendar,
            format_args!("{}/{}", put.tenant, put.id),
        ),
        Command::Admin(AdminCommand::PutChannel(put)) => ResourceName::new(
            ResourceKind::Channel,
            format_args!("{}/{}", put.tenant, put.id),
        ),
        Command::Admin(AdminCommand::PutSubscription(put)) => match &put.subscriber {
            Subscriber::Tenant(id) => ResourceName::new(ResourceKind::Tenant, id),
            Subscriber::Queue(id) => ResourceName::new(ResourceKind::Queue, id),
        },
        Command::Admin(AdminCommand::PutTenant(put)) => {
            ResourceName::new(ResourceKind::Tenant, &put.tenant)
        }
        Command::Admin(
            AdminCommand::PutQueue(PutQueue { queue, .. })
            | AdminCommand::DeleteQueue(DeleteQueue { queue, .. }),
        ) => ResourceName::new(ResourceKind::Queue, queue),
        _ => return None,
    })
}

pub(super) fn edited_by_item(item: &OperationItem) -> Option<ResourceName> {
    match item {
        OperationItem::Delete(delete) => Some(schedule(&delete.tenant, &delete.id)),
        OperationItem::Update(update) => Some(schedule(&update.tenant, &update.id)),
        _ => None,
    }
}

/// Applies a command, or rejects it if the object that it edits is managed by a manifest.
pub(super) fn apply_unless_managed(
    context: &mut Context<'_>,
    edited: Option<ResourceName>,
    command: &dyn Apply,
) -> ApplyResult {
    if let Some(name) = edited
        && let Some(row) = ResourceRegistry(&context.txn).resource(&name)?
    {
        return Err(ControlRefusal::Managed(row.collection).into());
    }
    command.apply(context)
}

/// Records the current caller, time and reason.
fn signed(context: &Context<'_>) -> Signed {
    Signed {
        by: context.caller.actor.as_str().to_owned(),
        at: context.now,
        reason: context.caller.reason.clone(),
    }
}

impl Apply for ForceWrite {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        body(&self.write.command()).tenant(state)
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        body(&self.write.command()).reads(rows);
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let command = self.write.command();
        let answer = body(&command).apply(context)?;
        if let Outcome::Written { written, .. } | Outcome::Schedule { written, .. } = &answer
            && *written != Written::Unchanged
            && let Some(name) = edited_by(&command)
            && let Some(mut row) = ResourceRegistry(&context.txn).resource(&name)?
        {
            row.drift.get_or_insert_with(|| signed(context));
            row.revision = context.revision();
            context.put(Family::Live, keys::resource(&name), &row)?;
            context.audit(NO_TENANT, "resource.drift", name.to_string())?;
        }
        Ok(answer)
    }
}
