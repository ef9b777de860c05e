//! Deletes a tenant. The tenant is closed immediately, kept for a hold period, and then removed in the steps of a bulk
//! operation.
//!
//! Each step finds its own rows, because no filter applies. Any new kind of tenant row must be removed in
//! [`remove_next`]; a test checks for leftover rows.
//!
//! Invariants:
//! 1. Nothing is removed during the hold period, and aborting restores the tenant's earlier pause state.
//! 2. The state is consistent after every step, because schedules and executions are ended by ordinary commands.
//! 3. Audit records stay for their retention period, and the tenant's number is never reused.

use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::Context;
use crate::control::ResourceRegistry;
use crate::history::{first_row, kept_range, past_its_tag};
use crate::label_index;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::{audit, batches, chains, dead_letter_groups, preconditions, sequences};
use punctual_base::fault::Fault;
use punctual_base::ids::{OperationId, TenantId, TenantNo};
use punctual_base::time::Millis;
use punctual_model::circuit_breaker::BrakeScope;
use punctual_model::command::admin::{
    AdminCommand, DeleteTenant, PauseScope, PutThrottle, SetPause,
};
use punctual_model::command::control::{ControlCommand, ControlRefusal};
use punctual_model::command::executions::{CancelExecution, CancelMode};
use punctual_model::command::operations::{CreateOperation, OperationCommand};
use punctual_model::command::outcome::{Effect, Outcome, Refusal, Written};
use punctual_model::command::schedules::DeleteSchedule;
use punctual_model::command::{Actor, Command, Expect};
use punctual_model::execution::{Execution, FinalExecution};
use punctual_model::history::DeletedTenant;
use punctual_model::operation::{
    Operation, OperationAction, OperationSpec, OperationState, Selection, TenantDeletion,
};
use punctual_model::policy::PauseInfo;
use punctual_model::queue::KeyState;
use punctual_model::retention::RetentionClass;
use punctual_model::schedule::Schedule;
use punctual_store::keys::{self, HistoryKey};
use punctual_store::value::{self, StoredRow};
use punctual_store::{Family, KeyRange};

/// Maximum number of objects that one step removes.
const STEP_MAX: u32 = 100;

/// Rejects a command that would change a tenant that is being deleted. The leader's commands are allowed, so leases
/// still expire.
#[inline]
pub(crate) fn reject_if_deleting(
    context: &Context<'_>,
    command: &Command,
    body: &dyn Apply,
) -> Option<Refusal> {
    let state = &*context.state;
    if state.operations.is_empty() || context.caller.actor == Actor::Leader {
        return None;
    }
    let tenant = match command {
        Command::Operation(OperationCommand::Steer(_)) => return None,
        Command::Control(ControlCommand::Force(force)) => {
            return reject_if_deleting(context, &force.write.command(), body);
        }
        Command::Admin(AdminCommand::PutTenant(put)) => context.tenant(&put.tenant).ok(),
        Command::Admin(
            AdminCommand::SetPause(SetPause { scope, .. })
            | AdminCommand::PutThrottle(PutThrottle { scope, .. }),
        ) => match scope {
            PauseScope::Tenant(id) | PauseScope::Key { tenant: id, .. } => context.tenant(id).ok(),
            _ => body.tenant(state),
        },
        _ => body.tenant(state),
    };
    let operation = state.tenants.get(&tenant?)?.deletion?;
    Some(Refusal::TenantDeleting { operation })
}

impl Apply for DeleteTenant {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let no = context.tenant(&self.tenant).unwrap_or(NO_TENANT);
        let Some(row) = context.state.tenants.get(&no).cloned() else {
            return Err(Refusal::TenantNotFound.into());
        };
        if no == TenantNo::DEFAULT {
            return Err(Refusal::Protected.into());
        }
        if let Some(OperationId(revision)) = row.deletion {
            let written = Written::Existing;
            return Ok(Outcome::Written { written, revision });
        }
        preconditions::expect(self.expect, Some(row.revision))?;
        if let Some(managed) = ResourceRegistry(&context.txn).any_of(&self.tenant)? {
            return Err(ControlRefusal::TenantManaged(managed).into());
        }
        let used = context.state.usage.get(&no).cloned().unwrap_or_default();
        let begun = operation(self, used.schedules.saturating_add(used.open)).apply(context)?;
        let (id, now) = (OperationId(context.revision()), context.now);
        if let Some(operation) = context.operation_mut(id) {
            operation.deletion = Some(TenantDeletion {
                tenant: row.id,
                hold_until: now.plus(self.hold),
                paused: row.paused,
            });
        }
        let pause = PauseInfo {
            by: context.caller.actor.as_str().to_owned(),
            reason: Some(format!("operation {id} deletes the tenant")),
            since: now,
            until: None,
        };
        mark(context, no, Some(id), Some(pause));
        context.audit(NO_TENANT, "tenant.delete", self.tenant.to_string())?;
        Ok(begun)
    }
}

/// Builds the bulk operation that deletes a tenant. History rows are not counted, so `matched` is a minimum.
pub(crate) fn operation(command: &DeleteTenant, matched: u64) -> CreateOperation {
    let spec = OperationSpec {
        action: OperationAction::DeleteTenant,
        selection: Selection::default(),
        rate: command.rate,
        canary: 0,
        max_failed: 100,
        mode: CancelMode::Now,
        range: None,
        ramp: Millis::ZERO,
        changes: None,
    };
    CreateOperation {
        tenant: command.tenant.clone(),
        spec,
        matched,
        at_least: true,
    }
}

/// Marks a tenant as being deleted by the bulk operation `deletion`, or clears that mark if it is `None`.
pub(crate) fn mark(
    context: &mut Context<'_>,
    no: TenantNo,
    deletion: Option<OperationId>,
    paused: Option<PauseInfo>,
) {
    let revision = context.revision();
    if let Some(row) = context.tenant_mut(no) {
        (row.deletion, row.paused, row.revision) = (deletion, paused, revision);
    }
    context.effects.push(Effect::ReviewAdmission);
}

/// Removes as many objects as the operation's rate allows in 100 ms, and the tenant itself once it is empty.
pub(crate) fn step(context: &mut Context<'_>, mut row: Operation, name: &TenantId) -> ApplyResult {
    let others = context.state.operations.values();
    let others = others.filter(|other| other.tenant == row.tenant && other.id != row.id);
    for id in others.map(|other| other.id).collect::<Vec<_>>() {
        context.remove_operation(id);
    }
    let mut done = 0;
    while done < row.spec.rate.div_ceil(10).clamp(1, STEP_MAX) {
        if !remove_next(context, row.tenant, name, &mut row.cursor)? {
            remove_tenant(context, row.tenant, name)?;
            row.state = OperationState::Done { at: context.now };
            break;
        }
        done += 1;
        if context.is_entry_full() {
            break;
        }
    }
    row.steps += 1;
    row.done += u64::from(done);
    context.put_operation(row);
    Ok(Outcome::Processed { done })
}

/// Removes the tenant's next object, and returns whether there was one. `cursor` is the previous object's key, which
/// avoids scanning past all earlier deletions.
fn remove_next(
    context: &mut Context<'_>,
    no: TenantNo,
    name: &TenantId,
    cursor: &mut Vec<u8>,
) -> Result<bool, Fault> {
    let (tenant, expect) = (name.clone(), Expect::Any);
    let used = context.state.usage.get(&no).cloned().unwrap_or_default();
    let own = context.state.keys.range((no, String::new())..);
    let mut own = own.take_while(|((owner, _), _)| *owner == no);
    let key = own
        .find(|(_, row)| **row != KeyState::default())
        .map(|((_, key), _)| key.clone());
    if used.schedules > 0 {
        let Schedule { id, .. } = next_live(context, keys::SCHEDULE, no, cursor)?;
        let _found_again_if_refused = DeleteSchedule::new(tenant, id, expect).try_apply(context)?;
    } else if used.open > 0 {
        let Execution { id, .. } = next_live(context, keys::EXECUTION, no, cursor)?;
        let mode = CancelMode::Now;
        let _found_again_if_refused = CancelExecution {
            tenant,
            id,
            mode,
            expect,
        }
        .try_apply(context)?;
    } else if let Some(key) = key {
        *context.key_mut(no, &key) = KeyState::default();
    } else if !remove_group(context, no, cursor)? {
        return remove_history(context, no, cursor);
    }
    Ok(true)
}

/// Returns the tenant's next row of type `tag` from the key `cursor` on. Such a row must exist. The search wraps
/// around, because a new notification may sort before `cursor`.
fn next_live<T: StoredRow>(
    context: &Context<'_>,
    tag: u8,
    tenant: TenantNo,
    cursor: &mut Vec<u8>,
) -> Result<T, Fault> {
    let all = KeyRange::prefix(&[&[tag], tenant.0.to_be_bytes().as_slice()].concat());
    let rest = KeyRange {
        from: all.from.clone().max(cursor.clone()),
        to: all.to.clone(),
    };
    for range in [rest, all] {
        if let Some((key, bytes)) = first_row(&context.txn, Family::Live, &range)? {
            *cursor = key;
            return value::decode(&bytes);
        }
    }
    Err(Fault::invariant(format!(
        "tenant {} cannot be deleted: its counters say that rows remain, but the store has none; run `punctual store verify`",
        tenant.0
    )))
}

/// Removes one of the tenant's remaining rows of these kinds: batches and their members, hosts, sequences that a dead
/// letter blocks, and chained runs that wait for their parents. Returns `false` if no such row is left.
fn remove_group(
    context: &mut Context<'_>,
    tenant: TenantNo,
    cursor: &mut Vec<u8>,
) -> Result<bool, Fault> {
    const TAGS: [u8; 4] = [keys::BATCH, keys::HOST, keys::SEQUENCE, keys::JOIN];
    let from = match cursor.first() {
        Some(tag) if TAGS.contains(tag) => cursor.clone(),
        // The deletion has already reached the history rows, which are deleted last.
        Some(tag) if !tag.is_ascii_alphabetic() => return Ok(false),
        _ => Vec::new(),
    };
    for tag in TAGS {
        let mut range = KeyRange::prefix(&keys::of_tenant(tag, tenant));
        range.from = range.from.max(from.clone());
        let Some((key, bytes)) = first_row(&context.txn, Family::Live, &range)? else {
            continue;
        };
        cursor.clone_from(&key);
        match tag {
            keys::BATCH => batches::remove(context, value::decode(&bytes)?, 1)?,
            // The tenant's jobs are already gone, so releasing the sequence deletes it.
            keys::SEQUENCE => sequences::release(context, tenant, value::decode(&bytes)?)?,
            keys::JOIN => chains::joins::remove(context, value::decode(&bytes)?),
            _ => context.delete(Family::Live, key),
        }

        return Ok(true);
    }
    Ok(false)
}

/// Removes the tenant's next finished execution or occurrence history row, with a few seeks for each bucket skipped.
fn remove_history(
    context: &mut Context<'_>,
    tenant: TenantNo,
    cursor: &mut Vec<u8>,
) -> Result<bool, Fault> {
    // Keys of `history` begin with a small number, all others with a letter.
    let from = Some(cursor.clone()).filter(|key| !key.first().is_some_and(u8::is_ascii_alphabetic));
    for class in RetentionClass::all() {
        let mut range = kept_range(&context.state.cluster, class);
        range.from = range.from.max(from.clone().unwrap_or_default());
        while let Some((key, bytes)) = first_row(&context.txn, Family::History, &range)? {
            let found = HistoryKey::read(&key).ok_or_else(|| {
                Fault::corrupt("a stored key of the execution history is too short")
            })?;
            if found.tenant != tenant {
                let bucket = found
                    .bucket
                    .saturating_add(u32::from(found.tenant > tenant));
                range.from = keys::final_prefix(class, bucket, tenant).max(past_its_tag(&key));
                continue;
            }
            // Audit records stay, and a dead letter group is deleted with its last dead letter.
            if matches!(found.tag, keys::AUDIT | keys::DEAD_GROUP) {
                range.from = past_its_tag(&key);
                continue;
            }
            if found.tag == keys::FINAL {
                let done: FinalExecution = value::decode(&bytes)?;
                dead_letter_groups::remove_from_group(context, &done, (class, found.bucket))?;
                label_index::remove(context, &done.execution, Some((class, found.bucket)));
                crate::logs::discard(context, &done.execution, (class, found.bucket))?;
                if done.execution.chosen_id {
                    context.delete(Family::Keys, keys::pointer(&done.execution.id, tenant));
                }
            }
            cursor.clone_from(&key);
            context.delete(Family::History, key);
            return Ok(true);
        }
    }
    Ok(false)
}

fn remove_tenant(context: &mut Context<'_>, no: TenantNo, name: &TenantId) -> Result<(), Fault> {
    let is_its =
        |scope: &&BrakeScope| matches!(scope, BrakeScope::Key { tenant, .. } if tenant == name);
    let brakes: Vec<_> = context
        .state
        .breakers
        .keys()
        .filter(is_its)
        .cloned()
        .collect();
    for scope in &brakes {
        context.remove_breaker(scope);
    }
    let is_its = |scope: &&PauseScope| matches!(scope, PauseScope::Tenant(tenant) | PauseScope::Key { tenant, .. } if tenant == name);
    let throttles: Vec<_> = context
        .state
        .throttles
        .keys()
        .filter(is_its)
        .cloned()
        .collect();
    for scope in &throttles {
        context.remove_throttle(scope);
    }
    context
        .cluster_mut()
        .troubled
        .retain(|(tenant, _)| *tenant != no);
    crate::calendars::remove_all(context, no);
    crate::channels::remove_all(context, no);
    crate::problems::remove_tenant(context, no)?;
    context.remove_tenant(no);
    context.effects.push(Effect::ReviewAdmission);
    let mut key = keys::deleted_tenants(audit::class(), audit::class().bucket(context.now));
    key.extend_from_slice(&no.0.to_be_bytes());
    context.put(
        Family::History,
        key,
        &DeletedTenant {
            number: no,
            id: name.clone(),
        },
    )?;
    context.audit(NO_TENANT, "tenant.removed", name.to_string())
}
