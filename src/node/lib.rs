//! Runs one node. [`run`] opens the data directory, starts Raft, the leader loop and the API, and stops them in order.
//!
//! Invariants:
//! 1. Raft and the state machine have their own thread, so that API work never delays a heartbeat.
//! 2. The process exits on any panic or fault in Raft. A supervisor restarts it, and recovery is an ordinary start. Only
//!    a damaged member of a cluster goes on, in `rescue`.
//! 3. Shutdown order: report not ready, transfer leadership, drain connections, stop Raft, flush the state.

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

mod boot_clock;
mod certificates;
mod clock_sync_wait;
mod data_dir_lock;
mod disk;
mod disk_watchdog;
pub mod embedded;
mod environment;
mod erasure;
mod file_access;
mod full_disk;
mod http_calls;
mod identity;
mod lifecycle;
mod log_rate_limit;
mod logging;
mod manual_clock;
mod memory;
mod moved_address;
pub mod platform;
mod read_failures;
mod reload;
mod rescue;
mod resource_limits;
mod set_aside;
mod settings;
mod shared_settings;
mod stop;
mod store_maintenance;
mod token_file;

pub use data_dir_lock::{DataDir, DataDirError};
pub use disk::size_of_disk;
pub use environment::environment;
pub use file_access::unreadable_files;
pub use full_disk::DISK_FULL_STATUS;
pub use http_calls::http_handler;
pub use punctual_leader::clock::BOOT_SYNC_TIME;
pub use resource_limits::{free_bytes, raise_open_file_limit};
pub use settings::own_address;
pub use stop::{FAULT_STATUS, exit_at_once};

use certificates::Certificates;
use embedded::Embedding;
use punctual_api::access::BootstrapToken;
use punctual_base::fault::Fault;
use punctual_base::rt::SystemClock;
use punctual_base::time::{Clock, Timestamp};
use punctual_config::{BadSetting, ServeConfig};
use punctual_store::log::identity::DirectoryClaimError;
use token_file::TokenFile;

/// A file that `punctual init` puts in the data directory, so that a node with `join = true` founds a cluster. It is lost
/// with the data, so that node never founds a second one.
pub const FOUNDER_MARKER: &str = "new-cluster";

/// Why a node did not start, or stopped by itself. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The data directory is another node's.
    #[error(transparent)]
    Claim(#[from] DirectoryClaimError),
    /// The configuration cannot be used on this node.
    #[error("{0}")]
    Config(String),
    /// The data is damaged.
    #[error("{0}")]
    Damaged(String),
    /// An address cannot be listened on.
    #[error(
        "cannot listen on {address}: {source}; check whether another process uses the port (listen, peer_listen)"
    )]
    Listen {
        address: std::net::SocketAddr,
        source: std::io::Error,
    },
    /// A fault in storage or Raft.
    #[error("{0}")]
    Fault(#[from] Fault),
    /// A system call failed, such as starting threads or installing signal handlers.
    #[error("the operating system refused {what}: {source}")]
    System {
        what: &'static str,
        source: std::io::Error,
    },
}

/// Callback that shows the operator a secret that must not be logged, such as the first admin token.
pub type Tell = Box<dyn Fn(&str) + Send + Sync>;

/// Creates an extra task, such as scheduled backups, that runs beside the API for as long as the node serves.
pub type Background =
    fn(std::sync::Arc<punctual_api::Api>, &ServeConfig) -> futures::future::BoxFuture<'static, ()>;

/// Reads and validates the configuration again, with the flags and variables of the start.
pub type Reread = std::sync::Arc<dyn Fn() -> Result<ServeConfig, String> + Send + Sync>;

/// Runs a node until SIGTERM or SIGINT. It blocks, and creates its own runtimes. `tell` receives the first admin token,
/// if this node generates it.
///
/// # Errors
/// [`NodeError`] if the node cannot start.
pub fn run(
    config: ServeConfig,
    tell: Tell,
    background: Background,
    reread: Reread,
) -> Result<(), NodeError> {
    reload::defer_hangup()?;
    full_disk::wait(&config);
    rescue::set_directory(Some(config.data_dir.clone()));
    run_node(config, tell, background, reread, None)
        .inspect_err(|error| full_disk::restart_if_full(error))
        .map_err(rescue::after_failed_start)
}

/// Like [`run`], for a node that its parent process stops and restarts. The configuration must have an
/// `admin_token_file`.
///
/// # Errors
/// [`NodeError`] if the node cannot start.
pub fn run_embedded(
    config: ServeConfig,
    background: Background,
    embedding: Embedding,
) -> Result<(), NodeError> {
    full_disk::IS_EMBEDDED.store(true, std::sync::atomic::Ordering::Relaxed);
    let unchanged = config.clone();
    let reread = std::sync::Arc::new(move || Ok(unchanged.clone()));
    run_node(
        config,
        Box::new(|_| {}),
        background,
        reread,
        Some(embedding),
    )
    .inspect_err(|error| full_disk::restart_if_full(error))
    .map_err(rescue::after_failed_start)
}

fn run_node(
    mut config: ServeConfig,
    tell: Tell,
    background: Background,
    reread: Reread,
    embedding: Option<Embedding>,
) -> Result<(), NodeError> {
    let file = TokenFile::read(&config)
        .map_err(|why| NodeError::Config(format!("admin_token_file: {why}")))?;
    logging::install(&config.log).map_err(NodeError::Config)?;
    if let Some(warning) = &file.warning {
        tracing::warn!("{warning}");
    }
    let first = BootstrapToken {
        given: file.token,
        announce: tell,
    };
    stop::end_process_on_panic();
    punctual_base::ticks::align();
    let as_written = config.clone();
    let files = resource_limits::open_files(&config)?;
    config.bounds.connections_max = files.connections;
    resource_limits::check_memory(&config);
    let data = DataDir::lock(&config.data_dir)?;
    if embedding.is_some() {
        data.name_parent();
    }
    disk::fit(&mut config, data.path());
    set_aside::finish(data.path(), &config.cluster_name)?;
    if let Some(damage) = rescue::known_damage(data.path())? {
        let threads = runtime("raft", 1)?;
        let outcome = threads.block_on(rescue::run(&config, &data, &damage));
        logging::silence_raft();
        threads.shutdown_background();
        return outcome;
    }
    punctual_store::log::divergence_marker::check(data.path())?;
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    // Run Raft on one thread. Each log entry passes through about six tasks in sequence, so with more threads every
    // handover would cost a wake-up.
    let raft_threads = runtime("raft", 1)?;
    // Leave one core for Raft and the log. Another API thread would mostly wake up just to steal tasks.
    let api_threads = runtime("api", (threads - 1).clamp(1, 8))?;
    if !config.dev {
        api_threads.block_on(clock_sync_wait::wait(
            SystemClock.monotonic(),
            clock_sync_wait::ask,
        ));
    }
    let raft_handle = raft_threads.handle().clone();
    let outcome = api_threads.block_on(lifecycle::serve(
        (config, as_written),
        &data,
        files.store,
        first,
        (background, reread, embedding),
        raft_handle,
    ));
    // A flush or checkpoint may still occupy a thread. It can be abandoned, because its data is already durable.
    let patience = std::time::Duration::from_secs(2);
    api_threads.shutdown_timeout(patience);
    raft_threads.shutdown_timeout(patience);
    outcome
}

/// Checks the files that a configuration refers to, and returns the problems that would stop [`run`] from starting.
#[must_use]
pub fn wrong_files(config: &ServeConfig) -> Vec<BadSetting> {
    let token = TokenFile::read(config).err();
    let token = token.map(|why| BadSetting::of_key("admin_token_file", why));
    let shown = Certificates::open(config).err();
    let issuers = punctual_oidc::Sso::new(&config.oidc).err();
    let issuers = issuers.map(|(key, why)| BadSetting::of_key(key, why));
    token.into_iter().chain(shown).chain(issuers).collect()
}

/// Returns a warning for each configured certificate that expires soon, that clients would reject, or that the node
/// cannot load.
#[must_use]
pub fn certificate_warnings(config: &ServeConfig, now: Timestamp) -> Vec<String> {
    match Certificates::open(config) {
        Ok(opened) => opened
            .all()
            .iter()
            .flat_map(|tls| tls.warnings(now))
            .chain(opened.console_error)
            .collect(),
        Err(wrong) => vec![wrong.message],
    }
}

fn runtime(name: &'static str, threads: usize) -> Result<tokio::runtime::Runtime, NodeError> {
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(threads)
        .thread_name(name)
        .enable_all()
        .build()
        .map_err(|source| NodeError::System {
            what: "to start threads",
            source,
        })
}
