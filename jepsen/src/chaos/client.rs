//! Sends API requests, and classifies each outcome as success, failure or unknown. Workloads use a [`Client`], which
//! records requests in the history. The harness uses [`ClusterApi`], which does not.
//!
//! Invariants:
//! 1. A write counts as failed only if no connection was made or the response is a 4xx. After any other error, its
//!    outcome is unknown.
//! 2. A client sends one request at a time, and takes a new process number after an unknown outcome.

use std::cell::Cell;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value, json};

use super::history::{HistoryOp, Outcome};
use super::run::ChaosRun;
use super::seeded_rng::SeededRng;
use super::{ChaosResult, JsonFields, signed, sleep_ms, wait_for};
use crate::http::Api;

/// The response fields that are recorded. Keeping all fields would make a history ten times as large.
const KEPT: &str = "action after applied_index at at_least attempt attempts cause clock_ahead_ms concurrency_key count \
    created_at detail due_at ended_at event_id events execution_id fencing_token finished_at generation id in_office items joint kind \
    leader lease_expires_at lease_ms leased_at leases log_index log_time max_attempts max_pending members more next next_cursor node \
    nominal_at open_executions outcome payload plan_hash reason replay_of replayed results retry revision schedule_id state status \
    blocked feature_level unfit last_error operation provider purpose step sync tenant term to transferred voter worker_id";

/// Removes null fields and those not in [`KEPT`], and converts timestamps to Unix milliseconds.
fn slim(value: &mut Value) {
    static NAMES: std::sync::LazyLock<Vec<&str>> = std::sync::LazyLock::new(|| {
        let mut names: Vec<_> = KEPT.split(' ').collect();
        names.sort_unstable();
        names
    });
    match value {
        Value::Object(fields) => {
            fields.retain(|name, v| !v.is_null() && NAMES.binary_search(&name.as_str()).is_ok());
            fields.values_mut().for_each(slim);
        }
        Value::Array(items) => items.iter_mut().for_each(slim),
        Value::String(text) if text.ends_with('Z') => {
            if let Ok(instant) = text.parse::<jiff::Timestamp>() {
                *value = instant.as_millisecond().into();
            }
        }
        _ => {}
    }
}

#[derive(Clone)]
pub(super) struct Request {
    method: Method,
    path: String,
    body: Value,
    header: Option<(&'static str, String)>,
    /// If set, all pages of the list are read. With `Some(true)`, each page comes from the next node.
    pages: Option<bool>,
}

impl Request {
    fn new(method: Method, path: impl Into<String>, body: Value) -> Self {
        Self {
            method,
            path: path.into(),
            body,
            header: None,
            pages: None,
        }
    }

    pub(super) fn get(path: impl Into<String>) -> Self {
        Self::new(Method::GET, path, Value::Null)
    }

    pub(super) fn delete(path: impl Into<String>) -> Self {
        Self::new(Method::DELETE, path, Value::Null)
    }

    pub(super) fn post(path: impl Into<String>, body: Value) -> Self {
        Self::new(Method::POST, path, body)
    }

    pub(super) fn put(path: impl Into<String>, body: Value) -> Self {
        Self::new(Method::PUT, path, body)
    }

    /// Reads all pages of a list from one node. `path` must have a query string.
    pub(super) fn list(path: impl Into<String>) -> Self {
        Self {
            pages: Some(false),
            ..Self::get(path)
        }
    }

    /// Reads all pages of a list, switching to the next node for each page.
    pub(super) fn list_across_nodes(path: impl Into<String>) -> Self {
        Self {
            pages: Some(true),
            ..Self::get(path)
        }
    }

    pub(super) fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.header = Some((name, value.into()));
        self
    }
}

/// A request's outcome, response body and error code.
type Reply = (Outcome, Value, String);

pub(super) struct ClusterApi {
    pub(super) urls: Vec<String>,
    http: Api,
    turn: Cell<usize>,
    /// The request timeout. It is short during faults, so that an unresponsive node does not block clients for long.
    pub(super) timeout: Cell<Duration>,
}

impl ClusterApi {
    pub(super) const NORMAL_TIMEOUT: Duration = Duration::from_secs(20);

    pub(super) fn new(urls: Vec<String>, token: Option<String>) -> ChaosResult<Self> {
        let http = Api::new(urls.clone())?.with_token(token);
        Ok(Self {
            urls,
            http,
            turn: Cell::new(0),
            timeout: Cell::new(Self::NORMAL_TIMEOUT),
        })
    }

    /// Trusts only the certificate authority in `pem`.
    pub(super) fn trusting(mut self, pem: &[u8]) -> ChaosResult<Self> {
        self.http = self.http.trusting(pem)?;
        Ok(self)
    }

    async fn exchange(
        &self,
        node: usize,
        request: &Request,
        cursor: &str,
    ) -> reqwest::Result<Reply> {
        let url = format!(
            "{}{}{cursor}",
            self.urls[node % self.urls.len()],
            request.path
        );
        let header = request
            .header
            .as_ref()
            .map(|(name, value)| (*name, value.as_str()));
        let body = Some(&request.body).filter(|body| !body.is_null());
        let response = self
            .http
            .send(
                request.method.clone(),
                url,
                body,
                header.as_slice(),
                self.timeout.get(),
            )
            .await?;
        let (status, index) = (response.status.as_u16(), response.number("x-log-index"));
        let mut body = Some(response.body)
            .filter(Value::is_object)
            .unwrap_or_else(|| json!({}));
        let error = format!("{status} {}", body.text("code"));
        slim(&mut body);
        if let Some(index) = index {
            body["log_index"] = index.into();
        }
        Ok(match status {
            200..300 => (Outcome::Ok, body, String::new()),
            404 if request.body.is_null() && request.pages.is_none() => {
                (Outcome::Ok, Value::Null, String::new())
            }
            400..500 => (Outcome::Fail, body, error),
            _ => (Outcome::Info, body, error),
        })
    }

    async fn send(&self, mut node: usize, request: &Request) -> Reply {
        let (mut items, mut cursor) = (Vec::new(), String::new());
        loop {
            let (outcome, answer, error) = match self.exchange(node, request, &cursor).await {
                Ok(reply) => reply,
                Err(e) if e.is_connect() => {
                    (Outcome::Fail, Value::Null, "no connection".to_owned())
                }
                Err(e) if e.is_timeout() => (Outcome::Info, Value::Null, "timeout".to_owned()),
                Err(_) => (Outcome::Info, Value::Null, "connection lost".to_owned()),
            };
            if outcome != Outcome::Ok && request.method == Method::GET {
                return (Outcome::Fail, answer, error);
            }
            let Some(roams) = request.pages else {
                return (outcome, answer, error);
            };
            items.extend_from_slice(answer.list("items"));
            match answer["next_cursor"].as_str() {
                Some(next) => cursor = format!("&cursor={next}"),
                None => return (outcome, json!({"items": items}), error),
            }
            node += usize::from(roams);
        }
    }

    pub(super) async fn at(&self, node: usize, request: &Request) -> ChaosResult<Value> {
        match self.send(node, request).await {
            (Outcome::Ok, answer, _) => Ok(answer),
            (_, answer, error) => {
                let (url, detail) = (&self.urls[node % self.urls.len()], answer.text("detail"));
                Err(format!("{url}{}: {error} {detail}", request.path).into())
            }
        }
    }

    /// Sends the request to the node that responded last. After an error, later requests go to the next node.
    pub(super) async fn any(&self, request: &Request) -> ChaosResult<Value> {
        let node = self.turn.get();
        self.at(node, request)
            .await
            .inspect_err(|_| self.turn.set(node + 1))
    }

    /// Retries the request until it succeeds or the wait times out. The request must be safe to repeat.
    pub(super) async fn retry(&self, request: &Request) -> ChaosResult<Value> {
        wait_for("an answer", async || self.any(request).await).await
    }
}

pub(super) struct Client<'a> {
    run: &'a ChaosRun,
    workload: &'a str,
    process: i64,
    route: SeededRng,
    node: usize,
}

impl<'a> Client<'a> {
    pub(super) fn new(run: &'a ChaosRun, workload: &'a str, name: &str) -> Self {
        let mut route = SeededRng::new(run.options.seed, &format!("route of {name}"));
        let node = route.below(run.servers.urls.len());
        Self {
            run,
            workload,
            process: run.next_process(),
            route,
            node,
        }
    }

    pub(super) async fn call(&mut self, f: &str, value: Value, request: &Request) -> HistoryOp {
        let mut call = HistoryOp::new(self.process, self.workload, f, value);
        call.node = Some(signed(self.node + 1));
        let mut call = self.run.history.begin(call);
        (call.outcome, call.response, call.error) = self.run.servers.send(self.node, request).await;
        let call = self.run.history.end(call);
        if call.outcome == Outcome::Info {
            self.process = self.run.next_process();
        }
        // Clients rarely switch nodes, so that both sides of a partition keep some clients.
        if self.route.below(5) == 0 || !call.is_ok() {
            self.node = self.route.below(self.run.servers.urls.len());
        }
        call
    }

    /// Retries a request until it succeeds or the run is over. The request must be safe to repeat.
    pub(super) async fn repeat(
        &mut self,
        f: &str,
        mut value: Value,
        request: &Request,
    ) -> HistoryOp {
        loop {
            let call = self.call(f, value.clone(), request).await;
            if call.is_ok() || self.run.is_over() {
                return call;
            }
            value["again"] = true.into();
            sleep_ms(300).await;
        }
    }
}
