//! Implements benchmarks W7 to W10: failover, rolling restarts, snapshot transfer and bulk operations. Each starts its
//! own cluster, and fails if work is lost or duplicated.

use std::process::Stdio;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::api_requests::{EXECUTIONS, local_state};
use crate::bench::drain::drain;
use crate::bench::load::{noise, post, run_parallel, submit_batches, wall_ms};
use crate::bench::report::{millis, not_doubled, percentiles};
use crate::bench::workloads::{BATCHED, put_schedules, steady};
use crate::cluster::{Cluster, command};
use crate::http::Api;
use crate::lease_checks::each_second_once;
use crate::port::Port;
use crate::procfs;
use crate::recording_workers::RecordingWorkers;
use crate::wait::{self, TIMEOUT};

const LONG: Duration = Duration::from_secs(1_800);
const FAR_MS: u64 = 30 * 86_400_000;
/// Number of schedules that fire every second. They are staggered, so that the length of an outage is measured
/// accurately.
const TICKS: usize = 50;

async fn ticking(settings: &str) -> Result<(Cluster, Api), String> {
    let cluster = Cluster::start_exact(3, settings).await?;
    let api = cluster.api()?;
    let rule = |i| json!({"every": "1s", "anchor": format!("2026-01-01T00:00:00.{:03}Z", i * 1_000 / TICKS)});
    put_schedules(&api, "ticks", TICKS, rule).await?;
    Ok((cluster, api))
}

/// Benchmark W7: measures the time from a leader's failure to the next lease grant, `rounds` times. With `vanishes`,
/// the leader is suspended instead of killed, so its connections stay open.
///
/// # Errors
/// Fails if a request fails, or an occurrence is lost or duplicated.
pub async fn failover(
    rounds: usize,
    vanishes: bool,
    settings: &str,
) -> Result<(String, Value), String> {
    let (mut cluster, api) = ticking(settings).await?;
    let watchers = RecordingWorkers::start(&api, "ticks", 3);
    submit_batches(&api, "probe", rounds * 50, |_| None).await?;
    let hasty = api.clone().with_timeout(Duration::from_millis(100));
    let claim = json!({"worker_id": "probe", "wait_ms": 0, "lease_ms": 3_600_000});
    let mut gaps = Vec::new();
    for _ in 0..rounds {
        // Wait, because a node limits how often it starts an immediate election when the leader's process exits.
        sleep(Duration::from_millis(2_100)).await;
        let leader = cluster.leader(TIMEOUT).await?;
        let ended = Instant::now();
        match vanishes {
            true => cluster.signal(leader, "STOP")?,
            false => cluster.kill(leader),
        }
        for turn in 0.. {
            let answer = hasty
                .at(
                    leader + 1 + turn % 2,
                    Method::POST,
                    "/v1/queues/probe/leases:claim",
                    Some(&claim),
                )
                .await;
            if answer.is_ok_and(|a| a.body["leases"][0].is_object()) {
                break;
            }
            if ended.elapsed() > TIMEOUT {
                return Err("no grant after the leader's end".into());
            }
            sleep(Duration::from_millis(1)).await;
        }
        gaps.push(millis(ended.elapsed()));
        cluster.kill(leader);
        cluster.spawn(leader)?;
        cluster.ready(TIMEOUT).await?;
    }
    sleep(Duration::from_secs(2)).await;
    each_second_once(&watchers.finish().await, TICKS)?;
    let how = if vanishes { "SIGSTOP" } else { "SIGKILL" };
    Ok((
        format!("W7 {how} of the leader, {TICKS} executions a second"),
        json!({"nodes": 3, "first_grant_ms": percentiles(gaps)}),
    ))
}

/// Benchmark W8: restarts every node `rounds` times while `punctual worker` and `punctual execution submit` are
/// running.
///
/// # Errors
/// Fails if a submission fails, an execution is created or started twice, or a node's exit code is not 0.
pub async fn rolling_restart(rounds: usize) -> Result<(String, Value), String> {
    let (mut cluster, api) = ticking("").await?;
    let servers = [0, 1, 2].map(|node| cluster.url(node)).join(",");
    let punctual = |words: &str| {
        let mut command = tokio::process::Command::from(command());
        command.args(["--server", &servers]).args(words.split(' '));
        command
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .kill_on_drop(true);
        command
    };
    let _worker = punctual("worker --queue ticks --slots 32 -- true")
        .spawn()
        .map_err(|e| e.to_string())?;
    let is_over = AtomicBool::new(false);
    let submitting = async {
        let mut count = 0;
        while !is_over.load(Ordering::Relaxed) {
            let status = punctual("execution submit --kind submitted --queue ticks")
                .status()
                .await;
            if !status.is_ok_and(|status| status.success()) {
                return Err(format!("submission {count} failed"));
            }
            count += 1;
            sleep(Duration::from_millis(50)).await;
        }
        Ok(count)
    };
    let restarting = async {
        for node in (0..3).cycle().take(3 * rounds) {
            cluster.signal(node, "TERM")?;
            if cluster.exited(node, TIMEOUT).await? != 0 {
                return Err(cluster.log_tail(node));
            }
            cluster.spawn(node)?;
            cluster.ready(TIMEOUT).await?;
            sleep(Duration::from_secs(2)).await;
        }
        is_over.store(true, Ordering::Relaxed);
        Ok(())
    };
    let (submitted, ()) = tokio::try_join!(submitting, restarting)?;
    sleep(Duration::from_secs(2)).await;
    let all = local_state(&api, 0).await?;
    let made = all
        .iter()
        .filter(|it| it["kind"] == "submitted" && it["state"] == "succeeded")
        .count();
    let twice = all
        .iter()
        .filter(|it| it["attempts_started"].as_u64() > Some(1))
        .count();
    if made != submitted || twice > 0 {
        return Err(format!(
            "{made} of {submitted} submissions succeeded; {twice} executions started twice"
        ));
    }
    let late = percentiles(
        all.iter()
            .filter_map(|it| it["lateness_ms"].as_u64())
            .collect(),
    );
    let metrics =
        json!({"nodes": 3, "restarts": 3 * rounds, "submitted": submitted, "lateness_ms": late});
    Ok(("W8 rolling restarts".into(), metrics))
}

/// Submits large incompressible payloads until the state directory of node 0 reaches `bytes` in size.
async fn fill(cluster: &Cluster, bytes: u64) -> Result<(), String> {
    const ROUND: usize = 200;
    for round in 0.. {
        if procfs::bytes_below(&cluster.data_dir(0).join("state")) >= bytes {
            break;
        }
        let api = cluster.api()?;
        run_parallel(ROUND, 4, move |i| {
            let api = api.clone();
            let body = json!({"kind": "bench", "delay": "30d", "payload": noise(round * ROUND + i, 200_000)});
            async move { post(&api, EXECUTIONS, &body).await.map(drop) }
        })
        .await?;
    }
    Ok(())
}

/// Benchmark W9: sends a snapshot of size `bytes` to an empty node, and measures the speed and both nodes' extra
/// memory.
///
/// # Errors
/// Fails if a request fails.
pub async fn snapshot(bytes: u64) -> Result<(String, Value), String> {
    let port = Port::reserve()?;
    let address = port.address;
    let settings = format!("peer_listen = \"{address}\"\n[snapshot]\nlog_tail_bytes = \"1MiB\"\n");
    let mut cluster = Cluster::start_exact(1, &settings).await?;
    fill(&cluster, bytes).await?;
    let api = cluster.api()?;
    api.at(0, Method::POST, "/v1/cluster:snapshot", None)
        .await?
        .success()?;
    // Restart the node, because memory left over from loading would hide the memory used for sending.
    cluster.kill(0);
    cluster.spawn(0)?;
    cluster.ready(TIMEOUT).await?;
    let new = cluster.prepare_joining(2, "").await?;
    cluster.spawn(new)?;
    sleep(Duration::from_secs(3)).await;
    let memory = || {
        [0, new].map(|node| {
            cluster
                .pid(node)
                .map_or(0, |pid| procfs::usage(pid).rss_bytes)
        })
    };
    let (before, began) = (memory(), Instant::now());
    let member = json!({"node": 2, "peer": cluster.peer(new), "api": cluster.url(new)});
    let mut adding = std::pin::pin!(wait::until("a new voter", LONG, || async {
        api.post("/v1/cluster/members", &member)
            .await
            .ok()?
            .success()
            .ok()
    }));
    let mut most = before;
    loop {
        let added = tokio::time::timeout(Duration::from_millis(20), &mut adding).await;
        let now = memory();
        most = [0, 1].map(|side| most[side].max(now[side]));
        if added.ok().transpose()?.is_some() {
            break;
        }
    }
    let (ms, got) = (
        millis(began.elapsed()),
        procfs::bytes_below(&cluster.data_dir(new).join("state")),
    );
    let metrics = json!({
        "nodes": 2, "state_mb": got / 1_000_000, "until_voter_ms": ms, "mb_per_second": got / 1_000 / ms.max(1),
        "sender_extra_mib": (most[0] - before[0]) >> 20, "receiver_extra_mib": (most[1] - before[1]) >> 20,
    });
    Ok(("W9 snapshot to an empty node".into(), metrics))
}

/// Benchmark W10: cancels `count` executions in bulk.
///
/// # Errors
/// Fails if [`run_bulk_operations`] fails.
pub async fn cancel(count: usize) -> Result<(String, Value), String> {
    let mut cluster = Cluster::start_exact(3, "").await?;
    let due = wall_ms() + FAR_MS;
    submit_batches(&cluster.api()?, "bulk", count, move |_| Some(due)).await?;
    run_bulk_operations(&mut cluster, "cancel", count).await
}

/// Benchmark W10: replays `count` dead letters in bulk. Workers run the replays, because the operation would otherwise
/// stall.
///
/// # Errors
/// Fails if [`run_bulk_operations`] fails, or a dead letter does not run exactly once.
pub async fn replay(count: usize) -> Result<(String, Value), String> {
    let mut cluster = Cluster::start_exact(3, "").await?;
    let api = cluster.api()?;
    super::disruptions::create_dead_letters(&api, "bulk", count).await?;
    let ((name, mut metrics), (seen, _)) = tokio::try_join!(
        run_bulk_operations(&mut cluster, "replay", count),
        drain(&api, "bulk", count, BATCHED, 2 * LONG)
    )?;
    if seen.completed != count {
        return Err(format!("{} of {count} ran", seen.completed));
    }
    metrics["repeated"] = json!(seen.repeated);
    Ok((name, metrics))
}

/// Runs two bulk operations on the queue `bulk`. The first runs alongside a steady load, and is then aborted. The
/// second processes the rest while the leader is killed.
///
/// # Errors
/// Fails if a request fails, the counts do not add up, an operation stalls, or the steady load's lateness more than
/// doubles.
async fn run_bulk_operations(
    cluster: &mut Cluster,
    action: &str,
    count: usize,
) -> Result<(String, Value), String> {
    /// The rate to which the bulk operation is limited, in items per second.
    const PACED: u32 = 1_000;
    const BESIDE_S: usize = 20;
    let api = cluster.api()?;
    sleep(Duration::from_secs(10)).await;
    let quiet = steady(cluster, 200, BESIDE_S).await?.1;
    let begin = async || {
        let body = json!({"action": action, "filter": {"queue": "bulk"}, "rate": PACED});
        let begun = post(&api, "/v1/operations", &body).await?;
        Ok::<_, String>(format!(
            "/v1/operations/{}",
            begun["operation"].as_str().unwrap_or_default()
        ))
    };
    let first = begin().await?;
    let beside = steady(cluster, 200, BESIDE_S).await?.1;
    let aborted = post(&api, &format!("{first}:abort"), &json!({})).await?;
    if aborted["done"].as_u64() < Some(u64::from(PACED) * BESIDE_S as u64 / 2) {
        return Err(format!("it did too little to disturb anybody: {aborted}"));
    }
    not_doubled(&quiet["lateness_ms"], &beside["lateness_ms"])?;
    let (second, began) = (begin().await?, Instant::now());
    sleep(Duration::from_secs(2)).await;
    let leader = cluster.leader(TIMEOUT).await?;
    cluster.kill(leader);
    let (ended, _) = wait::until("the end of the operation", LONG, || async {
        sleep(Duration::from_millis(200)).await;
        let shown = api
            .retry(Method::GET, &second, None, TIMEOUT)
            .await
            .ok()?
            .body;
        (shown["state"] != "running").then_some(shown)
    })
    .await?;
    let done: u64 = [&aborted, &ended]
        .iter()
        .filter_map(|it| it["done"].as_u64())
        .sum();
    if usize::try_from(done) != Ok(count) {
        return Err(format!("{done} of {count} were done: {ended}"));
    }
    let metrics = json!({
        "nodes": 3, "rate": PACED, "done_before_abort": aborted["done"], "rest_ms": millis(began.elapsed()),
        "lateness_quiet_ms": quiet["lateness_ms"], "lateness_beside_ms": beside["lateness_ms"],
    });
    Ok((format!("W10 {action} of {count} in bulk"), metrics))
}
