//! Splits addresses such as `jobs.example:7070` or `https://[::1]:7070`, and recognises hosts that mean this machine,
//! such as `localhost`. It does no DNS lookups.
//!
//! Invariant: the accepted address formats never change, because settings and security checks depend on them. That
//! rules out a standard URL parser, which would reject some of them, such as `::1:7170`.

use std::net::{IpAddr, Ipv6Addr};

/// Turns `[::1]` into `::1`. Other hosts stay as they are.
#[must_use]
pub fn without_brackets(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}

/// The text after `://`, or all of it if there is no scheme.
#[must_use]
pub fn without_scheme(address: &str) -> &str {
    address.split_once("://").map_or(address, |(_, rest)| rest)
}

/// The text after `http://` or `https://`. Returns `None` for any other scheme.
#[must_use]
pub fn after_http_scheme(url: &str) -> Option<&str> {
    url.strip_prefix("http://").or(url.strip_prefix("https://"))
}

/// Removes the port from `host:port` by cutting at the last colon. Do not pass an IPv6 address without a port, because
/// the end of the address would be cut off instead.
#[must_use]
pub fn without_port(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

/// Splits `host:port`. The host keeps any brackets.
#[must_use]
pub fn split_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

/// Like [`split_port`], but an address without a port gets `default`. An IPv6 address must be in brackets.
#[must_use]
pub fn split_port_or(address: &str, default: u16) -> Option<(&str, u16)> {
    if address.ends_with(']') || !address.contains(':') {
        return Some((address, default));
    }
    split_port(address)
}

/// The host and any port of a URL, without credentials or a path. Returns `None` if the URL has no scheme.
#[must_use]
pub fn host_and_port_in(url: &str) -> Option<&str> {
    let (_, rest) = url.split_once("://")?;
    let authority = rest.split(['/', '\\', '?', '#']).next()?;
    authority.rsplit('@').next()
}

/// Whether `address` has a host and a port other than 0.
#[must_use]
pub fn is_host_and_port(address: &str) -> bool {
    split_port(address).is_some_and(|(host, port)| !host.is_empty() && port > 0)
}

/// Extracts the host from `host`, `host:port` or `scheme://host:port`, without IPv6 brackets or a trailing dot.
#[must_use]
pub fn host_in(address: &str) -> &str {
    let address = without_scheme(address);
    let host = match address.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => address.split(':').next(),
    };
    host.unwrap_or(address).trim_end_matches('.')
}

/// The name or IP address in a request's `Host` header. Unlike [`host_in`], it returns `None` for malformed text.
#[must_use]
pub fn host_in_header(host: &str) -> Option<&str> {
    let (name, port) = match host.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
        Some((address, port)) => {
            address.parse::<Ipv6Addr>().ok()?;
            (address, port)
        }
        None => host.split_at(host.find(':').unwrap_or(host.len())),
    };
    let is_port = match port.strip_prefix(':') {
        Some(digits) => digits.len() <= 5 && digits.bytes().all(|b| b.is_ascii_digit()),
        None => port.is_empty(),
    };
    let is_plain = |b: u8| b.is_ascii_alphanumeric() || b"-._:".contains(&b);
    (is_port && !name.is_empty() && name.bytes().all(is_plain)).then_some(name)
}

/// Extracts the IP address from `host:port` or from a base URL. Returns `None` if the host is a DNS name.
#[must_use]
pub fn ip_in(address: &str) -> Option<IpAddr> {
    let host = without_port(address.rsplit("://").next()?);
    host.trim_matches(['[', ']']).parse().ok()
}

/// Whether `name` is `localhost`, in upper or lower case.
#[must_use]
pub const fn is_localhost(name: &str) -> bool {
    name.eq_ignore_ascii_case("localhost")
}

/// Whether `host` is exactly `localhost` or a loopback address. Secrets may be sent to such a host without TLS.
#[must_use]
pub fn is_loopback(host: &str) -> bool {
    let host = without_brackets(host);
    host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

/// Like [`is_loopback`], but also accepts `0.0.0.0` and `::`, which lead to this machine when a client connects to them.
#[must_use]
pub fn is_loopback_or_wildcard(host: &str) -> bool {
    let ip = without_brackets(host).parse::<IpAddr>();
    is_loopback(host) || ip.is_ok_and(|ip| ip.is_unspecified())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_rule_accepts_and_rejects_the_released_spellings() {
        type Rule = fn(&str) -> bool;
        // Each row has a rule, the spellings that it accepts, and those that it rejects. Spaces separate them.
        #[rustfmt::skip]
        let table: [(Rule, &str, &str); 12] = [
            (is_localhost, "localhost LOCALHOST", "localhost. a.localhost 127.0.0.1"),
            (is_loopback, "localhost 127.8.9.1 ::1 [::1]", "LOCALHOST localhost. a.localhost 127.1 ::ffff:127.0.0.1 0.0.0.0 ]::1["),
            (is_loopback_or_wildcard, "localhost [::1] 0.0.0.0 [::]", "localhost.example 10.0.0.1"),
            (|it| is_loopback(without_port(it)), "localhost localhost:1 [::1]:1 ::1:7170", "[::1] 10.0.0.1:1"),
            (is_host_and_port, "a:1 a:+1 a:065535 [::1]:1 ::1:7170", "a a: :1 a:0 a:65536 [::1]"),
            (|it| split_port_or(it, 1).is_some_and(|(_, port)| port == 1), "a a:1 [::1] [::1]:1", "a: a:2 a:b [::1]:2 fe80::a"),
            (|it| host_and_port_in(it) == Some("a:1"), "http://a:1 http://a:1/b@c http://b:c@d@a:1?e http://a:1#b", "a:1 http://a"),
            (|it| host_and_port_in(it) == Some("a"), r"http://a\@b", "http://a@b"),
            (|it| after_http_scheme(it) == Some("a"), "http://a https://a", "a HTTP://a ftp://a"),
            (|it| matches!(host_in(it), "a" | "::1"), "a a.:1 https://a:1 [::1] http://[::1]:1", "::1 https://a/b"),
            (|it| matches!(host_in_header(it), Some("a" | "::1")), "a a: a:99999 [::1] [::1]:1", "[a] a:1.b a:123456 [::1]a b@a ::1 http://a"),
            (|it| ip_in(it).is_some(), "10.0.0.1 0.0.0.0:1 ::1:7170 https://[::]:1", "localhost:1 https://[::1]"),
        ];
        for (rule, accepted, rejected) in table {
            assert_eq!(accepted.split(' ').find(|it| !rule(it)), None, "{accepted}");
            assert_eq!(rejected.split(' ').find(|it| rule(it)), None, "{rejected}");
        }
    }
}
