//! Decides which hosts and IP addresses HTTP jobs may contact.
//!
//! Invariant: a blocked address cannot be reached under any host name. Addresses are checked after name resolution, for
//! each connection, which defeats DNS rebinding.

use std::error::Error;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use punctual_wire::address::{is_localhost, without_brackets};
use reqwest::Url;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};

/// Addresses of cloud metadata services, which hand out the machine's credentials. Most others are link-local, and are
/// blocked for that reason.
const METADATA: [IpAddr; 4] = [
    IpAddr::V4(Ipv4Addr::new(100, 100, 100, 200)),
    IpAddr::V4(Ipv4Addr::new(168, 63, 129, 16)),
    IpAddr::V4(Ipv4Addr::new(192, 0, 0, 192)),
    IpAddr::V6(Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254)),
];

/// The rules for which hosts and addresses HTTP jobs may contact.
#[derive(Clone, Debug, Default)]
pub(super) struct AddressPolicy {
    /// Allowed hosts, such as `example.com` and `*.example.com`. If the list is empty, the tenant `default` may contact
    /// any host, and other tenants none.
    pub(super) allowed: Vec<String>,
    /// Whether to allow only public IP addresses.
    pub(super) is_public_only: bool,
}

impl AddressPolicy {
    /// Checks that the tenant may contact the URL's host. [`FilteringResolver`] later checks the addresses that a host
    /// name resolves to.
    pub(super) fn check(&self, tenant: &str, url: &Url) -> Result<(), String> {
        let host = url.host_str().unwrap_or_default();
        self.check_host(tenant, host, host)
    }

    /// Checks a URL without a DNS lookup, before any request is sent. Unlike `check`, the error does not name the host,
    /// and `localhost` is checked as a loopback address.
    pub(super) fn check_in_advance(&self, tenant: &str, url: &Url) -> Result<(), String> {
        const SHOWN: &str = "the host";
        let host = url.host_str().unwrap_or_default();
        self.check_host(tenant, host, SHOWN)?;
        match host.trim_end_matches('.').rsplit('.').next() {
            Some(label) if is_localhost(label) => self
                .check_address(Ipv4Addr::LOCALHOST.into())
                .map_err(|closed| closed.message(SHOWN)),
            _ => Ok(()),
        }
    }

    /// Applies the list of allowed hosts to a job's `Host` header, which can select another site on an allowed server.
    pub(super) fn check_host_header(
        &self,
        tenant: &str,
        call: &punctual_wire::HttpCall,
    ) -> Result<(), String> {
        call.host_headers().try_for_each(|value| {
            let parsed = value.parse::<hyper::http::uri::Authority>().ok();
            let parsed = parsed.filter(|_| !value.contains('@'));
            let parsed =
                parsed.ok_or("the Host header must be a host name with an optional port")?;
            self.check_host(
                tenant,
                &parsed.host().to_ascii_lowercase(),
                "the Host header",
            )
        })
    }

    fn check_host(&self, tenant: &str, host: &str, shown: &str) -> Result<(), String> {
        if self.allowed.is_empty() && tenant != "default" {
            return Err(format!(
                "HTTP jobs of tenant {tenant} need a list of allowed hosts; set http_calls.allow on the nodes, or --allow HOST on a worker"
            ));
        }
        if !self.allowed.is_empty() && !self.allowed.iter().any(|wanted| matches_host(wanted, host))
        {
            return Err(format!(
                "{shown} is not an allowed host for HTTP jobs; add it to http_calls.allow on the nodes, or to --allow on a worker"
            ));
        }
        match without_brackets(host).parse::<IpAddr>() {
            Ok(address) => self
                .check_address(address)
                .map_err(|closed| closed.message(shown)),
            Err(_) => Ok(()),
        }
    }

    /// Checks a host that a proxy will resolve again. `found` is the result of the local lookup.
    pub(super) fn check_for_proxy(
        &self,
        host: &str,
        found: std::io::Result<Vec<IpAddr>>,
    ) -> Result<(), String> {
        match found {
            // Every address must be allowed, because the proxy may pick any of them.
            Ok(found) => found
                .into_iter()
                .try_for_each(|ip| self.check_address(ip))
                .map_err(|closed| closed.message(host)),
            // Behind a proxy, external names often do not resolve. Accept that if the host is on the allow list, or
            // private addresses are allowed anyway.
            Err(_) if !self.is_public_only || !self.allowed.is_empty() => Ok(()),
            Err(why) => Err(format!(
                "{host} cannot be resolved here, so its address cannot be checked before the proxy connects to it \
                 ({why}); list the host with --allow or in http_calls.allow"
            )),
        }
    }

    /// Checks that HTTP jobs may contact `address`.
    fn check_address(&self, address: IpAddr) -> Result<(), BlockReason> {
        match address {
            _ if is_always_blocked(address) => Err(BlockReason::AlwaysBlocked),
            _ if self.is_public_only && is_private(address) => Err(BlockReason::PrivateNetwork),
            _ => Ok(()),
        }
    }
}

/// The reason why an address is blocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BlockReason {
    AlwaysBlocked,
    PrivateNetwork,
}

impl BlockReason {
    fn message(self, host: &str) -> String {
        match self {
            Self::AlwaysBlocked => format!(
                "{host} is blocked: HTTP jobs may never contact link-local, multicast, broadcast or cloud metadata addresses"
            ),
            Self::PrivateNetwork => format!(
                "{host} is in a private network, but HTTP jobs are limited to public addresses; enable http_calls.private_networks on the nodes, or set http_calls.enabled = false and run `punctual worker --http --queue '*'` in that network"
            ),
        }
    }
}

pub(super) fn matches_host(wanted: &str, host: &str) -> bool {
    let wanted = wanted.to_ascii_lowercase();
    match wanted.strip_prefix('*') {
        Some(end) => host.len() > end.len() && host.ends_with(end),
        None => host == wanted,
    }
}

/// A DNS resolver that omits blocked addresses.
pub(super) struct FilteringResolver(pub(super) AddressPolicy);

impl Resolve for FilteringResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let places = self.0.clone();
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let (mut open, mut closed) = (Vec::new(), BlockReason::AlwaysBlocked);
            for address in found {
                match places.check_address(address.ip()) {
                    Ok(()) => open.push(address),
                    Err(why) => closed = why,
                }
            }
            match open.is_empty() {
                true => Err(Box::<dyn Error + Send + Sync>::from(
                    closed.message(name.as_str()),
                )),
                false => Ok(Box::new(open.into_iter()) as Addrs),
            }
        })
    }
}

/// Whether an address is blocked regardless of the configuration.
fn is_always_blocked(address: IpAddr) -> bool {
    METADATA.contains(&address)
        || match address {
            IpAddr::V4(v4) => {
                v4.is_link_local() || v4.is_multicast() || v4.is_broadcast() || v4.octets()[0] == 0
            }
            IpAddr::V6(v6) => {
                let is_closed_inside =
                    embedded_ipv4(v6).is_some_and(|v4| is_always_blocked(v4.into()));
                is_closed_inside
                    || v6.is_unicast_link_local()
                    || v6.is_multicast()
                    || v6.is_unspecified()
            }
        }
}

/// Whether an address is loopback, private or reserved, rather than on the public internet.
fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => {
            let [a, b, c, _] = v4.octets();
            v4.is_private()
                || v4.is_loopback()
                || v4.is_documentation()
                || a >= 240
                || (a, b, c) == (192, 0, 0)
                || (a == 100 && b & 0xc0 == 64)
                || (a == 198 && b & 0xfe == 18)
        }
        IpAddr::V6(v6) => {
            let first = v6.segments()[0];
            embedded_ipv4(v6).is_some_and(|v4| is_private(v4.into()))
                || v6.is_loopback()
                || first & 0xfe00 == 0xfc00
                || first & 0xffc0 == 0xfec0
                || (first, v6.segments()[1]) == (0x2001, 0xdb8)
        }
    }
}

/// Extracts the IPv4 address from an IPv4-mapped, IPv4-compatible, NAT64 or 6to4 address.
fn embedded_ipv4(v6: Ipv6Addr) -> Option<Ipv4Addr> {
    let [a, b, c, d, e, f, g, h] = v6.segments();
    let two = |high: u16, low: u16| Ipv4Addr::from((u32::from(high) << 16) | u32::from(low));
    match (a, b, c, d, e, f) {
        (0, 0, 0, 0, 0, 0xffff) | (0x64, 0xff9b, 0, 0, 0, 0) => Some(two(g, h)),
        // `g != 0` excludes the loopback address `::1`, which looks like an IPv4-compatible address.
        (0, 0, 0, 0, 0, 0) if g != 0 => Some(two(g, h)),
        (0x2002, ..) => Some(two(b, c)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_and_link_local_addresses_are_blocked_in_every_notation() {
        for host in [
            "169.254.169.254",
            "2852039166",
            "0xa9fea9fe",
            "169.254.43518",
            "[::ffff:169.254.169.254]",
            "[64:ff9b::a9fe:a9fe]",
            "[2002:a9fe:a9fe::1]",
            "[::169.254.169.254]",
            "100.100.100.200",
            "168.63.129.16",
            "[fd00:ec2::254]",
            "[fe80::1]",
            "[ff02::1]",
            "[::]",
            "0.0.0.0",
            "0",
            "255.255.255.255",
            "224.0.0.1",
        ] {
            let url = Url::parse(&format!("http://{host}/latest/meta-data")).unwrap();
            let refused = AddressPolicy::default().check("default", &url);
            assert!(refused.is_err_and(|why| why.contains("never")), "{host}");
        }
        for host in [
            "127.0.0.1",
            "[::1]",
            "10.0.0.1",
            "192.0.2.1",
            "[2001:db8::1]",
            "a.example",
        ] {
            let url = Url::parse(&format!("http://{host}/")).unwrap();
            assert_eq!(
                AddressPolicy::default().check("default", &url),
                Ok(()),
                "{host}"
            );
        }
    }

    #[test]
    fn the_allow_list_binds_all_tenants_and_only_default_works_without_it() {
        let only = |hosts: &[&str]| AddressPolicy {
            allowed: hosts.iter().map(|host| (*host).to_owned()).collect(),
            is_public_only: false,
        };
        let listed = only(&["API.example.com", "*.hooks.example"]);
        let check = |places: &AddressPolicy, tenant: &str, host: &str| {
            let url = Url::parse(&format!("https://{host}/")).unwrap();
            places.check(tenant, &url).is_ok()
        };
        for (host, is_open) in [
            ("api.example.com", true),
            ("a.hooks.example", true),
            ("hooks.example", false),
            ("evilhooks.example", false),
            ("example.com", false),
            ("api.example.com.evil.example", false),
        ] {
            assert_eq!(check(&listed, "acme", host), is_open, "{host}");
            assert_eq!(check(&listed, "default", host), is_open, "{host}");
        }
        assert!(!check(&AddressPolicy::default(), "acme", "api.example.com"));
        let literal = only(&["169.254.169.254"]);
        assert!(
            !check(&literal, "default", "169.254.169.254"),
            "never means never"
        );
    }

    #[test]
    fn public_only_blocks_private_networks() {
        let public = AddressPolicy {
            is_public_only: true,
            ..AddressPolicy::default()
        };
        for host in [
            "127.0.0.1",
            "10.1.2.3",
            "172.16.0.1",
            "192.168.1.1",
            "100.64.0.1",
            "198.18.0.1",
            "[::1]",
            "[fd12::1]",
            "[::ffff:10.0.0.1]",
            "[64:ff9b::a00:1]",
        ] {
            let url = Url::parse(&format!("http://{host}/")).unwrap();
            let refused = public.check("default", &url);
            assert!(
                refused.is_err_and(|why| why.contains("private network")),
                "{host}"
            );
            assert_eq!(
                AddressPolicy::default().check("default", &url),
                Ok(()),
                "{host}"
            );
        }
        for host in ["93.184.216.34", "[2606:2800:220:1::1]", "example.com"] {
            let url = Url::parse(&format!("http://{host}/")).unwrap();
            assert_eq!(public.check("default", &url), Ok(()), "{host}");
        }
    }

    #[test]
    fn behind_a_proxy_every_address_must_pass_and_unknown_names_must_be_listed() {
        let mut places = AddressPolicy {
            is_public_only: true,
            ..AddressPolicy::default()
        };
        let found = |all: &[&str]| Ok(all.iter().map(|ip| ip.parse().unwrap()).collect());
        let unknown = || Err(std::io::Error::other("no such host"));
        assert!(
            places
                .check_for_proxy("a", found(&["93.184.216.34"]))
                .is_ok()
        );
        assert!(
            places
                .check_for_proxy("a", found(&["93.184.216.34", "10.0.0.1"]))
                .is_err()
        );
        assert!(places.check_for_proxy("a", unknown()).is_err());
        places.allowed.push("a".into());
        assert!(places.check_for_proxy("a", unknown()).is_ok());
    }

    #[tokio::test]
    async fn host_names_are_checked_by_their_addresses() {
        let resolve = |places: &AddressPolicy, name: &str| {
            FilteringResolver(places.clone()).resolve(name.parse().unwrap())
        };
        let found = resolve(&AddressPolicy::default(), "localhost").await;
        assert!(found.is_ok_and(|mut addresses| addresses.next().is_some()));
        // A resolver also accepts an IP address as a host name.
        let refused = resolve(&AddressPolicy::default(), "169.254.169.254").await;
        assert!(refused.is_err_and(|why| why.to_string().contains("never")));
        let public = AddressPolicy {
            is_public_only: true,
            ..AddressPolicy::default()
        };
        let refused = resolve(&public, "localhost").await;
        assert!(refused.is_err_and(|why| why.to_string().contains("private network")));
    }
}
