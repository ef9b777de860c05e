//! Derives the settings of each component of a node from the configuration.

use std::collections::BTreeMap;
use std::time::Duration;

use punctual_api::ApiConfig;
use punctual_api::access::AuthMode;
use punctual_base::address::{split_port, without_brackets, without_port, without_scheme};
use punctual_base::time::Millis;
use punctual_base::{record, width};
use punctual_config::{PeerConfig, ServeConfig};
use punctual_http::ServerConfig;
use punctual_leader::LeaderSettings;
use punctual_leader::clock::ClockLimits;
use punctual_raft::{ConfiguredAddresses, NodeAddress, RaftSettings, names_a_host};

/// Returns the addresses at which other nodes reach this node.
#[must_use]
pub fn own_address(config: &ServeConfig) -> NodeAddress {
    members(config).remove(&config.node_id).unwrap_or_default()
}

pub(super) fn configured_addresses(config: &ServeConfig) -> ConfiguredAddresses {
    let explicit = match config.peers.is_empty() {
        true => NodeAddress {
            peer: config.peer_addr.clone().unwrap_or_default(),
            api: config.api_url.clone().unwrap_or_default(),
        },
        false => own_address(config),
    };
    // A node without a peer listener is alone, so a changed `listen` concerns no other node.
    let listeners = config.peer_listen.map(|peer| NodeAddress {
        peer: peer.to_string(),
        api: config.listen_url(),
    });
    ConfiguredAddresses {
        explicit,
        listeners: listeners.unwrap_or_default(),
    }
}

/// Returns the flags `--peer` and `--api` with which to add this node. A placeholder stands for a wildcard address.
pub(super) fn add_member_flags(config: &ServeConfig) -> String {
    let [peer, api] = [own_address(config).peer, config.own_api_url()].map(|address| {
        if names_a_host(&address) {
            address
        } else if address.is_empty() {
            "THIS-HOST:PORT".to_owned()
        } else {
            address
                .replace("0.0.0.0", "THIS-HOST")
                .replace("[::]", "THIS-HOST")
        }
    });
    format!("--peer {peer} --api {api}")
}

/// Returns the cluster's initial members: the nodes in `[[peers]]`, or only this node if there are none.
pub(super) fn members(config: &ServeConfig) -> BTreeMap<u64, NodeAddress> {
    if config.peers.is_empty() {
        let listener = config.peer_listen.map(|a| a.to_string());
        let peer = config.peer_addr.clone().or(listener).unwrap_or_default();
        let own = NodeAddress {
            peer,
            api: config.own_api_url(),
        };
        return BTreeMap::from([(config.node_id, own)]);
    }
    let address = |peer: &PeerConfig| NodeAddress {
        peer: peer.peer_addr.clone(),
        api: peer.api_url.clone(),
    };
    config
        .peers
        .iter()
        .map(|peer| (peer.id, address(peer)))
        .collect()
}

pub(super) fn raft_settings(config: &ServeConfig) -> RaftSettings {
    let ms = |d: Duration| Millis::from(d).0;
    RaftSettings {
        heartbeat_ms: ms(config.raft.heartbeat),
        election_min_ms: ms(config.raft.election_min),
        election_max_ms: ms(config.raft.election_max),
        snapshot_log_bytes: config.snapshot.log_bytes,
        snapshot_interval_ms: ms(config.snapshot.interval),
        log_tail_bytes: config.snapshot.log_tail_bytes,
        clock_skew_max_ms: ms(config.max_clock_skew),
        auto_replace: config.auto_replace,
        auto_repair: config.auto_repair,
        auto_join: config.auto_join,
        supported_level: record::level().min(config.feature_level_max.unwrap_or(u16::MAX)),
        ..RaftSettings::default()
    }
}

pub(super) fn leader_settings(config: &ServeConfig) -> LeaderSettings {
    let count = |n: u32| width::to_usize(n.into());
    LeaderSettings {
        commands_max: count(config.bounds.queued_commands_max),
        claims_max: count(config.bounds.waiting_claims_max),
        memory: crate::memory::limit(config),
        busy_queues_max: count(config.metrics_busy_queues_max),
        purge_after: config.purge_after.map(Millis::from),
        clock: ClockLimits {
            skew: config.max_clock_skew.into(),
            leap: config.max_clock_leap.into(),
        },
        ..LeaderSettings::new(config.node_id)
    }
}

pub(super) fn api_config(config: &ServeConfig, disk_reserve: u64) -> ApiConfig {
    let count = |n: u32| width::to_usize(n.into());
    ApiConfig {
        node: config.node_id,
        version: env!("CARGO_PKG_VERSION"),
        hosts: hosts(config)
            .into_iter()
            .chain(config.console_tls_name().map(str::to_owned))
            .collect(),
        login: match (config.dev, config.insecure_no_auth) {
            (true, _) => AuthMode::Off,
            (_, true) => AuthMode::Optional,
            _ => AuthMode::Required,
        },
        cluster: config.cluster_name.clone(),
        disk_reserve,
        in_flight_max: 1_024,
        waiting_max: count(config.bounds.waiting_claims_max),
    }
}

/// Returns the host names under which clients may reach the API. The host name from the `[console_tls]` settings is not
/// included.
fn hosts(config: &ServeConfig) -> Vec<String> {
    let url = config.own_api_url();
    let name = match without_scheme(&url) {
        ipv6 if ipv6.ends_with(']') => ipv6,
        other => without_port(other),
    };
    let own = std::iter::once(name.to_owned()).chain(config.oidc.console_host());
    own.chain(config.api_hosts.iter().cloned()).collect()
}

/// Returns the names and IP addresses for a certificate that the node signs itself.
pub(super) fn certificate_names(config: &ServeConfig) -> Vec<String> {
    let (api, peer) = (hosts(config), own_address(config).peer);
    let peer = split_port(&peer).map(|(host, _)| host);
    let all = api
        .iter()
        .map(String::as_str)
        .chain(peer)
        .chain(["localhost", "127.0.0.1"]);
    let unique = std::collections::BTreeSet::from_iter(all.map(without_brackets));
    unique.into_iter().map(str::to_owned).collect()
}

/// Returns the keys of `[http_calls]` that differ from their defaults, as TOML for an invited node.
pub(super) fn http_calls_toml(config: &ServeConfig) -> String {
    let defaults = ServeConfig::default();
    let line = |key: &punctual_config::keys::Key| {
        let name = key.path.strip_prefix("http_calls.")?;
        let value = match name {
            "proxy" => format!("{:?}", config.http_calls.proxy.as_ref()?.with_credentials()),
            _ => (key.get)(config)?,
        };
        ((key.get)(&defaults).as_ref() != Some(&value)).then(|| format!("{name} = {value}\n"))
    };
    punctual_config::keys::keys().filter_map(line).collect()
}

pub(super) fn server_config(config: &ServeConfig) -> ServerConfig {
    ServerConfig {
        connections_max: width::to_usize(config.bounds.connections_max.into()),
        ..ServerConfig::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn configured_values_reach_their_components() {
        let text = "purge_after = \"3d\"\n\
                    [raft]\nheartbeat = \"60ms\"\nelection_min = \"300ms\"\nelection_max = \"700ms\"\n\
                    [snapshot]\nlog_bytes = \"2MiB\"\ninterval = \"11s\"\nlog_tail_bytes = \"3MiB\"\n\
                    [bounds]\nconnections_max = 17\nwaiting_claims_max = 18\nqueued_commands_max = 99\n";
        let config = ServeConfig::parse(text).expect("a good file");
        let raft = raft_settings(&config);
        let elections = (
            raft.heartbeat_ms,
            raft.election_min_ms,
            raft.election_max_ms,
        );
        assert_eq!(elections, (60, 300, 700));
        let log = (
            raft.snapshot_log_bytes,
            raft.snapshot_interval_ms,
            raft.log_tail_bytes,
        );
        assert_eq!(log, (2 << 20, 11_000, 3 << 20));
        let leader = leader_settings(&config);
        assert_eq!((leader.commands_max, leader.claims_max), (99, 18));
        assert_eq!(leader.purge_after, Some(Millis::days(3)));
        assert_eq!(api_config(&config, 0).waiting_max, 18);
        assert_eq!(server_config(&config).connections_max, 17);
    }

    #[test]
    fn add_member_is_never_suggested_with_a_wildcard() {
        let flags = |more: &str| {
            let text = format!("listen = '[::]:1'\npeer_listen = '0.0.0.0:2'\n{more}");
            add_member_flags(&ServeConfig::parse(&text).expect("a good file"))
        };
        assert_eq!(flags(""), "--peer THIS-HOST:2 --api http://THIS-HOST:1");
        assert_eq!(
            flags("peer_addr = '10.0.0.0:3'\napi_url = 'http://a'"),
            "--peer 10.0.0.0:3 --api http://a"
        );
    }

    #[test]
    fn an_ipv6_url_names_its_address_with_or_without_a_port() {
        for url in ["http://[fd00::1]", "http://[fd00::1]:7070"] {
            let config = ServeConfig::parse(&format!("api_url = '{url}'")).expect("a good file");
            assert_eq!(hosts(&config), ["[fd00::1]"]);
        }
    }

    #[test]
    fn the_api_accepts_the_configured_host_names() {
        let text = "api_url = \"http://jobs-1.example:7070\"\napi_hosts = [\"jobs.example\"]\n";
        let config = ServeConfig::parse(text).expect("a good file");
        assert_eq!(
            api_config(&config, 0).hosts,
            ["jobs-1.example", "jobs.example"]
        );
    }
}
