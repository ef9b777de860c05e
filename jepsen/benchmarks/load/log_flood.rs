//! Measures the lateness of other work, and the nodes' memory, while many jobs write log output as fast as they can.
//!
//! The jobs are simulated, because real ones would take CPU time from the nodes. Each worker always has more output
//! than it may send, and sends it at the pace of `punctual worker`.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::bench::drain::drain;
use crate::bench::high_concurrency::hold;
use crate::bench::load::{noise, post, submit_batches, wall_ms};
use crate::bench::report::{not_doubled, per_item, percentiles};
use crate::bench::workloads::BATCHED;
use crate::cluster::Cluster;
use crate::http::Api;

const JOBS: usize = 200;
const WORKERS: usize = 10;
/// Rate of the steady load, in executions per second.
const RATE: usize = 200;
const REQUEST_BYTES: usize = 512 * 1024;
const LONG: Duration = Duration::from_secs(600);

/// Measures a steady load for `seconds`, first alone and then while other jobs flood their logs.
///
/// # Errors
/// Fails if a request fails.
pub async fn flood(cluster: &Cluster, seconds: usize) -> Result<(String, Value), String> {
    let api = cluster.api()?;
    let quiet = steady(&api, seconds).await?;
    let (before, began) = (cluster.usage(), Instant::now());
    submit_batches(&api, "flood", JOBS, |_| None).await?;
    let (stop, stopped) = tokio::sync::watch::channel(false);
    let mut workers = JoinSet::new();
    for worker in 0..WORKERS {
        let held = hold(&api, "flood", worker, JOBS / WORKERS).await?;
        workers.spawn(print(api.clone(), held, stopped.clone()));
    }
    let mut peak = 0;
    let watch = async {
        loop {
            peak = cluster.usage().rss_bytes.max(peak);
            sleep(Duration::from_millis(500)).await;
        }
    };
    let beside = tokio::select! {
        measured = steady(&api, seconds) => measured?,
        () = watch => Value::Null,
    };
    stop.send_replace(true);
    let stored = workers
        .join_all()
        .await
        .into_iter()
        .sum::<Result<u64, String>>()?;
    let metrics = json!({
        "within_twice": not_doubled(&quiet, &beside).is_ok(),
        "lateness_ms": {"quiet": quiet, "flood": beside},
        "stored_mib_per_s": per_item(stored >> 20, began.elapsed().as_secs()),
        "rss_mib": {"quiet": before.rss_bytes >> 20, "flood_peak": peak >> 20},
    });
    Ok((format!("{JOBS} jobs flood their logs"), metrics))
}

async fn steady(api: &Api, seconds: usize) -> Result<Value, String> {
    let (first, count) = (wall_ms() + 3_000, RATE * seconds);
    submit_batches(api, "steady", count, move |i| {
        Some(first + (i * 1_000 / RATE) as u64)
    })
    .await?;
    let (seen, _) = drain(api, "steady", count, BATCHED, LONG).await?;
    Ok(percentiles(seen.lateness_ms))
}

/// Appends to the logs of the leases in `held` until `stopped`. Returns the bytes that the cluster accepted.
async fn print(
    api: Api,
    held: Value,
    stopped: tokio::sync::watch::Receiver<bool>,
) -> Result<u64, String> {
    let mut leases = held["leases"].as_array().cloned().unwrap_or_default();
    let share = REQUEST_BYTES / leases.len().max(1);
    for (index, item) in leases.iter_mut().enumerate() {
        (item["offset"], item["text"]) = (json!(0), json!(noise(index, share)));
    }
    let mut body = json!({"worker_id": held["worker_id"], "logs": leases});
    let (mut stored, mut renewed) = (0, Instant::now());
    while !*stopped.borrow() {
        let answer = post(&api, "/v1/leases:log", &body).await?;
        let results = answer["results"].as_array().into_iter().flatten();
        for (item, result) in body["logs"]
            .as_array_mut()
            .into_iter()
            .flatten()
            .zip(results)
        {
            if result["status"] != "ok" {
                return Err(format!("a flooding job lost its lease: {result}"));
            }
            let [from, to] =
                [&item["offset"], &result["next_offset"]].map(|n| n.as_u64().unwrap_or(0));
            stored += to.saturating_sub(from);
            item["offset"] = json!(to.max(from));
        }
        if renewed.elapsed() > Duration::from_secs(5) {
            post(&api, "/v1/leases:renew", &held).await?;
            renewed = Instant::now();
        }
        sleep(Duration::from_millis(
            answer["retry_after_ms"].as_u64().unwrap_or(0).max(100),
        ))
        .await;
    }
    Ok(stored)
}
