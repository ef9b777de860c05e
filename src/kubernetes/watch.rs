//! Follows a Job until it ends, and turns its end into an outcome.
//!
//! It polls, so an API server's restart needs no special handling. The longer nothing changes, the less often it asks.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::api::{ApiError, text};
use crate::job::{self, Job};
use crate::logs::{Log, PodLogs};
use crate::pods::{self, Pod};
use crate::{Ending, JobRunner};
use punctual_client::worker::Outcome;
use punctual_wire::v1::Lease;

const POLL_MIN: Duration = Duration::from_millis(500);
const POLL_MAX: Duration = Duration::from_secs(5);
/// The longest time that Kubernetes waits before it replaces a failed pod.
const BACKOFF_MAX: Duration = Duration::from_secs(600);
/// How long a start may take before the worker looks for a reason. Each attempt waits at least this long.
const USUAL_START: Duration = Duration::from_secs(30);
/// How long an attempt waits for the pods of a deleted Job to stop.
const DELETION_WAIT: Duration = Duration::from_secs(60);

/// Measures for how long a value has stayed the same.
struct Unchanged<T> {
    value: T,
    since: Instant,
}

impl<T: PartialEq + Default> Unchanged<T> {
    fn new() -> Self {
        Self {
            value: T::default(),
            since: Instant::now(),
        }
    }

    fn update(&mut self, value: T) -> Duration {
        if value != self.value {
            (self.value, self.since) = (value, Instant::now());
        }
        self.since.elapsed()
    }
}

impl JobRunner {
    pub(crate) async fn watch(
        &self,
        job: &Job,
        lease: &Lease,
        log: &Log<'_>,
        logs: &mut PodLogs<'_>,
    ) -> Ending {
        let (mut quiet, mut stuck) = (Unchanged::new(), Unchanged::new());
        // Kubernetes deletes a failed Job's pod if its restart policy is `OnFailure`.
        let mut last_failure = None;
        let mut has_explained = false;
        loop {
            let (object, pods) = match logs.during(self.read(job)).await {
                Ok(Some(found)) => found,
                Ok(None) => return Ending::Finished(deleted(job)),
                Err(error) => {
                    log.note(&format!("{error}; retrying"));
                    stuck.update(None);
                    logs.during(sleep(POLL_MAX)).await;
                    continue;
                }
            };
            let are_pods_known = pods.is_ok();
            let pods = pods.unwrap_or_else(|error| {
                log.note(&format!("the pods cannot be listed: {error}"));
                Vec::new()
            });
            last_failure = pods::last_failure(&pods).or(last_failure);
            if let Some(condition) = job::final_condition(&object) {
                logs.finish(&pods).await;
                return Ending::Finished(outcome(job, condition, last_failure));
            }
            if job::is_being_deleted(&object) {
                return Ending::Aborted(deleted(job));
            }
            if are_pods_known {
                logs.follow(&pods);
            }
            // A queueing system such as Kueue suspends a Job until it is its turn.
            let is_suspended = object["spec"]["suspend"] == true;
            if is_suspended {
                log.note("waiting: the Job is suspended");
            }
            let is_stuck = are_pods_known && !is_suspended && !pods::any_runs(&pods);
            let pending = pods::first_pending(&pods).filter(|_| is_stuck);
            if let Some(reason) = pending.and_then(|pod| pod.waits_for.as_ref()) {
                log.note(&format!("the pod is waiting: {reason}"));
            }
            // The counts reveal pods that have come and gone between two polls.
            let [failed, succeeded] =
                ["failed", "succeeded"].map(|it| object["status"][it].as_u64());
            let waited = stuck.update(is_stuck.then(|| (pending.map(Pod::run), failed, succeeded)));
            let backoff = match pending.is_none() && failed > Some(0) {
                true => BACKOFF_MAX,
                false => Duration::ZERO,
            };
            let limit = self.settings.start_timeout;
            // Restarts of the worker must not hide a Job that has never run anything.
            let has_run =
                failed.or(succeeded).is_some() || pods.iter().any(|pod| !pod.containers.is_empty());
            let earlier = job::age_at_claim(&object, lease).filter(|_| !has_run);
            let earlier = earlier
                .unwrap_or_default()
                .min(limit.saturating_sub(USUAL_START));
            if is_stuck
                && waited >= USUAL_START
                && !std::mem::replace(&mut has_explained, true)
                && let Some(reason) = self.why_not_started(job, &object, pending).await
            {
                log.note(&format!("no pod has started yet: {reason}"));
            }
            if is_stuck && (earlier + waited).saturating_sub(backoff) >= limit {
                let reason = self.why_not_started(job, &object, pending).await;
                let reason = reason.as_deref().unwrap_or(
                    "Kubernetes gave no reason; if it needs more time, raise --pod-start-timeout",
                );
                let message = format!("the Job {job} started no pod within {limit:?}: {reason}");
                return Ending::Aborted(Outcome::fail_for_good("PodNotStarted", message));
            }
            let versions = Vec::from_iter(pods.into_iter().map(|pod| pod.version));
            // A Job with thousands of pods changes all the time, and is expensive to read.
            let least = POLL_MIN * (1 + u32::try_from(versions.len() / 20).unwrap_or(0));
            let delay = (quiet.update(versions) / 10).min(POLL_MAX).max(least);
            logs.during(sleep(delay)).await;
        }
    }

    /// Deletes the Job, and waits for its pods to stop. If that fails, the sweep deletes it later.
    pub(crate) async fn abort(&self, job: &Job, log: &Log<'_>) {
        log.note(&format!("deleting the Job {job}"));
        let deletion = async {
            loop {
                let step = match self.find(job).await {
                    Ok(None) => return,
                    Ok(Some(object)) if job::is_being_deleted(&object) => Ok(()),
                    Ok(Some(_)) => self.api.delete(&job.path()).await,
                    Err(error) => Err(error),
                };
                if let Err(error) = step {
                    log.note(&format!("{error}; retrying"));
                    sleep(POLL_MAX).await;
                }
                sleep(POLL_MIN).await;
            }
        };
        if timeout(DELETION_WAIT, deletion).await.is_err() {
            log.note("its pods have not stopped yet");
        }
    }

    /// Returns `None` if the Job does not exist, or belongs to another execution.
    pub(crate) async fn find(&self, job: &Job) -> Result<Option<Value>, ApiError> {
        Ok(self.api.get(&job.path()).await?.filter(|it| job.is(it)))
    }

    /// Reads the Job and its pods. The Job's outcome counts even if they cannot be read.
    async fn read(
        &self,
        job: &Job,
    ) -> Result<Option<(Value, Result<Vec<Pod>, ApiError>)>, ApiError> {
        let Some(object) = self.find(job).await? else {
            return Ok(None);
        };
        let labels = object["spec"]["selector"]["matchLabels"].as_object();
        let labels = labels.into_iter().flatten();
        let selector = Vec::from_iter(labels.map(|(key, value)| format!("{key}={}", text(value))));
        let path = format!("/api/v1/namespaces/{}/pods", job.namespace);
        let selector = selector.join(",");
        let pods = self
            .api
            .list(&path, ("labelSelector", &selector), Pod::of)
            .await;
        Ok(Some((object, pods)))
    }

    /// Kubernetes' reason. Only events have it for a missing volume, or for a pod that could not be created.
    async fn why_not_started(
        &self,
        job: &Job,
        object: &Value,
        pod: Option<&Pod>,
    ) -> Option<String> {
        let waits_for = pod.and_then(|pod| pod.waits_for.clone());
        let uid = pod.map_or(text(&object["metadata"]["uid"]), |pod| pod.uid.as_str());
        let path = format!("/api/v1/namespaces/{}/events", job.namespace);
        let selector = format!("involvedObject.uid={uid},type=Warning");
        let keep = |event: &Value| {
            (
                text(&event["lastTimestamp"]).to_owned(),
                pods::reason(event),
            )
        };
        let events = self
            .api
            .list(&path, ("fieldSelector", &selector), keep)
            .await;
        let event = events.unwrap_or_default().into_iter().max();
        let reasons = Vec::from_iter(waits_for.into_iter().chain(event.map(|(_, it)| it)));
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}

fn deleted(job: &Job) -> Outcome {
    let message = format!("the Job {job} was deleted before Punctual saw its outcome");
    Outcome::fail_for_good("JobDeleted", message)
}

fn outcome(job: &Job, condition: &Value, last_failure: Option<String>) -> Outcome {
    if condition["type"] == "Complete" {
        return Outcome::success_with(&job.reference());
    }
    let cause = last_failure.map_or_else(String::new, |it| format!("; {it}"));
    let message = format!(
        "the Job {job} failed: {}{cause}",
        text(&condition["message"])
    );
    Outcome::fail_for_good(condition["reason"].as_str().unwrap_or("JobFailed"), message)
}
