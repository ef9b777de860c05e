//! Drives the applications in `jepsen/clients`, and records what they do. Each is a producer and a worker with default
//! settings and ten slots, on the queue that its argument names.
//!
//! - For each NAME on its input, it submits a job with the payload `{"id": NAME}`, without waiting for earlier ones. It
//!   then prints `accepted NAME EXECUTION` or `failed NAME ERROR`.
//! - A job prints `started NAME EXECUTION`, waits while the file NAME exists, and prints `finished NAME EXECUTION`.
//! - If NAME begins with `timed`, the job has a timeout of ten seconds.
//! - `workloads/sequences.rs` describes names that contain a dot.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::fs;

use clap::ValueEnum;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{Child, ChildStdin, ChildStdout};
use tokio::sync::Mutex;

use super::Case;
use super::site::{Route, Site};
use crate::chaos::client::Request;
use crate::chaos::history::{HistoryOp, MS, Outcome};
use crate::chaos::nemesis::name;
use crate::chaos::{ChaosResult, WAIT_TIMEOUT, sleep_ms};

pub(in crate::chaos) const CLIENTS: [&str; 5] = ["cli", "python", "typescript", "go", "rust"];
const WORKLOAD: &str = "applications";

struct Job {
    submission: HistoryOp,
    is_answered: bool,
    started: Option<i64>,
    has_finished: bool,
}

pub(super) struct Application<'a> {
    site: &'a Site<'a>,
    /// The client and its route, such as `go-nginx`. The queue has the same name.
    name: String,
    /// How long the fault may hold it up.
    pub(super) limit_ms: i64,
    process: Child,
    input: Mutex<ChildStdin>,
    output: Cell<Option<ChildStdout>>,
    jobs: RefCell<BTreeMap<String, Job>>,
}

/// Starts each client once for each route. `jepsen/clients/build` has reported the programs that are missing.
pub(super) async fn start<'a>(site: &'a Site<'a>, case: Case) -> ChaosResult<Vec<Application<'a>>> {
    let is_installed = |program: &str| site.programs.join(program).exists();
    let mut all = Vec::new();
    for &route in Route::value_variants() {
        let way = name(&route);
        let has_route = matches!(route, Route::List | Route::Name) || is_installed(&way);
        for client in CLIENTS {
            let name = format!("{client}-{way}");
            if !has_route || !is_installed(client) {
                site.run
                    .say(&format!("skipped {name}: it is not installed"));
                continue;
            }
            site.run
                .servers
                .retry(&Request::put(format!("/v1/queues/{name}"), json!({})))
                .await?;
            let mut command = site.client(route, &site.programs.join(client));
            command
                .arg(&name)
                .env("PUNCTUAL_TOKEN", &site.token)
                .env("PUNCTUAL_TENANT", &site.tenant);
            let mut process = site.spawn(&mut command, &name)?;
            let limit_ms = case.limit_ms(route);
            let promise = json!({"by": name, "route": way, "limit_ms": limit_ms, "keeps_jobs": case.keeps_jobs(route)});
            site.run.history.note(WORKLOAD, "application", promise);
            all.push(Application {
                site,
                name,
                limit_ms,
                input: Mutex::new(process.stdin.take().ok_or("no input")?),
                output: Cell::new(process.stdout.take()),
                process,
                jobs: RefCell::default(),
            });
        }
    }
    Ok(all)
}

impl Application<'_> {
    /// Submits a job, and returns its name. Unless `kind` is `short`, it runs until [`Self::release`].
    async fn submit(&self, kind: &str) -> ChaosResult<String> {
        let process = self.site.run.next_process();
        let name = format!("{kind}-{process}");
        if kind != "short" {
            fs::write(self.site.nodes.scratch().join(&name), "")?;
        }
        let value = json!({"by": self.name, "payload": {"id": name}});
        let job = Job {
            submission: self
                .site
                .run
                .history
                .begin(HistoryOp::new(process, WORKLOAD, "submit", value)),
            is_answered: false,
            started: None,
            has_finished: false,
        };
        self.jobs.borrow_mut().insert(name.clone(), job);
        self.input
            .lock()
            .await
            .write_all(format!("{name}\n").as_bytes())
            .await?;
        Ok(name)
    }

    /// Submits one job at a time. Otherwise the connections of twenty stalled clients would overload a small machine.
    pub(super) async fn submit_if_free(&self) -> ChaosResult {
        if self.pending() == 0 {
            self.submit("short").await?;
        }
        Ok(())
    }

    /// Submits a job, and waits until it starts.
    pub(super) async fn start_job(&self, kind: &str) -> ChaosResult {
        let started = async {
            let mut name = self.submit(kind).await?;
            while self.jobs.borrow()[&name].started.is_none() {
                if !self.jobs.borrow()[&name].submission.error.is_empty() {
                    sleep_ms(1000).await;
                    name = self.submit(kind).await?;
                }
                sleep_ms(20).await;
            }
            Ok(())
        };
        let waited = tokio::time::timeout(WAIT_TIMEOUT, started).await;
        waited.map_err(|_| format!("{} runs no job, even without a fault", self.name))?
    }

    /// Lets the jobs of `kind` finish.
    pub(super) fn release(&self, kind: &str) -> ChaosResult {
        for name in self
            .jobs
            .borrow()
            .keys()
            .filter(|name| name.starts_with(kind))
        {
            fs::remove_file(self.site.nodes.scratch().join(name))?;
        }
        Ok(())
    }

    pub(super) fn pending(&self) -> usize {
        self.jobs
            .borrow()
            .values()
            .filter(|job| !job.is_answered)
            .count()
    }

    /// Whether a job that was submitted after `moment` has been accepted and started.
    pub(super) fn works_since(&self, moment: i64) -> bool {
        let has_worked = |job: &Job| {
            job.submission.start >= moment && job.submission.is_ok() && job.started.is_some()
        };
        self.jobs.borrow().values().any(has_worked)
    }

    /// Whether every wait that began before `moment` has ended or has exceeded the limit.
    pub(super) fn is_decided(&self, moment: i64) -> bool {
        (self.works_since(moment) && self.pending() == 0)
            || (self.site.run.history.now() - moment) / MS > self.limit_ms
    }

    fn record(&self, line: &str) {
        let history = &self.site.run.history;
        let mut jobs = self.jobs.borrow_mut();
        let mut words = line.splitn(3, ' ');
        let [event, name, rest] = std::array::from_fn(|_| words.next().unwrap_or(""));
        // Other lines are the rest of a long error, or a worker's own messages.
        let Some(job) = jobs.get_mut(name) else {
            return;
        };
        let mut value = json!({"by": self.name, "payload": {"id": name}, "execution_id": rest});
        match event {
            "accepted" | "failed" => {
                let mut call = job.submission.clone();
                if event == "accepted" {
                    call.outcome = Outcome::Ok;
                    call.response = json!({"execution_id": rest});
                } else {
                    call.error = format!("failed: {rest}");
                }
                job.submission = history.end(call);
                job.is_answered = true;
            }
            "started" => {
                job.started = Some(history.now());
                history.note_from(&self.name, WORKLOAD, "start", value);
            }
            "finished" => {
                history.note_from(&self.name, WORKLOAD, "complete", value.clone());
                value["start"] = job.started.into();
                value["report"] = "complete".into();
                // A handler does not learn which of its reports was accepted, so each job counts once.
                value["accepted"] = (!std::mem::replace(&mut job.has_finished, true)).into();
                history.note_from(&self.name, WORKLOAD, "run", value);
            }
            _ => {}
        }
    }

    /// Records the application's output. Returns only with an error.
    pub(super) async fn listen(&self) -> ChaosResult {
        let mut lines = BufReader::new(self.output.take().ok_or("no output")?).lines();
        while let Some(line) = lines.next_line().await? {
            self.record(&line);
        }
        Err(format!("{0} has exited; see {0}.log", self.name).into())
    }
}

impl Drop for Application<'_> {
    fn drop(&mut self) {
        // The process is never reaped before, so its group cannot be another program's.
        if let Some(group) = self.process.id().and_then(|id| id.try_into().ok()) {
            let _gone_already = killpg(Pid::from_raw(group), Signal::SIGKILL);
        }
    }
}
