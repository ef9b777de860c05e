//! Computes the signature by which dead letters are grouped: the queue, the last error's type, and the first line of
//! its message without numbers, ids and quoted text.
//!
//! Invariant: groups are stored, so the same error must give the same group on every node and in every version. To
//! improve the rule, add a new one instead of changing this one.

use xxhash_rust::xxh3::xxh3_64;

use super::OVERFLOW_GROUP;
use crate::problems::error_lines::ReportedError;
use punctual_base::ids::QueueNo;
use punctual_model::execution::{Attempt, AttemptOutcome, FinalExecution};
use punctual_model::history::DeadGroup;

/// Maximum number of bytes of the error type in a signature.
const TYPE_MAX: usize = 128;
/// Maximum number of bytes of the normalized message in a signature.
const MESSAGE_MAX: usize = 200;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ErrorSignature {
    /// The dead letters' queue. Any caller with access to the queue may see the group.
    pub(crate) queue: QueueNo,
    /// The error's type, or the attempt's outcome if no type was reported.
    pub(crate) error_type: String,
    /// The message's first line, with `#` for words that contain a digit and `…` for quoted text.
    pub(crate) message: String,
}

impl ErrorSignature {
    /// Computes the signature of a dead letter's last attempt.
    #[must_use]
    pub(crate) fn of(done: &FinalExecution) -> Self {
        let queue = done.execution.queue;
        match done.execution.attempts.last() {
            Some(last) => Self::of_attempt(queue, last),
            None => Self::bare(queue, done.reason.as_str()),
        }
    }

    pub(crate) fn of_attempt(queue: QueueNo, last: &Attempt) -> Self {
        if last.outcome != AttemptOutcome::Failed {
            return Self::bare(queue, last.outcome.as_str());
        }
        let reported = ReportedError::read(&last.error);
        let kind = reported.kind.as_deref().unwrap_or(last.outcome.as_str());
        let message = reported.message.as_deref().unwrap_or_default();
        Self {
            queue,
            error_type: kind.chars().scan(0, up_to(TYPE_MAX)).collect(),
            message: normalize(message),
        }
    }

    fn bare(queue: QueueNo, word: &str) -> Self {
        Self {
            queue,
            error_type: word.to_owned(),
            message: String::new(),
        }
    }

    /// Hashes the signature to a group id, which is never `OVERFLOW_GROUP`.
    #[must_use]
    pub(crate) fn group(&self) -> u64 {
        let queue = self.queue.0.to_be_bytes();
        let parts = [&queue, self.error_type.as_bytes(), self.message.as_bytes()];
        match xxh3_64(&parts.join(&0)) {
            OVERFLOW_GROUP => 1,
            group => group,
        }
    }

    /// Creates an empty group row for this signature.
    pub(super) fn into_row(self) -> DeadGroup {
        DeadGroup {
            queue: self.queue,
            error_type: self.error_type,
            message: self.message,
            ..DeadGroup::default()
        }
    }
}

/// Returns a closure for `Iterator::scan` that truncates text to `most` bytes.
fn up_to(most: usize) -> impl FnMut(&mut usize, char) -> Option<char> {
    move |bytes, c| {
        *bytes += c.len_utf8();
        (*bytes <= most).then_some(c)
    }
}

/// Returns the matching closing quote if `c` is an opening quote.
const fn closing(c: char) -> Option<char> {
    Some(match c {
        '"' | '\'' | '`' => c,
        '“' => '”',
        '‘' => '’',
        '«' => '»',
        _ => return None,
    })
}

const fn is_part_of_word(c: char) -> bool {
    !c.is_whitespace()
        && !matches!(
            c,
            ',' | ';' | '=' | '(' | ')' | '[' | ']' | '{' | '}' | '<' | '>' | '|' | '!' | '?'
        )
}

/// The first line of a message, without numbers, ids and quoted text.
pub(crate) fn normalize(message: &str) -> String {
    let lines = message.lines().map(str::trim);
    let line = lines.filter(|line| !line.is_empty()).take(1);
    let (mut out, mut word) = (String::new(), String::new());
    let mut until = None;
    for c in line.flat_map(str::chars) {
        if out.len() >= MESSAGE_MAX {
            break;
        }
        if until.is_some() {
            until = until.filter(|end| *end != c);
        } else if let (true, Some(end)) = (word.is_empty(), closing(c)) {
            // A quote only opens at the start of a word. Inside a word, it is an apostrophe.
            until = Some(end);
            out.push('…');
        } else if is_part_of_word(c) {
            word.push(c);
        } else {
            push_word(&mut out, &mut word);
            out.push(c);
        }
    }
    push_word(&mut out, &mut word);
    out.chars().scan(0, up_to(MESSAGE_MAX)).collect()
}

/// Appends `word` to `out`, as `#` if it contains a digit. A comma-separated list of such words becomes a single `#`.
fn push_word(out: &mut String, word: &mut String) {
    let word = std::mem::take(word);
    if !word.contains(|c: char| c.is_ascii_digit()) {
        out.push_str(&word);
        return;
    }
    let before = out.trim_end_matches([',', ' ']).len();
    let is_list = out
        .split_at_checked(before)
        .is_some_and(|(head, tail)| head.ends_with('#') && tail.contains(','));
    match is_list {
        true => out.truncate(before),
        false => out.push('#'),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_loses_what_differs_from_one_failure_to_the_next() {
        for (message, expected) in [
            (
                "connect to db1.example.com:5432 failed",
                "connect to # failed",
            ),
            ("timeout after 30s.", "timeout after #"),
            ("order 1234 not found", "order # not found"),
            ("status=503", "status=#"),
            ("rows [1, 2, 3] are locked", "rows [#] are locked"),
            ("1,234 rows", "# rows"),
            ("user 'ann' can't log in", "user … can't log in"),
            ("no file \"/tmp/a b\"", "no file …"),
            ("no file “x”, none", "no file …, none"),
            (
                "job 550e8400-e29b-41d4-a716-446655440000 died",
                "job # died",
            ),
            ("\n\n  first line \nsecond line 7", "first line"),
            ("an 'open quote", "an …"),
            ("", ""),
        ] {
            assert_eq!(normalize(message), expected, "{message}");
        }
        assert!(normalize(&"word ".repeat(1_000)).len() <= MESSAGE_MAX);
        assert!(normalize(&"ü".repeat(1_000)).len() <= MESSAGE_MAX);
        let long = ["a", "b", "c"].map(|letter| letter.repeat(150)).join(" ");
        assert_eq!(normalize(&long).len(), MESSAGE_MAX);
        // Text beyond the length limit does not change the group.
        let full = "x".repeat(MESSAGE_MAX - 3) + " 1,";
        assert_eq!(normalize(&format!("{full} 2")), normalize(&full));
    }

    #[test]
    fn groups_are_told_apart_by_queue_type_and_message_and_never_change() {
        let alike = |error_type: &str, message: &str| ErrorSignature {
            queue: QueueNo(7),
            error_type: error_type.into(),
            message: message.into(),
        };
        assert_ne!(alike("A", "b").group(), alike("Ab", "").group());
        assert_ne!(alike("A", "b").group(), alike("B", "b").group());
        // Group ids are stored for 90 days or longer, so this hash must never change.
        let stored = xxh3_64(b"\0\0\0\x07\0Smtp\0connect to # failed");
        let same = alike("Smtp", "connect to # failed");
        assert_eq!(same.group(), stored);
        let queue = QueueNo(8);
        assert_ne!(ErrorSignature { queue, ..same }.group(), stored);
    }
}
