//! Whether a plan may go on.
//!
//! Callers: apply, before each step and each approval; answers. Invariant: a status is never stored. It follows from the
//! plan and the time, so plans and approvals expire without a timer.

use crate::desired::rules::{broken_rules, in_effect};
use crate::desired::scope::{allows, covers};
use punctual_base::time::Timestamp;
use punctual_model::command::Actor;
use punctual_model::command::control::ControlRefusal;
use punctual_model::control::{
    Approvers, ChangePlan, ControlState, Evaluation, PlanStatus, PlannedChange, PolicyStatus,
    ResourceKind, RuleEffect,
};

/// Whether an evaluation is that of the policies as they are now.
#[must_use]
pub fn is_current(evaluation: &Evaluation, state: &ControlState, now: Timestamp) -> bool {
    evaluation.policy_version == state.policy_version
        && evaluation.valid_until.is_none_or(|until| now < until)
}

/// Whether an enforced rule has this effect.
#[must_use]
pub fn says(evaluation: &Evaluation, effect: RuleEffect) -> bool {
    evaluation
        .findings
        .iter()
        .any(|finding| !finding.is_shadow && finding.effect == effect)
}

fn counts(plan: &ChangePlan, approvers: &Approvers, by: &str) -> bool {
    allows(&approvers.group, Some(by)) && (approvers.allow_author || by != plan.author.by)
}

/// How many approvals `approvers` are still owed.
#[must_use]
pub fn missing(plan: &ChangePlan, approvers: &Approvers, now: Timestamp) -> u32 {
    let fresh = plan
        .approvals
        .iter()
        .filter(|approval| now < approval.at.plus(approvers.expires_after));
    let good = fresh.filter(|approval| counts(plan, approvers, &approval.by));
    good.fold(approvers.count, |left, _| left.saturating_sub(1))
}

/// # Errors
/// The approval would count for none of the policies that ask for one.
pub fn may_approve(plan: &ChangePlan, by: &str) -> Result<(), ControlRefusal> {
    let required = &plan.evaluation.required;
    if required.is_empty()
        || required
            .values()
            .any(|approvers| counts(plan, approvers, by))
    {
        Ok(())
    } else if by == plan.author.by {
        Err(ControlRefusal::OwnPlan)
    } else {
        Err(ControlRefusal::NoApprover)
    }
}

/// Whether the cluster itself rejected the plan, because a wave failed.
#[must_use]
pub fn is_stopped(plan: &ChangePlan) -> bool {
    plan.rejected
        .as_ref()
        .is_some_and(|it| it.by == Actor::Leader.as_str())
}

/// Whether `person`, calling as `actor`, may lift the rejection of a plan. Anyone may restart a plan that a wave stopped.
///
/// # Errors
/// Somebody else rejected it, and `person` is its author or none of its approvers.
pub fn may_reopen(plan: &ChangePlan, person: &str, actor: &str) -> Result<(), ControlRefusal> {
    match &plan.rejected {
        None => Ok(()),
        Some(it) if it.by == person || it.by == actor || is_stopped(plan) => Ok(()),
        Some(_) if person == plan.author.by => Err(ControlRefusal::OwnPlan),
        Some(_) => may_approve(plan, person),
    }
}

/// The status of a plan that neither people nor policies can bring further.
#[must_use]
pub fn closed(plan: &ChangePlan, now: Timestamp) -> Option<PlanStatus> {
    let all = [
        (plan.frozen.parts.is_empty(), PlanStatus::Empty),
        (
            plan.applied == plan.frozen.change_count(),
            PlanStatus::Succeeded,
        ),
        (plan.rejected.is_some(), PlanStatus::Rejected),
        (plan.stale.is_some(), PlanStatus::Stale),
        (plan.expires_at <= now, PlanStatus::Expired),
        (
            (plan.parts_stored as usize) < plan.frozen.parts.len(),
            PlanStatus::Draft,
        ),
    ];
    all.into_iter()
        .find_map(|(holds, status)| holds.then_some(status))
}

/// By the plan's latest evaluation.
#[must_use]
pub fn status(plan: &ChangePlan, now: Timestamp) -> PlanStatus {
    let evaluation = &plan.evaluation;
    if let Some(status) = closed(plan, now) {
        status
    } else if says(evaluation, RuleEffect::Deny) {
        PlanStatus::Denied
    } else if evaluation
        .required
        .values()
        .any(|approvers| missing(plan, approvers, now) > 0)
    {
        PlanStatus::AwaitingApproval
    } else if says(evaluation, RuleEffect::Wait) {
        PlanStatus::AwaitingWindow
    } else if plan.applied > 0 {
        PlanStatus::Applying
    } else {
        PlanStatus::Approved
    }
}

/// Whether `changes`, the next of the plan, may be carried out now. The rules that need only a definition are checked
/// again, whatever the evaluation says.
///
/// # Errors
/// What is in the way.
pub fn may_step(
    plan: &ChangePlan,
    state: &ControlState,
    changes: &[PlannedChange],
    now: Timestamp,
) -> Result<(), ControlRefusal> {
    if !is_current(&plan.evaluation, state, now) {
        return Err(ControlRefusal::PolicyMoved);
    }
    match status(plan, now) {
        PlanStatus::Approved | PlanStatus::Applying => {}
        other => return Err(ControlRefusal::Status(other)),
    }
    let policies = state
        .policies
        .values()
        .filter_map(|versions| in_effect(versions, now));
    for policy in policies.filter(|policy| policy.status == PolicyStatus::Active) {
        for change in changes
            .iter()
            .filter(|change| change.name.kind != ResourceKind::Policy)
        {
            if let Some(after) = &change.after
                && covers(&policy.scope, &plan.frozen.collection, change)
                && !broken_rules(&policy.rules, &change.name, after).is_empty()
            {
                return Err(ControlRefusal::Status(PlanStatus::Denied));
            }
        }
    }
    Ok(())
}
