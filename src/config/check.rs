//! Checks that the configuration keys are consistent with each other. It does no I/O.

use std::collections::BTreeSet;
use std::path::PathBuf;

use punctual_base::address::{host_in, is_loopback, without_port};
use punctual_raft::net::PeerSecrets;

use super::keys::EXAMPLE_SECRET;
use super::read::BadSetting;
use super::{ClockMode, ServeConfig};

impl ServeConfig {
    /// Every contradiction between keys; empty when the configuration can be used.
    #[must_use]
    pub fn check(&self) -> Vec<BadSetting> {
        let mut found = Vec::new();
        self.check_dev(&mut found);
        self.check_tls(&mut found);
        found.extend(self.console_tls_mistake());
        self.check_peer_port(&mut found);
        self.check_peers(&mut found);
        self.check_peer_addr(&mut found);
        self.check_raft(&mut found);
        self.check_log(&mut found);
        self.check_oidc(&mut found);
        self.backup.check(&mut found);
        found
    }

    fn check_dev(&self, found: &mut Vec<BadSetting>) {
        if self.clock == ClockMode::Manual && !self.dev {
            found.push(BadSetting::of_key(
                "clock",
                "the manual clock exists only in development; add --dev or write clock = \"system\"",
            ));
        }
        if self.dev && !self.peers.is_empty() {
            found.push(BadSetting::of_key(
                "dev",
                "development mode runs a single node; remove either [[peers]] or dev",
            ));
        }
        if self.dev && !self.listen.ip().is_loopback() {
            found.push(BadSetting::of_key(
                "listen",
                "in development mode, the node listens only on loopback; write \"127.0.0.1:7070\", or start it without --dev",
            ));
        }
    }

    fn check_tls(&self, found: &mut Vec<BadSetting>) {
        let missing = match (&self.tls.certificate_file, &self.tls.key_file) {
            (Some(_), None) => Some(("tls.key_file", "tls.certificate_file")),
            (None, Some(_)) => Some(("tls.certificate_file", "tls.key_file")),
            _ => None,
        };
        if let Some((missing, given)) = missing {
            let what = format!("is missing; {given} needs it");
            found.push(BadSetting::of_key(missing, what));
        }
        let url = self.own_api_url();
        if self.tls.certificate_file.is_some() && url.starts_with("http://") {
            let what =
                format!("{url}: [tls] is set, so this node accepts only HTTPS; write https://");
            found.push(BadSetting::of_key("api_url", what));
        }
        let has_files = self.tls.certificate_file.is_some() || self.peer_ca_file.is_some();
        if self.authority_file.is_some() && (has_files || self.dev || url.starts_with("http://")) {
            let what = "turns on TLS for both ports; remove [tls], [peer_tls] and dev, and write https:// in api_url";
            found.push(BadSetting::of_key("authority_file", what));
        }
    }

    fn console_tls_mistake(&self) -> Option<BadSetting> {
        const CERTIFICATE: &str = "console_tls.certificate_file";
        let wrong = |key: &str, what: &str| Some(BadSetting::of_key(key, what.to_owned()));
        match (
            &self.console_tls.certificate_file,
            &self.console_tls.key_file,
        ) {
            (None, None) => return None,
            (Some(_), Some(_)) => {}
            (Some(_), None) => {
                return wrong(
                    "console_tls.key_file",
                    "is missing; [console_tls] needs both files",
                );
            }
            (None, Some(_)) => {
                return wrong(CERTIFICATE, "is missing; [console_tls] needs both files");
            }
        }
        if self.authority_file.is_none() {
            return wrong(
                CERTIFICATE,
                "is only for a node from `punctual init` or `punctual join`; use [tls] instead",
            );
        }
        let Some(name) = self
            .console_tls_name()
            .filter(|it| it.parse::<std::net::IpAddr>().is_err())
        else {
            return wrong(
                "console_url",
                "must have the DNS name of the certificate in [console_tls], as in \"https://console.example.com:7070\"",
            );
        };
        let (own_url, own_peer) = (
            self.own_api_url(),
            self.peer_addr.as_deref().unwrap_or_default(),
        );
        let peers = self
            .peers
            .iter()
            .flat_map(|it| [it.api_url.as_str(), it.peer_addr.as_str()]);
        let used = [
            ("a name of this machine", "localhost"),
            ("in api_url", own_url.as_str()),
            ("in peer_addr", own_peer),
        ];
        let mut used = used
            .into_iter()
            .chain(
                self.api_hosts
                    .iter()
                    .map(|it| ("in api_hosts", it.as_str())),
            )
            .chain(peers.map(|it| ("in [[peers]]", it)));
        let (place, _) = used.find(|(_, address)| host_in(address).eq_ignore_ascii_case(name))?;
        let what = format!(
            "{name} is also {place}, so hosts and applications use it. They trust only the cluster's authority, and would \
             reject the certificate in [console_tls]; give the console a DNS name of its own"
        );
        wrong("console_url", &what)
    }

    /// The keys of `[peer_tls]`, each with its file.
    pub fn peer_tls_files(&self) -> [(&'static str, &Option<PathBuf>); 3] {
        [
            ("peer_tls.ca_file", &self.peer_ca_file),
            ("peer_tls.certificate_file", &self.peer_tls.certificate_file),
            ("peer_tls.key_file", &self.peer_tls.key_file),
        ]
    }

    fn check_peer_port(&self, found: &mut Vec<BadSetting>) {
        let secrets = &self.peer_secrets;
        if PeerSecrets::read(EXAMPLE_SECRET).is_ok_and(|example| example == *secrets) {
            let what = "is the publicly known example secret; generate your own with: openssl rand -hex 32";
            found.push(BadSetting::of_key("peer_secret", what));
        }
        let files = self.peer_tls_files();
        let has_tls = files.iter().any(|(_, file)| file.is_some());
        for (key, _) in files.iter().filter(|(_, file)| has_tls && file.is_none()) {
            found.push(BadSetting::of_key(
                key,
                "is missing; [peer_tls] needs all three files",
            ));
        }
        let has_tls = has_tls || self.authority_file.is_some();
        let has_secret = secrets.are_set() || self.peer_secret_file.is_some();
        if self.auto_join && !has_tls && !has_secret {
            let what = "needs a peer secret or [peer_tls], so that only your own nodes can join";
            found.push(BadSetting::of_key("auto_join", what));
        }
        if has_tls || has_secret || self.peer_port_unprotected {
            return;
        }
        let own = self.peer_listen.filter(|a| !a.ip().is_loopback());
        let mut others = self.peers.iter().map(|peer| &peer.peer_addr);
        let open = own.map(|a| ("peer_listen", a.to_string())).or_else(|| {
            let beyond = others.find(|address| !is_loopback(without_port(address)));
            beyond.map(|address| ("peers.peer_addr", address.clone()))
        });
        if let Some((key, address)) = open {
            let what = format!(
                "{address} is reachable from other machines, and the nodes have no shared secret to authenticate each \
                 other; generate one with `openssl rand -hex 32 > peer-secret`, copy it to every node, and write \
                 peer_secret_file = \"peer-secret\". Alternatively, set [peer_tls], or set peer_port_unprotected = true \
                 if only the nodes can reach that network"
            );
            found.push(BadSetting::of_key(key, what));
        }
    }

    fn check_peers(&self, found: &mut Vec<BadSetting>) {
        if self.join && self.peer_listen.is_none() {
            found.push(BadSetting::of_key(
                "join",
                "a node that joins a cluster needs peer_listen, the address on which it listens for the other nodes",
            ));
        }
        if self.peers.is_empty() {
            return;
        }
        if self.peer_listen.is_none() {
            found.push(BadSetting::of_key(
                "peer_listen",
                "is missing; with [[peers]], set it to the address on which this node listens for the other nodes",
            ));
        }
        if self.accept_data_loss && self.peers.len() > 1 {
            found.push(BadSetting::of_key(
                "--accept-data-loss",
                "is only for a single node; in a cluster, remove this node, empty its data_dir and add it again under a \
                 new node_id",
            ));
        }
        let listed = self.peers.iter().any(|p| p.id == self.node_id);
        if !listed && self.join {
            found.push(BadSetting::of_key(
                "peers",
                "cannot be combined with join; remove [[peers]], because a joining node learns the other nodes from the cluster",
            ));
        } else if !listed {
            found.push(BadSetting::of_key(
                "node_id",
                format!(
                    "{} is not among [[peers]]; list every node, including this one",
                    self.node_id
                ),
            ));
        }
        self.check_unique_peers(found);
    }

    fn check_peer_addr(&self, found: &mut Vec<BadSetting>) {
        let Some(address) = &self.peer_addr else {
            return;
        };
        let own = self.peers.iter().find(|peer| peer.id == self.node_id);
        let what = if self.peer_listen.is_none() {
            "needs peer_listen, the address on which this node listens for the other nodes"
        } else if !punctual_raft::names_a_host(address) {
            "is a wildcard; write the host name or IP address at which the other nodes reach this one"
        } else if own.is_some_and(|own| own.peer_addr != *address) {
            "differs from this node's entry in [[peers]]; remove it, and put the address in that entry"
        } else {
            return;
        };
        found.push(BadSetting::of_key("peer_addr", what));
    }

    fn check_unique_peers(&self, found: &mut Vec<BadSetting>) {
        let mut ids = BTreeSet::new();
        let mut places = BTreeSet::new();
        for peer in &self.peers {
            if !ids.insert(peer.id) {
                let what = format!("id {} appears twice; give every node its own id", peer.id);
                found.push(BadSetting::of_key("peers.id", what));
            }
            for (key, place) in [
                ("peers.peer_addr", &peer.peer_addr),
                ("peers.api_url", &peer.api_url),
            ] {
                if !places.insert(place.as_str()) {
                    let what = format!("{place} appears twice; give every node its own address");
                    found.push(BadSetting::of_key(key, what));
                }
            }
        }
        if self.peers.len() > 9 {
            found.push(BadSetting::of_key(
                "peers",
                "a cluster has at most nine nodes; three or five are usual",
            ));
        }
    }

    fn check_raft(&self, found: &mut Vec<BadSetting>) {
        let raft = &self.raft;
        if raft.election_max <= raft.election_min {
            found.push(BadSetting::of_key(
                "raft.election_max",
                "must be above raft.election_min, or nodes keep starting elections at the same moment",
            ));
        }
        if raft.heartbeat.saturating_mul(2) >= raft.election_min {
            found.push(BadSetting::of_key(
                "raft.heartbeat",
                "must be below half of raft.election_min, or a single lost heartbeat causes an election",
            ));
        }
    }

    fn check_oidc(&self, found: &mut Vec<BadSetting>) {
        let wrong = self.oidc.check().into_iter();
        found.extend(wrong.map(|(key, why)| BadSetting::of_key(key, why)));
        if self.dev && self.oidc.is_enabled() {
            let why = "a development node has no authentication; remove [oidc] or dev";
            found.push(BadSetting::of_key("dev", why));
        }
    }

    fn check_log(&self, found: &mut Vec<BadSetting>) {
        let directives = &self.log.level;
        if let Err(error) = directives.parse::<tracing_subscriber::filter::Targets>() {
            found.push(BadSetting::of_key(
                "log.level",
                format!("{directives:?}: {error}; write \"info\" or \"info,punctual_raft=debug\""),
            ));
        }
    }
}
