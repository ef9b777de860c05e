//! A worker's result, progress or error, with its output and stack trace as text instead of escaped JSON.

use std::collections::BTreeMap;
use std::fmt;

use askama::filters::HtmlSafe;
use punctual_wire::{Json, WorkerError};

use crate::show::{self, Escaped};

/// Fields that contain lines of text, with their titles.
const TEXTS: [(&str, &str); 4] = [
    ("stack", "Stack trace"),
    ("output", "Output"),
    ("stdout", "Standard output"),
    ("stderr", "Standard error"),
];

/// Blocks of preformatted text, each with a title that may be empty.
pub(crate) struct Report(Vec<(&'static str, String)>);

impl Report {
    pub(crate) fn of(json: &Json) -> Self {
        if let Ok(text) = json.parse::<String>() {
            return Self(vec![("", text)]);
        }
        let mut fields: BTreeMap<String, Json> = json.parse().unwrap_or_default();
        let mut blocks = Vec::new();
        for (name, title) in TEXTS {
            if let Some(text) = fields.get(name).and_then(|field| field.parse().ok()) {
                fields.remove(name);
                blocks.push((title, text));
            }
        }
        if blocks.is_empty() && !json.is_null() {
            blocks.push(("", show::json(json)));
        } else if !fields.is_empty() {
            let rest = Json::from_value(&fields).unwrap_or_default();
            blocks.push(("Details", show::json(&rest)));
        }
        Self(blocks)
    }

    pub(crate) fn of_error(json: &Json) -> Self {
        let Ok(error) = json.parse::<WorkerError>() else {
            return Self::of(json);
        };
        let headline: Vec<_> = error.kind.into_iter().chain(error.message).collect();
        let mut report = Self::of(&error.details);
        report.0.insert(0, ("", headline.join(": ")));
        report
    }
}

impl HtmlSafe for Report {}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (title, text) in self.0.iter().filter(|(_, text)| !text.is_empty()) {
            if !title.is_empty() {
                write!(f, "<p class=\"caption\">{title}</p>")?;
            }
            write!(f, "<pre tabindex=\"0\">{}</pre>", Escaped(&printable(text)))?;
        }
        Ok(())
    }
}

/// Removes terminal colour codes and other control characters. A carriage return starts a new line.
fn printable(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            // A control sequence (ECMA-48): parameters, then one final character.
            '\u{1b}' if chars.next_if_eq(&'[').is_some() => {
                while chars.next_if(|c| (' '..='?').contains(c)).is_some() {}
                chars.next_if(|c| ('@'..='~').contains(c));
            }
            '\r' if chars.peek() != Some(&'\n') => out.push('\n'),
            '\n' | '\t' => out.push(c),
            _ if c.is_control() => {}
            _ => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shows_its_stack_and_output_as_escaped_text() {
        let error = r#"{"type":"KeyError","message":"<card>","details":{"code":12345678901234567890,
            "stack":"Traceback:\r\n  line 3","output":"\u001b[1;31mred\u001b[0m\u0007\r50%"}}"#;
        let shown = Report::of_error(&serde_json::from_str(error).unwrap()).to_string();
        for part in [
            ">KeyError: &lt;card&gt;</pre>",
            "Stack trace</p><pre tabindex=\"0\">Traceback:\n  line 3</pre>",
            ">red\n50%</pre>",
            "12345678901234567890",
        ] {
            assert!(shown.contains(part), "{part}\n{shown}");
        }
    }

    #[test]
    fn other_values_stay_json() {
        let shown = |text| Report::of(&serde_json::from_str(text).unwrap()).to_string();
        assert!(shown(r#"{"output":[1]}"#).contains("&quot;output&quot;: ["));
        assert_eq!(shown("7"), "<pre tabindex=\"0\">7</pre>");
        assert_eq!(shown("null"), "");
    }
}
