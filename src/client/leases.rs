//! The worker's calls, each sent once: the worker repeats them, because its leases bound how long it may.

use std::time::Duration;

use super::{Answer, Call, Client, Error, Method, V1, segment};
use punctual_wire::v1::{Claim, ClaimResult, ReportLeases};
use punctual_wire::{Page, RenewLeases, ReportResults, SignedOff, Worker};

/// How much later than its wait a claim may be answered before another server is asked.
const CLAIM_MARGIN: Duration = Duration::from_secs(5);

fn worker_path(worker: &str, rest: &str) -> String {
    format!("/v1/workers/{}{rest}", segment(worker))
}

impl Client {
    /// The request for a claim, without its body.
    pub(crate) fn claim_call(wait_ms: Option<u64>) -> Call {
        let wait = Duration::from_millis(wait_ms.unwrap_or(0));
        Call::repeatable_post("/v1/leases:claim")
            .waiting(wait)
            .within(CLAIM_MARGIN)
    }

    /// Renews leases, at most 1,000, and hands over their progress; gives up after `limit`. A lease that is over says
    /// so in its own result.
    ///
    /// # Errors
    /// As [`Client::call_once`].
    pub async fn renew(
        &self,
        body: &RenewLeases,
        limit: Duration,
    ) -> Result<Answer<ReportResults>, Error> {
        let call = Call::repeatable_post("/v1/leases:renew").json(body)?;
        self.call_once(call.within(limit)).await
    }

    /// Ends a worker's polls and gives its leases back; no attempt is spent.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn remove_worker(&self, worker: &str) -> Result<Answer<Option<SignedOff>>, Error> {
        self.call(Call::new(Method::Delete, worker_path(worker, "")))
            .await
    }

    /// Tells a worker to claim no more. It learns that from the next answer that it gets.
    ///
    /// # Errors
    /// [`Error::Problem`]: 404 `worker_not_found` when it has not called this leader.
    pub async fn drain_worker(&self, worker: &str) -> Result<Answer<serde_json::Value>, Error> {
        self.call(Call::new(Method::Post, worker_path(worker, ":drain")))
            .await
    }

    /// One page of the workers that have called since the leader took office, by id.
    ///
    /// # Errors
    /// As [`Client::call`].
    pub async fn list_workers(&self, cursor: Option<&str>) -> Result<Answer<Page<Worker>>, Error> {
        self.call(Call::new(Method::Get, "/v1/workers").query("cursor", cursor))
            .await
    }
}

impl V1<'_> {
    /// Claims leases from `claim.queues`, in order; answers when there are some or after `claim.wait_ms`.
    ///
    /// # Errors
    /// As [`Client::call_once`].
    pub async fn claim(self, claim: &Claim) -> Result<Answer<ClaimResult>, Error> {
        self.client
            .call_once(Client::claim_call(claim.wait_ms).json(claim)?)
            .await
    }

    /// Reports what became of leases, at most 1,000. A lease that is over says so in its own result.
    ///
    /// # Errors
    /// As [`Client::call_once`].
    pub async fn report(self, body: &ReportLeases) -> Result<Answer<ReportResults>, Error> {
        self.client
            .call_once(Call::repeatable_post("/v1/leases:report").json(body)?)
            .await
    }
}
