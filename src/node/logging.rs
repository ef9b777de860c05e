//! Sets up logging to standard error. Log lines are rate-limited (`log_rate_limit`), and never contain payloads,
//! results, keys or secrets.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tracing_subscriber::filter::{FilterExt as _, LevelFilter, Targets, dynamic_filter_fn};
use tracing_subscriber::fmt::layer;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, registry};

use crate::log_rate_limit::RateLimitedLog;
use punctual_base::rt::SystemClock;
use punctual_config::{LogConfig, LogFormat};

static IS_RAFT_STOPPING: AtomicBool = AtomicBool::new(false);

/// Drops openraft's messages from now on. During a shutdown, it logs an error for every request that is still under way.
pub(super) fn silence_raft() {
    IS_RAFT_STOPPING.store(true, Ordering::Relaxed);
}

/// Installs the process's logger. A second call changes nothing.
///
/// # Errors
/// A message if the log level cannot be parsed.
pub(super) fn install(config: &LogConfig) -> Result<(), String> {
    // Silence openraft unless the log level names it. It logs every step at "info", and about 20 warnings per second
    // for a dead node, which `punctual_raft` reports once a minute.
    let quiet = if config.level.contains("openraft") {
        ""
    } else {
        ",openraft=error"
    };
    // rustls warns on every connection from a client that sends an IP address as the server name, which is harmless.
    let quiet_tls = match config.level.contains("rustls") {
        true => "",
        false => ",rustls::msgs::handshake=error",
    };
    let directives = format!("{}{quiet}{quiet_tls}", config.level);
    let filter: Targets = directives.parse().map_err(|e| {
        format!(
            "log level {:?}: {e}; try \"info\" or \"info,punctual_raft=debug\"",
            config.level
        )
    })?;
    IS_RAFT_STOPPING.store(false, Ordering::Relaxed);
    let unless_stopping = dynamic_filter_fn(|event, _| {
        !(IS_RAFT_STOPPING.load(Ordering::Relaxed) && event.target().starts_with("openraft"))
    });
    let filter = filter.and(unless_stopping.with_max_level_hint(LevelFilter::TRACE));
    let writer = RateLimitedLog::new(Arc::new(SystemClock), config.format);
    let lines = layer().with_writer(writer).with_target(true);
    let lines = match config.format {
        LogFormat::Text => lines.with_ansi(false).boxed(),
        LogFormat::Json => lines.json().boxed(),
    };
    let installed = registry().with(lines.with_filter(filter)).try_init();
    // If a program that embeds Punctual has already installed a logger, keep that one.
    let _already = installed;
    Ok(())
}
