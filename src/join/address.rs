//! Validates host names and URLs, and checks that ports can be reached.

use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::time::Duration;

use clap::Args;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream, lookup_host};

use punctual_base::address::{is_localhost, split_port_or};
use punctual_terminal::failure::Failure;

pub(crate) const TIMEOUT: Duration = Duration::from_secs(10);
const SERVERS_MAX: usize = 64;

/// A DNS name or an IP address. It is displayed as in a URL.
#[derive(Clone, Debug)]
pub(crate) struct Address(pub(crate) ServerName<'static>);

impl FromStr for Address {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bare = text
            .strip_prefix('[')
            .and_then(|it| it.strip_suffix(']'))
            .unwrap_or(text);
        let name = ServerName::try_from(bare.trim_end_matches('.').to_ascii_lowercase());
        name.ok()
            .map(Self)
            .filter(|it| !it.ip().is_some_and(|ip| ip.is_unspecified()))
            .ok_or("write the DNS name or IP address at which other machines reach this one, without a scheme or port")
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.ip() {
            Some(IpAddr::V6(ip)) => write!(f, "[{ip}]"),
            _ => f.write_str(&self.0.to_str()),
        }
    }
}

impl Address {
    fn ip(&self) -> Option<IpAddr> {
        self.0.to_str().parse().ok()
    }

    /// Splits an HTTPS URL that has no path.
    pub(crate) fn of_url(url: &str) -> Option<(Self, u16)> {
        let rest = url.strip_prefix("https://")?.trim_end_matches('/');
        let (host, port) = split_port_or(rest, 443)?;
        Some((host.parse().ok()?, port))
    }
}

/// Validates URLs that came from outside, and joins them with commas.
pub(crate) fn server_list(urls: &[String]) -> Result<String, Failure> {
    if (1..=SERVERS_MAX).contains(&urls.len())
        && urls.iter().all(|url| Address::of_url(url).is_some())
    {
        return Ok(urls.join(","));
    }
    Err(Failure::other(format!(
        "the cluster's addresses {urls:?} are not valid HTTPS URLs; correct api_url on its nodes"
    )))
}

/// Connects to a node's `host:port`. An error names the fix.
pub(crate) async fn dial(address: &str) -> Result<TcpStream, String> {
    let found: Vec<_> = match lookup_host(address).await {
        Ok(found) => found.collect(),
        Err(error) => {
            return Err(format!(
                "cannot resolve the name in {address} ({error}); add it to DNS or /etc/hosts, or correct api_url and peer_addr on that node"
            ));
        }
    };
    let mut cause = io::Error::from(io::ErrorKind::TimedOut);
    for target in found {
        match tokio::time::timeout(TIMEOUT, TcpStream::connect(target)).await {
            Ok(Ok(stream)) => return Ok(stream),
            Ok(Err(error)) => cause = error,
            Err(_) => {}
        }
    }
    Err(format!(
        "cannot connect to {address} ({cause}); start that node, and open the port in its firewall"
    ))
}

#[derive(Clone, Copy, Debug, Args)]
pub(crate) struct Ports {
    /// Port of this node's API and console.
    #[arg(long, default_value_t = 7070, value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) port: u16,
    /// Port on which this node listens for other nodes.
    #[arg(long, default_value_t = 7170, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    pub(crate) peer_port: u16,
}

/// Chooses the address to listen on: `0.0.0.0` if `found`, the addresses of the node's host name, include an IPv4
/// address, and otherwise `[::]`. On a machine that `has_only_ipv6`, an IPv4 loopback address does not count, because
/// other machines cannot connect over IPv4.
fn wildcard(mut found: impl Iterator<Item = IpAddr>, has_only_ipv6: bool) -> IpAddr {
    match found.any(|ip| ip.is_ipv4() && !(ip.is_loopback() && has_only_ipv6)) {
        true => Ipv4Addr::UNSPECIFIED.into(),
        false => Ipv6Addr::UNSPECIFIED.into(),
    }
}

/// Returns `false` on systems without `/proc`.
fn has_only_ipv6() -> bool {
    let read = |path: &str| std::fs::read_to_string(path).unwrap_or_default();
    shows_only_ipv6(&read("/proc/net/route"), &read("/proc/net/if_inet6"))
}

/// Whether Linux's network tables show a global IPv6 address and no IPv4 default route. Other IPv4 routes are ignored,
/// because container bridges add them even on an IPv6-only machine. A listener on `[::]` still accepts connections from
/// those bridges.
fn shows_only_ipv6(ipv4_routes: &str, ipv6_addresses: &str) -> bool {
    const MASK: usize = 7;
    const SCOPE: usize = 3;
    let has = |table: &str, column: usize, value: &str| {
        let mut rows = table.lines();
        rows.any(|row| row.split_whitespace().nth(column) == Some(value))
    };
    has(ipv6_addresses, SCOPE, "00") && !has(ipv4_routes, MASK, "00000000")
}

/// The addresses of a new node.
pub(crate) struct Endpoints {
    /// `host:port` of the API and of the peer port.
    pub(crate) public: [String; 2],
    pub(crate) listen: [SocketAddr; 2],
}

impl Endpoints {
    pub(crate) async fn resolve(
        address: &Address,
        ports: Ports,
        is_packaged: bool,
    ) -> Result<Self, Failure> {
        if is_packaged && ports.port.min(ports.peer_port) < 1024 {
            return Err(Failure::usage(
                "the packaged service does not run as root; choose ports from 1024 up",
            ));
        }
        let found = lookup_host(format!("{address}:0")).await.map_err(|error| {
            Failure::usage(format!(
                "cannot resolve {address} ({error}); add it to DNS or /etc/hosts, or give --address this machine's IP address"
            ))
        })?;
        // Debian resolves a machine's own name to a loopback address, so the resolved address only selects the protocol.
        let ip = match address.ip() {
            Some(ip) if ip.is_loopback() => ip,
            None if is_localhost(&address.0.to_str()) => Ipv4Addr::LOCALHOST.into(),
            _ => wildcard(found.map(|it| it.ip()), has_only_ipv6()),
        };
        let ports = [ports.port, ports.peer_port];
        Ok(Self {
            public: ports.map(|port| format!("{address}:{port}")),
            listen: ports.map(|port| SocketAddr::new(ip, port)),
        })
    }

    /// Listens on both ports while `check` runs, and sends `greeting` on each connection.
    pub(crate) async fn while_listening<T>(
        &self,
        greeting: &str,
        check: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Failure> {
        let bind = async |address: SocketAddr, flag: &str| {
            TcpListener::bind(address).await.map_err(|error| {
                Failure::other(format!(
                    "cannot listen on {address} ({error}); stop the program that uses the port, or choose another with {flag}"
                ))
            })
        };
        let (api, peer) = (
            bind(self.listen[0], "--port").await?,
            bind(self.listen[1], "--peer-port").await?,
        );
        let mut check = std::pin::pin!(check);
        loop {
            let accepted = tokio::select! {
                result = &mut check => return result,
                accepted = api.accept() => accepted,
                accepted = peer.accept() => accepted,
            };
            if let Ok((mut stream, _)) = accepted {
                let _the_check_notices = stream.write_all(greeting.as_bytes()).await;
            }
        }
    }

    /// Checks that the ports are free, and that the address leads to this machine.
    pub(crate) async fn check_locally(&self, greeting: &str) -> Result<(), Failure> {
        let (address, mut received) = (&self.public[0], vec![0; greeting.len()]);
        let read = async {
            dial(address)
                .await
                .ok()?
                .read_exact(&mut received)
                .await
                .ok()
        };
        self.while_listening(greeting, async {
            Ok(tokio::time::timeout(2 * TIMEOUT, read).await.ok())
        })
        .await?;
        if received == greeting.as_bytes() {
            return Ok(());
        }
        Err(Failure::usage(format!(
            "{address} does not lead to this machine; give --address this machine's name or IP address, or open the port in the firewall"
        )))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_https_urls_can_reach_a_file() {
        for url in [
            "https://jobs-1.example:7070",
            "https://[::1]:1",
            "https://[::1]",
            "https://10.0.0.1",
        ] {
            assert_eq!(server_list(&[url.to_owned()]).unwrap(), url);
        }
        for url in [
            "http://a:1",
            "https://a,b",
            "https://a\nb",
            "https://a:1\n",
            "https://a\"",
            "https://u@a",
            "https://0.0.0.0",
            "https://",
        ] {
            assert!(server_list(&[url.to_owned()]).is_err(), "{url}");
        }
        assert!(server_list(&[]).is_err());
    }

    #[test]
    fn a_loopback_address_does_not_choose_the_protocol() {
        let bridge = "docker0 000011AC 00000000 0001 0 0 0 0000FFFF 0 0 0";
        let default = "eth0 00000000 0100000A 0003 0 0 0 00000000 0 0 0";
        let link = "fe800000000000000000000000000001 02 40 20 80 eth0";
        let global = "fd000000000000000000000000000001 02 40 00 80 eth0";
        for (found, routes, addresses, wanted) in [
            ("127.0.1.1", "", global, "::"),
            ("127.0.1.1 fd00::1", bridge, global, "::"),
            ("127.0.1.1", default, global, "0.0.0.0"),
            ("127.0.1.1 fe80::1", bridge, link, "0.0.0.0"),
            ("127.0.1.1", "", "", "0.0.0.0"),
            ("fd00::1 10.0.0.1", "", global, "0.0.0.0"),
            ("fd00::1", default, global, "::"),
        ] {
            let ips = found.split(' ').map(|ip| ip.parse().unwrap());
            let chosen = wildcard(ips, shows_only_ipv6(routes, addresses));
            assert_eq!(chosen.to_string(), wanted, "{found} with {routes:?}");
        }
    }
}
