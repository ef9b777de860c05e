//! Implements benchmark W5, which measures the cost of storing many idle schedules.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::bench::high_concurrency::every_second;
use crate::bench::load::wall_ms;
use crate::bench::report::{millis, per_item};
use crate::bench::workloads::put_schedules;
use crate::cluster::Cluster;
use crate::procfs;

/// Duration of the idle CPU measurement.
const IDLE: Duration = Duration::from_secs(10);

/// Returns a yearly rule for schedule `i`. The rules' next times are spread over two to eight months from now.
pub(super) fn rule(i: usize) -> Value {
    let this_month = usize::try_from(wall_ms() / 2_629_746_000 % 12).unwrap_or(0);
    let (minute, hour, day) = (i % 60, i / 60 % 24, 1 + i / 1_440 % 28);
    let month = 1 + (this_month + 2 + i / 40_320 % 6) % 12;
    let cron = format!("{minute} {hour} {day} {month} *");
    json!({"cron": cron, "time_zone": "Europe/Paris"})
}

/// Creates `count` schedules that do not fire for at least a month. Measures disk size, memory, idle CPU, and the first
/// node's restart time and memory. Then runs the every-second benchmark (W12) on the same cluster.
///
/// # Errors
/// Fails if a request fails.
pub async fn run(cluster: &mut Cluster, count: usize) -> Result<(String, Value), String> {
    let api = cluster.api()?;
    let before = cluster.usage();
    let started = Instant::now();
    let (part, mut by_tenth) = (count / 10, Vec::new());
    for tenth in 0..10 {
        let from = cluster.usage().cpu_ms;
        let rule = move |i| rule(tenth * part + i);
        put_schedules(&api, &format!("w5-{tenth}"), part, rule).await?;
        let cpu_us = cluster.usage().cpu_ms.saturating_sub(from) * 1_000;
        by_tenth.push(per_item(cpu_us, part as u64));
    }
    let load_ms = millis(started.elapsed());
    let loaded = cluster.usage();
    // Let the flushes and compactions caused by loading finish before measuring idle CPU.
    sleep(IDLE).await;
    let (idle_from, bytes) = (
        cluster.usage(),
        procfs::bytes_below(&cluster.data_dir(0).join("state")),
    );
    sleep(IDLE).await;
    let idle = cluster.usage();
    let items = u64::try_from(count).unwrap_or(u64::MAX);
    let size = u64::try_from(cluster.size()).unwrap_or(1);
    cluster.kill(0);
    let restarted = Instant::now();
    cluster.spawn(0)?;
    cluster.ready(Duration::from_secs(120)).await?;
    let restart_ms = millis(restarted.elapsed());
    sleep(IDLE).await;
    let again = cluster.pid(0).map(procfs::usage).unwrap_or_default();
    let cpu_us = loaded.cpu_ms.saturating_sub(before.cpu_ms) * 1_000;
    let firing = every_second(cluster, 1_000, (count / 10_000).clamp(1, 30))
        .await?
        .1;
    let metrics = json!({
        "items": items, "load_ms": load_ms, "per_second": items * 1_000 / load_ms.max(1),
        "server_cpu_us_per_item": per_item(cpu_us, items),
        "server_cpu_us_by_tenth": by_tenth,
        "state_bytes_per_item": per_item(bytes, items),
        "rss_mib_per_node": idle.rss_bytes / size / 1_048_576,
        "idle_cpu_percent_per_node":
            per_item(idle.cpu_ms.saturating_sub(idle_from.cpu_ms) * 100, millis(IDLE) * size),
        "restart_to_ready_ms": restart_ms,
        "rss_mib_after_restart": again.rss_bytes / 1_048_576,
        "firing_cpu_us_per_item": firing["server_cpu_us_per_item"], "firing_lateness_ms": firing["lateness_ms"],
    });
    Ok((format!("W5 {count} resting schedules"), metrics))
}
