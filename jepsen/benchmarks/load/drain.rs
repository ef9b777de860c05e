//! Runs benchmark workers that claim and complete a queue's executions, and records their lateness.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use crate::bench::load::wall_ms;
use crate::http::Api;

const RETRY_FOR: Duration = Duration::from_secs(60);
/// How long an idle worker's claim waits for a job.
pub(super) const CLAIM_WAIT_MS: u64 = 500;

/// How workers drain a queue.
#[derive(Clone, Copy, Debug)]
pub struct DrainOptions {
    /// Number of workers. Each has one claim in flight.
    pub workers: usize,
    /// Maximum number of leases per claim.
    pub max: usize,
    /// Whether job results are sent with the next claim, rather than in separate requests.
    pub reports_inside: bool,
}

/// Statistics that the workers collect while draining a queue.
#[derive(Debug, Default)]
pub struct DrainStats {
    /// Executions completed.
    pub completed: usize,
    /// Lateness of each first lease, in milliseconds, as reported by the server.
    pub lateness_ms: Vec<u64>,
    /// Executions leased more than once.
    pub repeated: usize,
    /// Lateness grouped by the minute of the due time (`YYYY-MM-DDTHH:MM`).
    pub by_minute: BTreeMap<String, Vec<u64>>,
    /// Lateness grouped by tenant.
    pub by_tenant: BTreeMap<String, Vec<u64>>,
    /// Lateness grouped by the kind of job.
    pub by_kind: BTreeMap<String, Vec<u64>>,
}

/// When the workers stop.
#[derive(Clone, Debug)]
pub(super) enum StopCondition {
    /// After this many executions.
    Completed(usize),
    /// After this many leases of one kind. Nothing is measured.
    Kind(&'static str, usize),
    /// After runs of `count` schedules were due `within` two RFC 3339 times. Others are completed, but not measured.
    Due {
        count: usize,
        within: Range<String>,
        /// Jobs of this kind fail permanently, with an error that names their schedule.
        failing: Option<&'static str>,
    },
}

#[derive(Serialize)]
struct Claim<'a> {
    worker_id: &'a str,
    request_id: String,
    lease_ms: u64,
    max: usize,
    wait_ms: u64,
    reports: Vec<Report>,
}

#[derive(Serialize)]
struct Reports<'a> {
    worker_id: &'a str,
    leases: Vec<Report>,
}

#[derive(Serialize)]
struct Report {
    action: &'static str,
    execution_id: String,
    attempt: u32,
    fencing_token: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    result: Option<()>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    retryable: Option<bool>,
}

/// The response to a [`Claim`] or to [`Reports`].
#[derive(Deserialize)]
struct Response {
    #[serde(default)]
    leases: Vec<Lease>,
    #[serde(alias = "results")]
    reports: Vec<ReportResult>,
}

#[derive(Deserialize)]
struct Lease {
    execution_id: String,
    attempt: u32,
    fencing_token: u64,
    schedule_id: Option<String>,
    tenant: String,
    kind: String,
    due_at: String,
    lateness_ms: u64,
}

#[derive(Deserialize)]
struct ReportResult {
    status: String,
    reason: Option<String>,
}

struct DrainState {
    api: Api,
    queue: String,
    shape: DrainOptions,
    goal: StopCondition,
    done: AtomicUsize,
    /// The leases that count for a goal other than [`StopCondition::Completed`].
    matched: AtomicUsize,
    stop: AtomicBool,
    seen: Mutex<(DrainStats, std::collections::BTreeSet<String>)>,
}

/// Drains `queue` until `want` executions are completed. Returns the statistics and the elapsed time.
///
/// # Errors
/// Fails if a request fails or `deadline` passes.
pub async fn drain(
    api: &Api,
    queue: &str,
    want: usize,
    shape: DrainOptions,
    deadline: Duration,
) -> Result<(DrainStats, Duration), String> {
    drain_to(api, queue, StopCondition::Completed(want), shape, deadline).await
}

pub(super) async fn drain_to(
    api: &Api,
    queue: &str,
    goal: StopCondition,
    shape: DrainOptions,
    deadline: Duration,
) -> Result<(DrainStats, Duration), String> {
    let shared = Arc::new(DrainState {
        api: api.clone(),
        queue: queue.to_owned(),
        shape,
        goal,
        done: AtomicUsize::new(0),
        matched: AtomicUsize::new(0),
        stop: AtomicBool::new(false),
        seen: Mutex::default(),
    });
    let started = Instant::now();
    let mut tasks = JoinSet::new();
    for i in 0..shape.workers {
        tasks.spawn(work(Arc::clone(&shared), i));
    }
    let all = async {
        while let Some(ended) = tasks.join_next().await {
            ended.map_err(|e| e.to_string())??;
        }
        Ok::<(), String>(())
    };
    let ended = timeout(deadline, all).await;
    let completed = shared.done.load(Ordering::Relaxed);
    let (goal, matched) = (&shared.goal, shared.matched.load(Ordering::Relaxed));
    ended.map_err(|_| {
        format!("{completed} completed and {matched} matched within {deadline:?}; wanted: {goal:?}")
    })??;
    let took = started.elapsed();
    let mut guard = shared.seen.lock().await;
    let mut seen = std::mem::take(&mut guard.0);
    seen.completed = completed;
    Ok((seen, took))
}

async fn work(shared: Arc<DrainState>, number: usize) -> Result<(), String> {
    // Several queues may be drained at once, so include the queue to keep worker ids and request ids unique.
    let worker = format!("{}-{number}", shared.queue);
    let path = format!("/v1/queues/{}/leases:claim", shared.queue);
    let mut reports: Vec<Report> = Vec::new();
    // Start above the request ids of an earlier drain of this queue.
    let mut call = wall_ms() * 100;
    loop {
        let finished = shared.stop.load(Ordering::Relaxed);
        if finished && reports.is_empty() {
            return Ok(());
        }
        call += 1;
        let claim = Claim {
            worker_id: &worker,
            request_id: format!("{worker}-{call}"),
            lease_ms: 60_000,
            max: if finished { 1 } else { shared.shape.max },
            wait_ms: if finished || !reports.is_empty() {
                0
            } else {
                CLAIM_WAIT_MS
            },
            reports: std::mem::take(&mut reports),
        };
        let response: Response = shared.api.post_typed(&path, &claim, RETRY_FOR).await?;
        count_ok(&shared, &response, claim.reports.len())?;
        note(&shared, &response.leases).await;
        let report = |lease| report_of(lease, &shared.goal);
        reports = response.leases.into_iter().map(report).collect();
        // Reporting inside claims would never end while schedules fire faster than single jobs are run.
        if (finished || !shared.shape.reports_inside) && !reports.is_empty() {
            let body = Reports {
                worker_id: &worker,
                leases: std::mem::take(&mut reports),
            };
            let sent = shared.api.post_typed("/v1/leases:report", &body, RETRY_FOR);
            count_ok(&shared, &sent.await?, body.leases.len())?;
        }
    }
}

fn report_of(lease: Lease, goal: &StopCondition) -> Report {
    let fails =
        matches!(goal, StopCondition::Due { failing: Some(kind), .. } if *kind == lease.kind);
    let error = fails.then(|| {
        let schedule = lease.schedule_id.unwrap_or_default();
        json!({"type": "Refused", "message": format!("no connection for {schedule}")})
    });
    Report {
        action: if fails { "fail" } else { "complete" },
        execution_id: lease.execution_id,
        attempt: lease.attempt,
        fencing_token: lease.fencing_token,
        result: (!fails).then_some(()),
        error,
        retryable: fails.then_some(false),
    }
}

fn count_ok(shared: &DrainState, response: &Response, sent: usize) -> Result<(), String> {
    let ok = response.reports.iter().filter(|r| r.status == "ok").count();
    if ok != sent {
        let reasons: Vec<_> = response.reports.iter().flat_map(|r| &r.reason).collect();
        return Err(format!("{ok} of {sent} reports accepted: {reasons:?}"));
    }
    let done = shared.done.fetch_add(ok, Ordering::Relaxed) + ok;
    if matches!(shared.goal, StopCondition::Completed(count) if done >= count) {
        shared.stop.store(true, Ordering::Relaxed);
    }
    Ok(())
}

async fn note(shared: &DrainState, leases: &[Lease]) {
    if leases.is_empty() {
        return;
    }
    if let StopCondition::Kind(kind, count) = shared.goal {
        let new = leases.iter().filter(|lease| lease.kind == kind).count();
        if shared.matched.fetch_add(new, Ordering::Relaxed) + new >= count {
            shared.stop.store(true, Ordering::Relaxed);
        }
        return;
    }
    let mut guard = shared.seen.lock().await;
    for lease in leases {
        let (due, late) = (&lease.due_at, lease.lateness_ms);
        if matches!(&shared.goal, StopCondition::Due { within, .. } if !within.contains(due)) {
            continue;
        }
        let minute = due.chars().take(16).collect();
        let id = match (&shared.goal, &lease.schedule_id) {
            (StopCondition::Due { .. }, Some(schedule)) => schedule,
            _ => &lease.execution_id,
        };
        if !guard.1.insert(id.clone()) {
            guard.0.repeated += 1;
        }
        let tenant = lease.tenant.clone();
        guard.0.by_tenant.entry(tenant).or_default().push(late);
        let kind = lease.kind.clone();
        guard.0.by_kind.entry(kind).or_default().push(late);
        guard.0.lateness_ms.push(late);
        guard.0.by_minute.entry(minute).or_default().push(late);
    }
    shared.matched.store(guard.1.len(), Ordering::Relaxed);
    if matches!(shared.goal, StopCondition::Due { count, .. } if guard.1.len() >= count) {
        shared.stop.store(true, Ordering::Relaxed);
    }
}
