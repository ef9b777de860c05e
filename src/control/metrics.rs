//! Computes the metrics of the control plane. They come from the replicated state, so every node reports the same
//! values.
//!
//! Invariant: counting reads all managed resources, so the result is cached. Counting takes at most 5 % of the time,
//! however often the metrics are requested.

use std::sync::Arc;

use crate::concerns::Findings;
use crate::summary::{health_states, survey};
use punctual_api::Api;
use punctual_base::time::{Millis, Timestamp};
use punctual_leader::metric::{MetricSample, Value};
use punctual_validate::problem::Error;
use punctual_wire::BrakeState;
use punctual_wire::v1::ControlSummary;

/// A summary is cached for this multiple of the time that it took to compute.
const CACHE_TIME_FACTOR: u64 = 20;
/// A summary is also reused for this long while nothing is written.
const IDLE_CACHE_TIME: Millis = Millis::secs(1);

punctual_leader::metrics! {
    /// Metrics of manifests, plans and providers.
    ControlMetric {
        Resources: Gauge "resources" Count ["sync"]
            "Resources that manifests manage, by health: a sync state such as `in_sync`, or `failing`, `not_running` or `paused`."
            => "Resources that are `failed` or `quarantined` need an operator; `unknown` resolves automatically. `punctual drift list` says what to do.";
        DriftAge: Gauge "drift_age_seconds" Seconds []
            "Age of the oldest drift that is not ignored."
            => "Alert if a resource stays out of sync for over an hour. `punctual drift fix` restores a resource, and `punctual drift accept` keeps the change.";
        CollectionResources: Gauge "collection_resources" Count ["collection" "sync"]
            "Managed resources by collection and health. Use it to route alerts to teams.";
        CollectionDriftAge: Gauge "collection_drift_age_seconds" Seconds ["collection"]
            "`punctual_drift_age_seconds` for each collection.";
        Unfinished: Gauge "plans_unfinished" Count ["collection"]
            "Plans that are partly applied and have made no progress for 10 seconds."
            => "Finish these plans with `punctual apply --plan HASH`, or reject them.";
        Backlog: Gauge "steps_due" Count []
            "Number of updates of external jobs that are ready to continue.";
        BacklogAge: Gauge "step_due_age_seconds" Seconds []
            "Longest time that an update of an external job has been waiting to continue."
            => "Alert if an update waits over 15 minutes: a provider is down, paused or has no worker, or a policy blocks the update.";
        UnknownAge: Gauge "step_unknown_age_seconds" Seconds []
            "Age of the oldest request to a provider whose outcome is unknown."
            => "Alert above 5 minutes: the provider cannot be read, so it is unknown whether a write took effect.";
        Awaiting: Gauge "plans_awaiting_approval" Count []
            "Plans that wait for approval.";
        ApprovalAge: Gauge "plan_approval_age_seconds" Seconds []
            "Age of the oldest plan that waits for approval.";
        Denials: Gauge "policy_denials" Count ["rule"]
            "Denials by each policy rule. It counts updates in progress, and plans from the last hour. Rules that deny nothing are not listed.";
        Stale: Gauge "provider_stale" Count ["provider"]
            "1 if the provider's last scan was incomplete, or none was complete for three scan periods."
            => "While it is 1, changes to the provider's jobs may go undetected. `punctual provider list` says why.";
        ScanAge: Gauge "provider_scan_age_seconds" Seconds ["provider"]
            "Time since the provider's last complete scan began; absent before the first.";
        Braked: Gauge "provider_brake_engaged" Count ["provider"]
            "1 while the provider's circuit breaker is engaged, so that only single trial requests are sent to it.";
        Unmanaged: Gauge "provider_unmanaged_jobs" Count ["provider"]
            "Jobs at the provider that have no manifest.";
        Sent: Counter "provider_calls_total" Count ["provider"]
            "Writes to the provider that were authorised since it was created. Every node reports the cluster's total, so aggregate with `max`.";
        Throttled: Counter "provider_calls_throttled_total" Count ["provider"]
            "Writes that the provider throttled.";
        Resolved: Counter "provider_calls_resolved_total" Count ["provider"]
            "Writes to the provider whose response was lost and whose outcome was later observed.";
    }
}

fn collection_metrics(summary: &ControlSummary, all: &mut Vec<MetricSample>) {
    use ControlMetric as M;
    for (name, it) in &summary.collections {
        let name = name.as_str();
        for state in health_states() {
            let count = it.resources.get(state).copied().unwrap_or_default();
            all.push(M::CollectionResources.sample(&[name, state], Value::Whole(count)));
        }
        all.push(M::CollectionDriftAge.sample(&[name], Value::seconds(it.drift_age_ms)));
        let unfinished = it.unfinished_plans.len() as u64;
        all.push(M::Unfinished.sample(&[name], Value::Whole(unfinished)));
    }
}

/// The result of reading all resources and plans.
pub(crate) struct Survey {
    pub(crate) summary: ControlSummary,
    pub(crate) findings: Findings,
    log_index: u64,
    at: Timestamp,
    /// Until this time on the monotonic clock, it is reused even after writes.
    kept_until: u64,
}

/// Returns the cached survey, and repeats it if it has expired. May block on the store.
pub(crate) fn recent_survey(api: &Api) -> Result<Arc<Survey>, Error> {
    let (mut cached, clock) = (api.metrics.control_summary.lock(), api.runtime.clock());
    let (began, at) = (clock.monotonic().0, api.leader.now());
    let log_index = api.replica.read().log_index();
    // A manual clock neither measures the time that a survey took, nor makes it expire.
    let is_recent = |it: &Arc<Survey>| {
        it.log_index == log_index && at.since(it.at) < IDLE_CACHE_TIME
            || began < it.kept_until && !clock.is_manual()
    };
    let last = cached.clone().and_then(|it| it.downcast().ok());
    if let Some(last) = last.filter(is_recent) {
        return Ok(last);
    }
    let (summary, findings) = survey(api)?;
    let kept_until = began + clock.monotonic().0.saturating_sub(began) * CACHE_TIME_FACTOR;
    let new = Arc::new(Survey {
        summary,
        findings,
        log_index,
        at,
        kept_until,
    });
    *cached = Some(Arc::clone(&new) as _);
    Ok(new)
}

pub fn control_metrics(api: &Api, all: &mut Vec<MetricSample>) -> Result<(), Error> {
    use ControlMetric as M;
    let (survey, now) = (recent_survey(api)?, api.leader.now().shown());
    let it = &survey.summary;
    collection_metrics(it, all);
    for (metric, counts) in [(M::Resources, &it.resources), (M::Denials, &it.denials)] {
        all.extend(
            counts
                .iter()
                .map(|(label, count)| metric.sample(&[label], Value::Whole(*count))),
        );
    }
    for (metric, value) in [
        (M::DriftAge, Value::seconds(it.drift_age_ms)),
        (M::Backlog, Value::Whole(it.backlog)),
        (M::BacklogAge, Value::seconds(it.backlog_age_ms)),
        (M::UnknownAge, Value::seconds(it.unknown_age_ms)),
        (M::Awaiting, Value::Whole(it.awaiting_approval)),
        (M::ApprovalAge, Value::seconds(it.approval_age_ms)),
    ] {
        all.push(metric.sample(&[], value));
    }
    for provider in &it.providers {
        let label = &[provider.name.as_str()];
        for (metric, value) in [
            (M::Stale, provider.stale.into()),
            (
                M::Braked,
                (provider.breaker == Some(BrakeState::Engaged)).into(),
            ),
            (M::Unmanaged, provider.unmanaged),
            (M::Sent, provider.sent_total),
            (M::Throttled, provider.throttled_total),
            (M::Resolved, provider.resolved_total),
        ] {
            all.push(metric.sample(label, Value::Whole(value)));
        }
        all.extend(
            provider
                .watermark
                .map(|at| M::ScanAge.sample(label, Value::seconds(now.since(at.0).0))),
        );
    }
    Ok(())
}
