//! Renders a worker's result, progress or error. Output and stack traces appear as text instead of escaped JSON.

use std::collections::BTreeMap;
use std::fmt;

use askama::filters::HtmlSafe;
use punctual_base::command_job::describe_error;
use punctual_base::excerpt::shorten;
use punctual_wire::{Json, WorkerError};

use crate::formatting::{self, HtmlEscaped};
use crate::terminal::TerminalRenderer;

/// The fields of a worker's result or error that are shown as plain text, each with its title.
const TEXTS: [(&str, &str); 4] = [
    ("stack", "Stack trace"),
    ("output", "Output"),
    ("stdout", "Standard output"),
    ("stderr", "Standard error"),
];

/// The length to which a table's row shortens an error.
const LINE_CHARACTERS: usize = 200;

enum ReportSection {
    /// An error's type and message.
    Headline(String),
    Text(String),
    Json(Json),
}

/// A worker's result, progress or error as a list of sections, each with an optional title.
pub(crate) struct JobReport(Vec<(&'static str, ReportSection)>);

impl JobReport {
    /// Shows a payload as indented JSON, without special treatment for fields such as `stdout`.
    pub(crate) fn of_payload(json: &Json) -> Self {
        Self(vec![("", ReportSection::Json(json.clone()))])
    }

    pub(crate) fn of(json: &Json) -> Self {
        if let Ok(text) = json.parse::<String>() {
            return Self(vec![("", ReportSection::Text(text))]);
        }
        let mut fields: BTreeMap<String, Json> = json.parse().unwrap_or_default();
        let mut blocks = Vec::new();
        for (name, title) in TEXTS {
            if let Some(text) = fields.get(name).and_then(|field| field.parse().ok()) {
                fields.remove(name);
                blocks.push((title, ReportSection::Text(text)));
            }
        }
        if blocks.is_empty() && !json.is_null() {
            return Self::of_payload(json);
        } else if !fields.is_empty() {
            let rest = Json::from_value(&fields).unwrap_or_default();
            blocks.push(("Details", ReportSection::Json(rest)));
        }
        Self(blocks)
    }

    pub(crate) fn of_error(json: &Json) -> Self {
        let Ok(error) = json.parse::<WorkerError>() else {
            return Self::of(json);
        };
        let headline = describe_error(error.kind.as_deref(), error.message.as_deref());
        let mut report = Self::of(&error.details);
        report.0.insert(0, ("", ReportSection::Headline(headline)));
        report
    }

    /// Removes any text section that renders as `html`, because the page already shows it elsewhere.
    pub(crate) fn without_text(mut self, html: &str) -> Self {
        let is_shown = |it: &ReportSection| matches!(it, ReportSection::Text(text) if rendered(text).trim() == html.trim());
        self.0.retain(|(_, it)| !is_shown(it));
        self
    }

    /// Removes the report's JSON sections, which leaves the headline and the text sections.
    pub(crate) fn without_json(mut self) -> Self {
        self.0
            .retain(|(_, it)| !matches!(it, ReportSection::Json(_)));
        self
    }
}

impl HtmlSafe for JobReport {}

impl fmt::Display for JobReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (title, block) in &self.0 {
            let (class, html) = match block {
                ReportSection::Headline(text) => ("headline", rendered(text)),
                ReportSection::Text(text) => ("terminal", rendered(text)),
                ReportSection::Json(json) => ("json", highlighted(&formatting::json(json))),
            };
            if html.is_empty() {
                continue;
            }
            if !title.is_empty() {
                write!(f, "<p class=\"caption\">{title}</p>")?;
            }
            write!(f, "<pre class=\"{class}\" tabindex=\"0\">{html}</pre>")?;
        }
        Ok(())
    }
}

/// An error's type and message, shortened to fit in a table row.
pub(crate) struct ErrorLine(String);

impl ErrorLine {
    /// Returns `None` if there is no error, or it has no text.
    pub(crate) fn of(json: &Json) -> Option<Self> {
        let text = match json.parse::<WorkerError>() {
            Ok(error) => describe_error(error.kind.as_deref(), error.message.as_deref()),
            Err(_) => json.parse::<String>().ok()?,
        };
        (!text.is_empty()).then(|| Self(rendered(&shorten(&text, LINE_CHARACTERS))))
    }
}

impl HtmlSafe for ErrorLine {}

impl fmt::Display for ErrorLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn rendered(text: &str) -> String {
    let mut terminal = TerminalRenderer::default();
    terminal.write(text);
    terminal.into_html()
}

/// Adds HTML highlighting to the field names in indented JSON. Each name must start its line.
fn highlighted(json: &str) -> String {
    let line = |line: &str| {
        let mut values = serde_json::Deserializer::from_str(line).into_iter::<String>();
        let end = values
            .next()
            .and_then(Result::ok)
            .map(|_| values.byte_offset());
        match end.and_then(|end| line.split_at_checked(end)) {
            Some((name, rest)) if rest.starts_with(':') => {
                format!("<var>{}</var>{}", HtmlEscaped(name), HtmlEscaped(rest))
            }
            _ => HtmlEscaped(line).to_string(),
        }
    };
    json.split('\n').map(line).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_shows_its_stack_and_output_as_escaped_text() {
        let error = r#"{"type":"KeyError","message":"<card>","details":{"code":12345678901234567890,
            "stack":"Traceback:\r\n  line 3","output":"\u001b[1;31mred\u001b[0m\u0007\n10%\r50%"}}"#;
        let shown = JobReport::of_error(&serde_json::from_str(error).unwrap()).to_string();
        for part in [
            ">KeyError: &lt;card&gt;</pre>",
            "Stack trace</p><pre class=\"terminal\" tabindex=\"0\">Traceback:\n  line 3</pre>",
            "<span class=\"bold fg1\">red</span>\n50%</pre>",
            "12345678901234567890",
        ] {
            assert!(shown.contains(part), "{part}\n{shown}");
        }
    }

    #[test]
    fn output_is_left_out_only_if_the_log_is_the_same() {
        let error = serde_json::from_str(r#"{"message":"m","details":{"output":"<a>"}}"#).unwrap();
        let shown = |log| JobReport::of_error(&error).without_text(log).to_string();
        assert!(!shown("&lt;a&gt;\n").contains("Output"));
        assert!(shown("start\n&lt;a&gt;\n").contains("Output"));
    }

    #[test]
    fn other_values_stay_json() {
        let shown = |text| JobReport::of(&serde_json::from_str(text).unwrap()).to_string();
        assert!(shown(r#"{"output":[1]}"#).contains("&quot;output&quot;</var>: ["));
        assert_eq!(shown("7"), "<pre class=\"json\" tabindex=\"0\">7</pre>");
        assert_eq!(shown("null"), "");
    }
}
