//! The client's HTTP transport, which notices silent nodes and dead connections long before a request times out.
//! `docs/reference/failover.md` has the rules, which all client libraries share, and `clients/tests/test_failover.py`
//! tests them.
//!
//! Invariants:
//! 1. A request that gets its response within [`QUIET`] waits for no probe, unless it issues a secret.
//! 2. A request has at most one hedged copy, and the original keeps waiting beside it.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::repeat::{Kind, Repeat, is_rejection, mentions};
use super::transport::{self, root_cause};
use super::{Body, Call, Error, Method, Request, Response, Transport, TransportError};

mod address;
mod check;

use address::Addresses;
pub(super) use address::is_silent;
use check::Verdict;

/// How long a request waits before its node is checked.
const QUIET: Duration = Duration::from_millis(500);
/// How long a request waits before it is hedged. By then, a check has usually found a silent node.
const HEDGE_AFTER: Duration = Duration::from_millis(1_500);
/// A larger body may simply need the time to upload.
const HEDGE_BYTES_MAX: usize = 256 << 10;
/// How long checks or hedges pause after a false alarm.
const SLOW_FOR: Duration = Duration::from_secs(10);
/// Maximum number of routes to leaders that are not among the servers.
const UNLISTED_MAX: usize = 64;
/// The retry after this error starts a new write epoch, which settles the outcome.
const UNSETTLED: &str =
    "one of two copies of the request was rejected, and the other may still arrive";

/// The connections to one address of a server. A failure replaces the route, and its connections close with its last
/// request.
struct Route {
    addresses: Addresses,
    http: reqwest::Client,
    /// Keeps a connection of its own, so that a firewall forgets it together with the others.
    prober: reqwest::Client,
    check_at: Mutex<Instant>,
    verdict: watch::Sender<Verdict>,
}

struct State {
    routes: BTreeMap<String, Arc<Route>>,
    check_from: Instant,
    hedge_from: Instant,
    /// Rises with each check that probes the other addresses, and falls with each prompt probe.
    alarms: u32,
}

struct Failover {
    servers: super::servers::Urls,
    tls: rustls::ClientConfig,
    /// Whether a response was forwarded, which shows that a single address has several nodes behind it.
    has_forwarded: AtomicBool,
    state: Mutex<State>,
}

/// Leaves the route of a request that timed out. The caller's own timer may drop the request just before that.
struct LeaveIfLate<'a> {
    failover: &'a Failover,
    route: &'a Arc<Route>,
    late_at: Option<Instant>,
}

impl Drop for LeaveIfLate<'_> {
    fn drop(&mut self) {
        if self.late_at.is_some_and(|at| Instant::now() >= at) {
            self.failover.leave(self.route);
        }
    }
}

enum Failure {
    Http(reqwest::Error),
    Abandoned,
}

/// A response, and its body if that is streamed.
type Received = (Response, Body);

async fn read_whole(response: reqwest::Response) -> reqwest::Result<Received> {
    let response = transport::read(response).await?;
    Ok((response, Box::pin(futures::stream::empty())))
}

/// Whether the response to a copy shows a slow cluster, which may still be working on the original. A batch says so for
/// each item, with status 200.
fn is_busy(response: &Response) -> bool {
    response.status == 429 || mentions(response, "idempotency_in_progress")
}

/// Splits a URL into the server and the rest.
fn split(url: &str) -> (&str, &str) {
    let slash = url.match_indices('/').nth(2);
    url.split_at(slash.map_or(url.len(), |(at, _)| at))
}

impl Failover {
    fn connections(&self, to: &Addresses) -> reqwest::Result<reqwest::Client> {
        let builder = transport::builder(self.tls.clone());
        builder.dns_resolver(to.clone()).build()
    }

    fn new_route(&self, addresses: Addresses) -> reqwest::Result<Arc<Route>> {
        Ok(Arc::new(Route {
            http: self.connections(&addresses)?,
            prober: self.connections(&addresses)?,
            addresses,
            check_at: Mutex::new(Instant::now()),
            verdict: watch::Sender::new(Verdict::Usable),
        }))
    }

    fn route(&self, server: &str) -> Result<Arc<Route>, TransportError> {
        let routes = &mut self.state.lock().routes;
        if let Some(route) = routes.get(server) {
            return Ok(Arc::clone(route));
        }
        if routes.len() >= self.servers.len() + UNLISTED_MAX {
            routes.retain(|server, _| self.servers.contains(server));
        }
        let route = self.new_route(Addresses::new(server, Vec::new()));
        let route = route.map_err(|error| TransportError::Broken(root_cause(&error)))?;
        routes.insert(server.to_owned(), Arc::clone(&route));
        Ok(route)
    }

    /// Moves to the server's next address, unless another request has done so already.
    fn leave(&self, route: &Arc<Route>) {
        if let Some(current) = self.state.lock().routes.get_mut(&route.addresses.server)
            && Arc::ptr_eq(current, route)
            && let Ok(next) = self.new_route(route.addresses.advanced(1))
        {
            *current = next;
        }
    }

    /// Stops reusing any connection, because a firewall that forgot one has probably forgotten all.
    fn reconnect(&self) {
        for current in self.state.lock().routes.values_mut() {
            if let Ok(next) = self.new_route(current.addresses.advanced(0)) {
                *current = next;
            }
        }
    }

    fn knows_several_nodes(&self, route: &Route) -> bool {
        self.servers.len() > 1
            || route.addresses.count() > 1
            || self.has_forwarded.load(Ordering::Relaxed)
    }

    /// Sends `request`, and passes the start of the response to `read`.
    async fn exchange<F: Future<Output = reqwest::Result<Received>>>(
        self: &Arc<Self>,
        request: &Request,
        read: fn(reqwest::Response) -> F,
    ) -> Result<Received, TransportError> {
        let (server, target) = split(&request.url);
        let Repeat { has_key, kind } = Repeat::of(request.method, target);
        let is_copied = AtomicBool::new(false);
        let began = Instant::now();
        let mut tried = 0;
        loop {
            let route = self.route(server)?;
            let mut guard = LeaveIfLate {
                failover: self,
                route: &route,
                late_at: Some(began + request.timeout - request.timeout / 10),
            };
            let failure = tokio::select! {
                biased;
                result = self.hedged(&route, request, kind, read, &is_copied) => match result {
                    Ok(value) => {
                        guard.late_at = None;
                        self.observe(&route, &value.0, kind);
                        if has_key && is_copied.load(Ordering::Relaxed) && is_rejection(&value.0) {
                            self.state.lock().hedge_from = Instant::now() + SLOW_FOR;
                            return Err(TransportError::Broken(UNSETTLED.into()));
                        }
                        return Ok(value);
                    }
                    Err(error) => Failure::Http(error),
                },
                result = self.watch(&route, request, kind, began) => result?,
            };
            self.leave(&route);
            tried += 1;
            return Err(TransportError::Broken(match failure {
                // Nothing was sent.
                Failure::Http(e) if e.is_connect() && tried < route.addresses.count() => continue,
                Failure::Http(error) => root_cause(&error),
                Failure::Abandoned => "no response, and the node failed a health check".into(),
            }));
        }
    }

    fn observe(self: &Arc<Self>, route: &Arc<Route>, response: &Response, kind: Kind) {
        if response.header("x-leader").is_some() {
            self.has_forwarded.store(true, Ordering::Relaxed);
        }
        if matches!(response.status, 502..=504) {
            self.leave(route);
        } else if kind == Kind::Poll {
            // A probe can reveal that the next poll's connection was forgotten only if its own was open by then.
            self.check_if_due(route);
        }
    }

    /// Returns when the request has timed out, or should be abandoned.
    async fn watch(
        self: &Arc<Self>,
        route: &Arc<Route>,
        request: &Request,
        kind: Kind,
        began: Instant,
    ) -> Result<Failure, TransportError> {
        sleep_until(began + QUIET.min(request.timeout / 4)).await;
        let checks = async {
            let limit = match kind {
                _ if request.url.ends_with("/readyz") => pending().await,
                Kind::Secret => pending().await,
                Kind::Other => Verdict::Silent,
                Kind::Hedged => Verdict::Impaired,
                Kind::Poll => Verdict::Stale,
            };
            let mut verdict = route.verdict.subscribe();
            while *verdict.borrow_and_update() < limit {
                let _due = timeout_at(self.check_if_due(route), verdict.changed()).await;
            }
            Failure::Abandoned
        };
        let in_time = timeout_at(began + request.timeout, checks).await;
        in_time.map_err(|_| TransportError::TimedOut(request.timeout))
    }

    async fn hedged<F: Future<Output = reqwest::Result<Received>>>(
        &self,
        route: &Route,
        request: &Request,
        kind: Kind,
        read: fn(reqwest::Response) -> F,
        is_copied: &AtomicBool,
    ) -> reqwest::Result<Received> {
        let mut original = std::pin::pin!(transport::prepared(&route.http, request).send());
        if kind != Kind::Hedged || request.body.as_ref().map_or(0, Vec::len) > HEDGE_BYTES_MAX {
            return read(original.await?).await;
        }
        tokio::select! {
            biased;
            response = &mut original => return read(response?).await,
            () = sleep(HEDGE_AFTER) => {}
        }
        let is_allowed = Instant::now() >= self.state.lock().hedge_from;
        let copy = Box::pin(async {
            is_copied.store(true, Ordering::Relaxed);
            let http = self.connections(&route.addresses).ok()?;
            let response = transport::prepared(&http, request).send().await.ok()?;
            let received = read(response).await.ok()?;
            if is_busy(&received.0) {
                is_copied.store(false, Ordering::Relaxed);
                self.state.lock().hedge_from = Instant::now() + SLOW_FOR;
                return None;
            }
            Some(received)
        });
        tokio::select! {
            biased;
            response = original => {
                if response.as_ref().is_ok_and(|it| it.status().is_success()) {
                    self.state.lock().hedge_from = Instant::now() + SLOW_FOR;
                }
                read(response?).await
            }
            Some(response) = copy, if is_allowed => {
                self.reconnect();
                route.verdict.send_modify(|it| *it = Verdict::Stale.max(*it));
                Ok(response)
            }
        }
    }

    /// A request for a secret cannot be abandoned, so a harmless one first shows that the node responds.
    async fn precede(self: &Arc<Self>, request: &Request) -> Result<(), TransportError> {
        let server = split(&request.url).0;
        let route = self.route(server)?;
        if route.addresses.look_up().await.is_ok() && self.knows_several_nodes(&route) {
            let harmless = Call::new(Method::Get, "/healthz").request(server, request.timeout);
            let _any_response = self.exchange(&harmless, read_whole).await?;
        }
        Ok(())
    }
}

pub(super) struct FailoverTransport(Arc<Failover>);

impl FailoverTransport {
    pub(super) fn new(
        servers: &super::ServerList,
        options: &super::Options,
    ) -> Result<Self, Error> {
        Ok(Self(Arc::new(Failover {
            servers: servers.urls().clone(),
            tls: super::tls::config(options.authorities.as_ref(), servers.any_secured())?,
            has_forwarded: AtomicBool::new(false),
            state: Mutex::new(State {
                routes: BTreeMap::new(),
                check_from: Instant::now(),
                hedge_from: Instant::now(),
                alarms: 0,
            }),
        })))
    }
}

impl Transport for FailoverTransport {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, TransportError>> {
        Box::pin(async move {
            if Repeat::of(request.method, split(&request.url).1).kind == Kind::Secret {
                self.0.precede(&request).await?;
            }
            Ok(self.0.exchange(&request, read_whole).await?.0)
        })
    }

    fn open(&self, request: Request) -> BoxFuture<'_, Result<(Response, Body), TransportError>> {
        Box::pin(async move { self.0.exchange(&request, transport::start_stream).await })
    }
}
