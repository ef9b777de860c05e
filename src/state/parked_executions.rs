//! Manages parked executions, which wait for a free slot of their concurrency key, and promotes them to their ready
//! queues.
//!
//! Invariants:
//! 1. While slots are free, a runnable execution must be promoted, or the key would stall. Promoting too many is
//!    harmless, because a grant that finds the key full parks the execution again.
//! 2. An execution blocked by its queue or kind waits in its ready queue, so that it does not block others with the
//!    same key.
//! 3. Slots are reserved only while the key has a live lease, so a reservation ends even if its execution is gone.

use std::ops::ControlFlow;

use crate::context::Context;
use crate::grant_conditions::{BlockReason, GrantCondition, GrantSubject};
use crate::limits;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::command::outcome::Effect;
use punctual_model::execution::Execution;
use punctual_model::lease::Lease;
use punctual_store::{Direction, Family, KeyRange, View, keys};

impl Context<'_> {
    /// Returns the number of unused slots of a concurrency key, or `u32::MAX` if the key has no limit.
    #[must_use]
    pub fn free_slots(&self, tenant: TenantNo, key: &str) -> u32 {
        let name = (tenant, key.to_owned());
        let Some(limit) = self.state.keys.get(&name).and_then(|row| row.max_leased) else {
            return u32::MAX;
        };
        let used = self.state.key_leased.get(&name).copied().unwrap_or(0);
        limit.saturating_sub(used)
    }
}

/// When a concurrency key's slot is freed, waiting executions that are blocked by their queue or kind are moved aside
/// to their ready queues. This limits how many move for one slot.
const BLOCKED_PROMOTIONS_MAX: u32 = 4;

/// Whether the execution's concurrency key has all the slots that it needs; the other limit checks only test for one.
/// If not, reserves the slots. An execution that needs more slots than the key's limit runs alone.
pub(super) fn take_or_reserve(context: &mut Context<'_>, execution: &Execution) -> bool {
    let Some(key) = &execution.template.concurrency_key else {
        return true;
    };
    let (state, name) = (&*context.state, (execution.tenant, key.clone()));
    let is_short = |slots: &u32| {
        let more = u64::from(slots.saturating_sub(1));
        let look = |condition: &GrantCondition| {
            condition.check(state, context.now, GrantSubject::of(execution), more)
        };
        GrantCondition::OF_SLOTS
            .iter()
            .any(|condition| matches!(look(condition), Some(BlockReason::Full { used: 1.., .. })))
    };
    let reserved = execution.template.key_slots.filter(is_short).unwrap_or(0);
    if reserved != state.keys.get(&name).map_or(0, |row| row.reserved) {
        context.key_mut(name.0, key).reserved = reserved;
    }
    reserved == 0
}

/// Returns how many concurrency key slots an ended lease frees for waiting executions. That is 0 while slots are
/// reserved for a job that needs several. The end of the key's last lease clears the reservation.
pub(super) fn release_slots(context: &mut Context<'_>, ended: &Lease) -> u32 {
    let Some(key) = &ended.concurrency_key else {
        return 0;
    };
    let name = (ended.tenant, key.clone());
    if context
        .state
        .keys
        .get(&name)
        .is_none_or(|row| row.reserved == 0)
    {
        return ended.key_slots.unwrap_or(1);
    }
    if !context.state.key_leased.contains_key(&name) {
        context.key_mut(name.0, key).reserved = 0;
    }
    0
}

/// Fills `slots` freed slots of a concurrency key, by moving the first runnable executions from its waiting list to
/// their ready queues. Called when a lease ends, or when an execution leaves the ready queue without a lease.
///
/// # Errors
/// As [`promote_heads`].
pub(super) fn fill_slot(
    context: &mut Context<'_>,
    tenant: TenantNo,
    key: &str,
    slots: u32,
) -> Result<(), Fault> {
    let wanted = context.free_slots(tenant, key).min(slots);
    if !promote_heads(context, tenant, key, wanted, 1 + BLOCKED_PROMOTIONS_MAX)? {
        // One command can end many leases, so only the start of the key's waiting list is examined here. Ask the leader
        // to release the rest.
        context.effects.push(Effect::ReviewAdmission);
    }
    Ok(())
}

/// Moves executions from a concurrency key's waiting list to their ready queues, in order, until `wanted` runnable ones
/// or `most` in total have moved. Executions blocked by their queue or kind move too, so that they do not block the
/// rest. Returns whether `wanted` was reached or the list is empty.
///
/// # Errors
/// Any [`Fault`]; [`Fault::Invariant`] when a listed execution has no row.
pub(super) fn promote_heads(
    context: &mut Context<'_>,
    tenant: TenantNo,
    key: &str,
    wanted: u32,
    most: u32,
) -> Result<bool, Fault> {
    let name = (tenant, key.to_owned());
    let parked = |context: &Context<'_>| context.state.keys.get(&name).map_or(0, |row| row.parked);
    if wanted == 0 || parked(context) == 0 {
        return Ok(true);
    }
    let mut left = wanted;
    for id in heads(context, tenant, key, most)? {
        if left == 0 {
            break;
        }
        let row = keys::execution(tenant, &id);
        let mut execution: Execution = context
            .get(Family::Live, &row)?
            .ok_or_else(|| Fault::invariant(format!("parked execution {id} has no row")))?;
        if !limits::is_blocked_by_queue_or_kind(context, &execution) {
            left -= 1;
        }
        context.promote(&mut execution)?;
        context.put(Family::Live, row, &execution)?;
    }
    Ok(left == 0 || parked(context) == 0)
}

/// Returns the ids of the first `most` executions that wait for a concurrency key.
fn heads(
    context: &Context<'_>,
    tenant: TenantNo,
    key: &str,
    most: u32,
) -> Result<Vec<ExecutionId>, Fault> {
    let prefix = keys::parked_prefix(tenant, key);
    let mut heads = Vec::new();
    let mut foreign = false;
    context.txn.scan(
        Family::Queues,
        &KeyRange::prefix(&prefix),
        Direction::Forward,
        &mut |row, _| {
            let order = row.get(prefix.len()..).unwrap_or_default();
            let Some((_, _, id)) = keys::decode_queue_order(order) else {
                foreign = true;
                return ControlFlow::Break(());
            };
            heads.push(id);
            if heads.len() as u64 >= u64::from(most) {
                return ControlFlow::Break(());
            }
            ControlFlow::Continue(())
        },
    )?;
    if foreign {
        return Err(Fault::corrupt(
            "an entry in a concurrency key's waiting list cannot be decoded",
        ));
    }
    Ok(heads)
}

#[cfg(test)]
mod tests;
