//! Decides how much of a plan may be applied next, based on rollout waves (groups of changes that are applied one after
//! another) and on earlier rejections of the same changes.
//!
//! Invariant: a plan that contains all remaining changes of another plan continues that plan. So planning again, with
//! or without further changes, cannot bypass a rejection or a wave.

use std::collections::BTreeMap;

use super::responses;
use punctual_base::time::Timestamp;
use punctual_model::control::{ChangePlan, PlannedChange, ResourceName, plan_id};
use punctual_model::provider::{StepKind, StepPurpose, StepStatus};
use punctual_state::control::ResourceRegistry;
use punctual_state::desired_state::plan_status;
use punctual_validate::problem::{Code, Error};

/// The next action in a plan's rollout.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum RolloutAction {
    /// Apply up to this many changes.
    Apply(usize),
    /// Wait until the external schedulers have applied the current group of changes.
    Wait,
    /// Stop the plan with this hash, for this reason.
    Stop(String, String),
}

/// The rejected plans and unfinished rollouts whose remaining changes are all among `changes`.
fn predecessors<'a>(
    registry: ResourceRegistry<'_>,
    hash: &str,
    changes: impl Iterator<Item = &'a PlannedChange>,
    now: Timestamp,
) -> Result<Vec<ChangePlan>, Error> {
    let own: BTreeMap<&ResourceName, _> = changes
        .map(|it| (&it.name, (&it.before, &it.after)))
        .collect();
    let is_other = |it: &PlannedChange| own.get(&it.name) != Some(&(&it.before, &it.after));
    let mut found = Vec::new();
    for plan in registry.plans()? {
        let is_rolling = plan.applied > 0
            && plan.evaluation.waves.is_some()
            && plan_status::closed(&plan, now).is_none();
        let left = plan.frozen.change_count().saturating_sub(plan.applied) as usize;
        if plan.frozen.hash == hash || !(is_rolling || plan.rejected.is_some()) || left > own.len()
        {
            continue;
        }
        let mut repeated = 0;
        for change in crate::stored_resources::changes(registry, &plan, plan.applied) {
            if is_other(&change?) {
                break;
            }
            repeated += 1;
        }
        found.extend((left > 0 && repeated == left).then_some(plan));
    }
    Ok(found)
}

fn check_not_rejected(plans: &[ChangePlan]) -> Result<(), Error> {
    match plans.iter().find(|plan| plan.rejected.is_some()) {
        None => Ok(()),
        Some(plan) => {
            let id = plan_id(&plan.frozen.hash);
            let detail = format!(
                "this plan is blocked because it repeats the changes of plan {id}: {}",
                responses::rejection(plan)
            );
            Err(Error::new(Code::PlanRejected, detail))
        }
    }
}

/// Fails if the plan with this hash includes all remaining changes of a plan that was rejected.
pub(super) fn check_rejections<'a>(
    registry: ResourceRegistry<'_>,
    hash: &str,
    changes: impl Iterator<Item = &'a PlannedChange>,
    now: Timestamp,
) -> Result<(), Error> {
    check_not_rejected(&predecessors(registry, hash, changes, now)?)
}

pub(super) fn next(
    registry: ResourceRegistry<'_>,
    plan: &ChangePlan,
    now: Timestamp,
) -> Result<RolloutAction, Error> {
    if plan.applied == 0 {
        let changes = registry.changes(plan)?;
        let earlier = predecessors(registry, &plan.frozen.hash, changes.iter(), now)?;
        drop(changes);
        check_not_rejected(&earlier)?;
        for other in &earlier {
            let next = next_of_waves(registry, other)?;
            if !matches!(next, RolloutAction::Apply(_)) {
                return Ok(next);
            }
        }
    }
    next_of_waves(registry, plan)
}

/// Decides how to continue a plan that is rolled out in groups of changes (waves). Only changes to external schedulers
/// count towards a wave, because the others cannot fail after they are applied.
fn next_of_waves(
    registry: ResourceRegistry<'_>,
    plan: &ChangePlan,
) -> Result<RolloutAction, Error> {
    let Some((waves, policy)) = &plan.evaluation.waves else {
        return Ok(RolloutAction::Apply(usize::MAX));
    };
    let changes = registry.changes(plan)?;
    let (done, left) = changes.split_at(changes.len().min(plan.applied as usize));
    let started: Vec<_> = done.iter().filter(|it| it.reaches_provider()).collect();
    let (first, size, count) = (
        waves.first as usize,
        (waves.size as usize).max(1),
        started.len(),
    );
    let left_in_wave = count
        .checked_sub(first)
        .map_or_else(|| first - count, |later| size - later % size);
    let is_between_waves = count >= first && left_in_wave == size;
    if is_between_waves && left.iter().any(PlannedChange::reaches_provider) {
        let (failed, is_running) = outcomes(registry, &started)?;
        if let Some(example) = failed.first()
            && (failed.len() > waves.max_failures as usize || failed.len() == count)
        {
            let why = format!(
                "{} of {count} changes failed at their providers, such as {example} (too many failures for the gradual rollout of policy {policy})",
                failed.len()
            );
            return Ok(RolloutAction::Stop(plan.frozen.hash.clone(), why));
        }
        if is_running {
            return Ok(RolloutAction::Wait);
        }
    }
    let mut external = left
        .iter()
        .enumerate()
        .filter(|(_, it)| it.reaches_provider());
    Ok(RolloutAction::Apply(
        external
            .nth(left_in_wave)
            .map_or(usize::MAX, |(place, _)| place),
    ))
}

/// The resources whose operation has failed, and whether any operation is still running.
fn outcomes<'a>(
    registry: ResourceRegistry<'_>,
    changes: &[&'a PlannedChange],
) -> Result<(Vec<&'a ResourceName>, bool), Error> {
    let (mut failed, mut is_running) = (Vec::new(), false);
    for change in changes {
        let Some(row) = registry.reconciliation(&change.name)? else {
            continue;
        };
        let has_failed = matches!(
            row.operation.ended,
            Some(StepStatus::Failed | StepStatus::Cancelled)
        );
        if has_failed || row.quarantine.is_some() || row.operation.purpose == StepPurpose::Undo {
            failed.push(&change.name);
        } else {
            // A deletion is in effect once its job is disabled.
            is_running |= row.step().is_some_and(|step| step != StepKind::Delete);
        }
    }
    Ok((failed, is_running))
}
