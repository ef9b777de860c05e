//! Implements `scripts/demo`, which runs schedules on three nodes with two workers, and kills the leader meanwhile.
//!
//! The verdict compares three sources: the times that the rules name, the cluster's history, and a file to which the
//! jobs themselves write.

#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "its output is its purpose"
)]

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::fs;
use std::path::PathBuf;
use std::process::{Child, ExitCode, Stdio};
use std::time::Duration;

use clap::Parser;
use jepsen::api_requests::{EXECUTIONS, put_schedule};
use jepsen::bench::load::{rfc3339, wall_ms};
use jepsen::cluster::{Cluster, TOKEN, command};
use jepsen::http::Api;
use jepsen::wait::TIMEOUT;
use reqwest::Method;
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::{Instant, sleep};

const SCHEDULES: usize = 20;
const QUEUE: &str = "demo";
/// Each job appends its id to this file in the cluster's directory.
const RUNS_FILE: &str = "runs";

type Fallible<T = ()> = Result<T, Box<dyn Error>>;
/// A schedule's id, and one of its scheduled times.
type Occurrence = (String, String);

/// Shows that a cluster keeps running jobs when its leader is killed.
#[derive(Debug, Parser)]
#[command(bin_name = "scripts/demo")]
struct Options {
    /// After the verdict, print the console's address and keep the cluster running until Ctrl-C.
    #[arg(long)]
    keep: bool,
    /// About how long the jobs run, in seconds.
    #[arg(long, default_value_t = 18, value_parser = clap::value_parser!(u64).range(3..=3600))]
    seconds: u64,
    /// Also import this crontab and run its commands. Add `--seconds 120`, so that they become due.
    #[arg(long)]
    crontab: Option<PathBuf>,
}

#[tokio::main]
async fn main() -> ExitCode {
    match run_until_interrupted(&Options::parse()).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\ndemo failed: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Dropping the run, or its result, stops the processes and deletes their data.
async fn run_until_interrupted(options: &Options) -> Fallible {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut stopped = Box::pin(async {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
    });
    let (cluster, _workers) = tokio::select! {
        biased;
        () = &mut stopped => return Err("interrupted".into()),
        running = Box::pin(run(options)) => running?,
    };
    if options.keep {
        title("The cluster keeps running until you press Ctrl-C");
        println!("Console: {}", cluster.url(0));
        println!("Sign in with the token {TOKEN}");
        stopped.await;
    } else {
        println!("\nTo look around in the console, run scripts/demo --keep");
    }
    Ok(())
}

fn title(text: &str) {
    println!("\n\x1b[1m== {text}\x1b[0m");
}

async fn run(options: &Options) -> Fallible<(Cluster, Vec<Worker>)> {
    title("Starting three nodes and two workers");
    let mut cluster = Cluster::start(3, "").await?;
    for i in 0..cluster.size() {
        println!("node {}  {}", i + 1, cluster.url(i));
    }
    let api = cluster.api()?;
    fs::write(cluster.dir().join(RUNS_FILE), "")?;
    let script = format!("echo \"$PUNCTUAL_EXECUTION_ID\" >>{RUNS_FILE}");
    let job = ["--queue", QUEUE, "--", "sh", "-c", &script];
    let mut workers = vec![
        Worker::start(&cluster, &job)?,
        Worker::start(&cluster, &job)?,
    ];
    if let Some(crontab) = &options.crontab {
        let status = command()
            .args(["--server", &cluster.url(0), "import", "crontab"])
            .arg(crontab)
            .args(["--queue", "cron", "--apply"])
            .status()?;
        if !status.success() {
            return Err(format!("the import ended with {status}").into());
        }
        workers.push(Worker::start(
            &cluster,
            &["--queue", "cron", "--run-payload-commands"],
        )?);
    }

    title(&format!(
        "Running {SCHEDULES} schedules that are due every second"
    ));
    let schedule =
        json!({"rule": {"every": "1s"}, "queue": QUEUE, "misfire": {"policy": "fire_all"}});
    for i in 1..=SCHEDULES {
        put_schedule(&api, &format!("tick-{i:02}"), &schedule).await?;
    }
    let from = rfc3339(wall_ms());
    let failover = kill_the_leader(&mut cluster, options.seconds).await?;
    let due = due_between(&api, &from, &rfc3339(wall_ms())).await?;
    let runs = finished_runs(&api, &due).await?;
    let written = fs::read_to_string(cluster.dir().join(RUNS_FILE))?;
    verdict(&due, &runs, &written, failover)?;
    Ok((cluster, workers))
}

/// A `punctual worker` process, which is killed when this is dropped.
struct Worker(Child);

impl Worker {
    fn start(cluster: &Cluster, arguments: &[&str]) -> Fallible<Self> {
        let urls: Vec<_> = (0..cluster.size()).map(|i| cluster.url(i)).collect();
        let child = command()
            .args(["--server", &urls.join(","), "worker", "--slots", "10"])
            .args(arguments)
            .current_dir(cluster.dir())
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self(child))
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _gone_already = self.0.kill();
        let _status = self.0.wait();
    }
}

/// Kills the leader after a third of the time, and starts it again after two thirds. Returns how long the election took.
async fn kill_the_leader(cluster: &mut Cluster, seconds: u64) -> Fallible<Duration> {
    show_progress(cluster, seconds / 3).await?;
    let leader = cluster.leader(TIMEOUT).await?;
    cluster.kill(leader);
    let killed_at = Instant::now();
    println!(
        "\x1b[31mKilled the leader, node {}, with SIGKILL.\x1b[0m",
        leader + 1
    );
    let next = cluster.leader(TIMEOUT).await?;
    let failover = killed_at.elapsed();
    println!("\x1b[32mNode {} is the new leader.\x1b[0m", next + 1);
    show_progress(cluster, seconds / 3).await?;
    cluster.spawn(leader)?;
    cluster.ready(TIMEOUT).await?;
    println!("Node {} is back.", leader + 1);
    show_progress(cluster, seconds / 3).await?;
    Ok(failover)
}

async fn show_progress(cluster: &Cluster, seconds: u64) -> Fallible {
    for _ in 0..seconds {
        sleep(Duration::from_secs(1)).await;
        let written = fs::read_to_string(cluster.dir().join(RUNS_FILE))?;
        println!("{:>6} runs", written.lines().count());
    }
    Ok(())
}

fn text(object: &Value, field: &str) -> String {
    object[field].as_str().unwrap_or_default().to_owned()
}

async fn list(api: &Api, path: &str) -> Fallible<Vec<Value>> {
    let mut items = Vec::new();
    let mut cursor = String::new();
    loop {
        let path = format!("{path}?view=full&page_size=500{cursor}");
        let page = api
            .retry(Method::GET, &path, None, TIMEOUT)
            .await?
            .success()?;
        items.extend(page["items"].as_array().into_iter().flatten().cloned());
        match page["next_cursor"].as_str() {
            Some(next) => cursor = format!("&cursor={next}"),
            None => return Ok(items),
        }
    }
}

/// Computes the scheduled times from the rules, without looking at what has run.
async fn due_between(api: &Api, from: &str, to: &str) -> Fallible<BTreeSet<Occurrence>> {
    let mut due = BTreeSet::new();
    for schedule in list(api, "/v1/tenants/default/schedules").await? {
        let mut next = Some(from.to_owned());
        while let Some(after) = next.take() {
            let body = json!({"rule": schedule["rule"], "after": after, "count": 20});
            let preview = api
                .retry(Method::POST, "/v1/schedules:preview", Some(&body), TIMEOUT)
                .await?
                .success()?;
            for occurrence in preview["occurrences"].as_array().into_iter().flatten() {
                let time = text(occurrence, "nominal_at");
                next = (time.as_str() <= to).then_some(time);
                due.extend(
                    next.clone()
                        .map(|time| (text(&schedule, "schedule_id"), time)),
                );
            }
        }
    }
    Ok(due)
}

/// Returns the executions of the due times, once they have all finished or the wait has timed out.
async fn finished_runs(
    api: &Api,
    due: &BTreeSet<Occurrence>,
) -> Fallible<BTreeMap<Occurrence, Vec<Value>>> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let mut runs: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for run in list(api, EXECUTIONS).await? {
            let occurrence = (text(&run, "schedule_id"), text(&run, "nominal_at"));
            if due.contains(&occurrence) {
                runs.entry(occurrence).or_default().push(run);
            }
        }
        let is_open = |run: &Value| {
            matches!(
                run["state"].as_str(),
                Some("waiting" | "ready" | "leased" | "backing_off")
            )
        };
        let is_done = runs.len() == due.len() && !runs.values().flatten().any(is_open);
        if is_done || Instant::now() > deadline {
            return Ok(runs);
        }
        sleep(Duration::from_secs(1)).await;
    }
}

fn verdict(
    due: &BTreeSet<Occurrence>,
    runs: &BTreeMap<Occurrence, Vec<Value>>,
    written: &str,
    failover: Duration,
) -> Fallible {
    let written: BTreeSet<_> = written.lines().collect();
    // The commands of a crontab do not write to the file.
    let has_succeeded = |run: &Value| {
        run["state"] == "succeeded"
            && (run["queue"] != QUEUE || written.contains(text(run, "execution_id").as_str()))
    };
    let lost: Vec<_> = due
        .iter()
        .filter(|time| {
            !runs
                .get(*time)
                .is_some_and(|runs| runs.iter().any(has_succeeded))
        })
        .collect();
    let doubled: Vec<_> = due
        .iter()
        .filter(|time| runs.get(*time).is_some_and(|runs| runs.len() > 1))
        .collect();
    let all = || runs.values().flatten();
    let retried = all()
        .filter(|run| run["attempts_started"].as_u64() > Some(1))
        .count();
    let mut lateness: Vec<_> = all()
        .filter_map(|run| run["lateness_ms"].as_u64())
        .collect();
    lateness.sort_unstable();

    title("Verdict");
    println!(
        "{} runs were due, and {} succeeded.",
        due.len(),
        due.len() - lost.len()
    );
    println!(
        "{} were lost or failed, {} were created twice, and {retried} needed another attempt.",
        lost.len(),
        doubled.len()
    );
    println!("A new leader took over after {} ms.", failover.as_millis());
    let (Some(median), Some(longest)) = (lateness.get(lateness.len() / 2), lateness.last()) else {
        return Err("no job has run".into());
    };
    println!(
        "Half of the runs started within {median} ms of their time, and all within {longest} ms."
    );
    match lost.first().or(doubled.first()) {
        Some((schedule, time)) => {
            Err(format!("{schedule} did not succeed exactly once for {time}").into())
        }
        None => Ok(()),
    }
}
