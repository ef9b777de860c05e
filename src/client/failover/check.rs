//! Finds out with `/readyz` whether requests should keep waiting for a node.
//!
//! Invariants:
//! 1. Probes have no token.
//! 2. Requests are abandoned only if another connection gets a better response than the node's own.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep, timeout};

use super::address::{Addresses, set_silent};
use super::{Failover, Route, SLOW_FOR, State};

/// The pause between two checks of a node.
const INTERVAL: Duration = Duration::from_secs(1);
/// How long the node has before the others are probed, and the pause between comparisons.
const STEP: Duration = Duration::from_millis(300);
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of addresses that are probed for one server.
const ADDRESSES_MAX: usize = 16;
const ALARMS_MAX: u32 = 5;

/// What checks and hedged requests have found out about a route.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    Usable,
    /// A hedged copy has overtaken its original, so other old connections may be dead too.
    Stale,
    /// The node is not ready, or responds only on new connections.
    Impaired,
    Silent,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Health {
    Silent,
    Unready,
    Ready,
}

/// The responses to a check so far.
struct Findings {
    /// The response on the connection that the route keeps for probes.
    own: Health,
    /// The responses on new connections. Each address is also listed as silent, from when its probe started.
    others: Vec<(String, Option<SocketAddr>, Health)>,
}

impl Findings {
    fn responds(&self, server: &str, address: Option<SocketAddr>) -> bool {
        self.others.iter().any(|(name, at, health)| {
            name == server && (address.is_none() || *at == address) && *health > Health::Silent
        })
    }

    fn verdict(&self, of: &Addresses) -> Verdict {
        if self.others.iter().all(|(.., health)| *health <= self.own) {
            Verdict::Usable
        } else if self.own > Health::Silent || self.responds(&of.server, of.chosen()) {
            Verdict::Impaired
        } else {
            Verdict::Silent
        }
    }
}

async fn probe(http: &reqwest::Client, server: &str) -> Health {
    let Ok(mut response) = http.get(format!("{server}/readyz")).send().await else {
        return Health::Silent;
    };
    // The connection is kept only if the body has been read.
    while let Ok(Some(_)) = response.chunk().await {}
    match response.status().is_server_error() {
        true => Health::Unready,
        false => Health::Ready,
    }
}

/// Probes on new connections cost TLS handshakes. Without a backoff, they would keep an overloaded cluster overloaded.
impl State {
    fn step(&mut self, now: Instant) -> Duration {
        if now > self.check_from + SLOW_FOR {
            self.alarms = 0;
        }
        STEP * 2_u32.pow(self.alarms.min(2))
    }

    fn back_off(&mut self, now: Instant) {
        self.check_from = self.check_from.max(now + INTERVAL * 2_u32.pow(self.alarms));
        if self.alarms >= 2 {
            self.hedge_from = self.hedge_from.max(self.check_from);
        }
        self.alarms = ALARMS_MAX.min(self.alarms + 1);
    }
}

impl Failover {
    /// Starts a check of `route` if one is due. Returns when to ask again.
    pub(super) fn check_if_due(self: &Arc<Self>, route: &Arc<Route>) -> Instant {
        let now = Instant::now();
        let paused_until = self.state.lock().check_from;
        let mut due = route.check_at.lock();
        if now >= paused_until.max(*due) && self.knows_several_nodes(route) {
            *due = now + CHECK_TIMEOUT + INTERVAL;
            let (failover, route) = (Arc::clone(self), Arc::clone(route));
            #[allow(
                clippy::disallowed_methods,
                reason = "the client runs in its caller's runtime"
            )]
            tokio::spawn(async move {
                if timeout(CHECK_TIMEOUT, failover.check(&route)).await.is_ok() {
                    *route.check_at.lock() = now + INTERVAL;
                }
            });
        }
        match *due > now {
            true => (*due).min(now + INTERVAL),
            false => now + INTERVAL,
        }
    }

    /// Returns as soon as the node proves ready, and otherwise runs until it is dropped.
    async fn check(&self, route: &Arc<Route>) {
        let findings = Mutex::new(Findings {
            own: Health::Silent,
            others: Vec::new(),
        });
        let before = Verdict::Stale.max(*route.verdict.borrow());
        let began = Instant::now();
        let step = self.state.lock().step(began);
        let own = async {
            let health = probe(&route.prober, &route.addresses.server).await;
            findings.lock().own = health;
            health
        };
        let compare = async {
            loop {
                sleep(step).await;
                if self.act_on(&findings.lock(), route) {
                    break;
                }
            }
        };
        let others = async {
            sleep(step).await;
            self.state.lock().back_off(Instant::now());
            let own = &route.addresses.server;
            let servers = self.servers.iter().filter(|it| *it != own).chain([own]);
            let probes: Vec<_> = servers.map(|it| self.probe_all(it, &findings)).collect();
            tokio::join!(join_all(probes), compare);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            Health::Ready = own => {}
            () = others => {}
        }
        let has_acted = *route.verdict.borrow() > before;
        let mut state = self.state.lock();
        if has_acted {
            // The node was only slow, so it must not lose its requests again and again.
            state.check_from = state.check_from.max(Instant::now() + SLOW_FOR);
        } else if began.elapsed() < STEP {
            state.alarms = state.alarms.saturating_sub(1);
        }
    }

    async fn probe_all(&self, server: &str, findings: &Mutex<Findings>) {
        let note = |address, health| {
            let finding = (server.to_owned(), address, health);
            findings.lock().others.push(finding);
        };
        note(None, Health::Silent);
        let found = Addresses::new(server, Vec::new()).look_up().await;
        let found = found.unwrap_or_default().into_iter().take(ADDRESSES_MAX);
        let probes = found.map(|address| async move {
            note(Some(address), Health::Silent);
            if let Ok(http) = self.connections(&Addresses::new(server, vec![address])) {
                note(Some(address), probe(&http, server).await);
            }
        });
        join_all(probes).await;
    }

    /// Returns whether the findings speak against `route`.
    fn act_on(&self, findings: &Findings, route: &Arc<Route>) -> bool {
        let verdict = findings.verdict(&route.addresses);
        if verdict > *route.verdict.borrow() {
            for (server, address, _) in &findings.others {
                set_silent(server, *address, !findings.responds(server, *address));
            }
            self.leave(route);
            self.reconnect();
            route.verdict.send_replace(verdict);
        }
        verdict > Verdict::Usable
    }
}
