//! Parses the filters that lists, bulk operations and the CLI share.

use punctual_base::excerpt::excerpt;
use punctual_base::time::Timestamp;
use punctual_model::execution::ExecutionState;

/// Parses a label filter: `name=value`, or `name` for any value.
pub fn label_of(text: &str) -> (String, Option<String>) {
    match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (text.to_owned(), None),
    }
}

/// Returns an error message if the range starts after it ends. Otherwise such a range would silently match nothing.
pub fn reversed(from: Option<Timestamp>, to: Option<Timestamp>) -> Option<String> {
    let (from, to) = from.zip(to).filter(|(from, to)| from > to)?;
    Some(format!(
        "{from} is later than the end of the range, {to}; swap them"
    ))
}

/// Reads a state in a filter, where the everyday words `running` and `failed` are accepted too.
#[must_use]
pub fn state_filter(word: &str) -> Option<ExecutionState> {
    match word {
        "running" => Some(ExecutionState::Leased),
        "failed" => Some(ExecutionState::DeadLettered),
        _ => ExecutionState::from_word(word),
    }
}

/// Formats the id of a group of dead letters with similar errors, for responses.
#[must_use]
pub fn group_name(group: u64) -> String {
    format!("{group:016x}")
}

/// Parses a dead letter group's id.
///
/// # Errors
/// A message that says why the text is invalid.
pub fn group_of(text: &str) -> Result<u64, String> {
    let number = u64::from_str_radix(text, 16).ok();
    number
        .filter(|group| group_name(*group) == text)
        .ok_or_else(|| {
            format!(
                "{:?} is not a valid group name; use the 16 digits that dead-letters/groups returns", excerpt(text)
            )
        })
}
