//! Limits the rate of log lines, so that a dead peer or a persistent unauthorised client cannot fill the disk.
//!
//! Invariants:
//! 1. Each call site writes at most [`LINES`] lines per [`WINDOW`]. The number of suppressed lines is reported before
//!    its next line.
//! 2. Debug and trace lines are never suppressed.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use punctual_base::terminal::EscapingWriter;
use punctual_base::time::{Clock, Millis};
use punctual_config::LogFormat;

const LINES: u32 = 5;
const WINDOW: Millis = Millis::secs(60);

/// Counts the log lines of one call site in the current time window.
#[derive(Clone, Copy, Default)]
struct CallSiteCounter {
    since: Millis,
    written: u32,
    left_out: u64,
}

impl CallSiteCounter {
    /// Returns `None` if the line must be suppressed. Otherwise returns the number of lines suppressed before it.
    fn take(&mut self, now: Millis) -> Option<u64> {
        if self.written > 0 && now.0.saturating_sub(self.since.0) < WINDOW.0 {
            if self.written >= LINES {
                self.left_out = self.left_out.saturating_add(1);
                return None;
            }
            self.written += 1;
            return Some(0);
        }
        let left_out = self.left_out;
        *self = Self {
            since: now,
            written: 1,
            left_out: 0,
        };
        Some(left_out)
    }
}

/// Writes log lines to standard error, with a rate limit for each call site.
pub(super) struct RateLimitedLog {
    clock: Arc<dyn Clock>,
    format: LogFormat,
    /// Counters by source file and line. The number of call sites limits the map's size.
    places: Mutex<BTreeMap<(String, u32), CallSiteCounter>>,
}

impl RateLimitedLog {
    pub(super) fn new(clock: Arc<dyn Clock>, format: LogFormat) -> Self {
        Self {
            clock,
            format,
            places: Mutex::default(),
        }
    }

    fn note(&self, left_out: u64) -> String {
        match (left_out, self.format) {
            (0, _) => String::new(),
            (n, LogFormat::Text) => format!("({n} log lines like the next one were suppressed)\n"),
            (n, LogFormat::Json) => format!("{{\"left_out_before_next\":{n}}}\n"),
        }
    }
}

impl<'a> MakeWriter<'a> for RateLimitedLog {
    type Writer = LogLineWriter;

    fn make_writer(&'a self) -> LogLineWriter {
        LogLineWriter::Written
    }

    fn make_writer_for(&'a self, of: &Metadata<'_>) -> LogLineWriter {
        if *of.level() > Level::INFO {
            return LogLineWriter::Written;
        }
        let place = (
            of.file().unwrap_or_default().to_owned(),
            of.line().unwrap_or(0),
        );
        let now = self.clock.monotonic();
        let taken = self.places.lock().entry(place).or_default().take(now);
        let Some(left_out) = taken else {
            return LogLineWriter::Suppressed;
        };
        let note = self.note(left_out);
        // A failure to write the log cannot be reported anywhere.
        let _unheard = io::stderr().write_all(note.as_bytes());
        LogLineWriter::Written
    }
}

/// The destination of one log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LogLineWriter {
    /// The line goes to standard error.
    Written,
    /// The line is discarded.
    Suppressed,
}

impl Write for LogLineWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Written => EscapingWriter(io::stderr()).write(bytes),
            Self::Suppressed => Ok(bytes.len()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_log_lines_are_suppressed_and_counted() {
        let (mut place, mut written) = (CallSiteCounter::default(), Vec::new());
        // Simulate a dead peer: 18 lines per second for two minutes.
        for tick in 0..18 * 120 {
            let now = Millis(7 + tick * 1_000 / 18);
            written.extend(place.take(now));
        }
        assert_eq!(written, [0, 0, 0, 0, 0, 18 * 60 - 5, 0, 0, 0, 0]);
    }
}
