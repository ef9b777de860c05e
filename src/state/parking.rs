//! Parked lines: what waits for a slot of its concurrency key.
//!
//! Callers: `state::admin` (a limit rises) and the commands that end a lease. Invariants:
//! 1. Promoting too many is harmless (a grant that finds the key full parks it again); promoting none that may run while
//!    slots are free would leave work standing.
//! 2. What is held by something of its own waits there, in its ready line, and not in front of others at the key.
//! 3. Slots are reserved only while the key has a live lease, so a reservation whose execution is gone ends by itself.

use std::ops::ControlFlow;

use crate::context::Context;
use crate::gates::{Gate, Hold, Subject};
use crate::limits;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::command::outcome::Effect;
use punctual_model::execution::Execution;
use punctual_model::lease::Lease;
use punctual_store::{Direction, Family, KeyRange, View, keys};

impl Context<'_> {
    /// Slots of a concurrency key that no live lease uses; `u32::MAX` without a limit.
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

/// Executions that are held by something of their own and pass on to their lines for the sake of one slot.
const HELD_MAX: u32 = 4;

/// Whether all slots that an execution takes are free; the gates have looked for one. If not, they are reserved. One that takes
/// more than there are runs alone.
pub(super) fn take_or_reserve(context: &mut Context<'_>, execution: &Execution) -> bool {
    let Some(key) = &execution.template.concurrency_key else {
        return true;
    };
    let (state, name) = (&*context.state, (execution.tenant, key.clone()));
    let is_short = |slots: &u32| {
        let more = u64::from(slots.saturating_sub(1));
        let look = |gate: &Gate| gate.look(state, context.now, Subject::of(execution), more);
        Gate::OF_SLOTS
            .iter()
            .any(|gate| matches!(look(gate), Some(Hold::Full { used: 1.., .. })))
    };
    let reserved = execution.template.key_slots.filter(is_short).unwrap_or(0);
    if reserved != state.keys.get(&name).map_or(0, |row| row.reserved) {
        context.key_mut(name.0, key).reserved = reserved;
    }
    reserved == 0
}

/// Ends a reservation with the last lease of its key. Answers how many slots of `ended` are for parked work: none while they
/// are reserved.
pub(super) fn give_back(context: &mut Context<'_>, ended: &Lease) -> u32 {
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

/// Lets the first of a parked line that may run take `slots` that have come free. Called when a lease of the key ends, or
/// when an execution that was offered leaves its line without one.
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
    if !promote_heads(context, tenant, key, (wanted, 1 + HELD_MAX))? {
        // A command ends many leases, so the walk is short; the leader goes on with it.
        context.effects.push(Effect::ReviewAdmission);
    }
    Ok(())
}

/// Moves heads of a parked line to their ready lines, in the line's order, until `wanted` of them may run. One that is
/// held by something of its own (a paused or full queue, a paused kind) goes too, so that it waits at what holds it and
/// not in front of others; it counts only to `most`, the bound of all. Answers whether `wanted` was reached or nothing
/// is left.
///
/// # Errors
/// Any [`Fault`]; [`Fault::Invariant`] when a parked execution has no row.
pub(super) fn promote_heads(
    context: &mut Context<'_>,
    tenant: TenantNo,
    key: &str,
    (wanted, most): (u32, u32),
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
        if !limits::is_held(context, &execution) {
            left -= 1;
        }
        context.promote(&mut execution)?;
        context.put(Family::Live, row, &execution)?;
    }
    Ok(left == 0 || parked(context) == 0)
}

/// The first executions of a parked line.
fn heads(
    context: &Context<'_>,
    tenant: TenantNo,
    key: &str,
    most: u32,
) -> Result<Vec<ExecutionId>, Fault> {
    let prefix = keys::parked_line(tenant, key);
    let mut heads = Vec::new();
    let mut foreign = false;
    context.txn.scan(
        Family::Lines,
        &KeyRange::prefix(&prefix),
        Direction::Forward,
        &mut |row, _| {
            let order = row.get(prefix.len()..).unwrap_or_default();
            let Some((_, _, id)) = keys::decode_line_order(order) else {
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
