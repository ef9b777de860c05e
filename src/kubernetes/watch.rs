//! Polls a Job until it finishes, and converts its final status into the attempt's outcome.
//!
//! Because it polls, a restart of the API server needs no special handling. It polls less often while nothing changes.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::api::{ApiError, text};
use crate::job::{self, Job};
use crate::logs::{Log, PodLogs};
use crate::pods::{self, Pod};
use crate::start_timeout::StartTimeout;
use crate::{Attempt, Ending, JobRunner};
use punctual_client::worker::Outcome;

const POLL_MIN: Duration = Duration::from_millis(500);
const POLL_MAX: Duration = Duration::from_secs(5);
/// How long an attempt waits for the pods of a deleted Job to stop.
const DELETION_WAIT: Duration = Duration::from_secs(60);

/// Measures for how long a value has stayed the same.
pub(crate) struct Unchanged<T> {
    value: T,
    since: Instant,
}

impl<T: PartialEq + Default> Unchanged<T> {
    pub(crate) fn new() -> Self {
        Self {
            value: T::default(),
            since: Instant::now(),
        }
    }

    pub(crate) fn update(&mut self, value: T) -> Duration {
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
        attempt: &dyn Attempt,
        log: &Log<'_>,
        logs: &mut PodLogs<'_>,
    ) -> Ending {
        let mut quiet = Unchanged::new();
        let mut start = StartTimeout::new(self, job, attempt, log);
        // Remember why the last pod failed, because Kubernetes deletes a failed Job's pod if its
        // restart policy is `OnFailure`.
        let mut last_failure = None;
        let mut is_first_read = true;
        loop {
            let (object, pods) = match logs.during(self.read(job)).await {
                Ok(Some(found)) => found,
                Ok(None) => return Ending::Finished(deleted(job)),
                Err(error) => {
                    log.note(&format!("{error}; retrying"));
                    start.interrupt();
                    logs.during(sleep(POLL_MAX)).await;
                    continue;
                }
            };
            if std::mem::take(&mut is_first_read)
                && let Some(patch) = job::labels_patch(&object)
                && let Err(error) = self.api.patch(&job.path(), &patch).await
            {
                log.note(&format!(
                    "the Job did not get the label controller-uid: {error}"
                ));
            }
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
            if !are_pods_known {
                start.interrupt();
            } else if let Some(message) = start.check(&object, &pods).await {
                return Ending::Aborted(Outcome::fail_for_good("PodNotStarted", message));
            }
            let versions = Vec::from_iter(pods.into_iter().map(|pod| pod.version));
            // Poll less often for a Job with many pods, which changes all the time and is expensive
            // to read.
            let least = POLL_MIN * (1 + u32::try_from(versions.len() / 20).unwrap_or(0));
            let delay = (quiet.update(versions) / 10).min(POLL_MAX).max(least);
            logs.during(sleep(delay)).await;
        }
    }

    /// Deletes the Job, and waits for its pods to stop. If the deletion fails, the periodic cleanup in `sweep` deletes
    /// the Job later.
    pub(crate) async fn abort(&self, job: &mut Job, log: &Log<'_>) {
        let deletion = async {
            while !job.was_created && self.locate(job).await.is_err() {
                sleep(POLL_MAX).await;
            }
            log.note(&format!("deleting the Job {job}"));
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

    /// Reads the execution's Job from Kubernetes. Returns `None` if it does not exist, or belongs to another execution.
    pub(crate) async fn find(&self, job: &Job) -> Result<Option<Value>, ApiError> {
        Ok(self.api.get(&job.path()).await?.filter(|it| job.is(it)))
    }

    /// Reads the Job and its pods. An error in reading the pods is returned separately, because the
    /// Job's outcome is valid without them.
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
