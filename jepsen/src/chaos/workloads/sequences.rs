//! Implements the `sequences` workload. The applications in `jepsen/clients` submit to shared sequences, and each job
//! appends to its sequence's ledger file. Applications are killed in the middle of a job, and then started again.
//!
//! This extends the protocol of `deployed/applications.rs` with names of the form `KEY.NUMBER`:
//! - A line of input has several such names. The application starts their submissions in that order, to the sequence KEY.
//! - Before it prints `finished`, the job appends `NAME EXECUTION FENCING_TOKEN` to the file KEY.
//!
//! Invariant: no submission is acknowledged once the run drains, because the final reads might miss it.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use futures::future::try_join_all;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, Command};

use super::runner::retry;
use super::{Workload, WorkloadRunner};
use crate::chaos::ChaosResult;
use crate::chaos::client::Request;
use crate::chaos::deployed::{CLIENTS, site};
use crate::chaos::history::{HistoryOp, MS, Outcome};
use crate::chaos::run::Phase;
use crate::chaos::seeded_rng::SeededRng;
use crate::cluster::{TOKEN, binary};

const KEYS: [&str; 6] = ["key-a", "key-b", "key-c", "key-d", "key-e", "key-f"];
/// Number of submissions that an application starts together.
const BURST: usize = 3;
/// In one burst out of this many, the first job waits until its worker is killed.
const KILL_EVERY: usize = 6;

/// A running application. Dropping it kills its processes.
struct ProcessGroup(Child);

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // The process has not been reaped yet, so its group id cannot belong to another program.
        if let Some(group) = self.0.id().and_then(|id| id.try_into().ok()) {
            let _gone_already = killpg(Pid::from_raw(group), Signal::SIGKILL);
        }
    }
}

/// One client's application, across its restarts.
struct Application<'a> {
    stage: &'a WorkloadRunner<'a>,
    client: &'a str,
    /// The working directory, with the ledgers.
    dir: &'a Path,
    /// Number of applications that have not finished a job yet.
    idle: &'a Cell<usize>,
    rng: SeededRng,
    /// The running process's unanswered submissions, by name.
    pending: BTreeMap<String, HistoryOp>,
    /// When each job last started, by name.
    started: BTreeMap<String, i64>,
    finished: BTreeSet<String>,
}

fn words(line: &str) -> [&str; 3] {
    let mut words = line.splitn(3, ' ');
    std::array::from_fn(|_| words.next().unwrap_or(""))
}

impl Application<'_> {
    fn start(&self) -> ChaosResult<ProcessGroup> {
        let (run, client) = (self.stage.run, self.client);
        let log = run.history.dir.join(format!("{client}.log"));
        let child = Command::new("setpriv")
            .args(["--pdeathsig", "KILL"])
            .arg(site::programs()?.join(client))
            .arg(self.stage.queue_of(client))
            .env_clear()
            .envs(std::env::var_os("PATH").map(|path| ("PATH", path)))
            .env("PUNCTUAL_SERVER", run.servers.urls.join(","))
            .env("PUNCTUAL_TOKEN", TOKEN)
            .env("PUNCTUAL_TENANT", &self.stage.queue)
            .env("PUNCTUAL_BIN", std::path::absolute(binary())?)
            .current_dir(self.dir)
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(File::options().create(true).append(true).open(log)?)
            .spawn()
            .map_err(|e| format!("setpriv: {e}"))?;
        Ok(ProcessGroup(child))
    }

    /// Records the start of a burst of submissions, and returns its line of input.
    fn burst(&mut self) -> ChaosResult<String> {
        let (run, key) = (self.stage.run, self.rng.pick(&KEYS));
        let (burst, mut names) = (run.next_process(), Vec::new());
        for _ in 0..BURST {
            let process = run.next_process();
            let name = format!("{key}.{process}");
            let value = json!({"by": self.client, "sequence": key, "burst": burst, "payload": {"id": name}});
            let call = HistoryOp::new(process, &self.stage.name, "submit", value);
            self.pending.insert(name.clone(), run.history.begin(call));
            names.push(name);
        }
        if self.rng.below(KILL_EVERY) == 0 {
            fs::write(self.dir.join(&names[0]), "")?;
        }
        Ok(format!("{}\n", names.join(" ")))
    }

    fn record(&mut self, [event, name, rest]: [&str; 3]) {
        let history = &self.stage.run.history;
        match event {
            "accepted" | "failed" => {
                let Some(mut call) = self.pending.remove(name) else {
                    return;
                };
                if event == "accepted" {
                    (call.outcome, call.response) = (Outcome::Ok, json!({"execution_id": rest}));
                } else {
                    call.error = format!("failed: {rest}");
                }
                history.end(call);
            }
            "started" => {
                self.started.insert(name.to_owned(), history.now());
            }
            "finished" => {
                if self.finished.is_empty() && self.idle.replace(self.idle.get() - 1) == 1 {
                    history.note(&self.stage.name, "all-ran", json!({}));
                }
                // Count only a job's first completion as accepted, because a handler does not learn
                // which of its reports the server accepted.
                let is_first = self.finished.insert(name.to_owned());
                let value = json!({
                    "payload": {"id": name}, "execution_id": rest, "start": self.started.get(name),
                    "report": "complete", "accepted": is_first,
                });
                history.note_from(self.client, &self.stage.name, "run", value);
            }
            // Other lines are the rest of a long error, or a worker's own messages.
            _ => {}
        }
    }

    /// Runs one process until it is killed. Returns the name of the job that waited for that, if one did.
    async fn live(&mut self) -> ChaosResult<Option<String>> {
        let run = self.stage.run;
        let mut process = self.start()?;
        let mut input = process.0.stdin.take().ok_or("no input")?;
        let mut lines = BufReader::new(process.0.stdout.take().ok_or("no output")?).lines();
        let mut next_burst = 0;
        self.pending.clear();
        loop {
            let (is_draining, now) = (run.phase() > Phase::Healing, run.history.now());
            if is_draining && !self.pending.is_empty() {
                return Ok(None);
            }
            if !is_draining && self.pending.is_empty() && now >= next_burst {
                next_burst = now + self.rng.between(500, 2500) * MS;
                let line = self.burst()?;
                input.write_all(line.as_bytes()).await?;
            }
            let read = tokio::time::timeout(Duration::from_millis(100), lines.next_line());
            let Ok(line) = read.await else {
                continue;
            };
            let line = line?.ok_or_else(|| format!("{0} has exited; see {0}.log", self.client))?;
            let [event, name, rest] = words(&line);
            if event == "started" && self.dir.join(name).is_file() {
                return Ok(Some(name.to_owned()));
            }
            self.record([event, name, rest]);
        }
    }

    /// Starts the application again after each kill. Returns only with an error.
    async fn keep_running(mut self) -> ChaosResult {
        loop {
            let Some(job) = self.live().await? else {
                continue;
            };
            fs::remove_file(self.dir.join(&job))?;
            let history = &self.stage.run.history;
            let fault = HistoryOp::new("nemesis", &self.stage.name, "kill-worker", json!({}));
            let mut fault = history.begin(fault);
            let note = format!("{} during {job}", self.client);
            fault.outcome = Outcome::Ok;
            fault.response = json!({"effect": "installed", "note": note});
            history.end(fault);
        }
    }
}

impl WorkloadRunner<'_> {
    /// Each application has its own queue, so every sequence spans queues.
    fn queue_of(&self, client: &str) -> String {
        format!("{}-{client}", self.queue)
    }

    fn ledger_dir(&self) -> ChaosResult<&Path> {
        let nodes = self.run.nodes.as_ref();
        let nodes = nodes.ok_or("the workload sequences cannot run with --servers")?;
        Ok(nodes.scratch())
    }

    pub(super) async fn prepare_sequences(&self) -> ChaosResult {
        self.ledger_dir()?;
        site::programs()?;
        // Every new leader extends the leases, so only a timeout takes a job from a killed worker in time.
        let queue = json!({"defaults": {"retry": retry(1000), "timeouts": {"attempt": "3s"}}});
        for client in CLIENTS {
            let path = format!("/v1/queues/{}", self.queue_of(client));
            let request = Request::put(path, queue.clone());
            self.run.servers.retry(&request).await?;
        }
        Ok(())
    }

    async fn run_applications(&self) -> ChaosResult {
        let (programs, dir) = (site::programs()?, self.ledger_dir()?);
        let idle = Cell::new(0);
        let mut all = Vec::new();
        for client in CLIENTS {
            if !programs.join(client).exists() {
                self.run
                    .say(&format!("skipped {client}: it is not installed"));
                continue;
            }
            idle.set(idle.get() + 1);
            let application = Application {
                stage: self,
                client,
                dir,
                idle: &idle,
                rng: SeededRng::new(self.run.options.seed, client),
                pending: BTreeMap::new(),
                started: BTreeMap::new(),
                finished: BTreeSet::new(),
            };
            all.push(Box::pin(application.keep_running()));
        }
        tokio::select! {
            biased;
            () = self.run.end_of(Phase::Draining) => Ok(()),
            failed = try_join_all(all) => failed.map(drop),
        }
    }

    fn record_ledgers(&self) -> ChaosResult {
        let dir = self.ledger_dir()?;
        for key in KEYS.into_iter().filter(|key| dir.join(key).exists()) {
            for line in fs::read_to_string(dir.join(key))?.lines() {
                let [name, execution, token] = words(line);
                let token: i64 = token.parse().map_err(|_| format!("ledger {key}: {line}"))?;
                let value = json!({"sequence": key, "id": name, "execution_id": execution, "fencing_token": token});
                self.run
                    .history
                    .note_from("ledgers", &self.name, "append", value);
            }
        }
        Ok(())
    }

    pub(super) async fn run_sequences(&self) {
        if self.workload == Workload::Sequences {
            self.run.record_error(self.run_applications().await);
            self.run.end_of(Phase::Draining).await;
            self.run.record_error(self.record_ledgers());
        }
    }
}
