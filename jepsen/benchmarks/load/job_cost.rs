//! Implements the benchmarks `submit`, `claim` and `batches`, which measure the CPU time per job for a given duration,
//! and `idle`.
//!
//! The first three work in passes of a fixed number of jobs, as the peers' drivers do. So a faster server gets no
//! longer backlog.

use std::time::Duration;

use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::bench::drain::{CLAIM_WAIT_MS, drain};
use crate::bench::load::{item, run_parallel, submit_batches};
use crate::bench::workloads::{BATCHED, SINGLE_INSIDE, UsageMeter};
use crate::cluster::Cluster;
use crate::http::Api;
use crate::wait::TIMEOUT;

/// Repeats passes of `jobs` jobs until their measured parts add up to `seconds`.
///
/// # Errors
/// Fails if a request fails.
pub async fn run(
    cluster: &Cluster,
    workload: &str,
    jobs: usize,
    seconds: u64,
) -> Result<(String, Value), String> {
    let (api, mut passes, mut busy_ms) = (cluster.api()?, Vec::new(), 0);
    let workers = match workload {
        "submit" => None,
        "claim" => Some(SINGLE_INSIDE),
        _ => Some(BATCHED),
    };
    while passes.is_empty() || busy_ms / 1_000 < seconds {
        if workers.is_some() {
            submit_batches(&api, "cost", jobs, |_| None).await?;
        }
        let meter = UsageMeter::start(cluster);
        match workers {
            Some(shape) => drop(drain(&api, "cost", jobs, shape, Duration::from_secs(600)).await?),
            None => submit_singly(api.clone(), jobs).await?,
        }
        let pass = meter.metrics(jobs);
        // The last claims of a pass wait in vain.
        let idle_ms = workers.map_or(0, |_| CLAIM_WAIT_MS);
        busy_ms += pass["wall_ms"]
            .as_u64()
            .unwrap_or(0)
            .saturating_sub(idle_ms);
        passes.push(pass);
    }
    let mut metrics = json!({"items": passes.len() * jobs, "wall_ms": busy_ms});
    for part in ["server_cpu", "client_cpu", "raft_thread", "compaction"] {
        let name = format!("{part}_us_per_item");
        let sum: f64 = passes.iter().filter_map(|pass| pass[&name].as_f64()).sum();
        metrics[&name] = json!((10.0 * sum / passes.len() as f64).round() / 10.0);
    }
    Ok((format!("Cost: {workload}"), metrics))
}

/// Measures the CPU time of all nodes while they have no jobs and no clients.
pub async fn idle(cluster: &Cluster, seconds: u64) -> (String, Value) {
    const SETTLE: Duration = Duration::from_secs(3);
    tokio::time::sleep(SETTLE).await;
    let (before, seconds) = (cluster.usage().cpu_ms, seconds.max(1));
    tokio::time::sleep(Duration::from_secs(seconds)).await;
    let used = cluster.usage().cpu_ms.saturating_sub(before);
    let metrics = json!({"server_cpu_ms_per_minute": used * 60 / seconds});
    ("Cost: idle".into(), metrics)
}

async fn submit_singly(api: Api, jobs: usize) -> Result<(), String> {
    run_parallel(jobs, 64, move |i| {
        let (api, body) = (api.clone().starting_at(i), item("cost", i, None));
        async move {
            let sent = api.post_typed("/v1/tenants/default/executions", &body, TIMEOUT);
            sent.await.map(|_: IgnoredAny| ())
        }
    })
    .await
}
