//! Enforces a queue's `rate_per_key`, the rate limit of concurrency keys that have none of their own.
//!
//! Keys need no set-up, so a key has a limiter only from a grant until its full burst is available again. Later grants
//! remove the limiters that have recovered.
//!
//! Invariants:
//! 1. Removing a limiter never changes when its key may start a job.
//! 2. A tenant gets half of the [`KEY_RATES`] that other tenants leave free, and at least one. Its other keys wait.

use std::collections::{BTreeMap, BTreeSet};

use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::context::Context;
use crate::grant_conditions::GrantSubject;
use crate::limits;
use crate::memory::{MemoryState, each, number};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::limits::KEY_RATES;
use punctual_base::time::Timestamp;
use punctual_model::policy::RateLimit;
use punctual_model::queue::KeyState;
use punctual_store::{Family, View, keys};

/// How many more limiters a command may remove than it can add.
const EXTRA_REMOVALS: usize = 64;

/// A hash of the queue, the rate and the key, with the key's tenant. So a changed rate starts with its full burst.
type LimiterId = (u64, TenantNo);

/// The limiters of the keys that recently started a job under `rate_per_key`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyRates {
    /// Each limiter's theoretical arrival time (see [`limits::take`]).
    tat_ns: BTreeMap<LimiterId, u64>,
    by_time: BTreeSet<(u64, LimiterId)>,
    /// The number of limiters of each tenant that has any.
    counts: BTreeMap<TenantNo, usize>,
}

impl KeyRates {
    pub(crate) fn load(view: &dyn View) -> Result<Self, Fault> {
        let mut rates = Self::default();
        each(view, Family::Meta, keys::KEY_RATE, |key, row: KeyState| {
            let hash = (u64::from(number(key, 0)?) << 32) | u64::from(number(key, 4)?);
            rates.set((hash, TenantNo(number(key, 8)?)), row.rate_tat_ns);
            Ok(())
        })?;
        Ok(rates)
    }

    /// Approximate memory of all limiters.
    #[must_use]
    pub fn bytes(&self) -> usize {
        96 * self.tat_ns.len()
    }

    /// Whether the tenant's keys that have no limiter must wait for one.
    #[must_use]
    pub fn is_full_for(&self, tenant: TenantNo) -> bool {
        let free = KEY_RATES.longest().saturating_sub(self.tat_ns.len());
        self.counts.get(&tenant).is_some_and(|own| *own >= free)
    }

    fn set(&mut self, id: LimiterId, tat_ns: u64) {
        if let Some(before) = self.tat_ns.insert(id, tat_ns) {
            self.by_time.remove(&(before, id));
        } else {
            *self.counts.entry(id.1).or_default() += 1;
        }
        self.by_time.insert((tat_ns, id));
    }

    fn next_recovery(&self) -> Option<Timestamp> {
        let (tat_ns, _) = self.by_time.first()?;
        Some(limits::recovered_at(*tat_ns))
    }

    fn pop_recovered(&mut self, now: Timestamp) -> Option<LimiterId> {
        self.next_recovery().filter(|at| *at <= now)?;
        let (_, id) = self.by_time.pop_first()?;
        self.tat_ns.remove(&id);
        if let Some(count @ 2..) = self.counts.remove(&id.1) {
            self.counts.insert(id.1, count - 1);
        }
        Some(id)
    }
}

/// The limiter and rate of `subject`, if its queue's `rate_per_key` applies to it.
fn limiter(state: &MemoryState, subject: GrantSubject<'_>) -> Option<(LimiterId, RateLimit)> {
    let (key, tenant, queue) = (subject.key?, subject.tenant?, subject.queue?);
    let rate = state.queues.get(&queue)?.spec.rate_per_key?;
    let own = state.keys.get(&(tenant, key.to_owned()));
    if own.is_some_and(|row| row.rate.is_some()) {
        return None;
    }
    let mut hash = xxh3_64_with_seed(key.as_bytes(), rate.per.0);
    for part in [queue.0, rate.count, rate.burst] {
        hash = xxh3_64_with_seed(&hash.to_le_bytes(), u64::from(part));
    }
    Some(((hash, tenant), rate))
}

/// Until when `rate_per_key` blocks `subject`, counting `under_way` grants of its key that are not applied yet.
pub(crate) fn blocked_until(
    state: &MemoryState,
    now: Timestamp,
    subject: GrantSubject<'_>,
    under_way: u64,
) -> Option<Timestamp> {
    let (id, rate) = limiter(state, subject)?;
    let rates = &state.key_rates;
    let tat_ns = rates.tat_ns.get(&id).copied();
    if tat_ns.is_none()
        && rates.is_full_for(id.1)
        && let Some(at) = rates.next_recovery().filter(|at| *at > now)
    {
        return Some(at);
    }
    limits::take_behind(&rate, tat_ns.unwrap_or(0), under_way, now).err()
}

/// Counts a new lease against its key's limiter.
pub(crate) fn spend(context: &mut Context<'_>, subject: GrantSubject<'_>) -> Result<(), Fault> {
    let Some((id, rate)) = limiter(context.state, subject) else {
        return Ok(());
    };
    let before = context.state.key_rates.tat_ns.get(&id).copied();
    let rate_tat_ns = limits::take(&rate, before.unwrap_or(0), context.now)
        .map_err(|_| Fault::invariant("a lease was granted beyond rate_per_key"))?;
    context.state.key_rates.set(id, rate_tat_ns);
    let row = KeyState {
        rate_tat_ns,
        ..KeyState::default()
    };
    context.put(Family::Meta, keys::key_rate(id.0, id.1), &row)
}

/// Removes limiters that have recovered, before a command that grants up to `grants` leases.
pub(crate) fn remove_recovered(context: &mut Context<'_>, grants: usize) {
    let now = context.now;
    for _ in 0..grants + EXTRA_REMOVALS {
        let Some((hash, tenant)) = context.state.key_rates.pop_recovered(now) else {
            return;
        };
        context.delete(Family::Meta, keys::key_rate(hash, tenant));
    }
}

#[cfg(test)]
mod tests;
