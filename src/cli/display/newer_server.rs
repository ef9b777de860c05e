//! Shows enum values that a newer server sends and this version does not know.
//!
//! The client parses such a value as the field's default, which users must not mistake for the real value.

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::output::Output;
use punctual_client::{Answer, Client};
use punctual_wire::{Page, Warning};

/// Prints a warning for each unknown value that the command received.
pub(crate) fn warn(client: &Client, output: &Output) {
    for unknown in client.unknown_values() {
        let detail = format!(
            "this version does not know the {} {:?} that the server sent, and may show or export a default in \
             its place; upgrade punctual, or read the exact value with --output json",
            unknown.field, unknown.value
        );
        let code = "unknown_value".to_owned();
        output.warning(&Warning { code, detail });
    }
}

/// Builds the table rows for a page. Where a column's field has an unknown value, it shows the server's text instead of
/// the default.
pub(crate) fn rows<T: Serialize + DeserializeOwned>(
    page: &Answer<Page<T>>,
    headings: &[&str],
    row: impl FnMut(&T) -> Vec<String>,
) -> Vec<Vec<String>> {
    let mut rows: Vec<_> = page.value.items.iter().map(row).collect();
    if serde_json::from_str::<Page<T>>(&page.text).is_ok() {
        return rows;
    }
    let sent: Page<Value> = serde_json::from_str(&page.text).unwrap_or_default();
    for ((cells, item), sent) in rows.iter_mut().zip(&page.value.items).zip(&sent.items) {
        let read = serde_json::to_value(item).unwrap_or_default();
        for (cell, heading) in cells.iter_mut().zip(headings) {
            let field = heading.to_ascii_lowercase();
            for pointer in [format!("/{field}"), format!("/status/{field}")] {
                let word = sent
                    .pointer(&pointer)
                    .filter(|word| read.pointer(&pointer) != Some(word));
                if let Some(word) = word.and_then(Value::as_str) {
                    word.clone_into(cell);
                }
            }
        }
    }
    rows
}
