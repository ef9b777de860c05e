//! Implements the `mission` benchmark: bursts with and without jitter, among millions of schedules and steady work.
//! `per-user` is the same with the schedules of one tenant and group, followed by an outage.
//!
//! The schedules that fire are created first, and run once a day for a month. Then the idle ones are loaded between
//! them. The nodes' clocks skip the waits between days and bursts, and run at normal speed during every measurement.

mod disk;
mod nodes;
mod outage;
mod progress;
mod schedule_set;

use std::path::PathBuf;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use self::nodes::Nodes;
pub use self::outage::SETTINGS as PER_USER_SETTINGS;
use self::progress::Progress;
pub use self::schedule_set::ScheduleSet;
use self::schedule_set::{
    BURST_KIND, Burst, DAY_MS, END_MS, HOUR_MS, JITTER_SECONDS, QUEUE, START_MS, STEADY_PER_SECOND,
};
use crate::bench::drain::{StopCondition, drain_to};
use crate::bench::load::rfc3339;
use crate::bench::report::{millis, per_item, percentiles};
use crate::bench::workloads::{BATCHED, UsageMeter};
use crate::cluster::Cluster;
use crate::http::Api;
use crate::procfs;
use crate::wait::TIMEOUT;

/// The nodes' `memory_limit`.
pub const MEMORY_LIMIT_MIB: u64 = 1_024;
const KILL_AFTER_MS: u64 = 300;
/// With jitter, the leader dies after the rows that were read before the hour have been used up.
const JITTERED_KILL_AFTER_MS: u64 = 30_000;
/// How long after a burst a node keeps compaction paused.
const COMPACTION_PAUSE: Duration = Duration::from_secs(25);
const PATIENCE: Duration = Duration::from_secs(480);
/// The load records its progress after this many batches.
const SAVE_EVERY: usize = 500;

/// The parameters of a run.
#[derive(Debug)]
pub struct Plan {
    pub set: ScheduleSet,
    /// On how many days the firing schedules run before the load.
    pub age_days: usize,
    /// How often each burst is measured.
    pub rounds: usize,
    /// How many of the day's bursts to measure.
    pub first: usize,
    /// The time added to each read that reaches the disk during a measurement.
    pub read_delay_us: u64,
    /// Where a single node keeps its data for later runs.
    pub keep: Option<PathBuf>,
    /// Whether to cut all waits short. The results then mean little.
    pub is_quick: bool,
}

struct Mission {
    plan: Plan,
    nodes: Nodes,
    progress: Progress,
    /// Where `progress` is saved.
    dir: PathBuf,
}

/// Loads the schedules and measures the bursts. Passes one result for the load to `print`, and one for each burst. In
/// a cluster, the leader is killed during each burst.
///
/// # Errors
/// The first failed request, a lost run, or a directory that cannot be reused.
pub async fn run(
    cluster: Cluster,
    plan: Plan,
    print: impl FnMut((String, Value)),
) -> Result<(), String> {
    if plan.keep.is_some() && cluster.size() > 1 {
        return Err("--keep needs --nodes 1".into());
    }
    let dir = plan
        .keep
        .clone()
        .unwrap_or_else(|| cluster.dir().join("mission"));
    let contents = format!("{}, aged {} days", plan.set, plan.age_days);
    let progress = Progress::open(&dir, contents).map_err(|e| format!("{}: {e}", dir.display()))?;
    let nodes = Nodes::take(cluster, plan.keep.as_deref())
        .map_err(|e| format!("cannot build the preloaded library: {e}"))?;
    let mut mission = Mission {
        plan,
        nodes,
        progress,
        dir,
    };
    let result = mission.run(print).await;
    result.map_err(|error| format!("{error}\n{}", mission.nodes.cluster.log_tail(0)))
}

impl Mission {
    async fn run(&mut self, mut print: impl FnMut((String, Value))) -> Result<(), String> {
        self.resume()?;
        self.nodes.restart().await?;
        if self.progress.batches == 0 {
            self.age().await?;
            self.nodes.restart().await?;
        }
        let reused = 100 * self.progress.batches / self.plan.set.batches().max(1);
        self.load().await?;
        self.settle().await?;
        print((
            format!("Loading schedules: {}", self.plan.set),
            self.load_metrics(reused),
        ));
        for round in 0..self.plan.rounds {
            if round > 0 {
                self.resume()?;
                self.nodes.restart().await?;
            }
            for burst in self.plan.set.bursts().into_iter().take(self.plan.first) {
                let shape = if burst.is_jittered {
                    "with jitter"
                } else {
                    "at one instant"
                };
                print((
                    format!("Runs {shape}: {}", burst.size),
                    self.burst(burst, None).await?,
                ));
                if self.plan.set.is_per_user {
                    let name = format!("Runs that fail: {}", burst.size);
                    print((name, self.outage(burst).await?));
                }
            }
        }
        if self.plan.rounds == 0 {
            // Leave today's bursts to the next run.
            self.progress.resume_at_ms = self.nodes.now_ms() + 60_000;
        }
        self.save()
    }

    fn save(&self) -> Result<(), String> {
        let saved = self.progress.save(&self.dir);
        saved.map_err(|error| format!("{}: {error}", self.dir.display()))
    }

    /// Skips to the recorded time, and records the following midnight.
    fn resume(&mut self) -> Result<(), String> {
        let at = self.progress.resume_at_ms.max(START_MS);
        if at >= END_MS {
            return Err("ageing and rounds have used up the data's 140 days; load it again".into());
        }
        self.progress.resume_at_ms = (at + 1).next_multiple_of(DAY_MS);
        self.save()?;
        self.nodes.skip_to(at)
    }

    const fn today(&self) -> u64 {
        self.progress.resume_at_ms - DAY_MS
    }

    /// A new client, because the nodes may close idle connections when their clocks skip.
    fn api(&self) -> Result<Api, String> {
        self.nodes.cluster.api()
    }

    /// Creates the schedules that fire, and runs them once a day. That fills their daily counts and recent outcomes.
    async fn age(&mut self) -> Result<(), String> {
        let (api, set) = (self.api()?, self.plan.set.clone());
        for tenant in 0..set.tenants() {
            let path = format!("/v1/tenants/t{tenant}");
            api.retry(Method::PUT, &path, Some(&json!({})), TIMEOUT)
                .await?
                .success()?;
        }
        self.serving(set.load(&api, 0..set.batches(), false))
            .await?;
        while self.progress.aged_days < self.plan.age_days {
            self.resume()?;
            let goal = StopCondition::Kind(BURST_KIND, set.daily_runs());
            let workers = drain_to(&api, QUEUE, goal, BATCHED, PATIENCE);
            let (_, peak) = self.nodes.with_peak(workers).await?;
            self.progress.peak_mib = self.progress.peak_mib.max(peak);
            self.progress.aged_days += 1;
        }
        Ok(())
    }

    /// Runs workers during `work`, because the other tenants' schedules always fire. Returns the peak memory.
    async fn serving(&self, work: impl Future<Output = Result<(), String>>) -> Result<u64, String> {
        let (api, endless) = (self.api()?, StopCondition::Kind(BURST_KIND, usize::MAX));
        tokio::select! {
            done = self.nodes.with_peak(work) => Ok(done?.1),
            failed = drain_to(&api, QUEUE, endless, BATCHED, Duration::MAX) => failed.map(|_| 0),
        }
    }

    /// Loads the remaining idle schedules. Kills the nodes in the middle and at the end, which also empties their caches.
    async fn load(&mut self) -> Result<(), String> {
        let all = self.plan.set.batches();
        let own_cpu_ms = || procfs::usage(std::process::id()).cpu_ms;
        while self.progress.batches < all {
            let (api, from) = (self.api()?, self.progress.batches);
            let kill_at = if from < all / 2 { all / 2 } else { all };
            let to = kill_at.min(from + SAVE_EVERY);
            let (started, server, client) =
                (Instant::now(), self.nodes.cluster.usage(), own_cpu_ms());
            let peak = self
                .serving(self.plan.set.load(&api, from..to, true))
                .await?;
            let progress = &mut self.progress;
            progress.wall_ms += millis(started.elapsed());
            progress.server_cpu_ms += self
                .nodes
                .cluster
                .usage()
                .cpu_ms
                .saturating_sub(server.cpu_ms);
            progress.client_cpu_ms += own_cpu_ms() - client;
            progress.peak_mib = progress.peak_mib.max(peak);
            if to == kill_at {
                let (ms, peak) = self.nodes.restart().await?;
                progress.start_ms.push(ms);
                progress.peak_mib = progress.peak_mib.max(peak);
            }
            progress.batches = to;
            self.save()?;
        }
        Ok(())
    }

    /// Skips to the evening, and lets the nodes finish the work that they would have done during the day.
    async fn settle(&mut self) -> Result<(), String> {
        let evening = self.today() + 18 * HOUR_MS;
        if self.nodes.now_ms() < evening {
            self.nodes.skip_to(evening)?;
        }
        if !self.plan.is_quick {
            let peak = self.serving(self.nodes.settle()).await?;
            self.progress.peak_mib = self.progress.peak_mib.max(peak);
        }
        Ok(())
    }

    /// While compaction is paused, a node only looks idle. Skipping the clock would not end the pause, because the
    /// runs that it skips form another burst.
    async fn wait_until_compaction_resumes(&self) -> Result<(), String> {
        if !self.plan.is_quick {
            let pause = async {
                sleep(COMPACTION_PAUSE).await;
                Ok(())
            };
            self.serving(pause).await?;
        }
        Ok(())
    }

    fn load_metrics(&self, reused_percent: usize) -> Value {
        let (progress, items) = (&self.progress, self.plan.set.idle() as u64);
        json!({
            "schedules": self.plan.set.schedules, "reused_percent": reused_percent,
            "items": items, "aged_days": progress.aged_days, "wall_ms": progress.wall_ms,
            "per_second": items * 1_000 / progress.wall_ms.max(1),
            "server_cpu_us_per_item": per_item(progress.server_cpu_ms * 1_000, items),
            "client_cpu_us_per_item": per_item(progress.client_cpu_ms * 1_000, items),
            "start_ms": {"middle": progress.start_ms.first(), "end": progress.start_ms.last()},
            "memory_limit_mib": MEMORY_LIMIT_MIB, "peak_mib": progress.peak_mib, "rest_mib": self.nodes.memory_mib(),
            "disk_kib": procfs::bytes_below(&self.nodes.data_dir(0)) >> 10,
        })
    }

    /// Jobs of the kind `failing` fail, and the operator's views are timed meanwhile.
    async fn burst(
        &mut self,
        burst: Burst,
        failing: Option<&'static str>,
    ) -> Result<Value, String> {
        let Burst {
            size, is_jittered, ..
        } = burst;
        // A leader prepares a burst up to 25 seconds ahead. The other tenants' jobs are measured if they are due in a
        // window after the burst. A longer window would hide the jobs that the burst delays.
        let (lead_ms, window_s) = if self.plan.is_quick {
            (1_000, 1)
        } else {
            (28_000, 10)
        };
        // With jitter, reading ahead goes on during the window, so the CPU time must include all of it.
        let (window_s, metered_ms, kill_ms) = if is_jittered {
            (JITTER_SECONDS, lead_ms, JITTERED_KILL_AFTER_MS)
        } else {
            (window_s, 100, KILL_AFTER_MS)
        };
        let due = self.today() + burst.time_of_day;
        self.nodes.start_stopped().await?;
        self.wait_until_compaction_resumes().await?;
        self.settle().await?;
        self.nodes.evict()?;
        let delay_us = self.plan.read_delay_us;
        self.nodes.disk.reset(delay_us).map_err(|e| e.to_string())?;
        self.nodes.skip_to(due - lead_ms)?;
        let count = size + STEADY_PER_SECOND * window_s;
        let within = rfc3339(due)..rfc3339(due + window_s as u64 * 1_000);
        let (api, cluster) = (self.api()?, &self.nodes.cluster);
        let until = |ms: u64| {
            sleep(Duration::from_millis(
                ms.saturating_sub(self.nodes.now_ms()),
            ))
        };
        let workers = drain_to(
            &api,
            QUEUE,
            StopCondition::Due {
                count,
                within,
                failing,
            },
            BATCHED,
            PATIENCE,
        );
        let beside = async {
            until(due - metered_ms).await;
            let (meter, leader) = (UsageMeter::start(cluster), cluster.leader(TIMEOUT).await?);
            if cluster.size() > 1 {
                until(due + kill_ms).await;
                cluster.signal(leader, "KILL")?;
            }
            Ok((meter, leader))
        };
        let looks_until = failing.map_or(0, |_| due + window_s as u64 * 1_000);
        let looks = self.keep_looking(due..looks_until);
        let (((mut seen, _), peak), (meter, leader), during) =
            tokio::try_join!(self.nodes.with_peak(workers), beside, looks)?;
        let [reads, bytes] = self.nodes.disk.read().map_err(|e| e.to_string())?;
        self.nodes.disk.reset(0).map_err(|e| e.to_string())?;
        let mut metrics = json!({
            "items": size, "jittered": is_jittered, "peak_mib": peak, "repeated": seen.repeated,
            "read_delay_us": delay_us, "disk_reads": reads, "disk_read_mib": bytes >> 20,
        });
        if self.plan.set.is_per_user {
            metrics["per_user"] = json!(true);
        }
        if failing.is_some() {
            metrics["during_ms"] = json!(during);
        }
        metrics["lost"] = json!(count.saturating_sub(seen.lateness_ms.len() - seen.repeated));
        metrics["burst_lateness_ms"] =
            percentiles(seen.by_kind.remove(BURST_KIND).unwrap_or_default());
        metrics["steady_lateness_ms"] = percentiles(seen.by_kind.into_values().flatten().collect());
        if cluster.size() > 1 {
            self.nodes.cluster.kill(leader);
        } else {
            let usage = meter.metrics(count);
            for part in ["server_cpu", "client_cpu", "raft_thread", "compaction"] {
                let name = format!("{part}_us_per_item");
                metrics[&name] = usage[&name].clone();
            }
            metrics["feature_level"] = api.get("/v1/cluster").await?.body["feature_level"].take();
        }
        Ok(metrics)
    }
}

/// Checks a result of a single node against the project's targets. Over 50,000 jobs at one instant may be later.
///
/// # Errors
/// The first limit that was exceeded.
pub fn check(metrics: &Value) -> Result<(), String> {
    let mut limits = vec![("/peak_mib", MEMORY_LIMIT_MIB)];
    if metrics["start_ms"].is_object() {
        limits.extend([("/start_ms/middle", 5_000), ("/start_ms/end", 5_000)]);
    } else {
        limits.extend([("/steady_lateness_ms/p95", 1_000), ("/repeated", 0)]);
        limits.extend(
            (metrics["jittered"] == true || metrics["items"].as_u64() <= Some(50_000))
                .then_some(("/burst_lateness_ms/p95", 5_000)),
        );
    }
    if metrics["per_user"] == true {
        limits.extend(outage::limits(metrics)?);
    }
    for (name, limit) in limits {
        let value = metrics.pointer(name).unwrap_or(&Value::Null);
        if value.as_u64().is_none_or(|value| value > limit) {
            return Err(format!("{name} is {value}, but the limit is {limit}"));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_result_fails_when_it_exceeds_or_lacks_a_measurement() {
        let burst = |items: u64, late: u64, steady: u64| {
            check(&json!({
                "items": items, "peak_mib": 1_024, "repeated": 0,
                "burst_lateness_ms": {"p95": late}, "steady_lateness_ms": {"p95": steady},
            }))
        };
        assert_eq!(burst(50_000, 5_000, 1_000), Ok(()));
        assert_eq!(burst(250_000, 5_001, 1_000), Ok(()));
        assert!(burst(50_000, 5_001, 1_000).is_err());
        let error = burst(50_000, 5_000, 1_001).expect_err("too late");
        assert!(error.contains("steady_lateness_ms/p95 is 1001"), "{error}");
        assert!(check(&json!({"peak_mib": 1, "start_ms": {"middle": 5_001, "end": 1}})).is_err());
        assert!(check(&json!({})).is_err());
    }
}
