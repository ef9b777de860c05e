//! Implements the basic benchmarks: creating executions (W1), completing them (W2), a burst (W3), a steady load (W4)
//! and every-minute schedules (W6).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::bench::drain::{DrainOptions, drain};
use crate::bench::load::{
    check_batch, item, payload_of, post, run_parallel, submit_batches, wall_ms,
};
use crate::bench::raft_meter::RaftMeter;
use crate::bench::report::{per_item, percentiles};
use crate::cluster::Cluster;
use crate::http::Api;
use crate::procfs;

pub(super) const SCHEDULE_BATCH: usize = 500;
pub(super) const BATCHED: DrainOptions = DrainOptions {
    workers: 16,
    max: 100,
    reports_inside: true,
};
pub(super) const SINGLE: DrainOptions = DrainOptions {
    workers: 16,
    max: 1,
    reports_inside: false,
};
pub(super) const SINGLE_INSIDE: DrainOptions = DrainOptions {
    reports_inside: true,
    ..SINGLE
};

pub(super) struct UsageMeter<'a> {
    cluster: &'a Cluster,
    cpu_ms: u64,
    compaction_ms: u64,
    raft: RaftMeter,
    own_cpu_ms: u64,
    started: Instant,
}

impl<'a> UsageMeter<'a> {
    pub(super) fn start(cluster: &'a Cluster) -> Self {
        Self {
            cluster,
            cpu_ms: cluster.usage().cpu_ms,
            compaction_ms: compaction_ms(cluster),
            raft: RaftMeter::start(pids(cluster).collect()),
            own_cpu_ms: procfs::usage(std::process::id()).cpu_ms,
            started: Instant::now(),
        }
    }

    pub(super) fn metrics(&self, items: usize) -> Value {
        let items = u64::try_from(items).unwrap_or(u64::MAX);
        let ms = u64::try_from(self.started.elapsed().as_millis())
            .unwrap_or(u64::MAX)
            .max(1);
        let cpu_us = self.cluster.usage().cpu_ms.saturating_sub(self.cpu_ms) * 1_000;
        let own_ms = procfs::usage(std::process::id()).cpu_ms - self.own_cpu_ms;
        let compaction_ms = compaction_ms(self.cluster).saturating_sub(self.compaction_ms);
        json!({
            "compaction_us_per_item": per_item(compaction_ms * 1_000, items),
            "raft_thread_us_per_item": per_item(self.raft.used_ms() * 1_000, items),
            "client_cpu_us_per_item": per_item(own_ms * 1_000, items),
            // A slower machine slows both server and client, so this ratio can be compared across machines.
            "server_cpu_percent_of_client": cpu_us / 10 / own_ms.max(1),
            "rss_mib": self.cluster.usage().rss_bytes >> 20,
            "disk_kib": procfs::bytes_below(&self.cluster.data_dir(0)) >> 10,
            "items": items, "wall_ms": ms, "per_second": items * 1_000 / ms,
            "server_cpu_us_per_item": per_item(cpu_us, items),
        })
    }
}

fn pids(cluster: &Cluster) -> impl Iterator<Item = u32> {
    (0..cluster.size()).filter_map(|node| cluster.pid(node))
}

pub(super) fn compaction_ms(cluster: &Cluster) -> u64 {
    let threads = pids(cluster).flat_map(|pid| procfs::threads_cpu_ms(pid, "rocksdb:low"));
    threads.map(|(_, ms)| ms).sum()
}

/// Benchmark W1 creates executions: first one per request with 64 in flight, then in batches of 500.
///
/// Benchmark W2 claims and completes them with 16 workers, in three ways: singly with a separate report request, singly
/// with the report in the next claim, and 100 at a time with the reports in the next claim.
///
/// # Errors
/// Fails if a request fails.
pub async fn create_and_drain(
    cluster: &Cluster,
    count: usize,
) -> Result<Vec<(String, Value)>, String> {
    let api = cluster.api()?;
    let mut lines = Vec::new();
    let meter = UsageMeter::start(cluster);
    let caller = api.clone();
    run_parallel(count, 64, move |i| {
        // Spread requests over all nodes, like a load balancer, so that the result does not depend on which node leads.
        let api = caller.clone().starting_at(i);
        async move {
            let body = item("w1-single", i, None);
            post(&api, "/v1/tenants/default/executions", &body)
                .await
                .map(drop)
        }
    })
    .await?;
    lines.push((
        "W1 create, single calls, 64 in flight".into(),
        meter.metrics(count),
    ));
    let meter = UsageMeter::start(cluster);
    submit_batches(&api, "w1-batch", count, |_| None).await?;
    lines.push(("W1 create, batches of 500".into(), meter.metrics(count)));
    submit_batches(&api, "w1-more", count, |_| None).await?;
    for (queue, shape, name) in [
        (
            "w1-single",
            SINGLE,
            "one claim call and one report call each, 16 slots",
        ),
        (
            "w1-more",
            SINGLE_INSIDE,
            "one at a time, report inside the next claim, 16 slots",
        ),
        (
            "w1-batch",
            BATCHED,
            "100 a call, reports inside the next claim, 16 workers",
        ),
    ] {
        let meter = UsageMeter::start(cluster);
        drain(&api, queue, count, shape, Duration::from_secs(600)).await?;
        lines.push((
            format!("W2 claim and complete, {name}"),
            meter.metrics(count),
        ));
    }
    Ok(lines)
}

/// Benchmark W1, creating executions with the header `Prefer: return=minimal`.
///
/// # Errors
/// Fails if a request fails.
pub async fn create_minimal(cluster: &Cluster, count: usize) -> Result<(String, Value), String> {
    let (api, meter) = (cluster.api()?, UsageMeter::start(cluster));
    run_parallel(count, 64, move |i| {
        let (api, body) = (api.clone(), item("w1", i, None));
        async move {
            let (path, prefer) = (
                "/v1/tenants/default/executions",
                [("prefer", "return=minimal")],
            );
            let answer = api.at_with(i, reqwest::Method::POST, path, Some(&body), &prefer);
            answer.await?.success().map(drop)
        }
    })
    .await?;
    Ok((
        "W1 create, single calls, minimal answers".into(),
        meter.metrics(count),
    ))
}

/// Benchmark W3: `count` executions are due at the same instant. Workers claim 100 at a time, or one if `singly` is
/// set.
///
/// # Errors
/// Fails if a request fails.
pub async fn burst(
    cluster: &Cluster,
    count: usize,
    singly: bool,
) -> Result<(String, Value), String> {
    let api = cluster.api()?;
    let queue = format!("w3-{count}");
    // Set the due time far enough ahead for loading to finish first.
    let lead_ms = 5_000 + u64::try_from(count).unwrap_or(0) / 5;
    let due = wall_ms() + lead_ms;
    submit_batches(&api, &queue, count, move |_| Some(due)).await?;
    let slack = i128::from(due) - i128::from(wall_ms());
    if slack < 500 {
        return Err(format!(
            "loading took {} ms too long for this burst",
            500 - slack
        ));
    }
    let meter = UsageMeter::start(cluster);
    let (shape, how) = if singly {
        (SINGLE_INSIDE, ", 16 single slots")
    } else {
        (BATCHED, "")
    };
    let (seen, _) = drain(&api, &queue, count, shape, Duration::from_secs(600)).await?;
    let drained_ms = wall_ms().saturating_sub(due);
    let mut metrics = meter.metrics(count);
    metrics["lateness_ms"] = percentiles(seen.lateness_ms);
    metrics["drain_ms"] = json!(drained_ms);
    metrics["repeated"] = json!(seen.repeated);
    Ok((format!("W3 {count} due at one instant{how}"), metrics))
}

/// Benchmark W4: runs `per_second` executions per second for `seconds` seconds.
///
/// # Errors
/// Fails if a request fails.
pub async fn steady(
    cluster: &Cluster,
    per_second: usize,
    seconds: usize,
) -> Result<(String, Value), String> {
    let api = cluster.api()?;
    let count = per_second * seconds;
    let first = wall_ms() + 5_000;
    let step = 1_000.0 / f64::from(u32::try_from(per_second).unwrap_or(1));
    submit_batches(&api, "w4", count, move |i| {
        let i = f64::from(u32::try_from(i).unwrap_or(u32::MAX));
        #[allow(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "small, positive"
        )]
        let offset = (i * step) as u64;
        Some(first + offset)
    })
    .await?;
    let meter = UsageMeter::start(cluster);
    let deadline = Duration::from_secs(60 + u64::try_from(seconds).unwrap_or(0));
    let (seen, _) = drain(&api, "w4", count, SINGLE, deadline).await?;
    let mut metrics = meter.metrics(count);
    metrics["lateness_ms"] = percentiles(seen.lateness_ms);
    metrics["repeated"] = json!(seen.repeated);
    Ok((format!("W4 {per_second} a second for {seconds} s"), metrics))
}

/// Benchmark W6: `count` schedules fire every minute for `minutes` minutes.
///
/// # Errors
/// Fails if a request fails.
pub async fn every_minute(
    cluster: &Cluster,
    count: usize,
    minutes: usize,
) -> Result<(String, Value), String> {
    let api = cluster.api()?;
    let rule = |_| json!({"cron": "* * * * *", "time_zone": "UTC"});
    put_schedules(&api, "w6", count, rule).await?;
    let meter = UsageMeter::start(cluster);
    let want = count * minutes;
    let deadline = Duration::from_secs(120 + 60 * u64::try_from(minutes).unwrap_or(0));
    let (seen, _) = drain(&api, "w6", want, BATCHED, deadline).await?;
    let mut metrics = meter.metrics(want);
    let by_minute: serde_json::Map<String, Value> = seen
        .by_minute
        .into_iter()
        .map(|(minute, late)| (minute, percentiles(late)))
        .collect();
    metrics["lateness_ms_by_minute"] = Value::Object(by_minute);
    metrics["repeated"] = json!(seen.repeated);
    delete_schedules(&api, "w6", count).await?;
    Ok((
        format!("W6 {count} every-minute schedules, {minutes} minutes"),
        metrics,
    ))
}

/// Creates schedules named `<prefix>-<i>`, each with the rule `rule(i)` and a unique payload. Sends batches of 500,
/// with 8 in flight.
///
/// # Errors
/// Fails if a request or a batch item fails.
pub async fn put_schedules(
    api: &Api,
    prefix: &str,
    count: usize,
    rule: impl Fn(usize) -> Value + Send + Sync + 'static,
) -> Result<(), String> {
    put_schedules_of(api, "default", prefix, count, rule).await
}

pub(super) async fn put_schedules_of(
    api: &Api,
    tenant: &'static str,
    prefix: &str,
    count: usize,
    rule: impl Fn(usize) -> Value + Send + Sync + 'static,
) -> Result<(), String> {
    let (api, prefix, rule) = (api.clone(), prefix.to_owned(), Arc::new(rule));
    run_parallel(count.div_ceil(SCHEDULE_BATCH), 8, move |batch| {
        let (api, prefix, rule) = (api.clone(), prefix.clone(), Arc::clone(&rule));
        let numbers = batch * SCHEDULE_BATCH..((batch + 1) * SCHEDULE_BATCH).min(count);
        async move { put_schedule_batch(&api, tenant, &prefix, numbers, rule.as_ref()).await }
    })
    .await
}

async fn put_schedule_batch(
    api: &Api,
    tenant: &str,
    prefix: &str,
    numbers: Range<usize>,
    rule: impl Fn(usize) -> Value,
) -> Result<(), String> {
    let items: Vec<Value> = numbers
        .map(|i| {
            json!({
                "schedule_id": format!("{prefix}-{i:08}"), "kind": "bench",
                "queue": prefix, "payload": payload_of(i), "rule": rule(i),
            })
        })
        .collect();
    let expected = items.len();
    let path = format!("/v1/tenants/{tenant}/schedules:batch");
    let answer = post(api, &path, &json!({"items": items})).await?;
    check_batch(&answer, expected)
}

pub(super) async fn delete_schedules(api: &Api, prefix: &str, count: usize) -> Result<(), String> {
    let (api, prefix) = (api.clone(), prefix.to_owned());
    run_parallel(count, 32, move |i| {
        let (api, path) = (
            api.clone(),
            format!("/v1/tenants/default/schedules/{prefix}-{i:08}"),
        );
        async move {
            let deadline = Duration::from_secs(60);
            api.retry(reqwest::Method::DELETE, &path, None, deadline)
                .await?
                .success()
                .map(drop)
        }
    })
    .await
}
