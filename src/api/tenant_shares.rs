//! Limits each tenant's share of a node's capacity, so that one tenant cannot starve the others.
//!
//! A [`CapacityPool`] divides a fixed capacity and rejects at once. A [`PerCallerLimit`] gives every caller the same
//! capacity and makes requests wait briefly. [`crate::access::Rights::share`] names a caller's share. Tokens that can
//! access all tenants have none.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::request::Call;
use punctual_base::time::Millis;
use punctual_base::width;
use punctual_validate::problem::{Code, Error, ReachedLimit};
use punctual_wire::limits::{self, Bound};

/// A [`PerCallerLimit`] removes the entries of idle callers once it tracks at least this many callers.
const CLEANUP_THRESHOLD: usize = 1_024;

/// A capacity that all tenants share.
#[derive(Debug)]
pub struct CapacityPool {
    /// The name of the limited resource, for error messages.
    what: &'static str,
    limit: u64,
    usage: Mutex<PoolUsage>,
}

#[derive(Debug, Default)]
struct PoolUsage {
    total: u64,
    by_share: BTreeMap<Arc<str>, u64>,
}

/// Holds one unit of a [`CapacityPool`] until dropped.
#[derive(Debug)]
pub struct PoolPermit {
    pool: Arc<CapacityPool>,
    share: Option<Arc<str>>,
}

impl CapacityPool {
    pub fn new(what: &'static str, limit: usize) -> Arc<Self> {
        Arc::new(Self {
            what,
            limit: width::to_u64(limit),
            usage: Mutex::default(),
        })
    }

    /// Takes one unit of the capacity. `share` names the caller's tenants, which may use only part of the pool. With
    /// `None`, the caller may use all of it.
    ///
    /// # Errors
    /// `too_many_requests`.
    pub fn take(self: &Arc<Self>, share: Option<&Arc<str>>) -> Result<PoolPermit, Error> {
        let (what, mut usage) = (self.what, self.usage.lock());
        if usage.total >= self.limit {
            let detail = format!(
                "this node is at its limit of {} {what}; retry shortly",
                self.limit
            );
            return Err(Error::new(Code::TooManyRequests, detail));
        }
        if let Some(share) = share {
            let own = usage.by_share.get(share).copied().unwrap_or(0);
            let most = limits::tenant_share(self.limit, usage.total - own);
            if own >= most {
                let detail = format!(
                    "this tenant is using its whole share of {most} {what}; send fewer at a time"
                );
                return Err(too_many(&limits::TENANT_SHARE, most, detail));
            }
            usage.by_share.insert(Arc::clone(share), own + 1);
        }
        usage.total += 1;
        Ok(PoolPermit {
            pool: Arc::clone(self),
            share: share.cloned(),
        })
    }

    /// Like [`CapacityPool::take`], but takes nothing if `share` is `None` (a caller that can access all tenants). Use
    /// it when the total is limited elsewhere.
    pub fn take_share(
        self: &Arc<Self>,
        share: Option<&Arc<str>>,
    ) -> Result<Option<PoolPermit>, Error> {
        share.map(|share| self.take(Some(share))).transpose()
    }
}

impl Drop for PoolPermit {
    fn drop(&mut self) {
        let mut usage = self.pool.usage.lock();
        usage.total -= 1;
        if let Some(share) = &self.share
            && let Some(own) = usage.by_share.get_mut(share)
        {
            *own -= 1;
            if *own == 0 {
                usage.by_share.remove(share);
            }
        }
    }
}

fn too_many(bound: &Bound, limit: u64, detail: String) -> Error {
    Error {
        limit: Some(ReachedLimit {
            name: bound.name.to_ascii_lowercase(),
            limit,
            current: limit,
            scope: "tenant",
        }),
        ..Error::new(Code::TooManyRequests, detail)
    }
}

/// A limit that applies to each caller separately. Requests of one caller are served in order of arrival.
#[derive(Debug)]
pub struct PerCallerLimit {
    /// The name of the limited resource, for error messages.
    what: &'static str,
    limit: &'static Bound,
    callers: Mutex<BTreeMap<String, Weak<Semaphore>>>,
}

impl PerCallerLimit {
    pub fn new(what: &'static str, bound: &'static Bound) -> Self {
        Self {
            what,
            limit: bound,
            callers: Mutex::default(),
        }
    }

    fn of(&self, caller: &str) -> Arc<Semaphore> {
        let mut callers = self.callers.lock();
        if let Some(found) = callers.get(caller).and_then(Weak::upgrade) {
            return found;
        }
        if callers.len() >= CLEANUP_THRESHOLD && callers.len().is_multiple_of(CLEANUP_THRESHOLD) {
            callers.retain(|_, semaphore| semaphore.strong_count() > 0);
        }
        let made = Arc::new(Semaphore::new(self.limit.longest()));
        callers.insert(caller.to_owned(), Arc::downgrade(&made));
        made
    }

    /// Acquires `amount` units, capped at the limit. Waits without a timeout.
    pub(crate) async fn wait_for(
        &self,
        caller: &str,
        amount: usize,
    ) -> Option<OwnedSemaphorePermit> {
        let amount = u32::try_from(amount.min(self.limit.longest())).ok()?;
        self.of(caller).acquire_many_owned(amount).await.ok()
    }

    /// Acquires `amount` units, capped at the limit.
    ///
    /// # Errors
    /// `too_many_requests` after waiting for [`limits::TENANT_WAIT_MS`].
    pub async fn take(&self, caller: &str, amount: usize) -> Result<OwnedSemaphorePermit, Error> {
        let patience = Millis(limits::TENANT_WAIT_MS.max).to_duration();
        let taken = tokio::time::timeout(patience, self.wait_for(caller, amount)).await;
        taken.ok().flatten().ok_or_else(|| {
            let detail = format!(
                "this tenant or token has too many {} in progress ({} in /v1/limits); send fewer at a time",
                self.what,
                self.limit.name.to_ascii_lowercase()
            );
            too_many(self.limit, self.limit.max, detail)
        })
    }

    /// Limits a tenant's queued writes, so that they do not delay other tenants' writes or the firing of schedules.
    ///
    /// # Errors
    /// The errors of [`PerCallerLimit::take`].
    pub async fn pace(
        &self,
        call: &Call,
        items: usize,
    ) -> Result<Option<OwnedSemaphorePermit>, Error> {
        let Some(share) = call.rights.share.as_ref().filter(|_| items > 0) else {
            return Ok(None);
        };
        let amount = items.max(call.request.body.len() / 1_024);
        self.take(share, amount).await.map(Some)
    }
}

/// The limits that apply after a request was authenticated, on the node that handles it.
#[derive(Debug)]
pub struct TenantRequestLimits {
    /// Limits concurrent long polls, including those that other nodes forward.
    pub waiting: Arc<CapacityPool>,
    pub consumers: Arc<CapacityPool>,
    pub threads: PerCallerLimit,
    pub dry_runs: PerCallerLimit,
    pub writes: PerCallerLimit,
    /// Limits workers' queued reports. It is separate from `writes`, so that a tenant's lease renewals do not wait
    /// behind its own batch submissions.
    pub reports: PerCallerLimit,
}

impl TenantRequestLimits {
    pub(crate) fn new(waiting_max: usize) -> Self {
        Self {
            waiting: CapacityPool::new("waiting requests", waiting_max),
            consumers: CapacityPool::new("feed consumers", limits::FEED_CONSUMERS.longest()),
            threads: PerCallerLimit::new("expensive requests", &limits::TENANT_THREADS),
            dry_runs: PerCallerLimit::new("dry runs", &limits::TENANT_DRY_RUNS),
            writes: PerCallerLimit::new("writes", &limits::TENANT_WRITES),
            reports: PerCallerLimit::new("lease reports", &limits::TENANT_WRITES),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fill(pool: &Arc<CapacityPool>, share: Option<&str>) -> Vec<PoolPermit> {
        let share = share.map(Arc::from);
        std::iter::from_fn(|| pool.take(share.as_ref()).ok()).collect()
    }

    #[test]
    fn every_tenant_leaves_capacity_for_the_next() {
        let pool = CapacityPool::new("things", 1_000);
        let taken = [Some("a"), Some("b"), Some("c"), None].map(|share| fill(&pool, share));
        assert_eq!(taken.each_ref().map(Vec::len), [900, 90, 9, 1]);
        drop(taken);
        assert!(pool.usage.lock().by_share.is_empty());
        assert_eq!(fill(&pool, None).len(), 1_000);
        assert_eq!(fill(&CapacityPool::new("things", 1), Some("a")).len(), 1);
    }
}
