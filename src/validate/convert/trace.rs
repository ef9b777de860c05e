//! Stores the two parts of a W3C trace context, `traceparent` and `tracestate`, as one text with a space between them.

/// The length that W3C Trace Context asks every system to pass on.
const STATE_BYTES_MAX: usize = 512;

/// Returns the text to store. Entries of `state` that are malformed or do not fit are left out whole.
#[must_use]
pub fn stored(parent: &str, state: &str) -> String {
    let (mut text, mut separator) = (parent.to_owned(), ' ');
    for entry in state.split(',').map(str::trim) {
        let is_valid = entry.contains('=') && entry.bytes().all(|it| matches!(it, b' '..=b'~'));
        if is_valid && text.len() + entry.len() <= parent.len() + STATE_BYTES_MAX {
            text.push(std::mem::replace(&mut separator, ','));
            text.push_str(entry);
        }
    }
    text
}

/// The response field `traceparent`.
#[must_use]
pub fn parent_out(stored: &str) -> String {
    stored
        .split_once(' ')
        .map_or(stored, |(parent, _)| parent)
        .to_owned()
}

/// The response field `tracestate`.
#[must_use]
pub fn state_out(stored: &str) -> Option<String> {
    stored.split_once(' ').map(|(_, state)| state.to_owned())
}
