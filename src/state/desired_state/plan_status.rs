//! Computes a plan's status, and checks whether the plan may be approved, reopened or applied.
//!
//! Invariant: the status is never stored. It follows from the plan and the time, so plans and approvals expire without
//! a timer.

use crate::desired_state::policy_scope::{allows, covers};
use crate::desired_state::rules::{broken_rules, in_effect};
use punctual_base::time::Timestamp;
use punctual_model::command::Actor;
use punctual_model::command::control::ControlRefusal;
use punctual_model::control::{
    Approvers, ChangePlan, ControlState, Evaluation, PlanStatus, PlannedChange, PolicyStatus,
    ResourceKind, RuleEffect,
};

/// Whether an evaluation used the current policies and has not expired.
#[must_use]
pub fn is_current(evaluation: &Evaluation, state: &ControlState, now: Timestamp) -> bool {
    evaluation.policy_version == state.policy_version
        && evaluation.valid_until.is_none_or(|until| now < until)
}

/// Whether any enforced policy rule gave the verdict `effect`, such as deny or wait.
#[must_use]
pub fn has_effect(evaluation: &Evaluation, effect: RuleEffect) -> bool {
    evaluation
        .findings
        .iter()
        .any(|finding| !finding.is_shadow && finding.effect == effect)
}

fn counts(plan: &ChangePlan, approvers: &Approvers, by: &str) -> bool {
    allows(&approvers.group, Some(by)) && (approvers.allow_author || by != plan.author.by)
}

/// Number of approvals that the plan still needs from `approvers`.
#[must_use]
pub fn missing(plan: &ChangePlan, approvers: &Approvers, now: Timestamp) -> u32 {
    let fresh = plan
        .approvals
        .iter()
        .filter(|approval| now < approval.at.plus(approvers.expires_after));
    let good = fresh.filter(|approval| counts(plan, approvers, &approval.by));
    good.fold(approvers.count, |left, _| left.saturating_sub(1))
}

/// Checks that `by` may approve the plan.
///
/// # Errors
/// The approval would not count for any policy that requires one.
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

/// Whether the cluster itself rejected the plan, because a stage (wave) of its rollout failed.
#[must_use]
pub fn is_stopped(plan: &ChangePlan) -> bool {
    plan.rejected
        .as_ref()
        .is_some_and(|it| it.by == Actor::Leader.as_str())
}

/// Checks that `person`, calling as `actor`, may reopen a rejected plan. Anyone may restart a plan that was stopped
/// automatically because a rollout stage failed.
///
/// # Errors
/// Someone else rejected the plan, and `person` is its author or is not one of its approvers.
pub fn may_reopen(plan: &ChangePlan, person: &str, actor: &str) -> Result<(), ControlRefusal> {
    match &plan.rejected {
        None => Ok(()),
        Some(it) if it.by == person || it.by == actor || is_stopped(plan) => Ok(()),
        Some(_) if person == plan.author.by => Err(ControlRefusal::OwnPlan),
        Some(_) => may_approve(plan, person),
    }
}

/// Returns the plan's status if it cannot proceed regardless of approvals and policies, for example because it has
/// expired.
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

/// Computes a plan's status from its latest policy evaluation.
#[must_use]
pub fn status(plan: &ChangePlan, now: Timestamp) -> PlanStatus {
    let evaluation = &plan.evaluation;
    if let Some(status) = closed(plan, now) {
        status
    } else if has_effect(evaluation, RuleEffect::Deny) {
        PlanStatus::Denied
    } else if evaluation
        .required
        .values()
        .any(|approvers| missing(plan, approvers, now) > 0)
    {
        PlanStatus::AwaitingApproval
    } else if has_effect(evaluation, RuleEffect::Wait) {
        PlanStatus::AwaitingWindow
    } else if plan.applied > 0 {
        PlanStatus::Applying
    } else {
        PlanStatus::Approved
    }
}

/// Checks that `changes`, the plan's next changes, may be applied now. Rules that depend only on a definition are
/// checked again, regardless of the stored evaluation.
///
/// # Errors
/// The policies have changed, or the plan's status does not allow it to be applied.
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
