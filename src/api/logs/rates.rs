//! Limits the bytes of job output stored per second, for each tenant and for the cluster. Only the leader tracks usage,
//! and a new leader starts from zero.
//!
//! Usage is tracked as the time until which the bytes stored so far have used up the rate. Active tenants share the
//! cluster's rate equally, so that several flooding tenants leave capacity for a quiet one.

use std::collections::BTreeMap;

use punctual_base::ids::TenantNo;
use punctual_base::time::Millis;
use punctual_base::width::to_u64;
use punctual_wire::limits::{LOG_CLUSTER_RATE, LOG_TENANT_RATE};

const MICROS: u64 = 1_000_000;
/// How much output a tenant may write in one burst, expressed as microseconds' worth of its rate limit. It is enough
/// for a job's whole log.
const BURST: u64 = 4 * MICROS;
/// Interval at which idle tenants are removed, in microseconds.
const FORGET_EVERY: u64 = 100_000;

/// The size class of a log write, which determines its burst allowance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogWriteSize {
    Bulk,
    /// A few lines, or the end of a log. These are still accepted while another job of the tenant uses up the rate
    /// limit.
    Small,
}

#[derive(Clone, Copy, Debug, Default)]
struct TenantUsage {
    paid_at: u64,
    /// A rate-limited tenant counts as active until this time. Otherwise the other tenants could starve it.
    waits_until: u64,
}

/// The rate limiter for job output. Times are microseconds on the monotonic clock.
#[derive(Debug, Default)]
pub(crate) struct LogRateLimiter {
    tenants: BTreeMap<TenantNo, TenantUsage>,
    cluster: u64,
    forget_at: u64,
}

impl LogRateLimiter {
    /// Charges up to `wanted` bytes to the tenant's and the cluster's rate limits. Returns how many bytes may be
    /// stored.
    pub(crate) fn take(
        &mut self,
        now: Millis,
        tenant: TenantNo,
        wanted: u64,
        class: LogWriteSize,
    ) -> u64 {
        let now = now.0.saturating_mul(1_000);
        if now >= self.forget_at {
            self.tenants
                .retain(|_, debt| debt.paid_at.max(debt.waits_until) > now);
            self.forget_at = now + FORGET_EVERY;
        }
        let burst = match class {
            LogWriteSize::Bulk => BURST,
            LogWriteSize::Small => 2 * BURST,
        };
        let mut debt = *self.tenants.entry(tenant).or_default();
        let own = debt.paid_at.max(now);
        let rate =
            (LOG_CLUSTER_RATE.max / to_u64(self.tenants.len())).clamp(1, LOG_TENANT_RATE.max);
        let all = self.cluster.max(now);
        let taken = wanted
            .min((now + burst).saturating_sub(own) * rate / MICROS)
            .min((now + 2 * burst).saturating_sub(all) * LOG_CLUSTER_RATE.max / MICROS);
        debt.paid_at = own + (taken * MICROS).div_ceil(rate);
        if taken < wanted {
            debt.waits_until = now + BURST;
        }
        self.tenants.insert(tenant, debt);
        self.cluster = all + (taken * MICROS).div_ceil(LOG_CLUSTER_RATE.max);
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates `tenants` tenants that write as fast as they can. Returns the bytes per second that each one stores.
    fn flood(rates: &mut LogRateLimiter, tenants: u32) -> Vec<u64> {
        let mut taken = vec![0; tenants as usize];
        for now in (0..=400_000).step_by(100) {
            for (tenant, taken) in (0..).zip(&mut taken) {
                *taken += rates.take(Millis(now), TenantNo(tenant), 1 << 30, LogWriteSize::Bulk);
            }
        }
        taken.into_iter().map(|bytes| bytes / 400).collect()
    }

    fn is_near(bytes: u64, rate: u64) -> bool {
        bytes.abs_diff(rate) < rate / 10
    }

    #[test]
    fn a_flooding_tenant_gets_its_rate_and_its_small_writes_still_pass() {
        let mut rates = LogRateLimiter::default();
        assert!(is_near(flood(&mut rates, 1)[0], LOG_TENANT_RATE.max));
        let mut take = |class| rates.take(Millis(400_000), TenantNo(0), 4_096, class);
        assert_eq!(
            (take(LogWriteSize::Bulk), take(LogWriteSize::Small)),
            (0, 4_096)
        );
    }

    #[test]
    fn flooding_tenants_share_the_cluster_rate_and_leave_some_for_another() {
        let mut rates = LogRateLimiter::default();
        let taken = flood(&mut rates, 8);
        assert!(
            taken
                .iter()
                .all(|bytes| is_near(*bytes, LOG_CLUSTER_RATE.max / 8)),
            "{taken:?}"
        );
        assert_eq!(
            rates.take(Millis(400_000), TenantNo(9), 4_096, LogWriteSize::Small),
            4_096
        );
    }
}
