//! Chooses one address of a server's name, and remembers which addresses are silent.
//!
//! Invariant: every new connection looks the name up, so an address that has left the name gets no new connection.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use punctual_wire::address::without_brackets;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use tokio::time::Instant;

/// How long a silent address is skipped. This outlasts an election, during which clients go from node to node.
const SILENT_FOR: Duration = Duration::from_secs(5);

/// A server's URL with one of its addresses, or with `None` for all of them.
type Endpoint = (String, Option<SocketAddr>);

/// All clients of a process share this, because a program such as the CLI creates several, one after the other.
static SILENT_UNTIL: Mutex<BTreeMap<Endpoint, Instant>> = Mutex::new(BTreeMap::new());

pub(crate) fn is_silent(server: &str, address: Option<SocketAddr>) -> bool {
    let mut silent = SILENT_UNTIL.lock();
    silent.retain(|_, until| *until > Instant::now());
    !silent.is_empty() && silent.contains_key(&(server.to_owned(), address))
}

pub(super) fn set_silent(server: &str, address: Option<SocketAddr>, is_silent: bool) {
    let (mut silent, endpoint) = (SILENT_UNTIL.lock(), (server.to_owned(), address));
    match is_silent {
        true => silent.insert(endpoint, Instant::now() + SILENT_FOR),
        false => silent.remove(&endpoint),
    };
}

/// The addresses of one server. As a resolver, it returns only the first.
#[derive(Clone)]
pub(super) struct Addresses {
    pub(super) server: String,
    /// Empty before the first lookup.
    order: Arc<Mutex<Vec<SocketAddr>>>,
}

impl Addresses {
    pub(super) fn new(server: &str, order: Vec<SocketAddr>) -> Self {
        Self {
            server: server.to_owned(),
            order: Arc::new(Mutex::new(order)),
        }
    }

    pub(super) fn chosen(&self) -> Option<SocketAddr> {
        self.order.lock().first().copied()
    }

    pub(super) fn count(&self) -> usize {
        self.order.lock().len()
    }

    /// Returns a copy that has moved `steps` addresses on, and past the silent ones.
    pub(super) fn advanced(&self, steps: usize) -> Self {
        let mut order = self.order.lock().clone();
        let steps = steps.min(order.len());
        order.rotate_left(steps);
        order.sort_by_cached_key(|address| is_silent(&self.server, Some(*address)));
        Self::new(&self.server, order)
    }

    /// Known addresses keep their order, because name servers rotate theirs.
    pub(super) async fn look_up(&self) -> io::Result<Vec<SocketAddr>> {
        let url = reqwest::Url::parse(&self.server).map_err(io::Error::other)?;
        let host = without_brackets(url.host_str().unwrap_or_default());
        let mut found: Vec<_> = tokio::net::lookup_host((host, 0)).await?.collect();
        found.sort_by_cached_key(|address| is_silent(&self.server, Some(*address)));
        let mut order = self.order.lock();
        order.retain(|address| found.contains(address));
        for address in found {
            if !order.contains(&address) {
                order.push(address);
            }
        }
        Ok(order.clone())
    }
}

impl Resolve for Addresses {
    fn resolve(&self, _: Name) -> Resolving {
        let addresses = self.clone();
        Box::pin(async move {
            let first: Addrs = Box::new(addresses.look_up().await?.into_iter().take(1));
            Ok(first)
        })
    }
}
