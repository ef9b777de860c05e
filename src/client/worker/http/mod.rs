//! A handler that calls a URL for each lease: what every node and `punctual worker --http` run.
//!
//! Purpose: the commonest job of all needs no program of its own. Callers: `cli`, `node`.
//! Invariants:
//! 1. Only [`places`](Places) are called that may be, judged by the address that a name leads to, at each connection.
//! 2. No redirect is followed: it would carry secrets to where nobody sent them.
//! 3. A secret's value is read for each call, and is in no error, result or log line.
//! 4. One host that does not answer takes no more than its share of the worker ([`Hosts`]).
//!
//! Delivery is at least once, as with all work. Every attempt of an execution has the same `Idempotency-Key`.
//!
//! | answer | outcome |
//! | --- | --- |
//! | 2xx, or one of `expect` | success; status, time and the first KiB are kept |
//! | 408, 425, 429, 5xx, one of `retry_on`, none | failure, retried; `Retry-After` in seconds is kept |
//! | any other | failure for good |

use std::path::PathBuf;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use reqwest::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Method, Url};
use tokio::time::Instant;

use super::{Handler, Outcome, Stop, Work};
use crate::transport::chain;
use crate::{Authorities, Error, tls};
use punctual_wire::http_call::{KIND, LABEL, is_own_header};
use punctual_wire::{HttpCall, HttpPayload, Lease};

mod answer;
mod hosts;
mod places;
mod secrets;

use answer::Answer;
use hosts::Hosts;
use places::{Places, Resolver};
use secrets::{Secrets, Sent};

/// Time for the whole answer, unless the call says another.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Longest wait for a connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a call rests whose host has its share of the worker already.
const REST: Duration = Duration::from_secs(5);

/// What a worker that calls is told.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Calls that one host may have at a time; at least one.
    pub per_host: u32,
    /// Hosts that may be called, such as `example.com` or `*.example.com`; empty: any, for the tenant `default` alone.
    pub allowed: Vec<String>,
    /// Call addresses on the internet only, whatever name leads to others.
    pub public_only: bool,
    /// Directory of files named as secrets, each with a value; those of other tenants than `default` are in directories of
    /// their names. The environment may hold `PUNCTUAL_SECRET_NAME` instead, for `default` alone.
    pub secrets: Option<PathBuf>,
    /// Authorities that are trusted instead of the system's.
    pub authorities: Option<Authorities>,
}

/// Lets a worker claim HTTP calls and nothing else.
pub fn claim_calls(settings: &mut super::Settings) {
    settings.kinds = Some(vec![KIND.to_owned()]);
    let (name, value) = LABEL;
    settings.labels.insert(name.to_owned(), value.to_owned());
}

/// Calls a URL for each lease.
pub struct HttpHandler {
    http: reqwest::Client,
    places: Places,
    secrets: Secrets,
    hosts: Hosts,
}

impl HttpHandler {
    /// It takes no proxy from the environment: the address that is judged is the one that is called.
    ///
    /// # Errors
    /// [`Error::Settings`] when the HTTP library cannot start.
    pub fn new(settings: Settings) -> Result<Self, Error> {
        let authorities = settings.authorities.as_ref();
        // A machine that trusts nobody can still call http.
        let tls = tls::config(authorities, true).or_else(|_| tls::config(authorities, false))?;
        let places = Places {
            allowed: settings.allowed,
            is_public_only: settings.public_only,
        };
        let http = reqwest::Client::builder()
            .tls_backend_preconfigured(tls)
            .no_proxy()
            .dns_resolver(Resolver(places.clone()))
            .connect_timeout(CONNECT_TIMEOUT)
            .redirect(reqwest::redirect::Policy::none())
            .user_agent(concat!("punctual/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|e| Error::Settings(format!("the HTTP client cannot start: {}", chain(&e))))?;
        Ok(Self {
            http,
            places,
            secrets: Secrets(settings.secrets),
            hosts: Hosts::new(settings.per_host),
        })
    }

    async fn call(&self, lease: &Lease, call: &HttpCall) -> Outcome {
        let mut sent = Sent::default();
        let request = match self.prepare(lease, call, &mut sent) {
            Ok(request) => request,
            Err(refused) => return refused,
        };
        let host = request.url().host_str().unwrap_or_default();
        let Some(_share) = self.hosts.enter(host).await else {
            return Outcome::Release {
                delay: REST,
                reason: format!("{host} does not answer the calls that it has"),
            };
        };
        let began = Instant::now();
        let timeout = call.timeout.map_or(TIMEOUT, |span| span.0.to_duration());
        let answered = async { Answer::read(self.http.execute(request).await?).await };
        match tokio::time::timeout(timeout, answered).await {
            Ok(Ok(answer)) => answer.outcome(call, &sent, began.elapsed()),
            Ok(Err(error)) => Outcome::fail("Connection", chain(&error)),
            Err(_) => Outcome::fail("Timeout", format!("no answer within {timeout:?}")),
        }
    }

    fn prepare(
        &self,
        lease: &Lease,
        call: &HttpCall,
        sent: &mut Sent,
    ) -> Result<reqwest::Request, Outcome> {
        let url = url_of(call)?;
        self.places
            .check(&lease.tenant, &url)
            .map_err(|why| Outcome::fail_for_good("Forbidden", why))?;
        let (body, media_type) = body_of(call);
        let mut headers = HeaderMap::new();
        if let Some(media_type) = media_type {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
        }
        add_context(&mut headers, lease);
        self.add_given(&mut headers, &lease.tenant, call, sent)?;
        if let Some(name) = &call.sign {
            let secret = self.secrets.value(&lease.tenant, name);
            let secret = secret.map_err(no_secret)?;
            let id = &lease.execution_id;
            let signed = secrets::sign(&secret, id, seconds(), &body);
            for (name, value) in signed.map_err(no_secret)? {
                add(&mut headers, name, &value);
            }
        }
        let request = self.http.request(method_of(call)?, url);
        let request = request.headers(headers).body(body).build();
        request.map_err(|error| wrong(format!("no request: {}", chain(&error))))
    }

    /// Adds the headers of the payload.
    fn add_given(
        &self,
        headers: &mut HeaderMap,
        tenant: &str,
        call: &HttpCall,
        sent: &mut Sent,
    ) -> Result<(), Outcome> {
        for (name, text) in call.headers.iter().flatten() {
            let lower = name.to_ascii_lowercase();
            if is_own_header(&lower) {
                return Err(wrong(format!(
                    "http.headers: {name} is not for payloads to set"
                )));
            }
            let parsed = HeaderName::from_bytes(lower.as_bytes());
            let parsed = parsed.map_err(|_| wrong(format!("http.headers: {name:?} is no name")))?;
            let value = self.secrets.fill(tenant, text, sent).map_err(no_secret)?;
            let value = HeaderValue::from_str(&value);
            let mut value = value
                .map_err(|_| wrong(format!("http.headers: {name} holds what no header may")))?;
            value.set_sensitive(true);
            headers.insert(parsed, value);
        }
        Ok(())
    }
}

impl Handler for HttpHandler {
    async fn run(&self, work: Work) -> Outcome {
        let call = match work.payload::<HttpPayload>() {
            Ok(payload) => payload.http,
            Err(error) => return wrong(format!("it is no HTTP call: {error}")),
        };
        tokio::select! {
            outcome = self.call(work.lease(), &call) => outcome,
            stop = work.stopped() => match stop {
                // Nobody asked for this end but the worker: no attempt is spent.
                Stop::Shutdown => Outcome::Release { delay: Duration::ZERO, reason: stop.to_string() },
                _ => Outcome::fail("Stopped", stop.to_string()),
            },
        }
    }
}

/// A payload that no attempt makes right.
fn wrong(why: String) -> Outcome {
    Outcome::fail_for_good("Payload", why)
}

/// Whoever runs the worker can mend that before the next attempt.
fn no_secret(why: String) -> Outcome {
    Outcome::fail("Secret", why)
}

fn url_of(call: &HttpCall) -> Result<Url, Outcome> {
    let Some(text) = &call.url else {
        return Err(wrong("http.url is missing".into()));
    };
    let url = Url::parse(text).map_err(|why| wrong(format!("http.url: {why}")))?;
    if !matches!(url.scheme(), "http" | "https") {
        return Err(wrong("http.url: only http and https are called".into()));
    }
    if !url.username().is_empty() || url.password().is_some() {
        let fix = "http.url holds a password; send it as a header that names a secret: \"authorization\": \"Basic ${NAME}\"";
        return Err(wrong(fix.into()));
    }
    Ok(url)
}

fn method_of(call: &HttpCall) -> Result<Method, Outcome> {
    match &call.method {
        None if call.body.is_some() => Ok(Method::POST),
        None => Ok(Method::GET),
        Some(name) => Method::from_bytes(name.to_ascii_uppercase().as_bytes())
            .map_err(|_| wrong(format!("http.method: {name:?} is no method"))),
    }
}

/// The bytes that are sent, and what they are.
fn body_of(call: &HttpCall) -> (Vec<u8>, Option<&'static str>) {
    let Some(body) = &call.body else {
        return (Vec::new(), None);
    };
    match body.parse::<String>() {
        Ok(text) => (text.into_bytes(), Some("text/plain; charset=utf-8")),
        Err(_) => (body.text().into(), Some("application/json")),
    }
}

/// What every call says about itself.
fn add_context(headers: &mut HeaderMap, lease: &Lease) {
    add(headers, "idempotency-key", &lease.execution_id);
    add(headers, "punctual-execution-id", &lease.execution_id);
    add(headers, "punctual-attempt", &lease.attempt.to_string());
    let token = lease.fencing_token.to_string();
    add(headers, "punctual-fencing-token", &token);
    if let Some(schedule) = &lease.schedule_id {
        add(headers, "punctual-schedule-id", schedule);
    }
    if let Some(nominal) = lease.nominal_at {
        add(headers, "punctual-nominal-at", &nominal.to_string());
    }
    if let Some(trace) = &lease.traceparent {
        add(headers, "traceparent", trace);
    }
}

fn add(headers: &mut HeaderMap, name: &'static str, value: &str) {
    // Ids, numbers and instants are always fit for a header.
    if let Ok(value) = HeaderValue::from_str(value) {
        headers.insert(name, value);
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "receivers compare the time of a signature with their own clocks"
)]
fn seconds() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    since.map_or(0, |since| since.as_secs())
}

#[cfg(test)]
mod tests;
