//! Tracks executions that wait for other executions to end, and releases them when those dependencies have ended.
//!
//! Invariants:
//! 1. An execution that waits for dependencies has no timer and is in no ready queue. Each open dependency lists it in
//!    `dependents`, so ending an execution without dependents reads nothing.
//! 2. The log entry that ends the last dependency makes the dependent due.
//! 3. Ending an execution never ends a dependent in the same command. A dependent that can never run gets a timer that
//!    fires immediately instead. So a failure spreads one link at a time, and one end rewrites at most
//!    [`limits::DEPENDENTS`] rows.

use crate::context::Context;
use crate::finishing::FinalOutcome;
use crate::{batches, executions, quotas};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_base::{limits, width};
use punctual_model::batch::STEP_MEMBERS;
use punctual_model::command::outcome::{Quota, Refusal};
use punctual_model::dependency::{After, Awaited, DependencyStatus, Otherwise};
use punctual_model::execution::{Execution, ExecutionState, FinalReason};
use punctual_store::{Family, keys};

/// Maximum number of successive replays followed to find an execution's latest replay.
const REPLAYS_FOLLOWED: usize = 10;

/// The initial dependency state for a new execution, or the reason to reject the execution.
type DependencyLookup = Result<Result<Option<Box<Awaited>>, Refusal>, Fault>;

fn open(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ExecutionId,
) -> Result<Option<Execution>, Fault> {
    context.get(Family::Live, &keys::execution(tenant, id))
}

/// Reads the state of each dependency in `after`, and checks that each open one can take another dependent.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(super) fn look_up(
    context: &Context<'_>,
    tenant: TenantNo,
    after: Option<&After>,
) -> DependencyLookup {
    let Some(after) = after else {
        return Ok(Ok(None));
    };
    let mut awaited = Awaited::new(after.clone());
    for id in &after.executions {
        if let Some(mut first) = open(context, tenant, id)? {
            prune_dependents(context, &mut first)?;
            let count = width::to_u64(first.dependents.len());
            if let Err(refusal) = quotas::within(Quota::Dependents, limits::DEPENDENTS.max, count) {
                return Ok(Err(refusal));
            }
        } else if let Some((_, _, done)) = context.final_execution(tenant, id)? {
            awaited.record_end(id, done.execution.state);
        } else {
            let execution = id.clone();
            return Ok(Err(Refusal::DependencyNotFound { execution }));
        }
    }
    Ok(Ok(Some(Box::new(awaited))))
}

/// Like [`look_up`], for the replay of a dead letter. If the original never ran because of its dependencies, the replay
/// waits for the unmet ones, or for their latest replays. This preserves the order.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(super) fn look_up_for_replay(context: &Context<'_>, dead: &Execution) -> DependencyLookup {
    let Some(former) = dead
        .awaited
        .as_ref()
        .filter(|a| a.status() == DependencyStatus::Unmet)
    else {
        return Ok(Ok(None));
    };
    let mut executions: Vec<_> = former
        .blocker()
        .into_iter()
        .chain(&former.open)
        .cloned()
        .collect();
    let (mut expired, mut succeeded) = (Vec::new(), Vec::new());
    for id in &mut executions {
        for _ in 0..REPLAYS_FOLLOWED {
            // Check the open executions first, because a history lookup is slowest when it finds nothing.
            if open(context, dead.tenant, id)?.is_some() {
                break;
            }
            let Some((_, _, done)) = context.final_execution(dead.tenant, id)? else {
                expired.push(id.clone());
                break;
            };
            let Some(replay) = done.replayed_as else {
                break;
            };
            succeeded.extend(batches::succeeded_up_to(context, &done.execution, 1)?);
            *id = replay;
        }
    }
    if !expired.iter().all(|id| succeeded.contains(id)) {
        succeeded.extend(batches::succeeded_up_to(context, dead, STEP_MEMBERS)?);
    }
    // A dependency that has left the history needs no lookup if its batch shows that it succeeded.
    let needs_lookup = |id: &&ExecutionId| !(expired.contains(id) && succeeded.contains(id));
    let after = After {
        executions: executions.iter().filter(needs_lookup).cloned().collect(),
        ..former.after
    };
    let mut found = look_up(context, dead.tenant, Some(&after))?;
    if let Ok(Some(awaited)) = &mut found {
        awaited.after.executions = executions;
    }
    if let Ok(Some(awaited)) = &found
        && awaited.status() == DependencyStatus::Unmet
        && let Some(blocker) = awaited.blocker().cloned()
    {
        return Ok(Err(Refusal::DependencyUnmet { blocker }));
    }
    Ok(found)
}

/// The dependents of `first` that still wait for it.
fn waiting(context: &Context<'_>, first: &Execution) -> Result<Vec<Execution>, Fault> {
    let waits = |row: &Execution| row.awaited.as_ref().is_some_and(|a| a.waits_for(&first.id));
    let mut found = Vec::new();
    for id in &first.dependents {
        found.extend(open(context, first.tenant, id)?.filter(waits));
    }
    Ok(found)
}

/// If the list of dependents is full, removes those that no longer wait. Removing a dependent as soon as it stops
/// waiting would cost one write for each of its dependencies.
fn prune_dependents(context: &Context<'_>, first: &mut Execution) -> Result<(), Fault> {
    if first.dependents.len() >= limits::DEPENDENTS.longest() {
        first.dependents = waiting(context, first)?
            .into_iter()
            .map(|row| row.id)
            .collect();
    }
    Ok(())
}

/// Adds a new execution to the `dependents` of each execution that it waits for.
///
/// # Errors
/// Any [`Fault`]; [`Fault::Invariant`] if a dependency has ended since [`look_up`].
pub(super) fn link(context: &mut Context<'_>, new: &Execution) -> Result<(), Fault> {
    let awaited = new
        .awaited
        .iter()
        .filter(|a| a.status() == DependencyStatus::Pending);
    for id in awaited.flat_map(|awaited| &awaited.open) {
        let gone = || Fault::invariant(format!("{} waits for {id}, which is not open", new.id));
        let mut first = open(context, new.tenant, id)?.ok_or_else(gone)?;
        if !first.dependents.contains(&new.id) {
            prune_dependents(context, &mut first)?;
            first.dependents.push(new.id.clone());
            context.put(Family::Live, keys::execution(new.tenant, id), &first)?;
        }
    }
    Ok(())
}

/// Records the end of an execution in each dependent that waits for it.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(super) fn notify_dependents(context: &mut Context<'_>, ended: &Execution) -> Result<(), Fault> {
    for mut next in waiting(context, ended)? {
        if let Some(awaited) = &mut next.awaited {
            awaited.record_end(&ended.id, ended.state);
        }
        executions::place_again(context, &mut next)?;
        context.put(Family::Live, keys::execution(next.tenant, &next.id), &next)?;
    }
    Ok(())
}

/// Returns the final state for an execution whose dependencies can never be met, or `None` if it can still run.
pub(super) fn unmet(execution: &Execution) -> Option<FinalOutcome> {
    let awaited = execution.awaited.as_ref()?;
    let state = match awaited.after.otherwise {
        Otherwise::Cancel => ExecutionState::Cancelled,
        Otherwise::DeadLetter => ExecutionState::DeadLettered,
    };
    (awaited.status() == DependencyStatus::Unmet)
        .then(|| FinalOutcome::plain(state, FinalReason::DependencyUnmet))
}

#[cfg(test)]
mod tests;
