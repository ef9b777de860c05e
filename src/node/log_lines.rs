//! A bound on lines of the log.
//!
//! Callers: `node::logging`. A dead node or a stranger that knocks all day is worth a few lines, not a full disk.
//! Invariants:
//! 1. One place in the source writes at most [`LINES`] lines in [`WINDOW`]; its next line says how many were left out.
//! 2. Levels below "info" are for people who look for something: all of theirs are written.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

use punctual_base::time::{Clock, Millis};
use punctual_config::LogFormat;

const LINES: u32 = 5;
const WINDOW: Millis = Millis::secs(60);

/// What a place has written of late.
#[derive(Clone, Copy, Default)]
struct Place {
    since: Millis,
    written: u32,
    left_out: u64,
}

impl Place {
    /// Whether one more line may be written now, and how many were left out before it.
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

/// Standard error with the bound.
pub(super) struct LogLines {
    clock: Arc<dyn Clock>,
    format: LogFormat,
    /// By file and line: there are only so many in the program.
    places: Mutex<BTreeMap<(String, u32), Place>>,
}

impl LogLines {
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

impl<'a> MakeWriter<'a> for LogLines {
    type Writer = Line;

    fn make_writer(&'a self) -> Line {
        Line::Written
    }

    fn make_writer_for(&'a self, of: &Metadata<'_>) -> Line {
        if *of.level() > Level::INFO {
            return Line::Written;
        }
        let place = (
            of.file().unwrap_or_default().to_owned(),
            of.line().unwrap_or(0),
        );
        let now = self.clock.monotonic();
        let taken = self.places.lock().entry(place).or_default().take(now);
        let Some(left_out) = taken else {
            return Line::LeftOut;
        };
        let note = self.note(left_out);
        // A log that cannot be written has nobody to tell.
        let _unheard = io::stderr().write_all(note.as_bytes());
        Line::Written
    }
}

/// Where one line goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Line {
    /// To standard error.
    Written,
    /// Nowhere.
    LeftOut,
}

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Written => io::stderr().write(bytes),
            Self::LeftOut => Ok(bytes.len()),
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
    fn a_place_that_repeats_itself_is_cut_short_and_says_so() {
        let (mut place, mut written) = (Place::default(), Vec::new());
        // Eighteen lines a second for two minutes, as one dead node was worth once.
        for tick in 0..18 * 120 {
            let now = Millis(7 + tick * 1_000 / 18);
            written.extend(place.take(now));
        }
        assert_eq!(written, [0, 0, 0, 0, 0, 18 * 60 - 5, 0, 0, 0, 0]);
    }
}
