//! Decides when a Job has waited too long for a pod to start, and asks Kubernetes why none has started.

use std::time::Duration;

use serde_json::{Value, json};

use crate::api::text;
use crate::job::{self, Job, WAIT_FOR_CAPACITY};
use crate::logs::Log;
use crate::pods::{self, Pod};
use crate::watch::Unchanged;
use crate::{Attempt, JobRunner};
use punctual_wire::Json;

/// The time added to the start timeout for a Job that has already run a pod. Kubernetes waits up to this long before it
/// replaces a failed pod.
const NEXT_POD_WAIT: Duration = Duration::from_secs(600);
/// How long the worker waits for a pod to start before it asks Kubernetes for the cause of the delay. An attempt never
/// times out sooner than this, unless the start timeout itself is shorter.
const USUAL_START: Duration = Duration::from_secs(30);
/// The field of the execution's progress that says that the Job has run a pod.
const HAS_RUN: &str = "has_run_pod";

/// A snapshot of a Job's pods, taken while none is running. If two polls give different snapshots, a pod has started or
/// ended in between.
#[derive(PartialEq)]
struct Wait {
    pending: Option<(String, u64)>,
    newest_pod: Option<String>,
    ended_counts: [Option<u64>; 2],
}

/// Tracks how long one attempt's Job has been waiting for a pod to start.
pub(crate) struct StartTimeout<'a> {
    runner: &'a JobRunner,
    job: &'a Job,
    attempt: &'a dyn Attempt,
    log: &'a Log<'a>,
    wait: Unchanged<Option<Wait>>,
    has_run: bool,
    has_explained: bool,
}

impl<'a> StartTimeout<'a> {
    pub(crate) fn new(
        runner: &'a JobRunner,
        job: &'a Job,
        attempt: &'a dyn Attempt,
        log: &'a Log<'a>,
    ) -> Self {
        let progress: Value = attempt.lease().progress.parse().unwrap_or_default();
        Self {
            runner,
            job,
            attempt,
            log,
            wait: Unchanged::new(),
            has_run: progress[HAS_RUN] == true,
            has_explained: false,
        }
    }

    /// Resets the start timeout, because the Job is not waiting for a pod, or its state is unknown.
    pub(crate) fn interrupt(&mut self) {
        self.wait.update(None);
    }

    /// Checks the Job `object` and its pods against the start timeout. Returns an error message if the timeout has
    /// passed.
    pub(crate) async fn check(&mut self, object: &Value, pods: &[Pod]) -> Option<String> {
        let ended_counts = ["failed", "succeeded"].map(|it| object["status"][it].as_u64());
        self.remember_runs(
            ended_counts.iter().any(|it| *it > Some(0)) || pods.iter().any(|pod| pod.has_run),
        );
        // A queueing system such as Kueue suspends a Job until it is its turn.
        let is_suspended = object["spec"]["suspend"] == true;
        if is_suspended {
            self.log.note("waiting: the Job is suspended");
        }
        if is_suspended || pods::any_runs(pods) {
            self.interrupt();
            self.has_explained = false;
            return None;
        }
        let pending = pods::first_pending(pods);
        if let Some(reason) = pending.and_then(|pod| pod.waits_for.as_ref()) {
            self.log.note(&format!("the pod is waiting: {reason}"));
        }
        let waits_for_capacity = job::waits_for_capacity(object);
        let is_unscheduled = pending.is_some_and(|pod| pod.is_unscheduled);
        if waits_for_capacity && is_unscheduled {
            self.interrupt();
            return None;
        }
        let newest_pod = pods.iter().max_by_key(|pod| &pod.created_at);
        let waited = self.wait.update(Some(Wait {
            pending: pending.map(Pod::run),
            newest_pod: newest_pod.map(|pod| pod.uid.clone()),
            ended_counts,
        }));
        let timeout = self.runner.settings.start_timeout;
        let (limit, no_pod) = match self.has_run {
            true => (timeout.saturating_add(NEXT_POD_WAIT), "no further pod"),
            false => (timeout, "no pod"),
        };
        if waited >= USUAL_START.min(limit)
            && !std::mem::replace(&mut self.has_explained, true)
            && let Some(reason) = self.reason(object, pending).await
            && pending.is_none_or(|pod| pod.waits_for.as_ref() != Some(&reason))
        {
            self.log
                .note(&format!("{no_pod} has started yet: {reason}"));
        }
        // If the Job has never run a container, the time that it waited before this attempt also counts towards the
        // start timeout. Otherwise each restart of the worker would reset the timeout.
        let is_age_wasted = !self.has_run
            && !waits_for_capacity
            && pods.iter().all(|pod| pod.containers.is_empty());
        let earlier = job::age_at_claim(object, self.attempt.lease()).filter(|_| is_age_wasted);
        if waited
            + earlier
                .unwrap_or_default()
                .min(limit.saturating_sub(USUAL_START))
            < limit
        {
            return None;
        }
        let reason = self.reason(object, pending).await;
        // A Job that is annotated to wait for capacity must not time out while a quota blocks its pod. Also keep
        // waiting if Kubernetes gives no reason for the missing pod, because the quota's event may have expired.
        if waits_for_capacity
            && pending.is_none()
            && reason.as_deref().is_none_or(job::is_over_quota)
        {
            self.interrupt();
            return None;
        }
        let reason = match reason {
            Some(reason)
                if is_unscheduled || (pending.is_none() && job::is_over_quota(&reason)) =>
            {
                format!(
                    "{reason}; to wait without a limit, annotate the CronJob with {WAIT_FOR_CAPACITY}=true"
                )
            }
            Some(reason) => reason,
            None => {
                "Kubernetes gave no reason; if it needs more time, raise --pod-start-timeout".into()
            }
        };
        Some(format!(
            "the Job {} started {no_pod} within {limit:?}: {reason}",
            self.job
        ))
    }

    /// Remembers whether the Job has ever run a pod. `shows_run` is whether the Job's current status or pods show that
    /// one has run. Kubernetes can forget a pod, for example a failed one that the Job's failure policy ignores. When
    /// that happens, this method saves the fact in the execution's progress, so that later attempts know it too.
    fn remember_runs(&mut self, shows_run: bool) {
        if self.has_run && !shows_run {
            let mut progress = self.job.reference();
            progress[HAS_RUN] = json!(true);
            self.attempt
                .set_progress(Json::from_value(&progress).unwrap_or_default());
        }
        self.has_run |= shows_run;
    }

    /// Finds out from Kubernetes why no pod has started. It also reads events, because only they report a missing
    /// volume or a pod that could not be created.
    async fn reason(&self, object: &Value, pod: Option<&Pod>) -> Option<String> {
        let waits_for = pod.and_then(|pod| pod.waits_for.clone());
        let uid = pod.map_or(text(&object["metadata"]["uid"]), |pod| pod.uid.as_str());
        let path = format!("/api/v1/namespaces/{}/events", self.job.namespace);
        let selector = format!("involvedObject.uid={uid},type=Warning");
        let keep = |event: &Value| {
            (
                text(&event["lastTimestamp"]).to_owned(),
                pods::reason(event),
            )
        };
        let events = self
            .runner
            .api
            .list(&path, ("fieldSelector", &selector), keep)
            .await;
        let event = events.unwrap_or_default().into_iter().max();
        // Avoid showing the pod's message twice. An event often has the same `message` with a different `reason`.
        let message = waits_for.as_ref().and_then(|it| it.split_once(": "));
        let is_new = |event: &String| message.is_none_or(|(_, message)| !event.ends_with(message));
        let event = event.map(|(_, it)| it).filter(is_new);
        let reasons = Vec::from_iter(waits_for.into_iter().chain(event));
        (!reasons.is_empty()).then(|| reasons.join("; "))
    }
}
