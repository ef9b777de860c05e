//! Implements benchmarks W16 and W17: lateness during disruptions such as a leader crash, and elections under full
//! load.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::api_requests::status_field;
use crate::bench::drain::drain;
use crate::bench::idle_schedules::rule;
use crate::bench::load::{post, run_parallel, submit_batches, wall_ms};
use crate::bench::report::percentiles;
use crate::bench::workloads::{BATCHED, create_and_drain, put_schedules};
use crate::cluster::Cluster;
use crate::http::Api;
use crate::wait::{self, TIMEOUT};

const LONG: Duration = Duration::from_secs(1_800);
const WINDOWS: [&str; 5] = [
    "quiet",
    "leader kill",
    "snapshot install",
    "loading and compaction",
    "bulk replay",
];
const WINDOW_S: usize = 20;
/// For each load: its queue, the number of executions per measured disruption, and the interval between due times in
/// milliseconds.
const LOADS: [(&str, usize, usize); 3] = [
    ("steady", 200 * WINDOW_S, 5),
    ("every_second", 1_000 * WINDOW_S, 1_000),
    ("burst", 10_000, 1_000 * WINDOW_S),
];

/// Benchmark W16: runs all [`LOADS`] together during each disruption in [`WINDOWS`], on three nodes with `count` dead
/// letters.
///
/// # Errors
/// Fails if a request fails.
pub async fn windows(count: usize, settings: &str) -> Result<(String, Value), String> {
    let settings = format!("{settings}\n[snapshot]\nlog_tail_bytes = \"1MiB\"\n");
    let mut cluster = Cluster::start_exact(3, &settings).await?;
    let (api, mut metrics) = (cluster.api()?, json!({"nodes": 3}));
    create_dead_letters(&api, "dead", count).await?;
    let mut killed = 0;
    for window in WINDOWS {
        if window == "snapshot install" {
            // Purge the log entries that the killed node lacks, so that it needs a snapshot.
            let leader = cluster.leader(TIMEOUT).await?;
            let made = api.at(leader, reqwest::Method::POST, "/v1/cluster:snapshot", None);
            made.await?.success()?;
        }
        let first = wall_ms() + 10_000;
        for (queue, count, step) in LOADS {
            let due = move |i| Some(first + (i * WINDOW_S * 1_000 / count / step * step) as u64);
            submit_batches(&api, queue, count, due).await?;
        }
        let leader = cluster.leader(TIMEOUT).await?;
        let disturbing = async {
            sleep(Duration::from_millis(
                (first + 50).saturating_sub(wall_ms()),
            ))
            .await;
            match window {
                "leader kill" => {
                    killed = leader;
                    cluster.kill(leader);
                }
                "snapshot install" => install(&mut cluster, &api, killed).await?,
                "loading and compaction" => put_schedules(&api, "resting", count / 4, rule).await?,
                "bulk replay" => {
                    let body =
                        json!({"action": "replay", "filter": {"queue": "dead"}, "rate": 1_000});
                    post(&api, "/v1/operations", &body).await?;
                    // Without workers, the bulk replay would stall after its first thousand executions.
                    drain(&api, "dead", 1_000 * WINDOW_S, BATCHED, LONG).await?;
                }
                _ => {}
            }
            Ok(())
        };
        let [a, b, c] = LOADS.map(|(queue, count, _)| drain(&api, queue, count, BATCHED, LONG));
        let (a, b, c, ()) = tokio::try_join!(a, b, c, disturbing)?;
        for ((queue, ..), (seen, _)) in LOADS.into_iter().zip([a, b, c]) {
            metrics["lateness_p99_ms"][window][queue] = percentiles(seen.lateness_ms)["p99"].take();
        }
    }
    Ok((
        format!("W16 five windows beside {count} dead letters"),
        metrics,
    ))
}

/// Starts a node that is far behind, and waits until it has got a snapshot.
async fn install(cluster: &mut Cluster, api: &Api, node: usize) -> Result<(), String> {
    cluster.spawn(node)?;
    let got = || async {
        status_field(api, node, "snapshot_index")
            .await
            .filter(|at| *at > 0)
    };
    wait::until("a snapshot", TIMEOUT, got).await.map(drop)
}

/// Makes `count` dead letters.
pub(super) async fn create_dead_letters(
    api: &Api,
    queue: &'static str,
    count: usize,
) -> Result<(), String> {
    submit_batches(api, queue, count, |_| None).await?;
    let api = api.clone();
    run_parallel(count / 100, 8, move |i| {
        let api = api.clone();
        async move {
            let mut held = super::high_concurrency::hold(&api, queue, i % 64, 100).await?;
            for lease in held["leases"].as_array_mut().into_iter().flatten() {
                lease["error"] = json!({"type": "Bench", "message": "as ordered"});
                lease["retryable"] = json!(false);
            }
            post(&api, "/v1/leases:fail", &held).await.map(drop)
        }
    })
    .await
}

/// Benchmark W17: creates and completes executions (W1 and W2) nonstop for `minutes` on three nodes, and counts
/// elections.
///
/// # Errors
/// Fails if a request fails.
pub async fn full_load(minutes: usize, settings: &str) -> Result<(String, Value), String> {
    const ROUND: usize = 10_000;
    let cluster = Cluster::start_exact(3, settings).await?;
    let api = cluster.api()?;
    let term = async || status_field(&api, 0, "term").await.ok_or("no term");
    let (before, began, mut executions) = (term().await?, Instant::now(), 0);
    while began.elapsed().as_secs() < 60 * minutes as u64 {
        create_and_drain(&cluster, ROUND).await?;
        executions += 3 * ROUND;
    }
    let metrics =
        json!({"nodes": 3, "executions": executions, "elections": term().await? - before});
    Ok((format!("W17 {minutes} minutes of full load"), metrics))
}
