//! Implements circuit breakers (`brake` in the API). Users configure them, and the outcomes of attempts engage and
//! release them.
//!
//! Invariants:
//! 1. Only successes, retryable failures and attempt timeouts count. A lost lease indicates a worker problem, and a
//!    permanent failure a problem with that one execution.
//! 2. A released circuit breaker is not written while all attempts succeed.
//! 3. At most [`SPARED`] failures of an execution are exempt from its attempt limit, so a job that is itself broken
//!    still ends.

use std::collections::BTreeMap;

use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::Context;
use crate::grant_conditions::{GrantCondition, GrantSubject};
use crate::lease_end::LeaseEnd;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::{limits, notifications, quotas};
use punctual_base::fault::Fault;
use punctual_base::ids::{Revision, TenantId, TenantNo};
use punctual_base::limits::{BRAKES, SPARED};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_model::circuit_breaker::{Brake, BrakeScope, BrakeState, STEPS, Slowed};
use punctual_model::command::admin::PutBrake;
use punctual_model::command::outcome::{Effect, Outcome, Quota, Refusal, Written};
use punctual_model::execution::{AttemptOutcome, Execution};

impl Apply for PutBrake {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        owner(state, &self.scope)
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let (scope, tenant) = (&self.scope, self.tenant(context.state));
        match scope {
            BrakeScope::Queue(id) if context.queue(id).is_none() => {
                return Err(Refusal::QueueNotFound.into());
            }
            BrakeScope::Key { .. } if tenant.is_none() => {
                return Err(Refusal::TenantNotFound.into());
            }
            _ => {}
        }
        let answer = |written, revision| Ok(Outcome::Written { written, revision });
        let present = context.state.breakers.get(scope);
        if present.map(|row| &row.spec) == self.spec.as_ref() {
            return answer(
                Written::Unchanged,
                present.map_or(Revision::default(), |row| row.revision),
            );
        }
        let others = width::to_u64(context.state.breakers.len()) - u64::from(present.is_some());
        quotas::within(Quota::Brakes, BRAKES.max, others)?;
        if quotas::has_shares(context.state) && present.is_none() {
            let tenants = context.state.breakers.keys().map(tenant_of);
            let quota_check =
                quotas::within_share_of(Quota::Brakes, BRAKES.max, tenant_of(scope), tenants);
            quota_check?;
        }
        let was_slowed = present.is_some_and(|row| row.slowed.is_some());
        let revision = context.revision();
        match self.spec.clone() {
            None => context.remove_breaker(scope),
            Some(spec) => {
                let mut row = Brake {
                    scope: scope.clone(),
                    spec,
                    revision,
                    failures: 0,
                    slowed: None,
                    told: BTreeMap::new(),
                };
                if was_slowed || row.spec.is_manual {
                    engage(&mut row, context.now);
                }
                context.put_breaker(row);
            }
        }
        let action = format!("{}.brake", scope.noun());
        context.audit(tenant.unwrap_or(NO_TENANT), &action, scope.name())?;
        context.effects.push(Effect::ReviewAdmission);
        answer(Written::Updated, revision)
    }
}

#[must_use]
pub fn owner(state: &MemoryState, scope: &BrakeScope) -> Option<TenantNo> {
    match scope {
        BrakeScope::Key { tenant, .. } => state.tenant_numbers.get(tenant).copied(),
        BrakeScope::Queue(_) | BrakeScope::Kind(_) => None,
    }
}

/// Checks whether a circuit breaker's rate limit allows one more lease, after `under_way` pending ones. Returns the
/// limiter's new state (its GCRA theoretical arrival time), or when to retry, or `None` if the breaker is not engaged.
/// `spent_ns` is used instead of the stored state if it is later.
#[must_use]
pub fn take(
    brake: &Brake,
    spent_ns: u64,
    under_way: u64,
    now: Timestamp,
) -> Option<Result<u64, Timestamp>> {
    let spent_ns = brake.slowed?.rate_tat_ns.max(spent_ns);
    Some(limits::take_behind(
        &brake.rate()?,
        spent_ns,
        under_way,
        now,
    ))
}

fn spend_one(brake: &mut Brake, now: Timestamp) {
    if let (Some(Ok(spent_ns)), Some(slowed)) = (take(brake, 0, 0, now), &mut brake.slowed) {
        slowed.rate_tat_ns = spent_ns;
    }
}

/// Counts a new lease against the rate limit of each active circuit breaker that covers the execution.
pub(super) fn spend(context: &mut Context<'_>, execution: &Execution) {
    for condition in GrantCondition::BREAKERS {
        let brake = condition.breaker(context.state, GrantSubject::of(execution));
        if let Some(mut brake) = brake.filter(|brake| brake.slowed.is_some()).cloned() {
            spend_one(&mut brake, context.now);
            context.put_breaker(brake);
        }
    }
}

/// Reports the end of a lease to the circuit breakers that cover the execution. Returns `true` for a failure during an
/// outage, which does not use up an attempt.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(super) fn record_attempt(
    context: &mut Context<'_>,
    execution: &Execution,
    end: &LeaseEnd,
) -> Result<bool, Fault> {
    let has_failed = match end.outcome {
        _ if context.state.breakers.is_empty() || execution.cancel.is_some() => return Ok(false),
        AttemptOutcome::Succeeded => false,
        AttemptOutcome::Failed | AttemptOutcome::AttemptTimeout if end.retry_hint.retryable => true,
        _ => return Ok(false),
    };
    let lease = context.state.lease(execution.tenant, &execution.id);
    let began = lease.map_or(context.now, |lease| lease.granted_at);
    let mut is_outage = false;
    for condition in GrantCondition::BREAKERS {
        let Some(before) = condition.breaker(context.state, GrantSubject::of(execution)) else {
            continue;
        };
        if before.slowed.is_some_and(|slowed| began <= slowed.since) {
            is_outage = true;
        } else if has_failed || before.failures != 0 || before.slowed.is_some() {
            let (mut brake, was) = (before.clone(), before.slowed);
            update_breaker(&mut brake, has_failed, context.now);
            is_outage |= brake.state() == BrakeState::Engaged;
            if brake.slowed != was {
                context.effects.push(Effect::ReviewAdmission);
            }
            if brake.slowed.is_some() != was.is_some() {
                let tenant = owner(context.state, &brake.scope).unwrap_or(TenantNo::DEFAULT);
                notifications::on_breaker_change(context, tenant, &mut brake)?;
            }
            context.put_breaker(brake);
        }
    }
    // With `max_attempts` of 1, the user has asked that the job is never repeated.
    let may_repeat = execution.template.retry.max_attempts > 1;
    Ok(has_failed && is_outage && may_repeat && u64::from(execution.spared) < SPARED.max)
}

/// Updates a circuit breaker's state with the outcome of one attempt.
fn update_breaker(brake: &mut Brake, has_failed: bool, now: Timestamp) {
    let window = brake.spec.window.clamp(1, u64::BITS);
    brake.failures =
        ((brake.failures << 1) | u64::from(has_failed)) & (u64::MAX >> (u64::BITS - window));
    if has_failed {
        let is_over =
            brake.failures.count_ones() * 100 > brake.spec.max_failed.saturating_mul(window);
        if is_over && brake.state() != BrakeState::Engaged {
            engage(brake, now);
        }
        return;
    }
    let Some(slowed) = brake.slowed.filter(|_| !brake.spec.is_manual) else {
        return;
    };
    if slowed.step == 0 {
        brake.failures = 0;
    } else if now.since(slowed.step_at) < Millis(brake.spec.ramp.0 / u64::from(STEPS)) {
        return;
    }
    brake.slowed = (slowed.step < STEPS).then(|| Slowed {
        since: slowed.since,
        step: slowed.step + 1,
        step_at: now,
        rate_tat_ns: 0,
    });
}

/// Engages the circuit breaker. The first trial job is allowed one probe interval from now.
fn engage(brake: &mut Brake, now: Timestamp) {
    brake.slowed = Some(Slowed {
        since: now,
        step: 0,
        step_at: now,
        rate_tat_ns: 0,
    });
    spend_one(brake, now);
}

const fn tenant_of(scope: &BrakeScope) -> Option<&TenantId> {
    match scope {
        BrakeScope::Key { tenant, .. } => Some(tenant),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
