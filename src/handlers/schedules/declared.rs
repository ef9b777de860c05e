//! Warns about changes to schedules that a program or file declares, and tells that owner what it has overwritten.
//!
//! A warning is only advice, so a failed read here never fails the request.

use std::collections::BTreeSet;

use serde_json::Value;

use super::edits::{definition, versions};
use punctual_api::Api;
use punctual_api::leases::queue_name_of;
use punctual_api::reads::schedule_rows;
use punctual_api::request::Call;
use punctual_base::ids::{QueueNo, ScheduleId, TenantId};
use punctual_model::operation::{OperationAction, OperationSpec};
use punctual_model::schedule::Schedule;
use punctual_validate::convert::schedule::spec_out;
use punctual_validate::declared::{self, BEAT_LABEL, Owner, changed_fields, field_names};
use punctual_wire::Warning;

/// Maximum number of owners that the warnings about one bulk operation name.
const OWNERS_MAX: usize = 20;

/// How a request gave a schedule's definition. This tells an owner's write from an operator's, also for released
/// libraries, which do not identify themselves.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyForm {
    /// A whole definition without `schedule_id`, as the libraries send.
    Unnamed,
    /// A whole definition with `schedule_id`, as when a schedule is read and written back.
    Named,
    Patch,
}

fn owner_of(row: &Schedule) -> Option<Owner> {
    Owner::of(&row.spec.template.labels, &row.spec.template.requires)
}

fn warning(detail: String) -> Warning {
    let code = "declared_schedule".to_owned();
    Warning { code, detail }
}

/// The warning about the write that stored a `generation` of the schedule; by default, the newest.
pub(super) fn edit_warning(
    api: &Api,
    call: &Call,
    ids: (&TenantId, &ScheduleId),
    generation: Option<u64>,
    form: BodyForm,
) -> Option<Warning> {
    let [(old, old_queue), (new, new_queue)] = versions(api, call, ids, generation)?;
    let previous = old.generation;
    let (old_owner, new_owner) = (owner_of(&old), owner_of(&new));
    old_owner.as_ref().or(new_owner.as_ref())?;
    let (before, after) = (definition(&old, &old_queue), definition(&new, &new_queue));
    let changed = changed_fields(&before, &after);
    let is_by_owner = match new_owner {
        Some(Owner::App(_)) => form == BodyForm::Unnamed,
        Some(Owner::Beat) => {
            form != BodyForm::Named && before["labels"][BEAT_LABEL] != after["labels"][BEAT_LABEL]
        }
        // The CLI compares the definitions itself.
        _ => false,
    };
    let new_name = new_owner.map(|owner| owner.name(&new_queue));
    if is_by_owner {
        return Some(Warning {
            code: "fields_overwritten".to_owned(),
            detail: format!("{} overwrote {}", new_name?, field_names(&changed)?),
        });
    }
    let owner = old_owner?;
    let name = owner.name(&old_queue);
    let consequence = match new_name.as_ref() == Some(&name) {
        true => owner.after_edit(changed, &before, &after)?,
        false => format!(
            "recognises it by its labels and queue, so its next deploy may fail or replace the schedule; to undo this \
             change, restore generation {previous}"
        ),
    };
    Some(warning(format!(
        "{name} declares this schedule, and {consequence}"
    )))
}

/// The warning about deleting a schedule. Call this before the deletion.
pub(super) fn deletion_warning(
    api: &Api,
    call: &Call,
    (tenant, id): &(TenantId, ScheduleId),
) -> Option<String> {
    let reader = api.state(call);
    let (row, _) = schedule_rows(&reader, tenant, id).ok()?;
    let queue = queue_name_of(&reader, row.queue);
    drop(reader);
    owner_of(&row)?;
    declared::deletion_warning(&spec_out(&row.spec, queue, true))
}

/// Says that the schedule's owner will undo a change of its jitter, if it will.
pub(crate) fn jitter_overwriter(api: &Api, row: &Schedule) -> Option<String> {
    let owner = owner_of(row)?;
    let queue = queue_name_of(&api.replica.memory(), row.queue);
    // A crontab sets jitter only if the job's environment has RANDOM_DELAY.
    let stored = match owner {
        Owner::Cron { .. } | Owner::Import { .. } => definition(row, &queue),
        Owner::App(_) | Owner::Beat => Value::Null,
    };
    let consequence = owner.after_edit(vec!["/rule/jitter".to_owned()], &stored, &stored)?;
    Some(format!("{} {consequence}", owner.name(&queue)))
}

/// The owners of the schedules that a bulk operation matches.
#[derive(Default)]
pub(crate) struct MatchedOwners(BTreeSet<(Owner, QueueNo)>);

impl MatchedOwners {
    pub(crate) fn add(&mut self, row: &Schedule) {
        // Collect one owner more than `OWNERS_MAX`, to detect that the list is incomplete.
        if self.0.len() <= OWNERS_MAX {
            self.0.extend(owner_of(row).map(|owner| (owner, row.queue)));
        }
    }

    pub(crate) fn warnings(&self, api: &Api, operation: &OperationSpec) -> Vec<Warning> {
        let fields = operation.changes.iter().flat_map(|set| {
            [
                set.queue.is_some().then_some("/queue"),
                set.priority.is_some().then_some("/priority"),
                set.retry.is_some().then_some("/retry"),
                set.timeouts.is_some().then_some("/timeouts"),
            ]
        });
        let changed: Vec<String> = fields.flatten().map(str::to_owned).collect();
        let named = self.0.iter().take(OWNERS_MAX);
        let details = named.filter_map(|(owner, queue)| {
            let consequence = match operation.action {
                OperationAction::DeleteSchedules => owner.after_deletion(),
                _ => owner.after_edit(changed.clone(), &Value::Null, &Value::Null)?,
            };
            let name = owner.name(&queue_name_of(&api.replica.memory(), *queue));
            Some(format!(
                "{name} declares at least one matching schedule, and {consequence}"
            ))
        });
        let details: BTreeSet<String> = details.collect();
        let more = (self.0.len() > OWNERS_MAX && !details.is_empty())
            .then(|| "further apps or files declare matching schedules too".to_owned());
        details.into_iter().chain(more).map(warning).collect()
    }
}
