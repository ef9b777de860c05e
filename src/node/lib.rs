//! One running node: everything put together, started, drained and stopped.
//!
//! Purpose: [`run`] opens the data directory, starts Raft, the leader loop and the API, and ends them in order.
//! Callers: `cli::serve`. Invariants:
//! 1. Raft and apply run on a thread of their own, so that API work never delays a heartbeat.
//! 2. A fault on the Raft path, a state that cannot be read while others have it, or a panic anywhere, ends the process: a
//!    supervisor starts it again, and recovery is the ordinary start.
//! 3. Stop order: not ready → leadership handed over → connections drained → Raft stopped → state flushed.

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

mod assemble;
mod certificates;
mod channels;
mod clock;
mod data_dir;
mod disk;
mod environment;
mod full_disk;
mod http_calls;
mod identity;
mod kept_clock;
mod log_lines;
mod logging;
mod reload;
mod resources;
mod settings;
mod stop;
mod time_service;
mod unreadable;
mod upkeep;

pub use data_dir::{DataDir, DataDirError};
pub use environment::environment;
pub use settings::own_address;

use certificates::Certificates;
use punctual_api::access::{Credential, FirstToken};
use punctual_base::fault::Fault;
use punctual_base::rt::SystemClock;
use punctual_base::time::{Clock, Timestamp};
use punctual_config::{Problem, ServeConfig};
use punctual_store::log::identity::ClaimError;

/// Why a node did not start, or stopped by itself. The text says what to do.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The data directory is another node's.
    #[error(transparent)]
    Claim(#[from] ClaimError),
    /// The configuration asks for something impossible here.
    #[error("{0}")]
    Config(String),
    /// An address cannot be listened on.
    #[error(
        "cannot listen on {address}: {source}; check whether another process uses the port (listen, peer_listen)"
    )]
    Listen {
        address: std::net::SocketAddr,
        /// The system's word.
        source: std::io::Error,
    },
    /// Storage or Raft.
    #[error("{0}")]
    Fault(#[from] Fault),
    /// The operating system refused threads or signals.
    #[error("the operating system refused {what}: {source}")]
    System {
        what: &'static str,
        /// Its word.
        source: std::io::Error,
    },
}

/// Tells the operator of this node something that no log may hold.
pub type Tell = Box<dyn Fn(&str) + Send + Sync>;

/// Starts a task that a higher layer runs beside the API for as long as the node serves.
pub type Background =
    fn(std::sync::Arc<punctual_api::Api>, &ServeConfig) -> futures::future::BoxFuture<'static, ()>;

/// Runs a node until it is told to stop (SIGTERM, SIGINT). Blocks; owns its runtimes. `tell` gets the first admin token, if
/// this node makes it.
///
/// # Errors
/// [`NodeError`] when it cannot start.
pub fn run(config: ServeConfig, tell: Tell, background: Background) -> Result<(), NodeError> {
    reload::defer_hangup()?;
    full_disk::wait(&config);
    live(config, tell, background).inspect_err(|error| full_disk::outlast(error))
}

fn live(mut config: ServeConfig, tell: Tell, background: Background) -> Result<(), NodeError> {
    let first = first_token(&config, tell)?;
    logging::install(&config.log).map_err(NodeError::Config)?;
    stop::end_process_on_panic();
    let files = resources::open_files(&config)?;
    config.bounds.connections_max = files.connections;
    resources::check_memory(&config);
    let data = DataDir::lock(&config.data_dir)?;
    disk::fit(&mut config, data.path());
    punctual_store::log::diverged::check(data.path())?;
    let threads = std::thread::available_parallelism().map_or(2, usize::from);
    // An entry passes through half a dozen tasks, one after the other: a second thread would be woken at each step.
    let raft_threads = runtime("raft", 1)?;
    // A core is left to Raft and the log: one more thread here would mostly wake up to steal.
    let api_threads = runtime("api", (threads - 1).clamp(1, 8))?;
    if !config.dev {
        api_threads.block_on(time_service::wait(
            SystemClock.monotonic(),
            time_service::ask,
        ));
    }
    let raft_handle = raft_threads.handle().clone();
    let outcome = api_threads.block_on(assemble::serve(
        config,
        &data,
        (files.store, first, background),
        raft_handle,
    ));
    // Blocking work (a flush, a checkpoint) may still hold a thread; what it protects is durable already.
    let patience = std::time::Duration::from_secs(2);
    api_threads.shutdown_timeout(patience);
    raft_threads.shutdown_timeout(patience);
    outcome
}

fn first_token(config: &ServeConfig, tell: Tell) -> Result<FirstToken, NodeError> {
    let given = given_token(config);
    let given = given.map_err(|why| NodeError::Config(format!("admin_token_file: {why}")))?;
    Ok(FirstToken { given, tell })
}

/// The first admin token, if a file holds it.
fn given_token(config: &ServeConfig) -> Result<Option<String>, String> {
    let Some(path) = &config.admin_token_file else {
        return Ok(None);
    };
    let token = punctual_base::text::read_secret(path);
    let token = token.map_err(|error| format!("{} cannot be read: {error}", path.display()))?;
    match Credential::of_header(&format!("Bearer {token}")) {
        Ok(_) => Ok(Some(token)),
        Err(_) => Err(format!(
            "{} contains no token; create one with: echo \"punctual_$(openssl rand -hex 32)\"",
            path.display()
        )),
    }
}

/// What is wrong with the files that a configuration names: [`run`] would not start with them.
#[must_use]
pub fn wrong_files(config: &ServeConfig) -> Vec<Problem> {
    let token = given_token(config).err();
    let token = token.map(|why| Problem::of_key("admin_token_file", why));
    let shown = Certificates::open(config).err();
    let issuers = punctual_oidc::Sso::new(&config.oidc).err();
    let issuers = issuers.map(|(key, why)| Problem::of_key(key, why));
    token.into_iter().chain(shown).chain(issuers).collect()
}

/// Says which certificates of a configuration run out soon.
#[must_use]
pub fn certificate_warnings(config: &ServeConfig, now: Timestamp) -> Vec<String> {
    let all = Certificates::open(config).map_or(Vec::new(), |opened| opened.all());
    all.iter().filter_map(|tls| tls.warning(now)).collect()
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
