//! Logging to standard error.
//!
//! Callers: `node` at start. Lines never carry payloads, results, keys or secrets, and have a bound (`log_lines`).

use std::sync::Arc;

use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::layer;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, registry};

use crate::log_lines::LogLines;
use punctual_base::rt::SystemClock;
use punctual_config::{LogConfig, LogFormat};

/// Installs the process's logger. A second call changes nothing.
///
/// # Errors
/// Directives that cannot be read, in words.
pub(super) fn install(config: &LogConfig) -> Result<(), String> {
    // The Raft library tells every step at "info", and at "warn" each of some twenty calls a second that a dead node does
    // not answer (`punctual_raft` says that in one line a minute). Whoever wants that names it.
    let quiet = if config.level.contains("openraft") {
        ""
    } else {
        ",openraft=error"
    };
    let filter: Targets = format!("{}{quiet}", config.level).parse().map_err(|e| {
        format!(
            "log level {:?}: {e}; try \"info\" or \"info,punctual_raft=debug\"",
            config.level
        )
    })?;
    let writer = LogLines::new(Arc::new(SystemClock), config.format);
    let lines = layer().with_writer(writer).with_target(true);
    let lines = match config.format {
        LogFormat::Text => lines.with_ansi(false).boxed(),
        LogFormat::Json => lines.json().boxed(),
    };
    let installed = registry().with(lines.with_filter(filter)).try_init();
    // Already installed: somebody embeds us, and their logger is the one that counts.
    let _already = installed;
    Ok(())
}
