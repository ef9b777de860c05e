//! Parses the filters that lists, bulk operations and the CLI share.

use punctual_base::time::Timestamp;
use punctual_model::execution::ExecutionState;

/// Reads a wish for a label: Filter by `name=value`, or by `name`.
pub fn label_of(text: &str) -> (String, Option<String>) {
    match text.split_once('=') {
        Some((name, value)) => (name.to_owned(), Some(value.to_owned())),
        None => (text.to_owned(), None),
    }
}

/// What is wrong with a range that begins after its end. It would find nothing, which looks like an answer.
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

/// A group's name in answers.
#[must_use]
pub fn group_name(group: u64) -> String {
    format!("{group:016x}")
}

/// Reads the name of a group.
///
/// # Errors
/// What is wrong with it.
pub fn group_of(text: &str) -> Result<u64, String> {
    let number = u64::from_str_radix(text, 16).ok();
    number
        .filter(|group| group_name(*group) == text)
        .ok_or_else(|| {
            format!(
                "{text:?} is not a valid group name; use the 16 digits that dead-letters/groups returns"
            )
        })
}
