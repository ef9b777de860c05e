//! Loads the configuration of `punctual serve` from a TOML file, environment variables and flags. The result is a
//! [`ServeConfig`], or a list of all errors, each with its position and fix.
//!
//! Invariants:
//! 1. One table, [`keys::keys`], defines each key's name, description, default and allowed values. Both the parser and
//!    `config/reference.toml` are based on it.
//! 2. A [`ServeConfig`] that passed [`ServeConfig::check`] is complete: no setting is looked up elsewhere.
//! 3. Unknown keys are rejected, never ignored.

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

use punctual_base::address::host_in;
use punctual_raft::net::PeerSecrets;

mod backup;
mod check;
mod environment;
mod export;
pub mod keys;
mod load;
mod read;
pub mod reference;
mod toml_values;
pub mod value;

pub use backup::{BACKUP_DEFAULTS, BackupConfig, PACKAGED_BACKUPS};
pub use environment::{Environment, MEMORY_MIN, variable_of};
pub use load::{Loaded, Setting};
/// The earlier name of [`BadSetting`].
pub use read::BadSetting as Problem;
pub use read::{BadSetting, ConfigError};

/// The complete configuration of one node.
///
/// Durations are measured on the monotonic clock. Any change needs a restart of the node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServeConfig {
    /// Development: one node, loopback only, no authentication, and the manual clock is allowed.
    pub dev: bool,
    /// The clock that drives the cluster's time. [`ClockMode::Manual`] is allowed only with `dev`.
    pub clock: ClockMode,
    /// Maximum difference between the nodes' wall clocks. A leader that is further from the majority gives up
    /// leadership.
    pub max_clock_skew: Duration,
    /// Largest jump of the leader's wall clock that is accepted without confirmation by a majority or an operator.
    pub max_clock_leap: Duration,
    /// This node's number, unique in the cluster; at least 1.
    pub node_id: u64,
    /// Whether `node_id` is derived from the host name.
    pub node_id_from_hostname: bool,
    /// Name of the cluster. Nodes with a different cluster name cannot connect.
    pub cluster_name: String,
    /// Directory of everything the node stores; one per node, on a local disk.
    pub data_dir: PathBuf,
    /// Free disk space in bytes below which the leader rejects new work. If `None`, it is derived from the disk's size.
    pub disk_reserve: Option<u64>,
    /// Memory in bytes from which the default cache and buffer sizes are derived. If `None`, the container's limit is
    /// used.
    pub memory_limit: Option<u64>,
    /// The limit in effect: `memory_limit`, or else the container's limit.
    pub memory_budget: Option<u64>,
    /// The size of RocksDB's files, which an embedded node sets. A server derives it from its disk.
    pub file_bytes: Option<usize>,
    /// Where the API listens.
    pub listen: SocketAddr,
    /// URL under which clients and the other nodes reach this node's API; derived from `listen` when absent.
    pub api_url: Option<String>,
    /// URL of the console in notifications; [`ServeConfig::own_api_url`] when absent.
    pub console_url: Option<String>,
    /// Additional host names of the API, such as a load balancer's.
    pub api_hosts: Vec<String>,
    /// The API's certificate. Without one, the API uses plain HTTP.
    pub tls: TlsConfig,
    /// An additional certificate that the API port presents for the host name in `console_url`. It is for a node that
    /// otherwise signs its own certificates with `authority_file`.
    pub console_tls: TlsConfig,
    /// The certificate for connections between nodes. Without one, they use plain TCP.
    pub peer_tls: TlsConfig,
    /// The authorities that sign the certificates of nodes.
    pub peer_ca_file: Option<PathBuf>,
    /// The certificate authority with which the node signs its own certificates, instead of `tls` and `peer_tls`.
    pub authority_file: Option<PathBuf>,
    /// The address on which the node listens for other nodes. `None` for a single node.
    pub peer_listen: Option<SocketAddr>,
    /// The `host:port` at which other nodes reach `peer_listen`, for a node without `peers`.
    pub peer_addr: Option<String>,
    /// The highest feature level to which this node lets the cluster rise.
    pub feature_level_max: Option<u16>,
    /// How long ended plans and deleted resources are kept. `None` limits them only by number.
    pub purge_after: Option<Duration>,
    /// How many queues with work get their own metric series, in addition to the 100 oldest queues.
    pub metrics_busy_queues_max: u32,
    /// All nodes of the cluster, including this one. Empty for a single node.
    pub peers: Vec<PeerConfig>,
    /// Wait to be added to a running cluster instead of founding one from `peers`.
    pub join: bool,
    /// Whether a node that restarts with an empty disk becomes a voter again automatically.
    pub auto_replace: bool,
    /// Whether a node that finds its data damaged sets that data aside and copies the state from the cluster again.
    pub auto_repair: bool,
    /// Whether a node in `peers` that is not yet a member joins the running cluster automatically.
    pub auto_join: bool,
    /// Start even if the log has lost acknowledged entries. Allowed only for a single node.
    pub accept_data_loss: bool,
    /// Give full access to requests without a token.
    pub insecure_no_auth: bool,
    /// The file with the first admin token. If `None`, the cluster generates the token.
    pub admin_token_file: Option<PathBuf>,
    /// The shared secrets with which nodes authenticate each other.
    pub peer_secrets: PeerSecrets,
    /// The file from which `peer_secrets` is read.
    pub peer_secret_file: Option<PathBuf>,
    /// Whether `peer_listen` may be a non-loopback address although no peer secret is set.
    pub peer_port_unprotected: bool,
    pub log: LogConfig,
    /// Heartbeat and election timing.
    pub raft: RaftConfig,
    /// Snapshot frequency and log retention.
    pub snapshot: SnapshotConfig,
    /// Memory limits of the store.
    pub store: StoreConfig,
    /// Limits on connections, workers' long polls and queued writes.
    pub bounds: BoundsConfig,
    /// Settings of the built-in worker for HTTP jobs.
    pub http_calls: HttpCallsConfig,
    /// Single sign-on.
    pub oidc: punctual_oidc::Settings,
    /// Scheduled backups.
    pub backup: BackupConfig,
}

/// One node in the cluster's initial membership (`[[peers]]`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerConfig {
    /// The node's id.
    pub id: u64,
    /// The `host:port` at which other nodes reach the node.
    pub peer_addr: String,
    /// The URL of the node's API.
    pub api_url: String,
}

/// The clock that drives the cluster's time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClockMode {
    /// The machine's clock.
    #[default]
    System,
    /// A clock that advances only through `POST /v1/dev/clock:advance`.
    Manual,
}

impl ClockMode {
    /// Returns the value as it is written in the configuration file.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::System => "system",
            Self::Manual => "manual",
        }
    }
}

/// The PEM files of a certificate and its key. Set both or neither.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsConfig {
    /// The certificate, followed by any intermediate certificates.
    pub certificate_file: Option<PathBuf>,
    /// The certificate's private key.
    pub key_file: Option<PathBuf>,
}

/// Logging to standard error.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// A `tracing` filter, such as `info` or `info,punctual_raft=debug`.
    pub level: String,
    pub format: LogFormat,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
}

impl LogFormat {
    /// Returns the value as it is written in the configuration file.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Text => "text",
            Self::Json => "json",
        }
    }
}

/// Heartbeat and election timing. An unresponsive leader is replaced after `election_max`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RaftConfig {
    /// Pause between two heartbeats of the leader; below half of `election_min`.
    pub heartbeat: Duration,
    /// Minimum wait before a node starts another election.
    pub election_min: Duration,
    /// Maximum wait before a node starts another election. Must be above `election_min`.
    pub election_max: Duration,
}

/// Snapshot frequency and log retention.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotConfig {
    /// A snapshot is taken after this many bytes of log.
    pub log_bytes: u64,
    /// A snapshot is also taken after this time, if anything changed.
    pub interval: Duration,
    /// Bytes of applied log to keep, so that a node that was down can catch up without a snapshot.
    pub log_tail_bytes: u64,
}

/// Memory limits of the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoreConfig {
    /// Block cache, in bytes.
    pub cache_bytes: u64,
    /// Unflushed writes held in memory, in bytes.
    pub write_buffer_bytes: u64,
}

/// Limits on connections, workers' long polls and queued writes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundsConfig {
    /// Maximum number of open API connections.
    pub connections_max: u32,
    /// Maximum number of workers' long polls that wait for jobs at the leader.
    pub waiting_claims_max: u32,
    /// Maximum number of commands that wait to be written to the log. Further writes get status 429.
    pub queued_commands_max: u32,
}

/// Settings of the node's built-in worker for HTTP jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpCallsConfig {
    /// Whether this node runs HTTP jobs.
    pub enabled: bool,
    /// Maximum number of concurrent HTTP jobs.
    pub slots: u32,
    /// Maximum number of concurrent requests to one host.
    pub per_host: u32,
    /// The hosts that HTTP jobs may contact. If empty, the tenant `default` may contact any host, and other tenants
    /// none.
    pub allow: Vec<String>,
    /// Whether HTTP jobs may contact private networks.
    pub private_networks: bool,
    /// The directory of the secret files that HTTP jobs can reference.
    pub secrets: Option<PathBuf>,
    /// Whether a URL or body gets only the secrets that its job lists in `http.secrets`.
    pub require_secret_list: bool,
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
            require_secret_list: false,
            proxy: None,
            no_proxy: Vec::new(),
        }
    }
}

/// The default port of the API.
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
            memory_budget: None,
            file_bytes: None,
            listen: SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), DEFAULT_PORT),
            api_url: None,
            console_url: None,
            api_hosts: Vec::new(),
            tls: TlsConfig::default(),
            console_tls: TlsConfig::default(),
            peer_tls: TlsConfig::default(),
            peer_ca_file: None,
            authority_file: None,
            peer_listen: None,
            peer_addr: None,
            feature_level_max: None,
            purge_after: None,
            metrics_busy_queues_max: 500,
            peers: Vec::new(),
            join: false,
            auto_replace: true,
            auto_repair: false,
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
    /// The environment variable `PUNCTUAL_PEER_SECRET`. It has no flag, because other users can see a process's
    /// arguments.
    pub peer_secrets: Option<PeerSecrets>,
    /// `--log-level`.
    pub log_level: Option<String>,
    /// `--log-format`.
    pub log_format: Option<LogFormat>,
    /// The environment, which takes precedence over the file but not over the flags.
    pub environment: Environment,
}

impl Overrides {
    /// Returns each overridden key, with the name of the flag or variable that set it.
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
    /// Reads `file` (or uses the defaults if `None`), applies `flags`, and validates the result.
    ///
    /// # Errors
    /// [`ConfigError`] with every problem found: an unreadable file, syntax errors, unknown keys, values out of range,
    /// and keys that contradict each other.
    pub fn load(file: Option<&Path>, flags: &Overrides) -> Result<Self, ConfigError> {
        Loaded::read(file, flags).map(|loaded| loaded.config)
    }

    /// Reads the text of a configuration file; the caller checks the result ([`Self::check`]).
    ///
    /// # Errors
    /// Every mistake found, with line and column.
    pub fn parse(text: &str) -> Result<Self, Vec<BadSetting>> {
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

    fn read_secret_file(&mut self) -> Vec<BadSetting> {
        let Some(path) = &self.peer_secret_file else {
            return Vec::new();
        };
        let read = match self.peer_secrets.are_set() {
            true => Err("and peer_secret are both set; keep one of them".to_owned()),
            false => read_peer_secret(path),
        };
        match read {
            Ok(secrets) => self.peer_secrets = secrets,
            Err(why) => return vec![BadSetting::of_key("peer_secret_file", why)],
        }
        Vec::new()
    }

    /// The directory `backups` next to the data directory. It is the default backup directory if Punctual was not
    /// installed from the operating system package.
    #[must_use]
    pub fn backups_beside_data(&self) -> PathBuf {
        self.data_dir.with_file_name("backups")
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

    /// The host name in `console_url`, for which the node presents the `[console_tls]` certificate. `None` if no such
    /// certificate is configured.
    #[must_use]
    pub fn console_tls_name(&self) -> Option<&str> {
        self.console_tls.certificate_file.as_ref()?;
        Some(host_in(
            self.console_url.as_ref()?.strip_prefix("https://")?,
        ))
    }

    #[must_use]
    pub const fn uses_https(&self) -> bool {
        self.tls.certificate_file.is_some() || self.authority_file.is_some()
    }

    /// URL of the address that the API listens on.
    #[must_use]
    pub fn listen_url(&self) -> String {
        let scheme = if self.uses_https() { "https" } else { "http" };
        format!("{scheme}://{}", self.listen)
    }
}

/// Reads a `peer_secret_file`. An error names the file, but never includes its content.
pub fn read_peer_secret(path: &std::path::Path) -> Result<PeerSecrets, String> {
    PeerSecrets::read_file(path).map_err(|why| format!("{} {why}", path.display()))
}

#[cfg(test)]
mod tests;
