//! Runs test workers that record every lease that they receive, for checking afterwards.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::http::Api;
use crate::spawn;
use crate::wait;

/// Time after which a worker retries on another node, because a suspended node never responds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);

/// One lease as a worker saw it.
#[derive(Clone, Debug)]
pub struct LeaseRecord {
    pub worker: String,
    pub execution: String,
    /// The execution's schedule, if it has one.
    pub schedule: Option<String>,
    /// The execution's scheduled time.
    pub nominal_at: Option<String>,
    pub attempt: u64,
    /// The fencing token.
    pub token: u64,
    /// When the worker received the lease.
    pub at: Instant,
    /// The result of completing the lease: `ok`, `lease_lost`, or `unknown` if no response arrived.
    pub completion: &'static str,
}

/// Workers that claim jobs from one queue and complete them immediately. They switch nodes when a request fails.
pub struct RecordingWorkers {
    seen: Arc<Mutex<Vec<LeaseRecord>>>,
    failed_claims: Arc<Mutex<BTreeMap<usize, (Instant, String)>>>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<()>>,
}

impl RecordingWorkers {
    /// Starts `count` workers on `queue`.
    #[must_use]
    pub fn start(api: &Api, queue: &str, count: usize) -> Self {
        let (seen, stop) = (
            Arc::new(Mutex::new(Vec::new())),
            Arc::new(AtomicBool::new(false)),
        );
        let refused = Arc::new(Mutex::new(BTreeMap::new()));
        let tasks = (0..count)
            .map(|i| {
                let (api, queue) = (api.clone().with_timeout(REQUEST_TIMEOUT), queue.to_owned());
                let (seen, stop) = (Arc::clone(&seen), Arc::clone(&stop));
                spawn(work(api, queue, i, seen, Arc::clone(&refused), stop))
            })
            .collect();
        Self {
            seen,
            failed_claims: refused,
            stop,
            tasks,
        }
    }

    /// Waits until an execution leased after `since` has completed. Returns the time from `since` to that lease.
    ///
    /// # Errors
    /// Fails if there is none within `deadline`.
    pub async fn fires_after(
        &self,
        since: Instant,
        deadline: Duration,
    ) -> Result<Duration, String> {
        let first = || async {
            let seen = self.seen().await;
            let later = seen
                .iter()
                .filter(|s| s.at > since && s.completion == "ok")
                .map(|s| s.at);
            later.min().map(|at| at - since)
        };
        let (gap, _) = wait::until("firing again", deadline, first).await?;
        Ok(gap)
    }

    /// Describes each worker's last failed claim, for the message of a test that times out.
    pub async fn failed_claims(&self) -> String {
        let refused = self.failed_claims.lock().await;
        let lines = refused
            .iter()
            .map(|(worker, (at, said))| format!("worker {worker}, {:?} ago: {said}", at.elapsed()));
        lines.collect::<Vec<_>>().join("\n")
    }

    /// The leases recorded so far.
    pub async fn seen(&self) -> Vec<LeaseRecord> {
        self.seen.lock().await.clone()
    }

    /// Stops the workers, and returns all recorded leases.
    pub async fn finish(self) -> Vec<LeaseRecord> {
        self.stop.store(true, Ordering::Relaxed);
        for task in self.tasks {
            let _a_panic_shows_in_the_record = task.await;
        }
        let seen = self.seen.lock().await;
        seen.clone()
    }
}

async fn work(
    api: Api,
    queue: String,
    number: usize,
    seen: Arc<Mutex<Vec<LeaseRecord>>>,
    refused: Arc<Mutex<BTreeMap<usize, (Instant, String)>>>,
    stop: Arc<AtomicBool>,
) {
    let worker = format!("watcher-{queue}-{number}-{}", std::process::id());
    let path = format!("/v1/queues/{queue}/leases:claim");
    let (mut node, mut call) = (number, 0_u64);
    while !stop.load(Ordering::Relaxed) {
        let body = json!({
            "worker_id": worker, "request_id": format!("{worker}-{call}"), "max": 20,
            "wait_ms": 500, "lease_ms": 10_000,
        });
        let answer = api.at(node, Method::POST, &path, Some(&body)).await;
        let leases = match answer {
            Ok(answer) if answer.ok() => {
                call += 1;
                answer.body["leases"].as_array().cloned()
            }
            // Retry on the next node with the same request id, which returns the leases of a lost response.
            refusal => {
                let said = refusal.map_or_else(|e| e, |a| format!("{}: {}", a.status, a.body));
                let said = format!("request {call} at node {}: {said}", node % api.count() + 1);
                refused.lock().await.insert(number, (Instant::now(), said));
                node += 1;
                tokio::time::sleep(Duration::from_millis(20)).await;
                continue;
            }
        };
        let leases = leases.unwrap_or_default();
        if !leases.is_empty() {
            complete(&api, &mut node, &worker, &leases, &seen).await;
        }
    }
}

async fn complete(
    api: &Api,
    node: &mut usize,
    worker: &str,
    leases: &[Value],
    seen: &Mutex<Vec<LeaseRecord>>,
) {
    let at = Instant::now();
    let items: Vec<Value> = leases
        .iter()
        .map(|l| {
            json!({
                "execution_id": l["execution_id"], "attempt": l["attempt"],
                "fencing_token": l["fencing_token"],
            })
        })
        .collect();
    let body = json!({"worker_id": worker, "leases": items});
    let mut results = Vec::new();
    // Lease reports are idempotent, so retrying is safe.
    for _ in 0..200 {
        let answer = api
            .at(*node, Method::POST, "/v1/leases:complete", Some(&body))
            .await;
        if let Some(done) = answer.ok().filter(|a| a.ok()) {
            results = done.body["results"].as_array().cloned().unwrap_or_default();
            break;
        }
        *node += 1;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let mut seen = seen.lock().await;
    for (i, lease) in leases.iter().enumerate() {
        let completion = match results.get(i).and_then(|r| r["status"].as_str()) {
            Some("ok") => "ok",
            Some(_) => "lease_lost",
            None => "unknown",
        };
        seen.push(LeaseRecord {
            worker: worker.to_owned(),
            execution: text(&lease["execution_id"]).unwrap_or_default(),
            schedule: text(&lease["schedule_id"]),
            nominal_at: text(&lease["nominal_at"]),
            attempt: lease["attempt"].as_u64().unwrap_or(0),
            token: lease["fencing_token"].as_u64().unwrap_or(0),
            at,
            completion,
        });
    }
}

fn text(value: &Value) -> Option<String> {
    value.as_str().map(str::to_owned)
}

/// Groups execution ids by schedule and scheduled time. Several ids in one group mean a duplicated occurrence.
#[must_use]
pub fn by_occurrence(seen: &[LeaseRecord]) -> BTreeMap<(String, String), Vec<String>> {
    let mut found: BTreeMap<(String, String), Vec<String>> = BTreeMap::new();
    for one in seen {
        if let (Some(schedule), Some(nominal)) = (&one.schedule, &one.nominal_at) {
            let executions = found
                .entry((schedule.clone(), nominal.clone()))
                .or_default();
            if !executions.contains(&one.execution) {
                executions.push(one.execution.clone());
            }
        }
    }
    found
}
