//! Sets up logging to standard error.
//!
//! Invariant: the logger is installed only once per process.

use tracing_subscriber::filter::Targets;
use tracing_subscriber::fmt::writer::BoxMakeWriter;
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, fmt};

use crate::failure::Failure;
use punctual_base::terminal::EscapingWriter;
use punctual_config::LogFormat;

/// Sends log messages that pass the `level` filter to standard error.
pub(crate) fn to_stderr(level: &str, format: LogFormat) -> Result<(), Failure> {
    let writer = || EscapingWriter(std::io::stderr());
    install(level, format, BoxMakeWriter::new(writer))
}

/// Like [`to_stderr`], but logging never blocks. Workers need that, because their commands' output can fill the pipe.
pub(crate) fn for_worker(level: &str, format: LogFormat) -> Result<(), Failure> {
    let writer = || EscapingWriter(crate::background_output::stderr());
    install(level, format, BoxMakeWriter::new(writer))
}

fn install(level: &str, format: LogFormat, writer: BoxMakeWriter) -> Result<(), Failure> {
    let filter: Targets = level.parse().map_err(|e| {
        Failure::usage(format!(
            "invalid log level {level:?}: {e}; use error, warn, info, debug or trace"
        ))
    })?;
    let layer = fmt::layer().with_writer(writer);
    let layer = match format {
        LogFormat::Text => layer.with_ansi(false).boxed(),
        LogFormat::Json => layer.json().boxed(),
    };
    tracing_subscriber::registry()
        .with(layer.with_filter(filter))
        .try_init()
        .map_err(|e| Failure::other(format!("logging cannot start: {e}")))
}
