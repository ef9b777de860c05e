//! Implements a fake HTTP provider (see `docs/reference/providers.md`) that injects faults and records the writes that
//! it receives.
//!
//! Each write's fault depends only on the seed, the job's name and the job's number of earlier writes. Enabled jobs
//! with the rule `* * * * *` or `*/N * * * * *` run by the wall clock: see [`FaultServer::runs`].

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Path, Query, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::{Json, Router, routing};
use futures::{StreamExt as _, stream};
use jiff::Timestamp;
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::chaos::seeded_rng::SeededRng;

const PAGE: usize = 10;

/// A fault that affects one write. Durations are multiples of [`FaultConfig::unit`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    SilenceAfterCommit,
    ErrorAfterCommit,
    /// The write is applied a second time, after 5 times [`FaultConfig::unit`].
    Duplicate,
    /// The response is 504, but the write commits after 5 times [`FaultConfig::unit`].
    DelayedCommit,
    /// After the write, reads still return the old job for 3 times [`FaultConfig::unit`].
    StaleReads,
    /// The response is 429, with a `Retry-After` of one [`FaultConfig::unit`].
    Throttled,
    /// The commit and the response are delayed by 20 times [`FaultConfig::unit`].
    Slow,
    TruncatedBody,
}

impl Fault {
    pub const ALL: [Self; 8] = [
        Self::SilenceAfterCommit,
        Self::ErrorAfterCommit,
        Self::Duplicate,
        Self::DelayedCommit,
        Self::StaleReads,
        Self::Throttled,
        Self::Slow,
        Self::TruncatedBody,
    ];
}

/// A fault that affects the whole service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// Every request gets 503.
    Down,
    /// All requests hang until the outage ends.
    Hung,
    SecondPageFails,
    /// Lists contain only this percentage of the jobs.
    Lists(usize),
}

#[derive(Clone, Copy, Debug)]
pub struct FaultConfig {
    pub seed: u64,
    /// Percentage of writes that get a fault.
    pub percent: usize,
    pub unit: Duration,
    /// How long every write takes.
    pub latency: Duration,
    pub outage: Option<Outage>,
}

impl Default for FaultConfig {
    fn default() -> Self {
        Self {
            seed: 0,
            percent: 0,
            unit: Duration::from_secs(1),
            latency: Duration::ZERO,
            outage: None,
        }
    }
}

/// The point at which [`FaultServer::trap`] blocks a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestPhase {
    /// After reading a single job, before responding.
    Read,
    BeforeCommit,
    AfterCommit,
}

/// A guard that blocks a trapped request until it is dropped.
pub type BlockedRequest = oneshot::Sender<()>;

/// The record of a write request that the server received.
#[derive(Clone, Debug)]
pub struct RecordedWrite {
    pub name: String,
    pub at: Instant,
    pub fault: Option<Fault>,
}

#[derive(Default)]
struct StoredJob {
    fence: u64,
    /// The job's definition, or `null` if it was deleted.
    job: Value,
    stale: Option<(Value, Instant)>,
    /// The time up to which due times have been added to `runs`.
    ran_until: i64,
    runs: Vec<i64>,
}

impl StoredJob {
    fn run_until(&mut self, now: i64) {
        let seconds = match self.job["spec"]["cron"]
            .as_str()
            .filter(|_| self.job["enabled"] == true)
        {
            Some("* * * * *") => Some(60),
            cron => cron.and_then(|cron| {
                cron.strip_prefix("*/")?
                    .strip_suffix(" * * * * *")?
                    .parse::<u8>()
                    .ok()
            }),
        };
        if let Some(period) = seconds.map(|seconds| i64::from(seconds.max(1)) * 1_000) {
            self.runs
                .extend((self.ran_until / period + 1..=now / period).map(|n| n * period));
        }
        self.ran_until = self.ran_until.max(now);
    }

    fn shown(&self) -> Option<Value> {
        let stale = self
            .stale
            .as_ref()
            .filter(|(_, until)| Instant::now() < *until);
        Some(stale.map_or(&self.job, |(old, _)| old).clone()).filter(Value::is_object)
    }
}

#[derive(Default)]
struct ServerState {
    faults: FaultConfig,
    slots: BTreeMap<String, StoredJob>,
    tokens: BTreeMap<String, (String, Value)>,
    violations: Vec<String>,
    writes: Vec<RecordedWrite>,
    requests: usize,
    superseded: usize,
    in_flight: usize,
    most_in_flight: usize,
    trap: Option<(RequestPhase, oneshot::Sender<BlockedRequest>)>,
}

#[derive(Clone)]
struct Service(Arc<Mutex<ServerState>>);

/// A running fake provider. It stops listening when dropped.
pub struct FaultServer {
    service: Service,
    url: String,
    task: tokio::task::AbortHandle,
}

impl Drop for FaultServer {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl FaultServer {
    /// Starts the server on loopback. Port 0 selects any free port.
    ///
    /// # Errors
    /// Fails if the port is in use.
    pub async fn start(port: u16, faults: FaultConfig) -> Result<Self, String> {
        let listener = tokio::net::TcpListener::bind(("127.0.0.1", port))
            .await
            .map_err(|e| e.to_string())?;
        let url = format!(
            "http://{}",
            listener.local_addr().map_err(|e| e.to_string())?
        );
        let service = Service(Arc::new(Mutex::new(ServerState {
            faults,
            ..ServerState::default()
        })));
        let routes = Router::new()
            .route("/jobs", routing::get(list))
            .route("/jobs/{name}", routing::get(read).put(write).delete(write));
        let task =
            crate::spawn(axum::serve(listener, routes.with_state(service.clone())).into_future())
                .abort_handle();
        Ok(Self { service, url, task })
    }

    #[must_use]
    pub fn url(&self) -> String {
        self.url.clone()
    }

    pub fn set(&self, faults: FaultConfig) {
        self.service.record().faults = faults;
    }

    /// Blocks the next request that reaches `phase`.
    #[must_use]
    pub fn trap(&self, phase: RequestPhase) -> oneshot::Receiver<BlockedRequest> {
        let (sender, caught) = oneshot::channel();
        self.service.record().trap = Some((phase, sender));
        caught
    }

    /// Changes every job directly, without the scheduler's knowledge.
    pub fn tamper(&self, change: impl Fn(&mut Value)) {
        self.service
            .record()
            .slots
            .values_mut()
            .for_each(|slot| change(&mut slot.job));
    }

    #[must_use]
    pub fn jobs(&self) -> BTreeMap<String, Value> {
        let record = self.service.record();
        let present = record.slots.iter().filter(|(_, slot)| slot.job.is_object());
        present
            .map(|(name, slot)| (name.clone(), slot.job.clone()))
            .collect()
    }

    /// Every run so far: the job, and the due time in Unix milliseconds.
    #[must_use]
    pub fn runs(&self) -> Vec<(String, i64)> {
        let mut all = Vec::new();
        for (name, slot) in &mut self.service.record().slots {
            slot.run_until(Timestamp::now().as_millisecond());
            all.extend(slot.runs.iter().map(|due| (name.clone(), *due)));
        }
        all
    }

    /// Lists contract violations: an idempotency key used with two different bodies, or an older version overwriting a
    /// newer one.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        self.service.record().violations.clone()
    }

    #[must_use]
    pub fn writes(&self) -> Vec<RecordedWrite> {
        self.service.record().writes.clone()
    }

    /// Number of requests received, including those that got no response.
    #[must_use]
    pub fn requests(&self) -> usize {
        self.service.record().requests
    }

    /// Number of writes rejected for a stale fencing token.
    #[must_use]
    pub fn superseded(&self) -> usize {
        self.service.record().superseded
    }

    /// Peak number of concurrent writes. A write counts for the duration of [`FaultConfig::latency`].
    #[must_use]
    pub fn most_in_flight(&self) -> usize {
        self.service.record().most_in_flight
    }
}

impl Service {
    fn record(&self) -> MutexGuard<'_, ServerState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn admit(&self) -> Result<FaultConfig, StatusCode> {
        self.record().requests += 1;
        loop {
            let faults = self.record().faults;
            match faults.outage {
                Some(Outage::Down) => return Err(StatusCode::SERVICE_UNAVAILABLE),
                Some(Outage::Hung) => sleep(Duration::from_millis(50)).await,
                _ => return Ok(faults),
            }
        }
    }

    async fn pass(&self, phase: RequestPhase) {
        let trap = self.record().trap.take_if(|(at, _)| *at == phase);
        if let Some((_, hunter)) = trap {
            let (caught, released) = oneshot::channel();
            drop(hunter.send(caught));
            let _dropped = released.await;
        }
    }

    /// Records a write, and randomly picks its fault, if any.
    fn arrive(&self, name: &str, token: &str, body: &Value) -> Option<Fault> {
        let mut record = self.record();
        let call = (name.to_owned(), body.clone());
        if let Some(other) = record
            .tokens
            .insert(token.into(), call.clone())
            .filter(|other| *other != call)
        {
            record.violations.push(format!(
                "token {token:?} came with {other:?} and with {call:?}"
            ));
        }
        let earlier = record
            .writes
            .iter()
            .filter(|write| write.name == name)
            .count();
        let mut dice = SeededRng::new(record.faults.seed, &format!("{name} {earlier}"));
        let fault = (dice.below(100) < record.faults.percent).then(|| dice.pick(&Fault::ALL));
        record.writes.push(RecordedWrite {
            name: name.into(),
            at: Instant::now(),
            fault,
        });
        record.in_flight += 1;
        record.most_in_flight = record.most_in_flight.max(record.in_flight);
        fault
    }

    /// Applies a write, unless its fencing token is stale. A body without `spec` deletes the job.
    fn commit(&self, name: &str, body: &Value, stale_for: Duration) -> StatusCode {
        let record = &mut *self.record();
        let slot = record.slots.entry(name.into()).or_default();
        let fence = body["fence"].as_u64().unwrap_or(0);
        if fence < slot.fence {
            record.superseded += 1;
            return StatusCode::PRECONDITION_FAILED;
        }
        if body["owner"] == slot.job["owner"]
            && body["version"].as_u64() < slot.job["version"].as_u64()
        {
            record
                .violations
                .push(format!("{body} replaced {}", slot.job));
        }
        let now = Timestamp::now().as_millisecond();
        slot.run_until(now);
        let instant = |ms: &i64| {
            Timestamp::from_millisecond(*ms)
                .unwrap_or_default()
                .to_string()
        };
        let mut job = Value::Null;
        if body.get("spec").is_some() {
            job = body.clone();
            job["name"] = name.into();
            // A repeated write keeps the previous `changed_at`.
            job["changed_at"] = if fence == slot.fence {
                slot.job["changed_at"].clone()
            } else {
                instant(&now).into()
            };
            job["last_run_at"] = slot
                .runs
                .last()
                .filter(|_| body["enabled"] == false)
                .map(instant)
                .into();
        }
        slot.stale = Some((
            std::mem::replace(&mut slot.job, job),
            Instant::now() + stale_for,
        ));
        slot.fence = fence;
        StatusCode::OK
    }

    async fn apply_write(
        self,
        name: String,
        body: Value,
        fault: Option<Fault>,
        faults: FaultConfig,
    ) -> Response {
        let unit = faults.unit;
        sleep(faults.latency).await;
        self.record().in_flight -= 1;
        if matches!(fault, Some(Fault::Duplicate | Fault::DelayedCommit)) {
            let (service, name, body) = (self.clone(), name.clone(), body.clone());
            crate::spawn(async move {
                sleep(unit * 5).await;
                service.commit(&name, &body, Duration::ZERO)
            });
        }
        match fault {
            Some(Fault::DelayedCommit) => return StatusCode::GATEWAY_TIMEOUT.into_response(),
            Some(Fault::Throttled) => {
                return (
                    StatusCode::TOO_MANY_REQUESTS,
                    [("retry-after", unit.as_secs_f64().to_string())],
                )
                    .into_response();
            }
            Some(Fault::Slow) => sleep(unit * 20).await,
            _ => {}
        }
        let status = self.commit(
            &name,
            &body,
            unit * 3 * u32::from(fault == Some(Fault::StaleReads)),
        );
        self.pass(RequestPhase::AfterCommit).await;
        match fault {
            Some(Fault::ErrorAfterCommit) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
            Some(Fault::SilenceAfterCommit) => {
                Body::from_stream(stream::pending::<std::io::Result<Bytes>>()).into_response()
            }
            Some(Fault::TruncatedBody) => {
                let pieces = stream::iter([Ok("{\"na"), Err(std::io::Error::other("cut"))]);
                let one_by_one = pieces.then(|piece| async {
                    sleep(Duration::from_millis(1)).await;
                    piece
                });
                Body::from_stream(one_by_one).into_response()
            }
            _ => status.into_response(),
        }
    }
}

type QueryParams = Query<BTreeMap<String, String>>;

async fn list(
    State(service): State<Service>,
    Query(query): QueryParams,
) -> Result<Json<Value>, StatusCode> {
    let cursor = query.get("cursor").map(String::as_str);
    let percent = match service.admit().await?.outage {
        Some(Outage::SecondPageFails) if cursor.is_some() => {
            return Err(StatusCode::INTERNAL_SERVER_ERROR);
        }
        Some(Outage::Lists(percent)) => percent,
        _ => 100,
    };
    let record = service.record();
    let listed = record.slots.iter().take(record.slots.len() * percent / 100);
    let rest = listed.filter(|(name, _)| Some(name.as_str()) > cursor);
    let items: Vec<_> = rest
        .filter_map(|(_, slot)| slot.shown())
        .take(PAGE)
        .collect();
    Ok(Json(
        json!({"next_cursor": items.get(PAGE - 1).map(|job| &job["name"]), "items": items}),
    ))
}

async fn read(
    State(service): State<Service>,
    Path(name): Path<String>,
) -> Result<(StatusCode, Json<Value>), StatusCode> {
    service.admit().await?;
    let job = service.record().slots.get(&name).and_then(StoredJob::shown);
    service.pass(RequestPhase::Read).await;
    Ok(job.map_or(
        (StatusCode::NOT_FOUND, Json(json!({"absent": true}))),
        |job| (StatusCode::OK, Json(job)),
    ))
}

async fn write(
    State(service): State<Service>,
    Path(name): Path<String>,
    Query(query): QueryParams,
    headers: HeaderMap,
    body: Bytes,
) -> Result<Response, StatusCode> {
    let faults = service.admit().await?;
    let body = match query.get("fence") {
        Some(fence) => json!({"fence": fence.parse::<u64>().ok()}),
        None => serde_json::from_slice(&body).unwrap_or_default(),
    };
    let token = headers
        .get("idempotency-key")
        .and_then(|token| token.to_str().ok());
    let token = token
        .filter(|_| body["fence"].is_u64())
        .ok_or(StatusCode::BAD_REQUEST)?;
    service.pass(RequestPhase::BeforeCommit).await;
    let fault = service.arrive(&name, token, &body);
    // Use a separate task, so that the write completes even if the client disconnects.
    let answer = crate::spawn(service.apply_write(name, body, fault, faults)).await;
    answer.map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)
}
