//! Checks, after a restore, whether the nodes of the original cluster still accept connections.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::sync::mpsc;
use std::time::Duration;

use tokio::time::Instant;

use punctual_raft::{NodeAddress, names_a_host};

/// The timeout for the whole check, including DNS lookups. Lookups can hang if the DNS servers were lost together with
/// the old cluster.
const TIMEOUT: Duration = Duration::from_secs(2);

/// The address at which to probe a node. It prefers the peer address, because the API's URL may be
/// that of a load balancer, which always responds.
fn host_and_port(node: &NodeAddress) -> Option<&str> {
    let api = node.api.split('/').nth(2).unwrap_or_default();
    let mut both = [node.peer.as_str(), api].into_iter();
    both.find(|it| names_a_host(it))
}

fn responds(address: &str) -> bool {
    let mut found = address.to_socket_addrs().into_iter().flatten();
    found.any(|it| TcpStream::connect_timeout(&it, TIMEOUT).is_ok())
}

/// Returns a warning if any of `nodes` accepts a connection. Sends nothing, and blocks for at most two seconds.
#[must_use]
pub fn old_address_warning(nodes: &[NodeAddress]) -> Option<String> {
    let (sender, results) = mpsc::channel();
    for address in nodes.iter().filter_map(host_and_port) {
        let (sender, address) = (sender.clone(), address.to_owned());
        std::thread::spawn(move || responds(&address).then(|| sender.send(address)));
    }
    drop(sender);
    let end = Instant::now() + TIMEOUT;
    let next = || {
        results
            .recv_timeout(end.saturating_duration_since(Instant::now()))
            .ok()
    };
    let mut alive = Vec::from_iter(std::iter::from_fn(next));
    alive.sort();
    (!alive.is_empty()).then(|| {
        format!(
            "warning: the old cluster still responds at {}. If both copies run, both start every job. Stop the old nodes, or \
             in a drill, restore with --hold and leave this copy held",
            alive.join(", ")
        )
    })
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn an_api_counts_only_for_a_node_without_a_peer_address() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let [open, closed] = listeners
            .each_ref()
            .map(|it| it.local_addr().unwrap().to_string());
        let [_open, stopped] = listeners;
        drop(stopped);
        for (peer, api, is_alive) in [
            (open.as_str(), &closed, true),
            (closed.as_str(), &open, false),
            ("", &open, true),
            ("", &closed, false),
        ] {
            let node = NodeAddress {
                peer: peer.to_owned(),
                api: format!("https://{api}/"),
            };
            let names_it = old_address_warning(&[node]).map(|it| it.contains(&open));
            assert_eq!(names_it, is_alive.then_some(true), "{peer} {api}");
        }
    }
}
