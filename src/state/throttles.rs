//! Applies throttles (temporary limits) and ramps (rates that rise after a pause). Users set them, each new lease
//! counts against them, and they expire by the replicated clock.
//!
//! Invariant: an expired row counts as absent. It is deleted by the next grant in its scope, or the next change to any
//! throttle.

use crate::admin::{owner_of, request_admission_review, written};
use crate::apply::{Apply, ApplyResult};
use crate::context::Context;
use crate::grant_conditions::{GrantCondition, GrantSubject};
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::{limits, quotas};
use punctual_base::ids::{Revision, TenantId, TenantNo};
use punctual_base::limits::THROTTLES;
use punctual_base::time::Timestamp;
use punctual_base::width;
use punctual_model::command::admin::{PauseScope, PutThrottle};
use punctual_model::command::outcome::{Quota, Refusal, Written};
use punctual_model::execution::Execution;
use punctual_model::throttle::Throttle;

/// Sets or removes a throttle. Changing the rate makes its full burst available.
impl Apply for PutThrottle {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let owner = owner_of(context, &self.scope)?;
        let mut row = in_force(context, &self.scope);
        let ramp = self.spec.and(row.ramp);
        if (row.spec, row.ramp) == (self.spec, ramp) {
            return Ok(written(Written::Unchanged, Revision::default()));
        }
        if row.spec.and_then(|spec| spec.rate) != self.spec.and_then(|spec| spec.rate) {
            row.rate_tat_ns = 0;
        }
        (row.spec, row.ramp) = (self.spec, ramp);
        replace(context, row)?;
        let (noun, name) = self.scope.type_and_name();
        context.audit(owner, &format!("{noun}.throttle"), name)?;
        request_admission_review(context);
        Ok(written(Written::Updated, context.revision()))
    }
}

/// Returns the throttle row for `scope`, without any expired throttle or ramp.
pub(super) fn in_force(context: &Context<'_>, scope: &PauseScope) -> Throttle {
    let row = context.state.throttles.get(scope).cloned();
    let row = row.unwrap_or_else(|| Throttle::new(scope.clone()));
    Throttle {
        spec: row.spec_at(context.now),
        ramp: row.ramp_at(context.now),
        ..row
    }
}

/// Stores a changed throttle, and deletes expired ones.
///
/// # Errors
/// [`Refusal::QuotaExceeded`], in which case nothing is changed.
pub(super) fn replace(context: &mut Context<'_>, row: Throttle) -> Result<(), Refusal> {
    let all = &context.state.throttles;
    let leaving = all
        .values()
        .filter(|other| other.scope == row.scope || other.is_over(context.now));
    let leaving: Vec<_> = leaving.map(|other| other.scope.clone()).collect();
    quotas::within(
        Quota::Throttles,
        THROTTLES.max,
        width::to_u64(all.len() - leaving.len()),
    )?;
    if quotas::has_shares(context.state) && !all.contains_key(&row.scope) {
        let staying = all.values().filter(|other| !other.is_over(context.now));
        let tenants = staying.map(|other| tenant_of(&other.scope));
        quotas::within_share_of(
            Quota::Throttles,
            THROTTLES.max,
            tenant_of(&row.scope),
            tenants,
        )?;
    }
    for scope in &leaving {
        context.remove_throttle(scope);
    }
    context.put_throttle(row);
    Ok(())
}

const fn tenant_of(scope: &PauseScope) -> Option<&TenantId> {
    match scope {
        PauseScope::Tenant(tenant) | PauseScope::Key { tenant, .. } => Some(tenant),
        _ => None,
    }
}

/// Returns the time until which the throttle's fixed or rising rate limit blocks another lease, counting `under_way`
/// pending leases.
pub(super) fn blocked_until(row: &Throttle, under_way: u64, now: Timestamp) -> Option<Timestamp> {
    let by_rate = row.spec_at(now).and_then(|spec| {
        let at = limits::take_behind(&spec.rate?, row.rate_tat_ns, under_way, now).err()?;
        Some(at.min(spec.until.unwrap_or(at)))
    });
    let by_ramp = row.ramp.and_then(|ramp| {
        let at = limits::take_behind(&ramp.rate(now)?, row.ramp_tat_ns, under_way, now).err()?;
        Some(at.min(ramp.until))
    });
    by_rate.max(by_ramp)
}

/// Counts a new lease against every throttle and post-pause rate ramp that covers the execution.
pub(super) fn spend(context: &mut Context<'_>, execution: &Execution) {
    if context.state.throttles.is_empty() {
        return;
    }
    let now = context.now;
    for condition in GrantCondition::THROTTLES {
        let Some(before) = condition.throttle(context.state, GrantSubject::of(execution)) else {
            continue;
        };
        let mut row = before.clone();
        for (rate, tat_ns) in [
            (
                before.spec_at(now).and_then(|spec| spec.rate),
                &mut row.rate_tat_ns,
            ),
            (
                before.ramp.and_then(|ramp| ramp.rate(now)),
                &mut row.ramp_tat_ns,
            ),
        ] {
            if let Some(Ok(next)) = rate.map(|rate| limits::take(&rate, *tat_ns, now)) {
                *tat_ns = next;
            }
        }
        if row != *before || row.is_over(now) {
            context.put_throttle(row);
        }
    }
}
