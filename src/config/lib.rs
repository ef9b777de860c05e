//! What `punctual serve` is told: a TOML file, environment variables and flags over it, checked as a whole.
//!
//! Purpose: turn a file and flags into one plain value, [`ServeConfig`], or into every mistake at once, each with its
//! place and the fix.
//! Callers: `cli::serve` and `cli::config` read it, `node::run` takes it. It uses `calendar` for durations and `raft` for the form of secrets,
//! and starts nothing.
//! Invariants:
//! 1. One table, [`keys::keys`], says what each key is called, means, defaults to and may be; the reader and
//!    `config/reference.toml` both come from it.
//! 2. A [`ServeConfig`] that passed [`ServeConfig::check`] is complete: nothing in it is looked up elsewhere.
//! 3. Unknown keys are refused, never ignored.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        clippy::cast_sign_loss,
        clippy::needless_pass_by_value,
        reason = "test data is small, and test doubles take what their traits give"
    )
)]

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use punctual_raft::net::PeerSecrets;

mod backup;
mod check;
mod environment;
pub mod keys;
mod loaded;
mod read;
pub mod reference;
mod typed;
pub mod value;

pub use backup::BackupConfig;
pub use environment::{Environment, variable_of};
pub use loaded::{Loaded, Setting};
pub use read::{ConfigError, Problem};

/// Everything one node is told at its start.
///
/// Durations are of the monotonic clock. Changing any of it needs a restart of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServeConfig {
    /// Development: one node, loopback only, no authentication, and the manual clock is allowed.
    pub dev: bool,
    /// Where replicated time comes from; [`ClockMode::Manual`] only with `dev`.
    pub clock: ClockMode,
    /// How far wall clocks may be apart, or leap, before the cluster asks who is right.
    pub max_clock_skew: Duration,
    /// How far a leader's wall clock may be from what it should show, before somebody has to vouch for it.
    pub max_clock_leap: Duration,
    /// This node's number, unique in the cluster; at least 1.
    pub node_id: u64,
    /// `node_id` was, or is to be, taken from the host name.
    pub node_id_from_hostname: bool,
    /// Name of the cluster; nodes of another name are refused.
    pub cluster_name: String,
    /// Directory of everything the node stores; one per node, on a local disk.
    pub data_dir: PathBuf,
    /// Free bytes on that disk below which a leader takes no new work; `None`: by the size of the disk.
    pub disk_reserve: Option<u64>,
    /// Bytes of memory from which the defaults of caches and buffers follow; `None`: the container's limit, if there is one.
    pub memory_limit: Option<u64>,
    /// Where the API listens.
    pub listen: SocketAddr,
    /// URL under which clients and the other nodes reach this node's API; derived from `listen` when absent.
    pub api_url: Option<String>,
    /// URL of the console in notifications; [`ServeConfig::own_api_url`] when absent.
    pub console_url: Option<String>,
    /// Further names under which clients reach it, such as that of a load balancer.
    pub api_hosts: Vec<String>,
    /// The certificate that clients are shown; without one the API speaks plain HTTP.
    pub tls: TlsConfig,
    /// The certificate that other nodes are shown; without one they speak plain TCP.
    pub peer_tls: TlsConfig,
    /// The authorities that sign the certificates of nodes.
    pub peer_ca_file: Option<PathBuf>,
    /// Where the node listens for other nodes; `None` for a node that is alone.
    pub peer_listen: Option<SocketAddr>,
    /// Every node of the cluster, this one included; empty for a node that is alone.
    pub peers: Vec<PeerConfig>,
    /// Wait to be added to a running cluster instead of founding one from `peers`.
    pub join: bool,
    /// A node that comes back with an empty disk gets its vote without an operator.
    pub auto_replace: bool,
    /// A node in `peers` that is not a member of the running cluster becomes one without an operator.
    pub auto_join: bool,
    /// Start although the node's own record says that its log lost acknowledged entries (a single node only).
    pub accept_data_loss: bool,
    /// Let everybody who sends no token do everything.
    pub insecure_no_auth: bool,
    /// The file that holds the first admin token, if the cluster is not to draw one.
    pub admin_token_file: Option<PathBuf>,
    /// What the nodes of the cluster know and strangers do not.
    pub peer_secrets: PeerSecrets,
    /// The file that it was, or is to be, read from.
    pub peer_secret_file: Option<PathBuf>,
    /// Let nodes listen for each other beyond loopback without a secret.
    pub peer_port_unprotected: bool,
    /// Logging.
    pub log: LogConfig,
    /// Elections.
    pub raft: RaftConfig,
    /// Snapshots and the log that is kept.
    pub snapshot: SnapshotConfig,
    /// Memory of the store.
    pub store: StoreConfig,
    /// Bounds on what waits in memory.
    pub bounds: BoundsConfig,
    /// The HTTP calls that the node makes.
    pub http_calls: HttpCallsConfig,
    /// Single sign-on.
    pub oidc: punctual_oidc::Settings,
    /// Scheduled backups.
    pub backup: BackupConfig,
}

/// Another node, or this one, as the cluster's first configuration names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerConfig {
    /// Its number.
    pub id: u64,
    /// `host:port` of its peer listener.
    pub peer_addr: String,
    /// URL of its API.
    pub api_url: String,
}

/// Where replicated time comes from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClockMode {
    /// The machine's clock.
    #[default]
    System,
    /// It stands still until `POST /v1/dev/clock:advance` moves it.
    Manual,
}

impl ClockMode {
    /// As the file says it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::Manual => "manual",
        }
    }
}

/// Certificate and key, in PEM; both or none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// The certificate, and those between it and the authority that clients trust.
    pub certificate_file: Option<PathBuf>,
    /// Its private key.
    pub key_file: Option<PathBuf>,
}

/// Logging to standard error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// Directives as `tracing` reads them: `info`, `info,punctual_raft=debug`.
    pub level: String,
    /// Form of a line.
    pub format: LogFormat,
}

/// Form of a log line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

impl LogFormat {
    /// As the file says it.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
        }
    }
}

/// Elections. A machine that vanished is replaced after `election_max`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftConfig {
    /// Pause between two heartbeats of the leader; below half of `election_min`.
    pub heartbeat: Duration,
    /// Shortest wait before a node stands again.
    pub election_min: Duration,
    /// Longest such wait; above `election_min`.
    pub election_max: Duration,
}

/// Snapshots and the log that is kept.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotConfig {
    /// A snapshot is taken after this many bytes of log.
    pub log_bytes: u64,
    /// Or after this time, if anything changed.
    pub interval: Duration,
    /// Log kept behind the applied index, so that a node that was away needs no snapshot.
    pub log_tail_bytes: u64,
}

/// Memory of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// Block cache, in bytes.
    pub cache_bytes: u64,
    /// Unflushed writes held in memory, in bytes.
    pub write_buffer_bytes: u64,
}

/// Bounds on what waits in memory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundsConfig {
    /// Open API connections.
    pub connections_max: u32,
    /// Claims that wait for work at the leader.
    pub waiting_claims_max: u32,
    /// Commands that wait for the log; more are answered 429.
    pub queued_commands_max: u32,
}

/// The HTTP calls that a node makes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpCallsConfig {
    /// Whether it makes any.
    pub enabled: bool,
    /// How many at a time.
    pub slots: u32,
    /// How many of them to one host.
    pub per_host: u32,
    /// Hosts that may be called; empty: any, for the tenant `default` alone.
    pub allow: Vec<String>,
    /// Private networks too.
    pub private_networks: bool,
    /// Directory of secrets.
    pub secrets: Option<PathBuf>,
    /// The forward proxy for requests.
    pub proxy: Option<punctual_client::worker::http::Proxy>,
    /// Hosts that bypass the proxy.
    pub no_proxy: Vec<String>,
}

impl Default for HttpCallsConfig {
    fn default() -> Self {
        Self {
            enabled: true,
            slots: 64,
            per_host: 32,
            allow: Vec::new(),
            private_networks: false,
            secrets: None,
            proxy: None,
            no_proxy: Vec::new(),
        }
    }
}

/// API port of a node that is told nothing.
pub const DEFAULT_PORT: u16 = 7070;

impl Default for ServeConfig {
    fn default() -> Self {
        Self {
            dev: false,
            clock: ClockMode::System,
            max_clock_skew: Duration::from_millis(500),
            max_clock_leap: Duration::from_secs(60),
            node_id: 1,
            node_id_from_hostname: false,
            cluster_name: "punctual".into(),
            data_dir: PathBuf::from("./punctual-data"),
            disk_reserve: None,
            memory_limit: None,
            listen: SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), DEFAULT_PORT),
            api_url: None,
            console_url: None,
            api_hosts: Vec::new(),
            tls: TlsConfig::default(),
            peer_tls: TlsConfig::default(),
            peer_ca_file: None,
            peer_listen: None,
            peers: Vec::new(),
            join: false,
            auto_replace: true,
            auto_join: false,
            accept_data_loss: false,
            insecure_no_auth: false,
            admin_token_file: None,
            peer_secrets: PeerSecrets::default(),
            peer_secret_file: None,
            peer_port_unprotected: false,
            log: LogConfig {
                level: "info".into(),
                format: LogFormat::Text,
            },
            raft: RaftConfig {
                heartbeat: Duration::from_millis(50),
                election_min: Duration::from_millis(250),
                election_max: Duration::from_millis(400),
            },
            snapshot: SnapshotConfig {
                log_bytes: 512 << 20,
                interval: Duration::from_secs(600),
                log_tail_bytes: 1 << 30,
            },
            store: StoreConfig {
                cache_bytes: 128 << 20,
                write_buffer_bytes: 64 << 20,
            },
            bounds: BoundsConfig {
                connections_max: 20_000,
                waiting_claims_max: 16_384,
                queued_commands_max: 65_536,
            },
            http_calls: HttpCallsConfig::default(),
            oidc: punctual_oidc::Settings::default(),
            backup: BackupConfig::default(),
        }
    }
}

/// Flags of `punctual serve` that override the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Overrides {
    /// `--dev`.
    pub dev: bool,
    /// `--listen`.
    pub listen: Option<SocketAddr>,
    /// `--data-dir`.
    pub data_dir: Option<PathBuf>,
    /// `--clock`.
    pub clock: Option<ClockMode>,
    /// `--join`.
    pub join: bool,
    /// `--accept-data-loss`.
    pub accept_data_loss: bool,
    /// `--insecure-no-auth`.
    pub insecure_no_auth: bool,
    /// The environment variable `PUNCTUAL_PEER_SECRET`; no flag, because everybody on a machine sees those.
    pub peer_secrets: Option<PeerSecrets>,
    /// `--log-level`.
    pub log_level: Option<String>,
    /// `--log-format`.
    pub log_format: Option<LogFormat>,
    /// Overrides the file too, but not the flags.
    pub environment: Environment,
}

impl Overrides {
    /// What is given, by key.
    fn given(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let all = [
            (self.dev, "dev", "--dev"),
            (self.listen.is_some(), "listen", "--listen"),
            (self.data_dir.is_some(), "data_dir", "--data-dir"),
            (self.clock.is_some(), "clock", "--clock"),
            (self.join, "join", "--join"),
            (
                self.insecure_no_auth,
                "insecure_no_auth",
                "--insecure-no-auth",
            ),
            (
                self.peer_secrets.is_some(),
                "peer_secret",
                "PUNCTUAL_PEER_SECRET",
            ),
            (self.log_level.is_some(), "log.level", "--log-level"),
            (self.log_format.is_some(), "log.format", "--log-format"),
        ];
        all.into_iter()
            .filter_map(|(is_given, key, name)| is_given.then_some((key, name)))
    }
}

impl ServeConfig {
    /// Reads `file` (defaults when `None`), lays `flags` over it and checks the whole.
    ///
    /// # Errors
    /// [`ConfigError`] with every mistake found: a file that cannot be read, syntax, unknown keys, values out of
    /// range, and keys that contradict each other.
    pub fn load(file: Option<&Path>, flags: &Overrides) -> Result<Self, ConfigError> {
        Loaded::read(file, flags).map(|loaded| loaded.config)
    }

    /// Reads the text of a configuration file; the caller checks the result ([`Self::check`]).
    ///
    /// # Errors
    /// Every mistake found, with line and column.
    pub fn parse(text: &str) -> Result<Self, Vec<Problem>> {
        read::parse(text).map(|(config, _)| config)
    }

    fn overlay(&mut self, flags: &Overrides) {
        self.dev |= flags.dev;
        self.join |= flags.join;
        self.accept_data_loss |= flags.accept_data_loss;
        self.insecure_no_auth |= flags.insecure_no_auth;
        if let Some(secrets) = &flags.peer_secrets {
            self.peer_secrets = secrets.clone();
            self.peer_secret_file = None;
        }
        if let Some(listen) = flags.listen {
            self.listen = listen;
        }
        if let Some(dir) = &flags.data_dir {
            self.data_dir.clone_from(dir);
        }
        if let Some(clock) = flags.clock {
            self.clock = clock;
        }
        if let Some(level) = &flags.log_level {
            self.log.level.clone_from(level);
        }
        if let Some(format) = flags.log_format {
            self.log.format = format;
        }
    }

    fn read_secret_file(&mut self) -> Vec<Problem> {
        let Some(path) = &self.peer_secret_file else {
            return Vec::new();
        };
        let read = match self.peer_secrets.are_set() {
            true => Err("and peer_secret are both set; keep one of them".to_owned()),
            false => read_peer_secret(path),
        };
        match read {
            Ok(secrets) => self.peer_secrets = secrets,
            Err(why) => return vec![Problem::of_key("peer_secret_file", why)],
        }
        Vec::new()
    }

    /// URL under which others reach this node's API.
    #[must_use]
    pub fn own_api_url(&self) -> String {
        if let Some(url) = &self.api_url {
            return url.clone();
        }
        let own = self.peers.iter().find(|p| p.id == self.node_id);
        own.map_or_else(|| self.listen_url(), |p| p.api_url.clone())
    }

    /// URL of the address that the API listens on.
    #[must_use]
    pub fn listen_url(&self) -> String {
        let scheme = match self.tls.certificate_file {
            Some(_) => "https",
            None => "http",
        };
        format!("{scheme}://{}", self.listen)
    }
}

/// Reads a `peer_secret_file`. The error names the file and never quotes it.
pub fn read_peer_secret(path: &std::path::Path) -> Result<PeerSecrets, String> {
    PeerSecrets::read_file(path).map_err(|why| format!("{} {why}", path.display()))
}

#[cfg(test)]
mod tests;
