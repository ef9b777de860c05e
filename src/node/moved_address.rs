//! Warns when the address that the cluster stores for this node does not belong to this machine.

use std::io::ErrorKind;
use std::net::{IpAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use punctual_raft::Consensus;

/// The delay before this node first checks the address that the cluster stores for it. If the node's configured address
/// has just changed, the delay gives it time to update the stored one.
const FIRST_CHECK: Duration = Duration::from_secs(3);
/// The time between checks of this node's stored address. The check repeats because a machine's address can change
/// while the node runs.
const INTERVAL: Duration = Duration::from_secs(60);

/// Regularly checks that this node's stored peer address belongs to this machine, and warns if not.
/// The API's URL is not checked, because it may be a proxy's. Never returns.
pub(super) async fn watch(consensus: Arc<dyn Consensus>) {
    let mut logged = None;
    tokio::time::sleep(FIRST_CHECK).await;
    loop {
        let status = consensus.status();
        let mut members = status.members.voters.iter().chain(&status.members.learners);
        if let Some((_, stored)) = members.find(|(id, _)| **id == status.id)
            && let Ok(found) = tokio::net::lookup_host(stored.peer.as_str()).await
        {
            let ips = Vec::from_iter(found.map(|it| it.ip()));
            let current = warning(&stored.peer, &ips, is_local);
            if let Some(text) = current.as_ref().filter(|_| current != logged) {
                tracing::warn!("{text}");
            }
            logged = current;
        }
        tokio::time::sleep(INTERVAL).await;
    }
}

/// Whether `ip` is an address of this machine, which is tested by binding a socket. Only
/// `AddrNotAvailable` means that it is not; an error such as too many open files proves nothing.
fn is_local(ip: IpAddr) -> bool {
    !UdpSocket::bind((ip, 0)).is_err_and(|error| error.kind() == ErrorKind::AddrNotAvailable)
}

fn warning(stored: &str, ips: &[IpAddr], is_local: impl Fn(IpAddr) -> bool) -> Option<String> {
    // Name the lowest IP address in the warning. The text then stays the same when DNS reorders its answers, so the
    // warning is not logged again.
    let ip = ips.iter().min()?;
    (!ips.iter().copied().any(is_local)).then(|| {
        format!(
            "the cluster stores the address {stored} for this node, but {ip} does not belong to this machine. Unless NAT forwards that address here, correct DNS, or correct peer_addr and api_url and restart the node"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_address_of_another_machine_gets_a_warning() {
        let [own, other] = [[10, 0, 0, 2], [10, 0, 0, 1]].map(IpAddr::from);
        let check = |ips: &[IpAddr]| warning("jobs-2:7170", ips, |ip| ip == own);
        let text = check(&[other]).unwrap();
        assert!(text.contains("jobs-2:7170") && text.contains("10.0.0.1 does not belong"));
        assert_eq!(check(&[other, own]), None);
        assert_eq!(check(&[]), None);
        assert!(is_local([127, 0, 0, 1].into()) && is_local([0, 0, 0, 0].into()));
    }
}
