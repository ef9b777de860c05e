//! Implements benchmarks W12 to W14: many firing schedules, many tenants in one burst, and many workers holding leases.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until};

use crate::bench::drain::drain;
use crate::bench::load::{check_batch, item, post, rfc3339, run_parallel, submit_batches, wall_ms};
use crate::bench::report::{per_item, percentiles};
use crate::bench::workloads::{BATCHED, UsageMeter, put_schedules, put_schedules_of, steady};
use crate::cluster::Cluster;
use crate::http::Api;

const LONG: Duration = Duration::from_secs(900);
const TENANTS: usize = 100;
const RENEWAL: Duration = Duration::from_secs(10);

/// Benchmark W12: `count` schedules fire every second for `seconds` seconds.
///
/// # Errors
/// Fails if a request fails.
pub async fn every_second(
    cluster: &Cluster,
    count: usize,
    seconds: usize,
) -> Result<(String, Value), String> {
    let api = cluster.api()?;
    let rule = |_| json!({"every": "1s", "anchor": "2026-01-01T00:00:00Z"});
    put_schedules(&api, "w12", count, rule).await?;
    let meter = UsageMeter::start(cluster);
    let (seen, _) = drain(&api, "w12", count * seconds, BATCHED, LONG).await?;
    let mut metrics = meter.metrics(seen.completed);
    metrics["lateness_ms"] = percentiles(seen.lateness_ms);
    Ok((
        format!("W12 {count} every-second schedules, {seconds} s"),
        metrics,
    ))
}

/// Benchmark W13: `count` executions of 100 tenants are due at the same instant. With `one_is_hot`, they all belong to
/// the first tenant, and each other tenant has ten.
///
/// # Errors
/// Fails if a request fails.
pub async fn tenants(
    cluster: &Cluster,
    count: usize,
    one_is_hot: bool,
) -> Result<(String, Value), String> {
    let api = cluster.api()?;
    let due = wall_ms() + 5_000 + count as u64 / 25;
    let mut batches = Vec::new();
    for tenant in 0..TENANTS {
        api.put(&format!("/v1/tenants/t{tenant}"), &json!({}))
            .await?
            .success()?;
        let share = match (one_is_hot, tenant) {
            (false, _) => count / TENANTS,
            (true, 0) => count,
            (true, _) => 10,
        };
        batches.extend(
            (0..share)
                .step_by(500)
                .map(|from| (tenant, from..share.min(from + 500))),
        );
    }
    let (all, caller) = (
        batches.iter().map(|(_, range)| range.len()).sum(),
        api.clone(),
    );
    run_parallel(batches.len(), 8, move |batch| {
        let (api, (tenant, range)) = (caller.clone(), batches[batch].clone());
        async move {
            let items: Vec<_> = range.map(|i| item("w13", i, Some(due))).collect();
            let path = format!("/v1/tenants/t{tenant}/executions:batch");
            check_batch(
                &post(&api, &path, &json!({"items": items})).await?,
                items.len(),
            )
        }
    })
    .await?;
    let ahead = due
        .checked_sub(wall_ms() + 200)
        .ok_or("loading took too long for this burst")?;
    sleep(Duration::from_millis(ahead)).await;
    let meter = UsageMeter::start(cluster);
    let (mut seen, _) = drain(&api, "w13", all, BATCHED, LONG).await?;
    let mut metrics = meter.metrics(all);
    let firsts = seen
        .by_tenant
        .values()
        .filter_map(|late| late.iter().min().copied());
    metrics["first_lease_by_tenant_ms"] = percentiles(firsts.collect());
    metrics["lateness_first_tenant_ms"] =
        percentiles(seen.by_tenant.remove("t0").unwrap_or_default());
    metrics["lateness_others_ms"] = percentiles(seen.by_tenant.into_values().flatten().collect());
    let whose = if one_is_hot {
        "one hot tenant"
    } else {
        "100 tenants"
    };
    Ok((format!("W13 {count} due at one instant, {whose}"), metrics))
}

/// Benchmark W13 with schedules: 90% of the `count` schedules belong to one tenant and fire at the same instant. The
/// rest are spread over the ten seconds before and after it.
///
/// # Errors
/// Fails if a request fails.
pub async fn hot_schedules(cluster: &Cluster, count: usize) -> Result<(String, Value), String> {
    const HALF_MS: u64 = 10_000;
    let (api, each) = (cluster.api()?, count / 20);
    let due = wall_ms() + 5_000 + count as u64 / 4 + HALF_MS;
    let hourly = |first| json!({"every": "1h", "anchor": rfc3339(first)});
    put_schedules(&api, "w13", count - 2 * each, move |_| hourly(due)).await?;
    for (tenant, from) in [("before", due - HALF_MS), ("beside", due)] {
        let made = api.put(&format!("/v1/tenants/{tenant}"), &json!({})).await;
        made?.success()?;
        let rule = move |i| hourly(from + i as u64 * HALF_MS / each as u64);
        put_schedules_of(&api, tenant, "w13", each, rule).await?;
    }
    if wall_ms() + HALF_MS > due {
        return Err("loading took too long for this burst".into());
    }
    let (seen, _) = drain(&api, "w13", count, BATCHED, LONG).await?;
    let mut metrics = json!({});
    for (tenant, late) in seen.by_tenant {
        metrics["lateness_ms"][tenant] = percentiles(late);
    }
    Ok((format!("W13 {count} schedules, one hot tenant"), metrics))
}

/// Claims `count` leases from `queue`. Returns the request body that renews them.
pub(super) async fn hold(
    api: &Api,
    queue: &str,
    worker: usize,
    count: usize,
) -> Result<Value, String> {
    let (worker, mut held) = (format!("holder-{worker}"), Vec::new());
    while held.len() < count {
        let claim = json!({"worker_id": worker, "queues": [queue], "max": count - held.len(), "lease_ms": 120_000, "wait_ms": 30_000});
        let answer = post(api, "/v1/leases:claim", &claim).await?;
        let leases = answer["leases"]
            .as_array()
            .filter(|leases| !leases.is_empty());
        held.extend(leases.ok_or("no work came")?.iter().map(|it| {
            json!({"execution_id": it["execution_id"], "attempt": it["attempt"], "fencing_token": it["fencing_token"]})
        }));
    }
    Ok(json!({"worker_id": worker, "leases": held}))
}

pub(super) async fn renew(api: &Api, held: &Value) -> Result<(), String> {
    let answer = post(api, "/v1/leases:renew", held).await?;
    match answer["results"].as_array() {
        Some(results) if results.iter().all(|it| it["status"] == "ok") => Ok(()),
        _ => Err(format!("a lease was lost: {answer}")),
    }
}

/// Benchmark W14: each worker polls for work and renews ten leases every ten seconds, while 50 other executions run per
/// second.
///
/// # Errors
/// Fails if a request fails or a lease is lost.
pub async fn renewals(cluster: &Cluster, workers: usize) -> Result<(String, Value), String> {
    let (api, mut tasks) = (cluster.api()?, JoinSet::<Result<(), String>>::new());
    submit_batches(&api, "held", workers * 10, |_| None).await?;
    let began = Instant::now();
    for worker in 0..workers {
        let held = hold(&api, "held", worker, 10).await?;
        let claim = json!({"worker_id": held["worker_id"], "queues": ["idle"], "wait_ms": 60_000});
        let (renewing, waiting) = (api.clone(), api.clone());
        let mut next = began + Duration::from_micros((worker * 10_000_000 / workers) as u64);
        tasks.spawn(async move {
            loop {
                while next <= Instant::now() {
                    next += RENEWAL;
                }
                sleep_until(next).await;
                renew(&renewing, &held).await?;
            }
        });
        tasks.spawn(async move {
            loop {
                post(&waiting, "/v1/leases:claim", &claim).await?;
            }
        });
    }
    let before = cluster.usage().cpu_ms;
    sleep(RENEWAL).await;
    let percent = per_item(cluster.usage().cpu_ms - before, 10 * RENEWAL.as_secs());
    let beside = steady(cluster, 50, 10).await?.1;
    if let Some(ended) = tasks.try_join_next() {
        return Err(format!("a worker ended: {ended:?}"));
    }
    let metrics = json!({"percent_of_a_core": percent, "lateness_ms": beside["lateness_ms"], "rss_mib": beside["rss_mib"]});
    Ok((
        format!("W14 {workers} waiting workers with ten leases each"),
        metrics,
    ))
}
