//! Implements the `mission` benchmark: one tenant's burst at the top of an hour, among millions of schedules and other
//! tenants' steady work.

mod schedule_set;

use std::fs;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::sleep;

pub use self::schedule_set::ScheduleSet;
use self::schedule_set::{HOT_TENANT, QUEUE, STEADY_PER_SECOND};
use crate::bench::drain::{StopCondition, drain_to};
use crate::bench::load::{rfc3339, wall_ms};
use crate::bench::report::{millis, percentiles};
use crate::bench::workloads::{BATCHED, UsageMeter};
use crate::cluster::Cluster;
use crate::procfs;
use crate::wait::TIMEOUT;

/// The other tenants' jobs are measured if they are due within this many seconds after the burst. A longer window would
/// hide the jobs that the burst delays.
const WINDOW_S: usize = 10;
/// Time to run the jobs that became due while no node was running.
const CATCH_UP_MS: u64 = 90_000;
const KILL_AFTER_MS: u64 = 300;

/// Creates the schedules in `population`, restarts the nodes, and measures the next burst. In a cluster, the leader is
/// killed during the burst. A single node keeps its data in `keep`, and reuses what an earlier run loaded there.
///
/// # Errors
/// The first failed request, or a directory that cannot be reused.
pub async fn run(
    cluster: &mut Cluster,
    population: ScheduleSet,
    keep: Option<&Path>,
) -> Result<(String, Value), String> {
    let loaded = match keep {
        None => load(cluster, population).await?,
        Some(_) if cluster.size() > 1 => return Err("--keep needs --nodes 1".into()),
        Some(dir) => load_once(cluster, population, dir).await?,
    };
    let mut metrics = json!({"load": loaded});
    // The restart also empties the nodes' caches, which the load has filled.
    metrics["restart_to_ready_ms"] = json!(millis(restart(cluster, keep).await?));
    let period_ms = population.minutes as u64 * 60_000;
    let top = (wall_ms() + CATCH_UP_MS).next_multiple_of(period_ms);
    let goal = StopCondition::Due {
        count: population.burst + STEADY_PER_SECOND * WINDOW_S,
        within: rfc3339(top)..rfc3339(top + WINDOW_S as u64 * 1_000),
    };
    let until = |ms: u64| Duration::from_millis(ms.saturating_sub(wall_ms()));
    let (api, mut killed_mib) = (cluster.api()?, 0);
    let workers = drain_to(&api, QUEUE, goal, BATCHED, until(top + 600_000));
    let leader_kill = async {
        if cluster.size() > 1 {
            sleep(until(top + KILL_AFTER_MS)).await;
            let leader = cluster.leader(TIMEOUT).await?;
            killed_mib = peak_mib(cluster);
            cluster.kill(leader);
        }
        Ok(())
    };
    let ((mut seen, _), ()) = tokio::try_join!(workers, leader_kill)?;
    let burst = seen.by_tenant.remove(HOT_TENANT).unwrap_or_default();
    metrics["burst_lateness_ms"] = percentiles(burst);
    metrics["steady_lateness_ms"] = percentiles(seen.by_tenant.into_values().flatten().collect());
    metrics["repeated"] = json!(seen.repeated);
    metrics["peak_rss_mib"] = json!(peak_mib(cluster).max(killed_mib));
    Ok((format!("Mission: {population}"), metrics))
}

/// Checks a single node's lateness and peak memory against the project's targets.
///
/// # Errors
/// The first limit that was exceeded.
pub fn check(metrics: &Value) -> Result<(), String> {
    for (name, limit) in [
        ("/burst_lateness_ms/p95", 5_000),
        ("/steady_lateness_ms/p95", 1_000),
        ("/peak_rss_mib", 1_024),
    ] {
        let value = metrics.pointer(name).unwrap_or(&Value::Null);
        if value.as_u64().is_none_or(|value| value > limit) {
            return Err(format!("{name} is {value}, but the limit is {limit}"));
        }
    }
    Ok(())
}

async fn load(cluster: &Cluster, population: ScheduleSet) -> Result<Value, String> {
    let (api, meter) = (cluster.api()?, UsageMeter::start(cluster));
    // Run workers while creating the schedules, because the first ones already fire meanwhile.
    let endless = StopCondition::Completed(usize::MAX);
    tokio::select! {
        loaded = population.load(&api) => loaded?,
        failed = drain_to(&api, QUEUE, endless, BATCHED, Duration::MAX) => drop(failed?),
    }
    let mut metrics = meter.metrics(population.schedules);
    metrics["peak_rss_mib"] = json!(peak_mib(cluster));
    Ok(metrics)
}

/// Creates the benchmark's schedules in the data directory under `dir`, and returns the measurements. Returns null if
/// an earlier run already created them.
async fn load_once(
    cluster: &mut Cluster,
    population: ScheduleSet,
    dir: &Path,
) -> Result<Value, String> {
    let (record, wanted) = (dir.join("loaded"), population.to_string());
    let failed = |error| format!("{}: {error}", dir.display());
    match fs::read_to_string(&record) {
        Ok(loaded) if loaded == wanted => return Ok(Value::Null),
        Ok(loaded) => return Err(format!("{} has {loaded}, not {wanted}", dir.display())),
        Err(_) => fs::create_dir_all(dir).map_err(failed)?,
    }
    if fs::read_dir(dir).map_err(failed)?.next().is_some() {
        let dir = dir.display();
        return Err(format!(
            "{dir} has no finished load; give --keep an empty directory"
        ));
    }
    restart(cluster, Some(dir)).await?;
    let mut metrics = load(cluster, population).await?;
    metrics["disk_kib"] = json!(procfs::bytes_below(dir) >> 10);
    fs::write(record, wanted).map_err(failed)?;
    Ok(metrics)
}

/// Kills and starts every node. Returns the time until all are ready.
async fn restart(cluster: &mut Cluster, keep: Option<&Path>) -> Result<Duration, String> {
    let flag = keep.map(|dir| format!("--data-dir={}", dir.join("data").display()));
    (0..cluster.size()).for_each(|node| cluster.kill(node));
    let started = tokio::time::Instant::now();
    for node in 0..cluster.size() {
        cluster.spawn_with(node, flag.as_deref().as_slice())?;
    }
    cluster.ready(Duration::from_secs(120)).await?;
    Ok(started.elapsed())
}

/// The highest memory use of any running node since its start.
fn peak_mib(cluster: &Cluster) -> u64 {
    let pids = (0..cluster.size()).filter_map(|node| cluster.pid(node));
    pids.filter_map(procfs::peak_rss_bytes).max().unwrap_or(0) >> 20
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_fails_when_it_exceeds_or_lacks_a_measurement() {
        let result = |steady: u64| {
            json!({
                "burst_lateness_ms": {"p95": 5_000},
                "steady_lateness_ms": {"p95": steady},
                "peak_rss_mib": 1_024,
            })
        };
        assert_eq!(check(&result(1_000)), Ok(()));
        let error = check(&result(1_001)).expect_err("too late");
        assert!(error.contains("steady_lateness_ms/p95 is 1001"), "{error}");
        assert!(check(&json!({})).is_err());
    }
}
