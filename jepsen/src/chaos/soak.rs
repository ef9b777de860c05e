//! Runs many chaos runs in parallel, each in its own process: either the six CI runs, or a long soak test.
//!
//! Invariant: every soak run gets a line in the results file (`--ledger`), whatever its verdict.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};

use clap::Args;
use futures::StreamExt;
use serde_json::{Value, json};
use tokio::process::Command;

use super::check::{self, CheckResult, HistoryView, Verdict, grouped};
use super::history::MS;
use super::nemesis::Nemesis;
use super::run::{fresh_dir, names, seconds};
use super::seeded_rng::SeededRng;
use super::workloads::Workload;
use super::{ChaosResult, JsonFields, require};

/// The arguments of the CI runs. They cover every fault except `command`, and every workload except `plans` and
/// `moves`, which need more CPU than six parallel runs leave.
const CI: [&str; 6] = [
    "--workload register,set,audit --nemesis partition,one-way,bridge,ring,pause,kill --nodes 5",
    "--workload lease,races --nemesis pause,starve,clock-jump,clock-drift,workers,flap,delay,loss,bandwidth",
    "--workload queue,idempotency,feed --nemesis power-cut,disk-full,disk-slow,disk-fail,disk-corrupt,low-space",
    "--workload failover,limits,retries --nemesis membership,snapshot,descriptors,transfer,damage",
    "--workload upgrade,targets,noisy --nemesis restart,partition,delay --proxy",
    "--workload misfire --nemesis outage",
];

/// The numeric fields of a run's summary, each with its display label.
pub(super) const COUNTS: [(&str, &str); 8] = [
    ("seconds", "seconds of chaos"),
    ("installed", "faults"),
    ("elections", "elections"),
    ("calls", "calls"),
    ("unknown", "unknown outcomes"),
    ("completed", "executions completed"),
    ("refused", "stale tokens refused"),
    ("snapshots", "snapshots sent"),
];

#[derive(Debug, Args)]
pub struct SoakOptions {
    /// Number of chaos runs
    #[arg(long, default_value_t = 60)]
    runs: u64,
    /// How long to inject faults in each run
    #[arg(long, default_value = "2m", value_parser = seconds)]
    time: i64,
    /// The first run's seed. A run's seed also chooses its workloads, faults and cluster size
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Workloads to leave out, such as those that the binary is too old for
    #[arg(long, value_delimiter = ',', hide_possible_values = true)]
    without: Vec<Workload>,
    /// Number of runs to perform in parallel
    #[arg(long, default_value_t = 4)]
    jobs: usize,
    /// The results file, to which each run appends a line
    #[arg(long, default_value = "target/chaos-ledger.jsonl")]
    ledger: PathBuf,
    /// A name for the tested binary in the results file, such as its commit
    #[arg(long)]
    build: Option<String>,
}

pub(super) fn summary(facts: &HistoryView, rows: &[CheckResult]) -> Value {
    let installed = grouped(facts.faults().filter(|fault| fault.is_ok()), |fault| {
        fault.f.as_str()
    });
    let faults: BTreeMap<_, _> = installed
        .iter()
        .map(|(name, all)| (name, all.len()))
        .collect();
    let failed: Vec<_> = rows
        .iter()
        .filter(|row| row.verdict != Verdict::Valid)
        .map(|row| row.id)
        .collect();
    json!({
        "command": facts.setting["command"], "verdict": check::verdict(rows).name(), "failed": failed,
        "network": facts.setting["network"],
        "measured": rows.iter().flat_map(|row| &row.measured).collect::<BTreeMap<_, _>>(),
        "seconds": facts.ok("healed").map(|note| (note.end - note.value.int("since")) / MS / 1000).sum::<i64>(),
        "installed": faults.values().sum::<usize>(), "faults": faults, "elections": facts.elections(),
        "calls": facts.of_clients().count(),
        "unknown": facts.of_clients().filter(|call| call.outcome.name() == "info").count(),
        "completed": facts.ok("run").filter(|run| run.value["accepted"] == true).count(),
        "refused": facts.of_clients().filter(|call| call.result()["status"] == "lease_lost").count(),
        "snapshots": facts.ok("verify").map(|note| note.value.int("snapshots")).sum::<i64>(),
    })
}

pub(super) fn counts(summaries: &[Value]) -> String {
    let sum = |field| summaries.iter().map(|one| one.int(field)).sum::<i64>();
    COUNTS
        .map(|(field, words)| format!("{} {words}", sum(field)))
        .join(", ")
}

pub(super) fn totals(summaries: &[Value]) -> (Verdict, String) {
    let count = |verdict: Verdict| {
        summaries
            .iter()
            .filter(|one| one["verdict"] == verdict.name())
            .count()
    };
    let verdicts = [Verdict::Valid, Verdict::Unknown, Verdict::Invalid];
    let mut faults: BTreeMap<&str, i64> = BTreeMap::new();
    for (name, count) in summaries
        .iter()
        .filter_map(|one| one["faults"].as_object())
        .flatten()
    {
        *faults.entry(name).or_default() += count.as_i64().unwrap_or(0);
    }
    let faults: Vec<_> = faults
        .iter()
        .map(|(name, count)| format!("{count} {name}"))
        .collect();
    let each = verdicts
        .map(|verdict| format!("{} {}", count(verdict), verdict.name()))
        .join(", ");
    let worst = verdicts.into_iter().rfind(|verdict| count(*verdict) > 0);
    let text = format!(
        "{} runs: {each}\n{}\nfaults: {}",
        summaries.len(),
        counts(summaries),
        faults.join(", ")
    );
    (worst.unwrap_or(Verdict::Unknown), text)
}

/// Summarises the runs recorded in a soak results file.
///
/// # Errors
/// Fails if the file cannot be read.
pub fn ledger(path: &Path) -> ChaosResult<(Verdict, String)> {
    let text = fs::read_to_string(path).map_err(|e| format!("{}: {e}", path.display()))?;
    Ok(totals(
        &text
            .lines()
            .map(str::parse)
            .collect::<Result<Vec<_>, _>>()?,
    ))
}

/// Performs one chaos run in a child process, and returns its summary.
#[allow(clippy::print_stderr, reason = "progress for whoever watches")]
pub(super) async fn launch(words: String, dir: PathBuf) -> ChaosResult<Value> {
    let mut command = Command::new(std::env::current_exe()?);
    let ended = command
        .args(words.split(' '))
        .arg("--out")
        .arg(&dir)
        .output()
        .await?;
    let summary = fs::read_to_string(dir.join("summary.json"))
        .ok()
        .and_then(|text| text.parse().ok());
    let summary = summary.unwrap_or_else(
        || json!({"command": format!("scripts/chaos {words}"), "verdict": "unknown"}),
    );
    let [verdict, command, network] =
        ["verdict", "command", "network"].map(|field| summary.text(field));
    eprintln!("{verdict:<8} {command}  # {network}");
    if !ended.status.success() {
        eprintln!(
            "{}",
            String::from_utf8_lossy(&[ended.stderr, ended.stdout].concat())
        );
    }
    Ok(summary)
}

/// Performs the six CI runs in parallel.
///
/// # Errors
/// Fails if a run cannot be started.
pub async fn ci() -> ChaosResult<(Verdict, String)> {
    let dir = fresh_dir();
    let runs = CI
        .iter()
        .zip(1..)
        .map(|(words, n)| launch(format!("{words} --seed {n}"), dir.join(n.to_string())));
    Ok(totals(&futures::future::try_join_all(runs).await?))
}

/// Generates the arguments of a soak run. It picks only a few kinds of fault, so that each pair overlaps more often.
/// The first workload rotates with the seed.
fn random_arguments(seed: u64, mut others: Vec<Workload>) -> String {
    let mut dice = SeededRng::new(seed, "soak");
    let mut workloads = vec![others.remove(usize::try_from(seed).unwrap_or(0) % others.len())];
    others.retain(|workload| workload.nemesis().is_none());
    // The `misfire` workload must run alone, because only then does the `outage` fault move the clocks forward.
    if workloads[0] != Workload::Misfire {
        workloads.extend(dice.shuffled(others).iter().take(2));
    }
    let nemeses = &dice.shuffled(Nemesis::ordinary())[..6];
    let nodes = if nemeses.contains(&Nemesis::Ring) {
        5
    } else {
        3
    };
    let proxy = if dice.below(6) == 0 { " --proxy" } else { "" };
    format!(
        "--workload {} --nemesis {} --seed {seed} --nodes {nodes}{proxy}",
        names(&workloads),
        names(nemeses)
    )
}

/// Performs a soak test, and appends each run's summary to the results file.
///
/// # Errors
/// Fails if a run cannot be started, or the file cannot be written.
pub async fn soak(options: &SoakOptions) -> ChaosResult<(Verdict, String)> {
    let mut workloads = Workload::each();
    workloads.retain(|workload| !options.without.contains(workload));
    require(!workloads.is_empty(), "--without leaves no workload")?;
    let mut occurrences = File::options()
        .create(true)
        .append(true)
        .open(&options.ledger)
        .map_err(|e| format!("--ledger {}: {e}", options.ledger.display()))?;
    let (dir, mut summaries) = (fresh_dir(), Vec::new());
    let one = |seed| {
        launch(
            format!(
                "{} --time {}",
                random_arguments(seed, workloads.clone()),
                options.time
            ),
            dir.join(format!("{seed}")),
        )
    };
    let seeds = options.seed..options.seed.saturating_add(options.runs);
    let mut runs = futures::stream::iter(seeds.map(one)).buffer_unordered(options.jobs.max(1));
    while let Some(summary) = runs.next().await {
        let mut summary = summary?;
        summary["build"] = json!(options.build);
        occurrences.write_all(format!("{summary}\n").as_bytes())?;
        summaries.push(summary);
    }
    let (verdict, text) = totals(&summaries);
    Ok((verdict, format!("{text}\nreports: {}", dir.display())))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ci_a_soak_and_the_guide_have_every_workload_and_nemesis() {
        let all = format!(
            "{},{}",
            names(&Workload::each()),
            names(&Nemesis::ordinary())
        );
        let soak: Vec<_> = (1..=60)
            .map(|seed| random_arguments(seed, Workload::each()))
            .collect();
        let guide = fs::read_to_string(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../docs/guides/chaos-testing.md"
        ))
        .unwrap();
        for text in [
            CI.join(" ")
                .replace("failover", "failover,kill-at-due,plans,moves"),
            soak.join(" "),
            guide,
        ] {
            for name in all.split(',') {
                assert!(
                    text.split([' ', ',', '`']).any(|word| word == name),
                    "{name}"
                );
            }
        }
    }
}
