//! Shortens error messages, and the user input that they quote. Callers shorten the input before they format it,
//! because escaping can make it up to six times as long.
//!
//! Invariants:
//! 1. Text within its limit is returned unchanged.
//! 2. The cost depends on the limit, not on the length of the text.

use std::borrow::Cow;

use crate::limits::{MESSAGE_BYTES, QUOTE_CHARACTERS};

const ELLIPSIS: &str = "…";

/// Shortens input that an error quotes, such as a value or a field's name, to [`QUOTE_CHARACTERS`].
#[must_use]
pub fn excerpt(input: &str) -> Cow<'_, str> {
    shorten(input, QUOTE_CHARACTERS.longest())
}

/// Keeps the first `characters` of `text`, and adds an ellipsis if there are more.
#[must_use]
pub fn shorten(text: &str, characters: usize) -> Cow<'_, str> {
    match text.char_indices().nth(characters) {
        Some((end, _)) => Cow::Owned([text.split_at(end).0, ELLIPSIS].concat()),
        None => Cow::Borrowed(text),
    }
}

/// Shortens a message or a JSON pointer to [`MESSAGE_BYTES`]. It removes the middle, because a message starts by naming
/// what is wrong and ends with the fix.
#[must_use]
pub fn short_message(message: String) -> String {
    let max = MESSAGE_BYTES.longest();
    if message.len() <= max {
        return message;
    }
    let half = (max - ELLIPSIS.len()) / 2;
    let (start, _) = message.split_at(message.floor_char_boundary(half));
    let (_, end) = message.split_at(message.ceil_char_boundary(message.len() - half));
    [start, ELLIPSIS, end].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_input_is_cut_only_beyond_its_limit() {
        for letter in ["a", "é", "🎉"] {
            let longest = letter.repeat(QUOTE_CHARACTERS.longest());
            assert_eq!(excerpt(&longest), longest);
            assert_eq!(excerpt(&format!("{longest}b")), format!("{longest}…"));
        }
    }

    #[test]
    fn a_long_message_keeps_its_subject_and_its_fix() {
        let longest = "a".repeat(MESSAGE_BYTES.longest());
        assert_eq!(short_message(longest.clone()), longest);
        for letter in ["a", "é", "🎉"] {
            let short = short_message(format!("name {}; remove it", letter.repeat(5_000)));
            assert!(short.len() <= longest.len(), "{}", short.len());
            assert!(short.starts_with("name ") && short.ends_with("; remove it"));
            assert!(short.contains(ELLIPSIS));
        }
    }
}
