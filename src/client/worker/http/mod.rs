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
//! | 408, 425, 429, 5xx, one of `retry_on`, none | failure, retried; never sooner than `Retry-After` |
//! | any other | failure for good |
//!
//! The status decides, even if the body breaks off or is late.

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::Instant;

use super::{Handler, Outcome, Stop, Work};
use crate::transport::chain;
use crate::{Authorities, Error, tls};
use punctual_wire::http_call::{KIND, LABEL};
use punctual_wire::{HttpCall, HttpPayload, Lease};

mod answer;
mod check;
mod delivery;
mod fill;
mod hosts;
mod places;
mod proxy;
mod redact;
mod request;
mod secrets;

use answer::Answer;
#[doc(hidden)]
pub use delivery::Delivery;
use fill::Filler;
use hosts::Hosts;
use places::{Places, Resolver, bare, covers};
pub use proxy::Proxy;
use secrets::Secrets;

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
    /// The client that goes through a proxy, and the hosts that bypass it.
    proxied: Option<(reqwest::Client, Vec<String>)>,
    tls: rustls::ClientConfig,
    places: Places,
    secrets: Secrets,
    hosts: Hosts,
}

impl HttpHandler {
    /// It takes no proxy from the environment; see [`HttpHandler::with_proxy`].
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
        Ok(Self {
            http: client(tls.clone(), places.clone(), None)?,
            proxied: None,
            tls,
            places,
            secrets: Secrets(settings.secrets),
            hosts: Hosts::new(settings.per_host),
        })
    }

    /// Sends requests through a forward proxy, except those for the hosts in `bypass` (`example.com`, `*.example.com`).
    ///
    /// The target's addresses are still checked before each request. The proxy then resolves the name again, so it needs its
    /// own rules against a name that changes its address in between.
    ///
    /// # Errors
    /// [`Error::Settings`] when the HTTP library cannot start.
    pub fn with_proxy(mut self, proxy: &Proxy, bypass: Vec<String>) -> Result<Self, Error> {
        // This client connects to the proxy only, which is usually in a private network.
        let proxied = client(self.tls.clone(), Places::default(), Some(proxy))?;
        self.proxied = Some((proxied, bypass));
        Ok(self)
    }

    async fn call(&self, work: &Work, call: &HttpCall) -> Result<Outcome, Outcome> {
        let lease = work.lease();
        let mut filler = Filler::new(&self.secrets, &lease.tenant);
        self.call_as(work, lease, call, &mut filler).await
    }

    async fn call_as(
        &self,
        work: &Work,
        lease: &Lease,
        call: &HttpCall,
        filler: &mut Filler<'_>,
    ) -> Result<Outcome, Outcome> {
        let url = request::url_of(call)?;
        let allowed = self.places.check(&lease.tenant, &url);
        allowed.map_err(|why| Outcome::fail_for_good("Forbidden", why))?;
        let request = request::build(lease, call, filler)?;
        let host = url.host_str().unwrap_or_default();
        let share = unless_stopped(work, self.hosts.enter(host)).await?;
        let _share = share.ok_or_else(|| Outcome::Release {
            delay: REST,
            reason: format!("requeued, because too many earlier requests to {host} are still waiting for a response"),
        })?;
        let began = Instant::now();
        let timeout = call.timeout.map_or(TIMEOUT, |span| span.0.to_duration());
        let sending = tokio::time::timeout(timeout, self.send(host, request));
        let response = unless_stopped(work, sending)
            .await?
            .map_err(|_| Outcome::fail("Timeout", format!("no response within {timeout:?}")))?
            .map_err(|why| Outcome::fail("Connection", filler.redactor.hide(&why)))?;
        let left = timeout.saturating_sub(began.elapsed());
        let give_up = async { _ = tokio::time::timeout(left, work.stopped()).await };
        let answer = Answer::read(response, give_up).await;
        Ok(answer.outcome(call, filler, began.elapsed()))
    }

    async fn send(
        &self,
        host: &str,
        request: reqwest::Request,
    ) -> Result<reqwest::Response, String> {
        let client = match &self.proxied {
            Some((proxied, bypass)) if !bypass.iter().any(|wanted| covers(wanted, host)) => {
                let found = tokio::net::lookup_host((bare(host), 0)).await;
                let found = found.map(|all| all.map(|address| address.ip()).collect());
                self.places.check_for_proxy(host, found)?;
                proxied
            }
            _ => &self.http,
        };
        let response = client.execute(request).await;
        response.map_err(|error| chain(&error.without_url()))
    }
}

impl Handler for HttpHandler {
    async fn run(&self, work: Work) -> Outcome {
        match work.payload::<HttpPayload>() {
            Ok(payload) => self
                .call(&work, &payload.http)
                .await
                .unwrap_or_else(|early| early),
            Err(error) => wrong(format!("the payload is not a valid HTTP job: {error}")),
        }
    }
}

/// `places` limits the addresses that the client connects to.
fn client(
    tls: rustls::ClientConfig,
    places: Places,
    proxy: Option<&Proxy>,
) -> Result<reqwest::Client, Error> {
    let failed = |e| Error::Settings(format!("the HTTP client cannot start: {}", chain(&e)));
    let mut builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .dns_resolver(Resolver(places))
        .connect_timeout(CONNECT_TIMEOUT)
        .redirect(reqwest::redirect::Policy::none())
        .user_agent(concat!("punctual/", env!("CARGO_PKG_VERSION")));
    if let Some(Proxy(url)) = proxy {
        builder = builder.proxy(reqwest::Proxy::all(url.clone()).map_err(failed)?);
    }
    builder.build().map_err(failed)
}

async fn unless_stopped<T>(work: &Work, step: impl Future<Output = T>) -> Result<T, Outcome> {
    tokio::select! {
        biased;
        done = step => Ok(done),
        stop = work.stopped() => Err(match stop {
            // Nobody asked for this end but the worker: no attempt is spent.
            Stop::Shutdown => Outcome::Release { delay: Duration::ZERO, reason: stop.to_string() },
            _ => Outcome::fail("Stopped", stop.to_string()),
        }),
    }
}

/// A payload that no attempt makes right.
fn wrong(why: String) -> Outcome {
    Outcome::fail_for_good("Payload", why)
}

#[cfg(test)]
mod tests;
