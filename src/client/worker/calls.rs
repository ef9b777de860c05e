//! The calls that a worker makes, as a trait, so that tests need no server.

use std::time::Duration;

use futures::future::BoxFuture;

use crate::{Answer, Client, Error};
use punctual_wire::{Claim, ClaimResult, RenewLeases, ReportLeases, ReportResults};

/// The worker's calls. Each is tried once; the loop repeats it.
pub trait LeaseCalls: Send + Sync + 'static {
    /// Claims from `claim.queues`; answers when there are leases or after `claim.wait_ms`.
    fn claim(&self, claim: Claim) -> BoxFuture<'_, Result<ClaimResult, Error>>;
    /// Renews; gives up after `limit`.
    fn renew(
        &self,
        body: RenewLeases,
        limit: Duration,
    ) -> BoxFuture<'_, Result<ReportResults, Error>>;
    /// Reports what became of leases; one that is over says so in its own result.
    fn report(&self, body: ReportLeases) -> BoxFuture<'_, Result<ReportResults, Error>>;
    /// Tells the server that this worker claims no more; ends its polls.
    fn drain<'a>(&'a self, worker_id: &'a str) -> BoxFuture<'a, Result<(), Error>>;
    /// Signs off; gives back whatever the server still counts as held.
    fn sign_off<'a>(&'a self, worker_id: &'a str) -> BoxFuture<'a, Result<(), Error>>;
}

impl LeaseCalls for Client {
    fn claim(&self, claim: Claim) -> BoxFuture<'_, Result<ClaimResult, Error>> {
        Box::pin(async move {
            let answer = Self::claim(self, &claim).await?;
            let is_whole = answer.value.server_time.is_some()
                && answer.value.reports.len() == claim.reports.len();
            Ok(answer.require(is_whole, "the result of the claim")?.value)
        })
    }

    fn renew(
        &self,
        body: RenewLeases,
        limit: Duration,
    ) -> BoxFuture<'_, Result<ReportResults, Error>> {
        Box::pin(async move { one_each(Self::renew(self, &body, limit).await?, body.leases.len()) })
    }

    fn report(&self, body: ReportLeases) -> BoxFuture<'_, Result<ReportResults, Error>> {
        Box::pin(async move { one_each(Self::report(self, &body).await?, body.leases.len()) })
    }

    fn drain<'a>(&'a self, worker_id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.drain_worker(worker_id).await.map(drop) })
    }

    fn sign_off<'a>(&'a self, worker_id: &'a str) -> BoxFuture<'a, Result<(), Error>> {
        Box::pin(async move { self.remove_worker(worker_id).await.map(drop) })
    }
}

fn one_each(answer: Answer<ReportResults>, leases: usize) -> Result<ReportResults, Error> {
    let is_whole = answer.value.results.len() == leases;
    Ok(answer.require(is_whole, "a result for each lease")?.value)
}
