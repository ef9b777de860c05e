//! Implements `scripts/bench`, which benchmarks real nodes and prints each result as a line of JSON.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "its output is its purpose"
)]

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};

use clap::Parser;
use jepsen::bench::full_scale::{self, MEMORY_LIMIT_MIB, PER_USER_SETTINGS, Plan, ScheduleSet};
use jepsen::bench::regions::Regions;
use jepsen::bench::report::{BenchmarkSetup, line, regressions};
use jepsen::bench::{
    console_pages, data_growth, disruptions, fair_keys, high_concurrency, idle_schedules, job_cost,
    labels, maintenance, names, workloads,
};
use jepsen::cluster::{Cluster, binary};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use serde_json::Value;
use tokio::signal::unix::{SignalKind, signal};

/// Settings added to each node's default configuration, except in the benchmarks that set a `memory_limit`.
const SETTINGS: &str = "[store]\ncache_bytes = \"64MiB\"\n";

/// Measures a punctual release build on this machine.
#[derive(Debug, Parser)]
struct Options {
    /// Nodes: 1 or 3.
    #[arg(long, default_value_t = 1)]
    nodes: usize,
    /// Benchmarks to run, separated by commas, with their aliases in brackets: throughput (w1, w2), burst (w3),
    /// steady-load (w4), idle-schedules (w5), every-minute (w6), failover (w7), rolling-restart (w8), snapshot (w9),
    /// bulk-cancel (w10), console (w11), every-second (w12), tenant-burst (w13), lease-renewals (w14), data-growth
    /// (w15), disruptions (w16), sustained-load (w17), hot-tenant (hot), top-of-hour (mission), per-user, replan, replay,
    /// logs, labels, submit, claim, batches, idle, fair, regions and replace-node.
    /// jepsen/benchmarks/README.md describes them.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "throughput,burst,steady-load,idle-schedules,every-minute"
    )]
    only: Vec<String>,
    /// A tenth of the work, for a quick look.
    #[arg(long)]
    quick: bool,
    /// Also run the large sizes: 100,000 jobs due at one instant, and 5,000,000 idle schedules.
    #[arg(long)]
    full: bool,
    /// How many schedules to load; each million takes 200 to 300 MB of disk. The default is 500,000 for idle-schedules,
    /// and for top-of-hour 50 million on one node or five million on three. For per-user and replace-node, it is
    /// five million.
    #[arg(long)]
    resting: Option<usize>,
    /// For `top-of-hour`: how many schedules are due at once. Up to six sizes, separated by commas.
    #[arg(long, value_delimiter = ',', default_value = "50000")]
    burst: Vec<usize>,
    /// For `top-of-hour`: how many schedules of all tenants are due on the hour, with 60 s of jitter. The default is
    /// 210,000, or none with --resting or --quick. For `per-user`, it is 4.2% of the schedules.
    #[arg(long)]
    jittered: Option<usize>,
    /// For `top-of-hour`: measure only this many bursts. The one with jitter comes first.
    #[arg(long, value_name = "N")]
    first: Option<usize>,
    /// For `top-of-hour`: add this many microseconds to each read that reaches the disk.
    #[arg(long, default_value_t = 0)]
    read_delay_us: u64,
    /// On how many days the due schedules have run before. The default is 30 for `top-of-hour`, and 1 for `per-user`.
    #[arg(long)]
    age_days: Option<usize>,
    /// For `top-of-hour`: how often to measure each burst (default: 1; 0 only loads). For `failover`: the failovers
    /// (default: 50).
    #[arg(long)]
    rounds: Option<usize>,
    /// For `submit`, `claim`, `batches` and `idle`: the shortest time to measure.
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// For `regions` and `replace-node`: the round-trip time between the three nodes, in milliseconds.
    #[arg(long, value_name = "MS", default_value_t = 60)]
    round_trip: u64,
    /// For `top-of-hour`: do not fail when a result misses its target.
    #[arg(long)]
    report_only: bool,
    /// For `top-of-hour` on one node: keep the data here. A later run continues the load, or only measures bursts.
    #[arg(long, value_name = "DIR")]
    keep: Option<PathBuf>,
    /// Extra node configuration, as TOML. The benchmarks rolling-restart, snapshot, bulk-cancel and fair ignore it.
    #[arg(long, default_value = "")]
    settings: String,
    /// Write the chart of the `data-growth` benchmark to this SVG file.
    #[arg(long)]
    plot: Option<PathBuf>,
    /// Compare with the baseline in this file. Fail if the median of three runs is over 1.5 times its baseline.
    #[arg(long)]
    check: Option<PathBuf>,
    /// Do one of the runs of `--check`.
    #[arg(long, hide = true)]
    once: bool,
}

impl Options {
    fn validate(&self) -> Result<(), &'static str> {
        let runs = |name: &str| self.only.iter().any(|it| names::resolve(it) == name);
        if self.nodes == 0 || (self.nodes == 2 && runs("top-of-hour")) {
            return Err("--nodes must be 1 or 3");
        }
        if self.nodes != 1 && runs("per-user") {
            return Err("--nodes must be 1 for per-user");
        }
        if self.failovers() == 0 && runs("failover") {
            return Err("--rounds must be at least 1 for failover");
        }
        Ok(())
    }

    /// The divisor for all benchmark sizes.
    const fn scale(&self) -> usize {
        if self.quick { 10 } else { 1 }
    }

    fn failovers(&self) -> usize {
        self.rounds.unwrap_or(50 / self.scale())
    }

    fn regions(&self) -> Regions<'_> {
        Regions {
            round_trip_ms: self.round_trip,
            settings: &self.settings,
        }
    }

    fn node_settings(&self) -> String {
        format!("{}\n{SETTINGS}", self.settings)
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let options = Options::parse();
    // Raise the open file limit, because each of up to 10,000 workers needs a connection.
    if let Ok((_, most)) = getrlimit(Resource::RLIMIT_NOFILE) {
        let _as_it_was = setrlimit(Resource::RLIMIT_NOFILE, most, most);
    }
    let done = match &options.check {
        Some(file) if !options.once => check(file),
        _ => run_until_interrupted(&options).await,
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Dropping the run kills its nodes and deletes their temporary directories.
async fn run_until_interrupted(options: &Options) -> Result<(), String> {
    options.validate()?;
    let mut terminate = signal(SignalKind::terminate()).map_err(|e| e.to_string())?;
    tokio::select! {
        biased;
        _ = terminate.recv() => Err("interrupted".into()),
        _ = tokio::signal::ctrl_c() => Err("interrupted".into()),
        done = Box::pin(run(options)) => done,
    }
}

fn version() -> String {
    let out = Command::new(binary()).arg("--version").output();
    out.map(|o| String::from_utf8_lossy(&o.stdout).trim().to_owned())
        .unwrap_or_default()
}

/// Runs the benchmarks in a new process, as when the baseline was recorded. In a process that has run them before, the
/// client needs a third less CPU time, which raises `server_cpu_percent_of_client` by half.
fn run_in_new_process() -> Result<Vec<(String, Value)>, Box<dyn std::error::Error>> {
    let output = Command::new(std::env::current_exe()?)
        .args(std::env::args_os().skip(1))
        .arg("--once")
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(format!("a run ended with {}", output.status).into());
    }
    let mut results = Vec::new();
    for line in String::from_utf8(output.stdout)?.lines() {
        println!("{line}");
        let metrics: Value = serde_json::from_str(line)?;
        let workload = metrics["workload"].as_str().unwrap_or_default();
        results.push((workload.to_owned(), metrics));
    }
    Ok(results)
}

fn check(file: &Path) -> Result<(), String> {
    let text = std::fs::read(file).map_err(|e| format!("{}: {e}", file.display()))?;
    let recorded = serde_json::from_slice(&text).map_err(|e| format!("{}: {e}", file.display()))?;
    let mut runs = Vec::new();
    for _ in 0..3 {
        runs.extend(run_in_new_process().map_err(|e| e.to_string())?);
    }
    let found = regressions(&recorded, &runs).join("\n");
    if found.is_empty() {
        return Ok(());
    }
    Err(format!(
        "{found}\nFind the cause; if it is meant, change {}.",
        file.display()
    ))
}

async fn run(options: &Options) -> Result<(), String> {
    let setting = BenchmarkSetup {
        nodes: options.nodes,
        version: version(),
        config: format!(
            "{} store.cache_bytes = 64MiB (top-of-hour, per-user, regions and replace-node: memory_limit = 1GiB; fair: memory_limit = 256MiB), else defaults; payload 100 bytes",
            options.settings
        )
        .trim()
        .to_owned(),
    };
    let mut all = Vec::new();
    for workload in &options.only {
        let mut print = |(name, metrics): (String, Value)| {
            println!("{}", line(&setting, &name, metrics.clone()));
            all.push((name, metrics));
        };
        match names::resolve(workload) {
            "top-of-hour" => measure_mission(options, false, print).await?,
            "per-user" => measure_mission(options, true, print).await?,
            "regions" => {
                let (regions, count) = (options.regions(), 50_000 / options.scale());
                for workers in [16, 64] {
                    print(regions.burst(count, workers).await?);
                }
                print(regions.writes().await?);
            }
            "replace-node" => {
                let count = options.resting.unwrap_or(5_000_000 / options.scale());
                print(options.regions().replace_node(count).await?);
            }
            "submit" | "claim" | "batches" => {
                let cluster = Cluster::start_exact(options.nodes, &options.node_settings()).await?;
                let jobs = 50_000 / options.scale();
                print(job_cost::run(&cluster, workload, jobs, options.seconds).await?);
            }
            other => measure(options, other, print).await?,
        }
    }
    if let Some(file) = &options.plot {
        let points = all.iter().filter(|(name, _)| name.starts_with("W15"));
        let points: Vec<_> = points.map(|(_, metrics)| metrics.clone()).collect();
        data_growth::plot(&points, file).map_err(|e| format!("{}: {e}", file.display()))?;
    }
    Ok(())
}

/// Runs each measurement on a fresh cluster, so that data from one cannot slow down another.
async fn measure(
    options: &Options,
    workload: &str,
    mut print: impl FnMut((String, Value)),
) -> Result<(), String> {
    let (scale, settings) = (options.scale(), options.node_settings());
    let fresh = || Cluster::start_exact(options.nodes, &settings);
    let sizes = |usual: usize, full: usize| {
        [usual / scale]
            .into_iter()
            .chain(options.full.then_some(full / scale))
    };
    match workload {
        "idle" => print(job_cost::idle(&fresh().await?, options.seconds).await),
        "throughput" => {
            print(workloads::create_minimal(&fresh().await?, 50_000 / scale).await?);
            let lines = workloads::create_and_drain(&fresh().await?, 50_000 / scale).await?;
            lines.into_iter().for_each(print);
        }
        "burst" => {
            for count in sizes(20_000, 100_000) {
                print(workloads::burst(&fresh().await?, count, false).await?);
            }
            print(workloads::burst(&fresh().await?, 20_000 / scale, true).await?);
        }
        "steady-load" => print(workloads::steady(&fresh().await?, 200, 60 / scale).await?),
        "idle-schedules" => {
            for count in sizes(options.resting.unwrap_or(500_000), 5_000_000) {
                print(idle_schedules::run(&mut fresh().await?, count).await?);
            }
        }
        "every-minute" => {
            for count in sizes(10_000, 100_000) {
                print(workloads::every_minute(&fresh().await?, count, 3).await?);
            }
        }
        "failover" => {
            for vanishes in [false, true] {
                print(maintenance::failover(options.failovers(), vanishes, &settings).await?);
            }
        }
        "replan" => print(jepsen::bench::replan::replan(&fresh().await?, 100_000 / scale).await?),
        "rolling-restart" => print(maintenance::rolling_restart(10 / scale).await?),
        "snapshot" => print(maintenance::snapshot(5_000_000_000 / scale as u64).await?),
        "bulk-cancel" => print(maintenance::cancel(1_000_000 / scale).await?),
        "replay" => print(maintenance::replay(1_000_000 / scale).await?),
        "console" => print(console_pages::pages(&fresh().await?, 1_000_000 / scale).await?),
        "every-second" => {
            for count in [1_000, 200] {
                print(high_concurrency::every_second(&fresh().await?, count, 30 / scale).await?);
            }
        }
        "tenant-burst" => {
            for has_hot in [false, true] {
                print(high_concurrency::tenants(&fresh().await?, 500_000 / scale, has_hot).await?);
            }
        }
        "hot-tenant" => {
            print(high_concurrency::hot_schedules(&fresh().await?, 100_000 / scale).await?)
        }
        "logs" => print(jepsen::bench::log_flood::flood(&fresh().await?, 60 / scale).await?),
        "labels" => print(labels::search(&fresh().await?, 10_000_000 / scale).await?),
        "fair" => fair_keys::compare(options.nodes, 100_000 / scale, print).await?,
        "lease-renewals" => {
            print(high_concurrency::renewals(&fresh().await?, 10_000 / scale).await?)
        }
        "data-growth" => {
            let lines = data_growth::costs_by_size(options.nodes, &settings, scale).await?;
            lines.into_iter().for_each(print);
        }
        "disruptions" => print(disruptions::windows(1_000_000 / scale, &settings).await?),
        "sustained-load" => print(disruptions::full_load(60 / scale, &settings).await?),
        other => return Err(format!("no workload {other:?}; --help lists them")),
    }
    Ok(())
}

async fn measure_mission(
    options: &Options,
    is_per_user: bool,
    mut print: impl FnMut((String, Value)),
) -> Result<(), String> {
    let (scale, is_single) = (options.scale(), options.nodes == 1);
    let usual = if is_single && !is_per_user {
        50_000_000
    } else {
        5_000_000
    };
    let schedules = options.resting.unwrap_or(usual / scale);
    let bursts = options.burst.iter().map(|size| size / scale).collect();
    let is_usual = options.resting.is_none() && !options.quick;
    let jittered = options
        .jittered
        .unwrap_or(if is_usual { 210_000 } else { 0 });
    let (set, age_days, allowed) = if is_per_user {
        let due = options.jittered.unwrap_or(schedules / 500 * 21);
        let set = ScheduleSet::per_user(schedules, due)?;
        (set, options.age_days.unwrap_or(1), PER_USER_SETTINGS)
    } else {
        let set = ScheduleSet::new(schedules, bursts, jittered)?;
        (set, options.age_days.unwrap_or(30) / scale, "")
    };
    let plan = Plan {
        set,
        first: options.first.unwrap_or(usize::MAX),
        read_delay_us: options.read_delay_us,
        age_days,
        rounds: options.rounds.unwrap_or(1),
        keep: options.keep.clone(),
        is_quick: options.quick,
    };
    let settings = format!(
        "memory_limit = \"{MEMORY_LIMIT_MIB}MiB\"\n{allowed}{}",
        options.settings
    );
    let cluster = Cluster::start_exact(options.nodes, &settings).await?;
    let mut missed = None;
    full_scale::run(cluster, plan, |(name, metrics)| {
        let reused = metrics["reused_percent"].as_u64().unwrap_or(0);
        if reused > 0 {
            eprintln!("bench: {reused}% of the load, with its restarts and memory, was measured by earlier runs and their builds");
        }
        if is_single && !options.report_only && reused < 100 {
            missed = missed.take().or(full_scale::check(&metrics).err());
        }
        print((name, metrics));
    })
    .await?;
    missed.map_or(Ok(()), Err)
}
