//! One lease: a scan, or one attempt at a step (observe, ask, write once, observe, report).
//!
//! Callers: the worker loop. Invariant: the server's answer to a report ends the lease; without one the lease is given back.

use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{Instant, timeout, timeout_at};

use super::{JOBS_MAX, Provider, excerpt, sent};
use punctual_client::worker::{Handler, Outcome, Work};
use punctual_client::{Call, Client, Error};
use punctual_wire::{
    FullJob, JobRuns, Lease, Mutation, ScanAnswer, ScanReport, SendOutcome, SendResult, StepAnswer,
    StepPayload, StepReport, system,
};

/// A scan has many pages: it may take as long as so many single reads.
const READS_IN_A_SCAN: u32 = 6;

pub(super) struct Attempts {
    pub provider: Provider,
    pub client: Client,
}

impl Handler for Attempts {
    const ENDS_LEASE: bool = true;

    async fn run(&self, work: Work) -> Outcome {
        let lease = work.lease();
        let done = match (lease.kind.as_str(), work.payload::<StepPayload>()) {
            (system::SCAN, _) => self.scan(lease).await,
            (system::STEP, Ok(step)) => self.step(lease, &step.name).await,
            _ => {
                return Outcome::fail_for_good(
                    "Payload",
                    "a provider worker runs only executions of the kinds sys.step and sys.scan",
                );
            }
        };
        let Err(error) = done else {
            return Outcome::success();
        };
        tracing::warn!(provider = self.provider.name, %error, "the server did not accept this provider worker's report");
        Outcome::Release {
            delay: Duration::from_secs(if error.is_transient() { 1 } else { 30 }),
            reason: error.to_string(),
        }
    }
}

/// The run history of each job of a report, in order.
type Histories = Vec<Option<JobRuns>>;

/// A step or scan report in which each job has its `runs`. `None`: no job has any.
fn with_runs(report: &impl Serialize, histories: &Histories) -> Option<Value> {
    histories.iter().flatten().next()?;
    let mut report = serde_json::to_value(report).ok()?;
    let jobs = match report.get("jobs").is_some() {
        true => report.get_mut("jobs")?.as_array_mut()?.as_mut_slice(),
        false => std::slice::from_mut(report.get_mut("job")?),
    };
    for (job, runs) in jobs.iter_mut().zip(histories) {
        let runs = serde_json::to_value(runs).ok()?;
        job.as_object_mut()?.insert("runs".to_owned(), runs);
    }
    Some(report)
}

impl Attempts {
    /// Sends a report to `steps:report` or `scans:report`.
    async fn report<T: DeserializeOwned>(
        &self,
        lease: &Lease,
        noun: &str,
        (report, histories): &(impl Serialize + Sync, Histories),
    ) -> Result<T, Error> {
        let post = || Call::repeatable_post(format!("/v1/queues/{}/{noun}:report", lease.queue));
        if let Some(full) = with_runs(report, histories) {
            match self.client.call(post().json(&full)?).await {
                // A server of an earlier release does not know `runs`.
                Err(Error::Problem(problem)) if problem.code == "invalid_request" => {}
                other => return other.map(|answer| answer.value),
            }
        }
        Ok(self.client.call(post().json(report)?).await?.value)
    }

    async fn read(&self, name: Option<&str>) -> Result<Vec<FullJob>, String> {
        let limit = self.provider.read_timeout * name.map_or(READS_IN_A_SCAN, |_| 1);
        let error = match timeout(limit, self.provider.adapter.read(name)).await {
            Ok(Ok(jobs)) if jobs.len() <= JOBS_MAX => return Ok(jobs),
            Ok(Ok(_)) => {
                format!(
                    "the provider has more than {JOBS_MAX} jobs; split it into several providers"
                )
            }
            Ok(Err(error)) => excerpt(&error),
            Err(_) => {
                format!("no response within {limit:?}; check the provider, or raise read_timeout")
            }
        };
        tracing::warn!(
            provider = self.provider.name,
            error,
            "the provider cannot be read"
        );
        Err(error)
    }

    async fn scan(&self, lease: &Lease) -> Result<(), Error> {
        let report = |read: Result<Vec<FullJob>, String>| async move {
            let error = read.as_ref().err().cloned();
            let jobs = read.unwrap_or_default().into_iter();
            let (jobs, histories): (Vec<_>, Histories) =
                jobs.map(|job| (job.base, job.added.runs)).unzip();
            let report = ScanReport {
                worker_id: self.provider.settings.worker_id.clone(),
                lease: lease.reference(),
                jobs: error.is_none().then_some(jobs),
                error,
            };
            self.report::<ScanAnswer>(lease, "scans", &(report, histories))
                .await
                .map(drop)
        };
        match report(self.read(None).await).await {
            // Operators look at the provider's health, not at this process's log.
            Err(error) if !error.is_transient() => {
                report(Err(excerpt(&format!(
                    "the server rejected the provider's list of jobs: {error}"
                ))))
                .await
            }
            done => done,
        }
    }

    async fn observe(
        &self,
        lease: &Lease,
        name: &str,
        sent: Option<SendResult>,
    ) -> (StepReport, Histories) {
        let read = self.read(Some(name)).await;
        let absent = read.as_ref().is_ok_and(Vec::is_empty).then_some(true);
        let error = read.as_ref().err().cloned();
        let job = read.unwrap_or_default().pop();
        let (job, runs) = job.map(|job| (job.base, job.added.runs)).unzip();
        let report = StepReport {
            worker_id: self.provider.settings.worker_id.clone(),
            lease: lease.reference(),
            absent,
            error,
            job,
            sent,
            adapter_version: Some(self.provider.adapter.version().into()),
        };
        (report, Vec::from_iter(runs))
    }

    async fn step(&self, lease: &Lease, name: &str) -> Result<(), Error> {
        let before = self.observe(lease, name, None).await;
        let asked = Instant::now();
        let answer: StepAnswer = self.report(lease, "steps", &before).await?;
        let Some(call) = answer.send else {
            return Ok(());
        };
        let result = self
            .write(&call, asked + Duration::from_millis(call.deadline_ms))
            .await;
        tracing::info!(
            provider = self.provider.name, job = name, version = call.version, outcome = ?result.outcome, detail = result.detail,
            "{}", if call.delete { "delete" } else if call.enabled { "put" } else { "put, disabled" }
        );
        let after = self.observe(lease, name, Some(result)).await;
        self.report::<StepAnswer>(lease, "steps", &after)
            .await
            .map(drop)
    }

    async fn write(&self, call: &Mutation, deadline: Instant) -> SendResult {
        // `timeout_at` would begin the call before it looks at the time.
        if Instant::now() >= deadline {
            return sent(
                SendOutcome::Throttled,
                "the write was not sent, because the server's response arrived after send_deadline",
            );
        }
        let in_time = timeout_at(deadline, self.provider.adapter.write(call, deadline)).await;
        in_time.unwrap_or_else(|_| {
            sent(
                SendOutcome::Unknown,
                "the provider did not respond within send_deadline",
            )
        })
    }
}
