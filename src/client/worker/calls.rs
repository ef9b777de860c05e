//! The calls that a worker makes, as a trait, so that tests need no server.

use std::time::Duration;

use futures::future::BoxFuture;

use super::log::post_with_logs;
use crate::{Answer, Call, Client, Error};
use punctual_wire::{
    AppendLogs, AppendLogsResult, Claim, ClaimResult, ClaimResultAdded, Extended, LogItem,
    RenewLeases, ReportLeases, ReportResults,
};

pub(super) type Claimed = Extended<ClaimResult, ClaimResultAdded>;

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

    /// [`LeaseCalls::claim`] with the last output of the reported leases. By default it says that logs are not accepted, and
    /// the worker then discards all output.
    fn claim_with_logs(
        &self,
        claim: Claim,
        _logs: Vec<LogItem>,
    ) -> BoxFuture<'_, Result<Extended<ClaimResult, ClaimResultAdded>, Error>> {
        let answer = self.claim(claim);
        Box::pin(async move { Ok(Extended::new(answer.await?, ClaimResultAdded::default())) })
    }

    /// [`LeaseCalls::report`] with the last output of the reported leases.
    fn report_with_logs(
        &self,
        body: ReportLeases,
        _logs: Vec<LogItem>,
    ) -> BoxFuture<'_, Result<ReportResults, Error>> {
        self.report(body)
    }

    /// Whether a rejected token may be replaced while the worker runs. The worker then retries for a while after a 401.
    fn rereads_token(&self) -> bool {
        false
    }

    /// Appends the output of running jobs.
    fn append_logs(&self, _body: AppendLogs) -> BoxFuture<'_, Result<AppendLogsResult, Error>> {
        Box::pin(async {
            Err(Error::Settings(
                "job logs are not sent, because this worker's custom implementation of the LeaseCalls trait does not support them".into(),
            ))
        })
    }
}

impl LeaseCalls for Client {
    fn rereads_token(&self) -> bool {
        self.rereads_token
    }

    fn claim(&self, claim: Claim) -> BoxFuture<'_, Result<ClaimResult, Error>> {
        Box::pin(async move { Ok(self.claim_with_logs(claim, Vec::new()).await?.base) })
    }

    fn claim_with_logs(
        &self,
        claim: Claim,
        logs: Vec<LogItem>,
    ) -> BoxFuture<'_, Result<Claimed, Error>> {
        Box::pin(async move {
            let body = (claim.worker_id.as_str(), &claim);
            let answer: Answer<ClaimResult> =
                post_with_logs(self, Self::claim_call(claim.wait_ms), body, logs).await?;
            let is_whole = answer.value.server_time.is_some()
                && answer.value.reports.len() == claim.reports.len();
            let answer = answer.require(is_whole, "the result of the claim")?;
            let added = added_to_claim(&answer);
            Ok(Extended::new(answer.value, added))
        })
    }

    fn report_with_logs(
        &self,
        body: ReportLeases,
        logs: Vec<LogItem>,
    ) -> BoxFuture<'_, Result<ReportResults, Error>> {
        Box::pin(async move {
            let call = Call::repeatable_post("/v1/leases:report");
            let answer = post_with_logs(self, call, (&body.worker_id, &body), logs).await?;
            one_each(answer, body.leases.len())
        })
    }

    fn append_logs(&self, body: AppendLogs) -> BoxFuture<'_, Result<AppendLogsResult, Error>> {
        Box::pin(async move { Ok(Self::append_logs(self, &body).await?.value) })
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

/// Payloads keep their text, which a flattened [`Extended`] cannot do. So the added fields are read apart, in the usual case
/// without parsing the response again.
fn added_to_claim(answer: &Answer<ClaimResult>) -> ClaimResultAdded {
    // A follow-up's `batch` has a `batch_id` too, and so has every lease with a `host`.
    let has_links = [r#""parents""#, r#""batch_id""#].map(|name| answer.text.contains(name));
    if has_links.contains(&true) || !answer.text.ends_with(r#","accepts_logs":true}"#) {
        return answer.added();
    }
    let mut added = ClaimResultAdded::default();
    added.accepts_logs = true;
    added
}

fn one_each(answer: Answer<ReportResults>, leases: usize) -> Result<ReportResults, Error> {
    let is_whole = answer.value.results.len() == leases;
    Ok(answer.require(is_whole, "a result for each lease")?.value)
}
