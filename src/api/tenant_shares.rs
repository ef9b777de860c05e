//! Limits each tenant's share of a node's capacity, so that one tenant cannot starve the others.
//!
//! [`crate::access::CallerPermissions::share`] names a caller's share. Tokens that can access all tenants have none.

use std::sync::Arc;

use crate::request::Call;
use punctual_base::time::Millis;
use punctual_base::width::to_u64;
use punctual_budget::{Permit, Pool, Sharing};
use punctual_validate::problem::{Code, Error, ReachedLimit};
use punctual_wire::limits::{self, Bound};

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

/// A [`Pool`] that explains its rejections to the caller.
#[derive(Debug)]
pub struct RequestLimit {
    /// The name of the limited resource, for error messages.
    what: &'static str,
    limit: &'static Bound,
    pool: Arc<Pool>,
}

impl RequestLimit {
    /// A number of slots that all tenants share.
    pub fn shared(what: &'static str, slots: usize) -> Self {
        let limit = &limits::TENANT_SHARE;
        let pool = Pool::new(slots, 0, Sharing::AmongTenants);
        Self { what, limit, pool }
    }

    /// A limit that applies to each caller separately. Requests of one caller are served in order of arrival.
    pub fn per_caller(what: &'static str, limit: &'static Bound) -> Self {
        let pool = Pool::new(limit.longest(), 0, Sharing::Separate);
        Self { what, limit, pool }
    }

    /// Takes one slot without waiting.
    ///
    /// # Errors
    /// `too_many_requests`.
    pub fn try_take(&self, share: Option<&Arc<str>>) -> Result<Permit, Error> {
        let Self { what, limit, pool } = self;
        let share = share.cloned();
        if let Some(permit) = pool.try_take(&share, 1) {
            return Ok(permit);
        }
        let (size, used) = (to_u64(pool.size()), to_u64(pool.lent()));
        if used >= size || share.is_none() {
            let detail = format!("this node is at its limit of {size} {what}; retry shortly");
            return Err(Error::new(Code::TooManyRequests, detail));
        }
        let (own, _) = pool.held_and_available(&share);
        let most = limits::tenant_share(size, used.saturating_sub(to_u64(own)));
        let detail =
            format!("this tenant is using its whole share of {most} {what}; send fewer at a time");
        Err(too_many(limit, most, detail))
    }

    /// Like [`Self::try_take`], but takes nothing for a caller without a share. Use it when the total is limited elsewhere.
    pub fn take_share(&self, share: Option<&Arc<str>>) -> Result<Option<Permit>, Error> {
        share.map(|share| self.try_take(Some(share))).transpose()
    }

    /// Acquires `amount` units, capped at the limit. Waits without a timeout.
    pub(crate) async fn wait_for(&self, caller: &str, amount: usize) -> Permit {
        self.pool.take(&Some(caller.into()), amount).await
    }

    /// Acquires `amount` units, capped at the limit.
    ///
    /// # Errors
    /// `too_many_requests` after waiting for [`limits::TENANT_WAIT_MS`].
    pub async fn take(&self, caller: &str, amount: usize) -> Result<Permit, Error> {
        let patience = Millis(limits::TENANT_WAIT_MS.max).to_duration();
        let taken = tokio::time::timeout(patience, self.wait_for(caller, amount)).await;
        taken.map_err(|_| {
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
    /// The errors of [`RequestLimit::take`].
    pub async fn pace(&self, call: &Call, items: usize) -> Result<Option<Permit>, Error> {
        let Some(share) = call.rights.share.as_ref().filter(|_| items > 0) else {
            return Ok(None);
        };
        let amount = items.max(call.request.body.len() / 1_024);
        Box::pin(self.take(share, amount)).await.map(Some)
    }
}

/// The limits that apply after a request was authenticated, on the node that handles it.
#[derive(Debug)]
pub struct TenantRequestLimits {
    /// Limits concurrent long polls, including those that other nodes forward.
    pub waiting: RequestLimit,
    pub consumers: RequestLimit,
    pub threads: RequestLimit,
    pub dry_runs: RequestLimit,
    pub writes: RequestLimit,
    /// Limits workers' queued reports. It is separate from `writes`, so that a tenant's lease renewals do not wait
    /// behind its own batch submissions.
    pub reports: RequestLimit,
}

impl TenantRequestLimits {
    pub(crate) fn new(waiting_max: usize) -> Self {
        Self {
            waiting: RequestLimit::shared("waiting requests", waiting_max),
            consumers: RequestLimit::shared("feed consumers", limits::FEED_CONSUMERS.longest()),
            threads: RequestLimit::per_caller("expensive requests", &limits::TENANT_THREADS),
            dry_runs: RequestLimit::per_caller("dry runs", &limits::TENANT_DRY_RUNS),
            writes: RequestLimit::per_caller("writes", &limits::TENANT_WRITES),
            reports: RequestLimit::per_caller("lease reports", &limits::TENANT_WRITES),
        }
    }
}
