//! Applies the commands of the control plane, which manages objects from manifest files. They store and execute change
//! plans, delete resources after a grace period, and manage schedules at external schedulers (providers). This module
//! also protects managed objects from direct edits.
//!
//! Invariants:
//! 1. A managed object's definition changes only through a plan step, or through a forced write, which is recorded as
//!    drift.
//! 2. Each step checks all its own preconditions: the plan's hash, the policy evaluation, the approvals, and each
//!    change's base revision.

pub(crate) mod deleted_resources;
pub(crate) mod plans;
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
pub use registry::{ResourceRegistry, settings_revision};

use crate::apply::{Apply, ApplyResult, NO_TENANT, body};
use crate::context::Context;
use crate::desired_state::rules::guarding_pause;
use crate::desired_state::settings::Setting;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantId, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::channel::Subscriber;
use punctual_model::command::Command;
use punctual_model::command::admin::{AdminCommand, DeleteQueue, PutQueue};
use punctual_model::command::control::{ControlRefusal, ForceWrite};
use punctual_model::command::operations::OperationItem;
use punctual_model::command::outcome::{Outcome, Written};
use punctual_model::command::schedules::ScheduleCommand;
use punctual_model::control::{ResourceKind, ResourceName, ResourceSpec, Signed};
use punctual_model::operation::OperationAction;
use punctual_store::Family;
use punctual_store::keys::control as keys;

pub(super) fn schedule(tenant: &TenantId, id: &ScheduleId) -> ResourceName {
    ResourceName::new(ResourceKind::Schedule, format_args!("{tenant}/{id}"))
}

/// What a command does directly to an object that a manifest may manage.
#[derive(Clone, Copy)]
pub(super) enum Edit {
    Definition,
    Setting(Setting),
    Pause,
    Resume,
}

impl Edit {
    /// Whether the edit changes something that the resource's manifest defines.
    fn contradicts(self, row: &ResourceSpec) -> bool {
        match self {
            Self::Definition => true,
            Self::Setting(setting) => {
                Setting::managed_by(row.name.kind, &row.desired.spec).contains(&setting)
            }
            Self::Pause | Self::Resume => false,
        }
    }
}

pub(super) fn edited_by(command: &Command) -> Option<(ResourceName, Edit)> {
    Some(match command {
        Command::Schedule(ScheduleCommand::Pause(it)) => {
            (schedule(&it.tenant, &it.id), Edit::Pause)
        }
        Command::Schedule(ScheduleCommand::Resume(it)) => {
            (schedule(&it.tenant, &it.id), Edit::Resume)
        }
        Command::Admin(AdminCommand::PutBrake(it)) => (
            ResourceName::of_brake(&it.scope),
            Edit::Setting(Setting::Brake),
        ),
        Command::Admin(AdminCommand::PutDeadLetterLimit(it)) => (
            ResourceName::new(ResourceKind::Queue, &it.queue),
            Edit::Setting(Setting::DeadLetterLimit),
        ),
        Command::Admin(AdminCommand::PutLogLimit(it)) => (
            ResourceName::new(ResourceKind::Queue, &it.queue),
            Edit::Setting(Setting::LogLimit),
        ),
        Command::Admin(AdminCommand::PutIndexedLabels(it)) => (
            ResourceName::new(ResourceKind::Tenant, &it.tenant),
            Edit::Setting(Setting::IndexedLabels),
        ),
        _ => (defined_by(command)?, Edit::Definition),
    })
}

/// The resource whose definition a command writes or deletes.
fn defined_by(command: &Command) -> Option<ResourceName> {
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
        Command::Admin(AdminCommand::PutKey(put)) => ResourceName::new(
            ResourceKind::ConcurrencyKey,
            format_args!("{}/{}", put.tenant, put.key),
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

pub(super) fn edited_by_item(item: &OperationItem) -> Option<(ResourceName, Edit)> {
    Some(match item {
        OperationItem::Delete(it) => (schedule(&it.tenant, &it.id), Edit::Definition),
        OperationItem::Update(it) => (schedule(&it.tenant, &it.id), Edit::Definition),
        OperationItem::Pause(it) => (schedule(&it.tenant, &it.id), Edit::Pause),
        OperationItem::Resume(it) => (schedule(&it.tenant, &it.id), Edit::Resume),
        _ => return None,
    })
}

/// Applies `command`, or rejects it if it edits something that a manifest manages. Such a change must be made by
/// applying the manifest. The rejection of pauses and optional settings needs no feature level check: at older feature
/// levels, no manifest can manage them.
pub(super) fn apply_unless_managed(
    context: &mut Context<'_>,
    edited: Option<(ResourceName, Edit)>,
    command: &dyn Apply,
) -> ApplyResult {
    if let Some((name, edit)) = edited
        && let Some(refusal) = ResourceRegistry(&context.txn).refusal(&name, edit, context.now)?
    {
        return Err(refusal.into());
    }
    command.apply(context)
}

impl ResourceRegistry<'_> {
    /// Whether a bulk operation must skip the schedule `name`, because a manifest manages the schedule and does not
    /// allow `action`.
    pub fn blocks_operation(
        self,
        name: &ResourceName,
        action: OperationAction,
        now: Timestamp,
    ) -> Result<bool, Fault> {
        let edit = match action {
            OperationAction::PauseSchedules => Edit::Pause,
            OperationAction::ResumeSchedules => Edit::Resume,
            _ => Edit::Definition,
        };
        Ok(self.refusal(name, edit, now)?.is_some())
    }

    fn refusal(
        self,
        name: &ResourceName,
        edit: Edit,
        now: Timestamp,
    ) -> Result<Option<ControlRefusal>, Fault> {
        let Some(row) = self.resource(name)? else {
            return Ok(None);
        };
        Ok(match edit {
            Edit::Definition | Edit::Setting(_) => edit
                .contradicts(&row)
                .then_some(ControlRefusal::Managed(row.collection)),
            // The manifest is gone, and its removal has passed the policies.
            _ if row.held_until.is_some() => None,
            _ if row.desired.paused => Some(ControlRefusal::Disabled(row.collection)),
            Edit::Pause => guarding_pause(&self.state()?, &row, now)
                .map(|policy| ControlRefusal::PauseNeedsApproval(policy.policy_id.clone())),
            Edit::Resume => None,
        })
    }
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
            && let Some((name, edit)) = edited_by(&command)
            && let Some(mut row) = ResourceRegistry(&context.txn).resource(&name)?
            && edit.contradicts(&row)
        {
            row.drift.get_or_insert_with(|| signed(context));
            row.revision = context.revision();
            context.put(Family::Live, keys::resource(&name), &row)?;
            context.audit(NO_TENANT, "resource.drift", name.to_string())?;
        }
        Ok(answer)
    }
}
