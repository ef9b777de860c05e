//! Checks whether pauses, concurrency limits and rate limits allow an execution to be leased now, and charges the grant
//! to the rate limits.
//!
//! Invariants:
//! 1. All conditions are checked before any rate is charged, so a rejection changes nothing.
//! 2. Concurrency usage comes from the live leases and their counts. There is no separate counter.
//! 3. Rate limits depend only on the replicated clock. Each stores a single `u64` of nanoseconds.

use crate::context::Context;
use crate::grant_conditions::{self, GrantCondition, GrantSubject};
use crate::{circuit_breakers, throttles};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::GrantRefusal;
use punctual_model::execution::Execution;
use punctual_model::policy::RateLimit;

const NANOS_PER_MILLI: u64 = 1_000_000;
/// How far a rate limit may catch up when leases are granted late. The replicated clock only advances with log entries,
/// and slow commits must not lower the rate. Older unused capacity is lost.
const LATENESS_NS: u64 = 100 * NANOS_PER_MILLI;

/// The new states of the queue's, tenant's and concurrency key's rate limiters after a lease is granted. Each is a GCRA
/// theoretical arrival time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct RateLimitCharge {
    queue: Option<u64>,
    tenant: Option<u64>,
    key: Option<u64>,
}

/// Checks all pauses and limits that apply to `execution`, but not the execution's own state.
///
/// # Errors
/// The first condition that blocks the grant. For rate limits, the error has the time at which all of them allow it.
pub(super) fn admit(
    context: &Context<'_>,
    execution: &Execution,
) -> Result<RateLimitCharge, GrantRefusal> {
    let subject = GrantSubject::of(execution);
    let (state, now) = (&*context.state, context.now);
    match grant_conditions::first_blocking(GrantCondition::ALL, state, now, subject, 0) {
        // Rate limits are checked last, so if one of them is the first to block, all other
        // conditions are met.
        Some((condition, _)) if !condition.is_rate() => Err(rejection_for(condition)),
        _ => admit_rates(context, execution),
    }
}

/// Returns the rejection reason for a grant that this condition blocks.
pub(super) const fn rejection_for(condition: GrantCondition) -> GrantRefusal {
    match condition {
        GrantCondition::ClusterPause
        | GrantCondition::TenantPause
        | GrantCondition::QueuePause
        | GrantCondition::KindPause
        | GrantCondition::KeyPause => GrantRefusal::Paused,
        GrantCondition::QueueKeyLimit
        | GrantCondition::QueueKeyRate
        | GrantCondition::ClusterThrottle
        | GrantCondition::TenantThrottle
        | GrantCondition::QueueThrottle
        | GrantCondition::KindThrottle
        | GrantCondition::KeyThrottle => GrantRefusal::Throttled,
        GrantCondition::QueueAccess => GrantRefusal::NotAllowed,
        GrantCondition::QueueBreaker | GrantCondition::KindBreaker | GrantCondition::KeyBreaker => {
            GrantRefusal::Braked
        }
        GrantCondition::KeyLimit | GrantCondition::KeyRate => GrantRefusal::KeyFull,
        GrantCondition::QueueLimit | GrantCondition::QueueRate => GrantRefusal::QueueFull,
        GrantCondition::TenantLimit | GrantCondition::TenantRate => GrantRefusal::TenantFull,
    }
}

/// Whether `execution` is blocked by its queue or job kind. Other executions with the same concurrency key may then
/// still be able to run.
pub(super) fn is_blocked_by_queue_or_kind(context: &Context<'_>, execution: &Execution) -> bool {
    let subject = GrantSubject::of(execution);
    grant_conditions::first_blocking(
        GrantCondition::OF_QUEUE_OR_KIND,
        context.state,
        context.now,
        subject,
        0,
    )
    .is_some()
}

fn admit_rates(
    context: &Context<'_>,
    execution: &Execution,
) -> Result<RateLimitCharge, GrantRefusal> {
    let state = &*context.state;
    let queue = state.queues.get(&execution.queue);
    let tenant = state.tenants.get(&execution.tenant);
    let name = execution.template.concurrency_key.as_ref();
    let key = name.and_then(|name| state.keys.get(&(execution.tenant, name.clone())));
    let levels = [
        queue.and_then(|q| Some((q.spec.rate?, q.rate_tat_ns))),
        tenant.and_then(|t| Some((t.spec.rate?, t.rate_tat_ns))),
        key.and_then(|k| Some((k.rate?, k.rate_tat_ns))),
    ];
    let mut spent = [None; 3];
    let mut blocked_until: Option<Timestamp> = None;
    for (level, place) in levels.into_iter().zip(&mut spent) {
        let Some((rate, tat_ns)) = level else {
            continue;
        };
        match take(&rate, tat_ns, context.now) {
            Ok(next) => *place = Some(next),
            Err(until) => blocked_until = blocked_until.max(Some(until)),
        }
    }
    if let Some(until) = blocked_until {
        return Err(GrantRefusal::RateLimited { until });
    }
    let [queue, tenant, key] = spent;
    Ok(RateLimitCharge { queue, tenant, key })
}

/// Counts a new lease against the rate limits, using the values that [`admit`] computed.
pub(super) fn spend(context: &mut Context<'_>, execution: &Execution, spending: RateLimitCharge) {
    circuit_breakers::spend(context, execution);
    throttles::spend(context, execution);
    if let Some(tat_ns) = spending.queue
        && let Some(row) = context.queue_mut(execution.queue)
    {
        row.rate_tat_ns = tat_ns;
    }
    if let Some(tat_ns) = spending.tenant
        && let Some(row) = context.tenant_mut(execution.tenant)
    {
        row.rate_tat_ns = tat_ns;
    }
    if let Some(tat_ns) = spending.key
        && let Some(name) = &execution.template.concurrency_key
    {
        context.key_mut(execution.tenant, name).rate_tat_ns = tat_ns;
    }
}

/// Takes one grant from a rate limit, using the generic cell rate algorithm (GCRA). `tat_ns` is the theoretical arrival
/// time in nanoseconds since the epoch, or 0 if unused. Returns the new arrival time.
///
/// An idle limit allows `burst` grants at once, then one every `per / count`, rounded up to whole nanoseconds. Under
/// constant demand, a late entry may catch up on the grants missed within [`LATENESS_NS`].
///
/// # Errors
/// The earliest time at which another grant is allowed.
pub(super) fn take(rate: &RateLimit, tat_ns: u64, now: Timestamp) -> Result<u64, Timestamp> {
    take_behind(rate, tat_ns, 0, now)
}

/// Like [`take`], but first accounts for `under_way` grants that are not applied yet.
///
/// # Errors
/// As [`take`].
pub(super) fn take_behind(
    rate: &RateLimit,
    tat_ns: u64,
    under_way: u64,
    now: Timestamp,
) -> Result<u64, Timestamp> {
    let now_ns = now
        .since(Timestamp::EPOCH)
        .0
        .saturating_mul(NANOS_PER_MILLI);
    let per_ns = rate.per.0.max(1).saturating_mul(NANOS_PER_MILLI);
    let interval = per_ns.div_ceil(u64::from(rate.count.max(1)));
    let burst_ns = interval.saturating_mul(u64::from(rate.burst.max(1)));
    let is_late = tat_ns < now_ns && now_ns - tat_ns <= LATENESS_NS;
    let from = if is_late { tat_ns } else { tat_ns.max(now_ns) };
    let next = from.saturating_add(interval.saturating_mul(under_way.saturating_add(1)));
    let admitted_from = next.saturating_sub(burst_ns);
    if admitted_from <= now_ns {
        return Ok(next);
    }
    let until = Millis(admitted_from.div_ceil(NANOS_PER_MILLI));
    Err(Timestamp::EPOCH.plus(until))
}

/// From when a rate limit with the arrival time `tat_ns` behaves like an unused one.
pub(super) fn recovered_at(tat_ns: u64) -> Timestamp {
    let last_late_ms = tat_ns.saturating_add(LATENESS_NS) / NANOS_PER_MILLI;
    Timestamp::EPOCH.plus(Millis(last_late_ms + 1))
}

#[cfg(test)]
mod tests;
