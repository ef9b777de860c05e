//! Runs HTTP jobs: the handler sends one HTTP request for each lease, so this most common kind of job needs no custom
//! worker. Every node runs it, and so does `punctual worker --http`.
//!
//! Invariants:
//! 1. Only targets that the [`AddressPolicy`] allows are contacted. The resolved address is checked for each
//!    connection.
//! 2. Redirects are not followed, because they could send secrets to an unintended host.
//! 3. Secrets are read for each request, and never appear in errors, results or logs.
//! 4. An unresponsive host can occupy only a limited number of the worker's slots ([`HostLimiter`]).
//!
//! Delivery is at least once, as for all jobs. Every attempt of an execution has the same `Idempotency-Key`.
//!
//! | response | outcome |
//! | --- | --- |
//! | 2xx, or one of `expect` | success; status, time and the first KiB are kept |
//! | 408, 425, 429, 5xx, one of `retry_on`, no response | failure, retried; never sooner than `Retry-After` |
//! | any other | permanent failure |
//!
//! If the body is incomplete or late, the status still decides, and the attempt gets a warning. With
//! `require_complete_response`, it fails instead.

use std::path::PathBuf;
use std::time::Duration;

use tokio::time::Instant;

use super::{Handler, Outcome, Stop, Work};
use crate::transport::root_cause;
use crate::{Authorities, Error, tls};
use punctual_wire::address::without_brackets;
use punctual_wire::http_call::{EXTENDED_LABEL, KIND, LABEL, SECRET_LIST_LABEL};
use punctual_wire::{HttpCall, HttpPayload, Lease};

mod address_policy;
mod check;
mod host_limits;
mod memory;
mod notification_delivery;
mod placeholders;
mod proxy;
mod request;
mod response;
mod secrets;

use address_policy::{AddressPolicy, FilteringResolver, matches_host};
use host_limits::HostLimiter;
#[doc(hidden)]
pub use notification_delivery::Delivery;
use placeholders::{Allowed, SecretExpander};
#[doc(hidden)]
pub use placeholders::{escape_json, escape_xml};
pub use proxy::Proxy;
use response::TargetResponse;
use secrets::Secrets;
pub(super) use secrets::file_of as secret_file;

/// Timeout for the whole response, unless the job sets its own.
const TIMEOUT: Duration = Duration::from_secs(30);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a job is postponed when its host already has the maximum number of concurrent requests.
const BUSY_HOST_DELAY: Duration = Duration::from_secs(5);

/// Configuration of a worker that runs HTTP jobs.
#[derive(Clone, Debug, Default)]
pub struct Settings {
    /// Maximum number of concurrent requests to one host; at least one.
    pub per_host: u32,
    /// Allowed hosts, such as `example.com` or `*.example.com`. If the list is empty, the tenant `default` may contact
    /// any host, and other tenants none.
    pub allowed: Vec<String>,
    /// Whether to allow only public IP addresses, whatever the host name.
    pub public_only: bool,
    /// Directory with one file per secret, named after the secret. Tenants other than `default` use a subdirectory with
    /// the tenant's name. The tenant `default` can also use environment variables, as in `PUNCTUAL_SECRET_NAME`.
    pub secrets: Option<PathBuf>,
    /// Certificate authorities to trust instead of the system's trust store.
    pub authorities: Option<Authorities>,
}

/// Configures a worker to claim only HTTP jobs.
pub fn claim_calls(settings: &mut super::Settings) {
    settings.kinds = Some(vec![KIND.to_owned()]);
    for (name, value) in [LABEL, SECRET_LIST_LABEL] {
        settings.labels.insert(name.to_owned(), value.to_owned());
    }
    settings.add_optional_label(EXTENDED_LABEL);
}

/// The handler for HTTP jobs. It sends one request for each lease.
pub struct HttpHandler {
    http: reqwest::Client,
    /// The client that goes through a proxy, and the hosts that bypass it.
    proxied: Option<(reqwest::Client, Vec<String>)>,
    tls: rustls::ClientConfig,
    address_policy: AddressPolicy,
    secrets: Secrets,
    requires_secret_list: bool,
    hosts: HostLimiter,
    memory: Option<memory::RequestMemory>,
}

impl HttpHandler {
    /// Creates the handler. It ignores proxy environment variables; see [`HttpHandler::with_proxy`].
    ///
    /// # Errors
    /// [`Error::Settings`] when the HTTP library cannot start.
    pub fn new(settings: Settings) -> Result<Self, Error> {
        let authorities = settings.authorities.as_ref();
        // A machine without CA certificates can still send plain HTTP requests.
        let tls = tls::config(authorities, true).or_else(|_| tls::config(authorities, false))?;
        // Without a list of allowed hosts, only one tenant can send requests.
        let hosts = HostLimiter::new(settings.per_host, !settings.allowed.is_empty());
        let places = AddressPolicy {
            allowed: settings.allowed,
            is_public_only: settings.public_only,
        };
        Ok(Self {
            http: client(tls.clone(), places.clone(), None)?,
            proxied: None,
            tls,
            address_policy: places,
            secrets: Secrets(settings.secrets),
            requires_secret_list: false,
            hosts,
            memory: None,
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
        // Allow private addresses for this client. It connects only to the proxy, which is usually in a private
        // network.
        let proxied = client(self.tls.clone(), AddressPolicy::default(), Some(proxy))?;
        self.proxied = Some((proxied, bypass));
        Ok(self)
    }

    /// Whether a secret is filled into a URL or body only if the job lists it in `http.secrets`. Default: `false`.
    #[must_use]
    pub fn require_secret_list(mut self, is_required: bool) -> Self {
        self.requires_secret_list = is_required;
        self
    }

    /// Tells the handler whether the cluster has several tenants. A sole tenant may use all of a host's slots.
    #[doc(hidden)]
    pub fn set_several_tenants(&self, has_several: bool) {
        self.hosts
            .set_shared(has_several && !self.address_policy.allowed.is_empty());
    }

    fn expander<'a>(&'a self, tenant: &'a str, call: &HttpCall) -> SecretExpander<'a> {
        let mut filler = SecretExpander::new(&self.secrets, tenant);
        filler.header_bytes = self.memory.as_ref().map(|_| 0);
        filler.allowed = match call.secrets() {
            Some(names) => Allowed::Listed(names),
            None if self.requires_secret_list => Allowed::InHeaders,
            None => Allowed::Any,
        };
        filler
    }

    async fn call(&self, work: &Work, call: &HttpCall) -> Result<Outcome, Outcome> {
        let lease = work.lease();
        let mut filler = self.expander(&lease.tenant, call);
        self.call_as(work, lease, call, &mut filler).await
    }

    async fn call_as(
        &self,
        work: &Work,
        lease: &Lease,
        call: &HttpCall,
        filler: &mut SecretExpander<'_>,
    ) -> Result<Outcome, Outcome> {
        let url = request::url_of(call)?;
        let allowed = self
            .address_policy
            .check(&lease.tenant, &url)
            .and_then(|()| self.address_policy.check_host_header(&lease.tenant, call));
        allowed.map_err(|why| Outcome::fail_for_good("Forbidden", why))?;
        let mut request = request::build(lease, call, filler)?;
        if let Some(state) = work.tracestate().and_then(|text| text.parse().ok()) {
            request.headers_mut().entry("tracestate").or_insert(state);
        }
        let memory = self.memory.as_ref().map(|it| it.admit(lease, &mut request));
        let _reserved = memory.transpose()?;
        let host = url.host_str().unwrap_or_default();
        let share = unless_stopped(work, self.hosts.acquire(host, &lease.tenant)).await?;
        let _share = share.ok_or_else(|| Outcome::Release {
            delay: BUSY_HOST_DELAY,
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
        let give_up = async {
            match tokio::time::timeout(left, work.stopped()).await {
                Ok(stop) => stop.to_string(),
                Err(_) => format!("it did not end within the timeout of {timeout:?}"),
            }
        };
        let answer = TargetResponse::read(response, give_up).await;
        Ok(answer.outcome(call, filler, began.elapsed()))
    }

    async fn send(
        &self,
        host: &str,
        request: reqwest::Request,
    ) -> Result<reqwest::Response, String> {
        let client = match &self.proxied {
            Some((proxied, bypass)) if !bypass.iter().any(|wanted| matches_host(wanted, host)) => {
                let found = tokio::net::lookup_host((without_brackets(host), 0)).await;
                let found = found.map(|all| all.map(|address| address.ip()).collect());
                self.address_policy.check_for_proxy(host, found)?;
                proxied
            }
            _ => &self.http,
        };
        let response = client.execute(request).await;
        response.map_err(|error| root_cause(&error.without_url()))
    }
}

impl Handler for HttpHandler {
    async fn run(&self, work: Work) -> Outcome {
        match work.payload::<HttpPayload>() {
            Ok(payload) => self
                .call(&work, &payload.http)
                .await
                .unwrap_or_else(|early| early),
            Err(error) => invalid_payload(format!("the payload is not a valid HTTP job: {error}")),
        }
    }
}

/// Builds an HTTP client that connects only to the addresses that the policy `places` allows.
fn client(
    tls: rustls::ClientConfig,
    places: AddressPolicy,
    proxy: Option<&Proxy>,
) -> Result<reqwest::Client, Error> {
    let failed = |e| Error::Settings(format!("the HTTP client cannot start: {}", root_cause(&e)));
    let mut builder = reqwest::Client::builder()
        .tls_backend_preconfigured(tls)
        .no_proxy()
        .dns_resolver(FilteringResolver(places))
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
            // The worker's shutdown is not the job's fault, so it does not use up an attempt.
            Stop::Shutdown => Outcome::Release { delay: Duration::ZERO, reason: stop.to_string() },
            _ => Outcome::fail("Stopped", stop.to_string()),
        }),
    }
}

/// Builds the outcome for an invalid payload. The failure is permanent, because retrying cannot help.
fn invalid_payload(why: String) -> Outcome {
    Outcome::fail_for_good("Payload", why)
}

#[cfg(test)]
mod tests;
