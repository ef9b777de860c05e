//! Prints all output of the CLI, as text, tables or JSON.
//!
//! Invariants:
//! 1. Control characters are replaced, so text from a server or a file cannot move the cursor, change colours or
//!    reverse the direction of a line. JSON keeps its values, with direction controls as escapes.
//! 2. A closed pipe ends the output without a panic.
//! 3. With `--output json`, a [warning](Output::warning) never precedes the error object on standard error.
#![allow(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "this is the place for it"
)]

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::ValueEnum;
use parking_lot::Mutex;
use serde::Serialize;
use terminal_size::{Width, terminal_size_of};

use super::exit::Code;
use super::failure::Failure;
use punctual_base::terminal::{escape_direction_controls, is_direction_control, replace_controls};
use punctual_client::Answer;
use punctual_client::wire::Warning;

/// The values of `--output`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Human-readable text.
    #[default]
    Table,
    /// JSON.
    Json,
}

/// When colours are used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum ColorMode {
    /// On a terminal, unless `NO_COLOR` is set or `TERM` is `dumb`.
    #[default]
    Auto,
    /// Also when writing to a pipe or file.
    Always,
    /// No colours.
    Never,
}

type OutputSink = Mutex<Box<dyn Write + Send>>;

/// A warning that is held back with `--output json` until it is known whether the command fails.
struct HeldWarning {
    warning: Warning,
    is_shown_after_success: bool,
}

/// Standard output and error of a command.
pub struct Output {
    format: OutputFormat,
    color: bool,
    /// Terminal width of standard output, or `None` if it is not a terminal.
    columns: Option<usize>,
    /// Terminal width of standard error, or `None` if it is not a terminal.
    error_columns: Option<usize>,
    is_terminal: bool,
    is_closed: AtomicBool,
    held: Mutex<Vec<HeldWarning>>,
    out: OutputSink,
    err: OutputSink,
}

impl Output {
    pub fn to_terminal(format: OutputFormat, color: ColorMode) -> Self {
        let color = match color {
            ColorMode::Always => true,
            ColorMode::Never => false,
            ColorMode::Auto => terminal_takes_color(),
        };
        let columns = |(width, _): (Width, _)| usize::from(width.0);
        Self {
            columns: terminal_size_of(io::stdout()).map(columns),
            error_columns: terminal_size_of(io::stderr()).map(columns),
            is_terminal: io::stdout().is_terminal(),
            ..Self::new(
                format,
                color,
                Box::new(io::stdout()),
                Box::new(io::stderr()),
            )
        }
    }

    pub fn new(
        format: OutputFormat,
        color: bool,
        out: Box<dyn Write + Send>,
        err: Box<dyn Write + Send>,
    ) -> Self {
        Self {
            format,
            color,
            columns: None,
            error_columns: None,
            is_terminal: false,
            is_closed: AtomicBool::new(false),
            held: Mutex::default(),
            out: Mutex::new(out),
            err: Mutex::new(err),
        }
    }

    /// Creates another handle to standard output and error with the same settings, for background tasks to own.
    /// Writing to it never blocks.
    pub fn for_worker(&self) -> Self {
        Self::new(
            self.format,
            self.color,
            Box::new(io::LineWriter::new(super::background_output::stdout())),
            Box::new(io::LineWriter::new(super::background_output::stderr())),
        )
    }

    pub const fn is_json(&self) -> bool {
        matches!(self.format, OutputFormat::Json)
    }

    pub const fn has_colours(&self) -> bool {
        self.color
    }

    /// Whether a person, and not a program, reads standard output. This is assumed if it is a terminal or if colours
    /// are on, as for a pager.
    pub const fn is_for_display(&self) -> bool {
        self.is_terminal || self.color
    }

    /// Prints a response: unchanged with `--output json`, and otherwise through `show`.
    pub fn response<T>(&self, answer: &Answer<T>, show: impl FnOnce(&T)) {
        if self.is_json() {
            let text = answer.text.trim_end();
            self.write_line(&self.out, if text.is_empty() { "{}" } else { text });
        } else {
            show(&answer.value);
        }
    }

    /// Prints a value as one line of JSON.
    pub fn json<T: Serialize + ?Sized>(&self, value: &T) {
        match serde_json::to_string(value) {
            Ok(text) => self.write_line(&self.out, &text),
            Err(error) => self.write_line(&self.err, &format!("error: {error}")),
        }
    }

    /// Prints a human-readable line to standard output.
    pub fn line(&self, text: &str) {
        self.write_line(&self.out, &self.paint(&replace_controls(text)));
    }

    /// Prints a message to standard error, whatever the output format.
    pub fn note(&self, text: &str) {
        self.write_line(&self.err, &replace_controls(text));
    }

    /// Prints a warning to standard error. With `--output json`, scripts parse standard error as JSON after a failure,
    /// so the warning is held back. It becomes part of the error object if the command fails, and otherwise
    /// [`Output::release_warnings`] prints it.
    pub fn warning(&self, warning: &Warning) {
        self.warn_or_hold(warning, true);
    }

    /// Like [`Output::warning`], for a warning that is also part of the command's JSON result. With `--output json`, it
    /// is not printed again if the command succeeds.
    pub fn warning_in_result(&self, warning: &Warning) {
        self.warn_or_hold(warning, false);
    }

    fn warn_or_hold(&self, warning: &Warning, is_shown_after_success: bool) {
        match self.is_json() {
            true => self.held.lock().push(HeldWarning {
                warning: warning.clone(),
                is_shown_after_success,
            }),
            false => self.note(&format!("warning: {}", warning.detail)),
        }
    }

    /// Prints the warnings that JSON output held back. Call this once the command has ended without an error object.
    pub fn release_warnings(&self) {
        let held = std::mem::take(&mut *self.held.lock());
        for it in held.iter().filter(|it| it.is_shown_after_success) {
            self.note(&format!("warning: {}", it.warning.detail));
        }
    }

    /// Prints a table. Columns are as wide as their content, as far as the terminal allows.
    pub fn table(&self, headings: &[&str], rows: &[Vec<String>]) {
        let rows: Vec<Vec<String>> = rows
            .iter()
            .map(|r| r.iter().map(|c| replace_controls(c)).collect())
            .collect();
        let mut widths: Vec<usize> = headings.iter().map(|h| h.chars().count()).collect();
        for row in &rows {
            for (width, cell) in widths.iter_mut().zip(row) {
                *width = (*width).max(cell.chars().count());
            }
        }
        if let Some(columns) = self.columns {
            narrow(&mut widths, columns);
        }
        let heading: Vec<String> = headings.iter().map(|h| (*h).to_owned()).collect();
        let line = aligned(&heading, &widths);
        self.write_line(
            &self.out,
            &if self.color {
                format!("\u{1b}[1m{line}\u{1b}[0m")
            } else {
                line
            },
        );
        for row in &rows {
            self.write_line(&self.out, &self.paint(&aligned(row, &widths)));
        }
        if let Some(gone) = headings.get(widths.len()..).filter(|gone| !gone.is_empty()) {
            self.note(&format!(
                "too narrow for {}: add | less -S to see all columns",
                gone.join(", ")
            ));
        }
    }

    /// Prints one name and value per line, omitting empty values.
    pub fn record(&self, pairs: &[(&str, String)]) {
        let shown: Vec<_> = pairs.iter().filter(|(_, v)| !v.is_empty()).collect();
        let width = shown
            .iter()
            .map(|(n, _)| n.chars().count())
            .max()
            .unwrap_or(0);
        for (name, value) in shown {
            self.line(&format!("{name:width$}  {value}"));
        }
    }

    /// Prints multi-line text, indented.
    pub fn block(&self, text: &str) {
        for line in text.lines() {
            self.line(&format!("    {line}"));
        }
    }

    /// Prints an error to standard error, as text or as one JSON object.
    pub fn failure(&self, failure: &Failure) {
        if self.is_json() {
            let mut error = failure.to_json();
            let held = std::mem::take(&mut *self.held.lock());
            if !held.is_empty() {
                error["warnings"] =
                    serde_json::json!(Vec::from_iter(held.iter().map(|it| &it.warning)));
            }
            return self.write_line(&self.err, &error.to_string());
        }
        let mark = if self.color {
            "\u{1b}[31merror:\u{1b}[0m"
        } else {
            "error:"
        };
        for (i, line) in failure.lines().iter().enumerate() {
            let line = replace_controls(line);
            self.write_line(
                &self.err,
                &if i == 0 {
                    format!("{mark} {line}")
                } else {
                    line
                },
            );
        }
    }

    /// Writes raw bytes, such as a child process's output, and ignores write errors.
    pub fn write_raw(&self, to_err: bool, bytes: &[u8]) {
        let sink = if to_err { &self.err } else { &self.out };
        let mut sink = sink.lock();
        // A closed pipe is not an error here.
        let _closed = sink.write_all(bytes).and_then(|()| sink.flush());
    }

    /// Writes raw bytes to standard output, and fails if the pipe is closed. Use it for data that must be complete.
    pub fn write_all(&self, bytes: &[u8]) -> io::Result<()> {
        let mut out = self.out.lock();
        out.write_all(bytes)?;
        out.flush()
    }

    /// Whether standard error is a terminal, so that a line can be redrawn.
    pub const fn redraws(&self) -> bool {
        self.error_columns.is_some()
    }

    /// Replaces the current terminal line with `text`.
    pub fn redraw(&self, text: &str) {
        if let Some(columns) = self.error_columns {
            let line = cut(&replace_controls(text), columns.saturating_sub(1));
            self.write_raw(true, format!("\r\u{1b}[K{line}").as_bytes());
        }
    }

    /// Clears the screen if standard output is a terminal.
    pub fn clear_screen(&self) -> &Self {
        if self.columns.is_some() {
            self.write_raw(false, b"\x1b[H\x1b[2J");
        }
        self
    }

    /// Whether the reader has closed the pipe, as `| head` does. The output then ends silently.
    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }

    fn write_line(&self, sink: &OutputSink, line: &str) {
        // Escape Unicode's text direction controls, which can reorder the displayed text. This matters only for JSON
        // output. In all other output, these characters were replaced earlier.
        let line = escape_direction_controls(line);
        if writeln!(sink.lock(), "{line}").is_err() {
            self.is_closed.store(true, Ordering::Relaxed);
        }
    }

    /// Colours status words, such as "succeeded" and "failed".
    fn paint(&self, line: &str) -> String {
        if !self.color {
            return line.to_owned();
        }
        let words = line.split_inclusive(' ').map(|word| {
            let code = match word.trim_end() {
                "succeeded" | "active" | "created" | "ok" | "leader" => "32",
                "leased" | "ready" | "updated" | "backing_off" | "paused" | "draining" => "33",
                "dead_lettered" | "expired" | "refused" | "failed" | "missed" | "lease_lost" => {
                    "31"
                }
                "waiting" | "cancelled" | "completed" | "unchanged" => "2",
                _ => return word.to_owned(),
            };
            let text = word.trim_end();
            format!(
                "\u{1b}[{code}m{text}\u{1b}[0m{}",
                word.get(text.len()..).unwrap_or_default()
            )
        });
        words.collect()
    }
}

/// Prints clap's message, and returns the exit code. Help and version go to standard output, and usage errors to
/// standard error.
pub fn usage(error: &clap::Error) -> ExitCode {
    // Escape Unicode's text direction controls, because clap's message can quote an argument that contains them.
    let text = error.to_string();
    // A closed pipe is not an error here.
    let _closed = match text.contains(is_direction_control) {
        true => write!(io::stderr(), "{}", escape_direction_controls(&text)),
        false => error.print(),
    };
    if error.use_stderr() {
        Code::Usage.into()
    } else {
        Code::Ok.into()
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "the conventions of terminals are environment variables"
)]
fn terminal_takes_color() -> bool {
    let set = |name| std::env::var(name).is_ok_and(|v| !v.is_empty());
    let dumb = std::env::var("TERM").is_ok_and(|t| t == "dumb");
    io::stdout().is_terminal() && !set("NO_COLOR") && !dumb
}

/// Fits a table into the terminal by shrinking the widest columns, and then dropping the last ones. The first column is
/// never cut, because users copy names from it.
fn narrow(widths: &mut Vec<usize>, columns: usize) {
    /// Minimum width of a shrunk column. It fits a state name, or a timestamp up to the minute.
    const NARROW: usize = 17;
    while widths.len() > 1 && widths.iter().map(|width| width + 2).sum::<usize>() - 2 > columns {
        match widths
            .iter_mut()
            .skip(1)
            .max()
            .filter(|widest| **widest > NARROW)
        {
            Some(widest) => *widest -= 1,
            None => widths.truncate(widths.len() - 1),
        }
    }
}

fn cut(text: &str, width: usize) -> String {
    match text.chars().count() > width {
        true => text
            .chars()
            .take(width.saturating_sub(1))
            .chain(['…'])
            .collect(),
        false => text.to_owned(),
    }
}

fn aligned(cells: &[String], widths: &[usize]) -> String {
    let mut line = String::new();
    for (cell, width) in cells.iter().zip(widths) {
        let cell = cut(cell, *width);
        line.push_str(&cell);
        line.push_str(&" ".repeat((width + 2).saturating_sub(cell.chars().count())));
    }
    line.trim_end().to_owned()
}

/// Captures output, for the tests of this crate and of those that use it.
pub mod testing {
    use std::sync::Arc;

    use super::*;

    /// Captures printed output for tests.
    #[derive(Clone, Default)]
    pub struct CapturedOutput(Arc<Mutex<Vec<u8>>>);

    impl Write for CapturedOutput {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl CapturedOutput {
        pub fn text(&self) -> String {
            String::from_utf8_lossy(&self.0.lock()).into_owned()
        }
    }

    pub fn captured(format: OutputFormat, color: bool) -> (Output, CapturedOutput, CapturedOutput) {
        let (out, err) = (CapturedOutput::default(), CapturedOutput::default());
        let output = Output::new(format, color, Box::new(out.clone()), Box::new(err.clone()));
        (output, out, err)
    }
}

#[cfg(test)]
mod tests;
