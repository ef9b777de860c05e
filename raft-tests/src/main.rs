//! Runs the simulation for a range of seeds. It prints each failure with the command that replays it, and then a
//! one-line JSON summary.
//!
//! The exit code is 1 if an invariant was violated, or if the seeds did not cover the required kinds of events.

use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering};

use clap::{Parser, ValueEnum};
use parking_lot::Mutex;
use raft_tests::sim::counters::Counters;
use raft_tests::sim::fault_scenarios::FaultScenario;
use raft_tests::sim::options::Overrides;
use raft_tests::sim::seed::Seed;
use raft_tests::sim::{SeedReport, run_seed};
use raft_tests::workload::WorkloadKind;

/// Replaces glibc's allocator, which would use an eighth of the CPU time.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Simulates clusters from seeds.
#[derive(Clone, Debug, Parser)]
struct Args {
    /// A seed, or a range `from..to` (`to` excluded).
    #[arg(long, default_value = "0..100")]
    seeds: String,
    /// The workload to run on the simulated cluster.
    #[arg(long, value_enum, default_value_t = WorkloadKind::Scheduler)]
    workload: WorkloadKind,
    /// Number of voting nodes. By default, the seed chooses it.
    #[arg(long)]
    nodes: Option<u64>,
    /// How long to inject faults, in simulated milliseconds.
    #[arg(long)]
    chaos_ms: Option<u64>,
    /// Use short runs, with few writes and six faults in quick succession, instead of 22 simulated seconds.
    #[arg(long, conflicts_with_all = ["chaos_ms", "ill"])]
    short: bool,
    /// Put all nodes 10 to 70 ms apart in each direction, as in different regions. Faults come on top.
    #[arg(long)]
    distant: bool,
    /// Print each run's trace of events.
    #[arg(long)]
    trace: bool,
    /// Print the nodes' logs to standard error with this filter, such as `openraft=debug`. Use it with a single seed.
    #[arg(long)]
    log: Option<String>,
    /// Number of threads that run seeds in parallel.
    #[arg(long, default_value_t = 1)]
    jobs: u64,
    /// Run the seeds in reverse order.
    #[arg(long)]
    reverse: bool,
    /// Print each seed with the hash of its run's events.
    #[arg(long)]
    hashes: bool,
    /// Run everything again in a second process, in reverse order, and compare the hashes.
    #[arg(long)]
    twice: bool,
    /// Enable a deliberate bug, and succeed only if it is detected: writes are acknowledged before they are synced.
    #[arg(long)]
    canary: bool,
    /// Inject only one kind of fault: slow the leader's disk, crash the leader, and restart it at once.
    #[arg(long)]
    only_fast_returns: bool,
    /// Instead of random faults, inject this fault, which Raft alone cannot handle. For the scheduler workload.
    #[arg(long, value_enum)]
    ill: Option<FaultScenario>,
}

impl Args {
    fn range(&self) -> Option<(u64, u64)> {
        match self.seeds.split_once("..") {
            Some((from, to)) => Some((from.parse().ok()?, to.parse().ok()?)),
            None => {
                let one: u64 = self.seeds.parse().ok()?;
                Some((one, one.checked_add(1)?))
            }
        }
    }

    fn overrides(&self) -> Overrides {
        Overrides {
            nodes: self.nodes,
            chaos_ms: self.chaos_ms,
            short: self.short,
            distant: self.distant,
            acknowledge_early: self.canary,
            only_fast_returns: self.only_fast_returns,
            scenario: self.ill,
            verbose: self.trace,
        }
    }

    fn replay(&self, seed: u64) -> String {
        let workload = self.workload.name();
        let mut command = format!("scripts/sim --workload {workload} --seeds {seed}");
        if let Some(nodes) = self.nodes {
            command.push_str(&format!(" --nodes {nodes}"));
        }
        if let Some(ms) = self.chaos_ms {
            command.push_str(&format!(" --chaos-ms {ms}"));
        }
        if let Some(fault) = self.ill.and_then(|fault| fault.to_possible_value()) {
            command.push_str(&format!(" --ill {}", fault.get_name()));
        }
        for (set, name) in [
            (self.short, " --short"),
            (self.distant, " --distant"),
            (self.canary, " --canary"),
            (self.only_fast_returns, " --only-fast-returns"),
        ] {
            if set {
                command.push_str(name);
            }
        }
        command.push_str(" --trace");
        command
    }
}

fn run_one_seed(workload: WorkloadKind, seed: u64, overrides: &Overrides) -> SeedReport {
    run_seed(Seed(seed), overrides, &|seed, options| {
        workload.make(seed, options)
    })
}

/// Runs all seeds on `jobs` threads; reports come in the order of the seeds.
fn batch(args: &Args, from: u64, to: u64) -> Vec<SeedReport> {
    let overrides = args.overrides();
    let next = AtomicU64::new(0);
    let reports = Mutex::new(Vec::new());
    std::thread::scope(|threads| {
        for _ in 0..args.jobs.max(1) {
            threads.spawn(|| {
                loop {
                    let at = next.fetch_add(1, Ordering::Relaxed);
                    if at >= to.saturating_sub(from) {
                        return;
                    }
                    let seed = if args.reverse { to - 1 - at } else { from + at };
                    let report = run_one_seed(args.workload, seed, &overrides);
                    reports.lock().push(report);
                }
            });
        }
    });
    let mut reports = reports.into_inner();
    reports.sort_by_key(|r| r.seed);
    reports
}

/// Runs the same seeds in another process, in reverse, and returns the seeds whose events differ between the two runs.
fn repeat(args: &Args, first: &[SeedReport]) -> Result<Vec<u64>, String> {
    let program = std::env::args().next().unwrap_or_default();
    let mut again = std::process::Command::new(program);
    for arg in std::env::args().skip(1).filter(|a| a != "--twice") {
        again.arg(arg);
    }
    if !args.reverse {
        again.arg("--reverse");
    }
    if !args.hashes {
        again.arg("--hashes");
    }
    let output = again.output().map_err(|e| e.to_string())?;
    let text = String::from_utf8_lossy(&output.stdout);
    let mut second = std::collections::BTreeMap::new();
    for line in text.lines() {
        if let Some((seed, hash)) = line.strip_prefix("hash ").and_then(|l| l.split_once(' ')) {
            second.insert(seed.to_owned(), hash.to_owned());
        }
    }
    let differs =
        |r: &&SeedReport| second.get(&r.seed.to_string()) != Some(&format!("{:016x}", r.hash));
    Ok(first.iter().filter(differs).map(|r| r.seed).collect())
}

fn missing(required: &[&'static str], counters: &Counters, seeds: usize) -> Vec<&'static str> {
    if seeds < 100 {
        return Vec::new();
    }
    let absent = |name: &&&'static str| counters.get(name) == 0;
    required.iter().filter(absent).copied().collect()
}

/// The combined results of all seeds.
#[derive(Default)]
struct BatchSummary {
    total: Counters,
    failed: Vec<u64>,
    /// Number of seeds with too few writes, faults or elections to be a meaningful test.
    thin: u64,
    hash: u64,
}

impl BatchSummary {
    fn add(&mut self, args: &Args, report: &SeedReport) {
        self.total.merge(&report.counters);
        self.hash = self.hash.rotate_left(1) ^ report.hash;
        let counted = |name: &str| report.counters.get(name);
        let is_calm = counted("faults") < 5 && counted("ills") == 0;
        let is_small = if args.short {
            counted("acked") < 20 || counted("elections") == 0
        } else {
            counted("acked") < 200 || counted("virtual_ms") < 20_000
        };
        if is_small || is_calm {
            eprintln!(
                "too few writes, faults or elections: {}",
                args.replay(report.seed)
            );
            self.thin += 1;
        }
        if args.hashes {
            println!("hash {} {:016x}", report.seed, report.hash);
        }
        for line in &report.lines {
            println!("{line}");
        }
        if report.violations.is_empty() {
            return;
        }
        self.failed.push(report.seed);
        if !args.canary {
            eprintln!("seed {} failed:", report.seed);
            for violation in report.violations.iter().take(8) {
                eprintln!("  {violation}");
            }
            eprintln!("  replay: {}", args.replay(report.seed));
        }
    }
}

fn differing(args: &Args, reports: &[SeedReport]) -> Result<Vec<u64>, String> {
    if !args.twice {
        return Ok(Vec::new());
    }
    let seeds = repeat(args, reports)?;
    for seed in &seeds {
        eprintln!("seed {seed} gave another hash in the second process");
    }
    Ok(seeds)
}

fn main() -> ExitCode {
    let args = Args::parse();
    let Some((from, to)) = args.range() else {
        eprintln!("--seeds takes a number or a range such as 0..500");
        return ExitCode::from(2);
    };
    if let Some(filter) = &args.log {
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_writer(std::io::stderr)
            .without_time()
            .init();
    }
    #[allow(
        clippy::disallowed_methods,
        reason = "the ledger says how long the batch took"
    )]
    let started = std::time::Instant::now();
    let reports = batch(&args, from, to);
    let mut verdict = BatchSummary::default();
    for report in &reports {
        verdict.add(&args, report);
    }
    let differing = match differing(&args, &reports) {
        Ok(seeds) => seeds,
        Err(why) => {
            eprintln!("the second process did not run: {why}");
            return ExitCode::from(2);
        }
    };
    let missing = if args.canary || args.only_fast_returns || args.ill.is_some() {
        Vec::new()
    } else {
        missing(args.workload.required(), &verdict.total, reports.len())
    };
    for name in &missing {
        eprintln!("nothing was counted under {name}: the batch proves nothing about it");
    }
    let occurrences = serde_json::json!({
        "seeds": format!("{from}..{to}"),
        "workload": args.workload.name(),
        "failed": verdict.failed.len(),
        "thin": verdict.thin,
        "differing": differing.len(),
        "compared": args.twice,
        "hash": format!("{:016x}", verdict.hash),
        "wall_ms": u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX),
        "counters": verdict.total.all(),
    });
    println!("{occurrences}");
    let good = if args.canary {
        !verdict.failed.is_empty()
    } else {
        verdict.failed.is_empty() && missing.is_empty() && verdict.thin == 0
    };
    if good && differing.is_empty() {
        ExitCode::SUCCESS
    } else {
        ExitCode::from(1)
    }
}
