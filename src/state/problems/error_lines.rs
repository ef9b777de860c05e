//! Writes a job's error as one line, and finds the parts of such a line that tell one error from another. Schedules,
//! schedule groups and one-off jobs all compare their errors with these functions.
//!
//! Invariant: hashes of these results are stored, so a change needs a new feature level.

use serde::Deserialize;

use punctual_base::terminal;
use punctual_model::execution::{AttemptOutcome, Execution};

const ERROR_BYTES: usize = 200;

/// Describes an execution's latest error in one line. A run on every host has no attempts, and reports in `result`.
#[must_use]
pub fn error_line(execution: &Execution, result: &[u8]) -> String {
    #[derive(Default, Deserialize)]
    struct Reported {
        #[serde(rename = "type")]
        kind: Option<String>,
        message: Option<String>,
    }
    let json = match execution.attempts.last() {
        Some(last) if last.outcome == AttemptOutcome::Failed => &last.error,
        Some(last) => return last.outcome.as_str().to_owned(),
        None => result,
    };
    let reported: Reported = serde_json::from_slice(json).unwrap_or_default();
    let first_line = |text: String| {
        let mut lines = text.lines().map(|line| terminal::plain(line.as_bytes()));
        lines.find(|line| !line.trim().is_empty())
    };
    let parts = reported.kind.into_iter().chain(reported.message);
    let mut line = Vec::from_iter(parts.filter_map(first_line)).join(": ");
    if line.len() > ERROR_BYTES {
        line.truncate(line.floor_char_boundary(ERROR_BYTES));
        line.push('…');
    }
    line
}

/// The exit statuses, HTTP statuses and error codes in an error. Unlike other numbers, they tell causes apart.
#[must_use]
pub fn statuses(line: &str) -> String {
    const INTRODUCTIONS: [&str; 4] = ["status", "http", "code", "errno"];
    const LONGEST: usize = 3;
    // The address in a URL is no status.
    let words = line.split_whitespace().filter(|it| !it.contains("://"));
    let words = words.flat_map(|word| word.split(|it: char| !it.is_alphanumeric()));
    let mut is_introduced = false;
    let statuses = words.filter(|it| !it.is_empty()).filter(|word| {
        let introduces = INTRODUCTIONS.iter().any(|it| it.eq_ignore_ascii_case(word));
        std::mem::replace(&mut is_introduced, introduces)
            && word.len() <= LONGEST
            && word.bytes().all(|it| it.is_ascii_digit())
    });
    Vec::from_iter(statuses).join(" ")
}

/// Leaves out the words with digits, such as ids and times, which differ between failures with one cause. The [`statuses`]
/// stay.
#[must_use]
pub fn pattern(line: &str) -> String {
    let statuses = statuses(line);
    let words = line.split_whitespace();
    let words = words.filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
    Vec::from_iter(words.chain(statuses.split_whitespace())).join(" ")
}
