//! Validates free-form JSON before it is stored: payloads, results, progress and error details.
//!
//! The text is stored as sent, and later returned in responses together with other jobs. So JSON that common parsers
//! reject must be kept out: one such value would break the whole response.
//!
//! Invariant: accepted values can be read by a parser that allows 128 levels of nesting, 64-bit numbers and only
//! well-formed Unicode. Values stored by releases without this check are still returned.

use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::width;
use punctual_wire::Json;
use punctual_wire::limits::{self, Bound};

/// Validates JSON and returns the text to store, which is empty for `null`. Text over the limit is reported as
/// `too_large`.
pub fn stored_json(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    json: &Json,
    bound: &Bound,
) -> Vec<u8> {
    if json.is_null() {
        return Vec::new();
    }
    let text = json.text();
    let length = width::to_u64(text.len());
    if length > bound.max {
        let detail = format!(
            "has {length} bytes; the maximum is {} ({} of /v1/limits)",
            bound.max,
            bound.name.to_ascii_lowercase()
        );
        issues.add(at, "too_large", detail);
        return Vec::new();
    }
    if let Err(why) = check(text) {
        issues.add(at, why.code(), why.detail());
        return Vec::new();
    }
    text.as_bytes().to_vec()
}

/// Whether `json` is small enough to be parsed safely. Parsing it, or reporting a parse error, takes many times the
/// memory of the text. This is only a rough check: the exact size limits apply after parsing, with whitespace removed.
#[must_use]
pub fn is_small_enough_to_parse(json: &Json) -> bool {
    json.text().len() <= 2 * limits::PAYLOAD_BYTES.longest()
}

/// Whether common JSON parsers accept `json`.
#[must_use]
pub fn is_readable(json: &Json) -> bool {
    check(json.text()).is_ok()
}

/// A reason why common JSON parsers would reject a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum JsonProblem {
    Depth,
    Surrogate,
    Number,
}

impl JsonProblem {
    const fn code(self) -> &'static str {
        match self {
            Self::Depth => "too_deep",
            Self::Surrogate | Self::Number => "invalid",
        }
    }

    fn detail(self) -> String {
        match self {
            Self::Depth => format!(
                "has more than {} levels of nested arrays and objects (json_depth of /v1/limits); make it flatter, or send the inner part as a string",
                limits::JSON_DEPTH.max
            ),
            Self::Surrogate => "has half of a surrogate pair (\\ud800 to \\udfff), which is not a character; write both halves, \
                                or \\ufffd"
                .to_owned(),
            Self::Number => "has a number beyond the range of 64-bit floating point (1.8e308); send it as a string".to_owned(),
        }
    }
}

/// Checks the nesting depth, numbers and escapes of the JSON value `text`, in one pass.
fn check(text: &str) -> Result<(), JsonProblem> {
    let bytes = text.as_bytes();
    let has_escapes = bytes.contains(&b'\\');
    let (mut at, mut depth) = (0, 0);
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'[' | b'{' => {
                depth += 1;
                if depth > limits::JSON_DEPTH.max {
                    return Err(JsonProblem::Depth);
                }
            }
            b']' | b'}' => depth -= 1,
            b'"' if !has_escapes => {
                let rest = text.get(at + 1..).unwrap_or_default();
                at += 1 + rest.find('"').unwrap_or(rest.len());
            }
            b'"' => at = end_of_string(bytes, at + 1)?,
            b'-' | b'0'..=b'9' => {
                let rest = text.get(at..).unwrap_or_default();
                let is_over = |c: char| !matches!(c, '0'..='9' | '.' | 'e' | 'E' | '+' | '-');
                let number = rest.split(is_over).next().unwrap_or_default();
                if number.parse::<f64>().is_ok_and(f64::is_infinite) {
                    return Err(JsonProblem::Number);
                }
                at += number.len() - 1;
            }
            _ => {}
        }
        at += 1;
    }
    Ok(())
}

/// The index of the closing quote of the string whose content starts at `at`.
fn end_of_string(bytes: &[u8], mut at: usize) -> Result<usize, JsonProblem> {
    // Whether the previous escape was the first half of a surrogate pair.
    let mut is_half = false;
    loop {
        let unit = match (bytes.get(at), bytes.get(at + 1)) {
            (Some(b'\\'), Some(b'u')) => hex(bytes.get(at + 2..at + 6)),
            _ => None,
        };
        let is_second = matches!(unit, Some(0xDC00..=0xDFFF));
        if is_half != is_second {
            return Err(JsonProblem::Surrogate);
        }
        is_half = matches!(unit, Some(0xD800..=0xDBFF));
        at += match (unit, bytes.get(at)) {
            (_, None | Some(b'"')) => return Ok(at),
            (Some(_), _) => 6,
            (None, Some(b'\\')) => 2,
            (None, Some(_)) => 1,
        };
    }
}

fn hex(digits: Option<&[u8]>) -> Option<u32> {
    let digits = std::str::from_utf8(digits?).ok()?;
    u32::from_str_radix(digits, 16).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unportable_json_is_detected_at_any_position() {
        let deep = |levels: usize| format!("{}{}", "[".repeat(levels), "]".repeat(levels));
        let digits = "9".repeat(400);
        for (text, found) in [
            (deep(64), Ok(())),
            (deep(65), Err(JsonProblem::Depth)),
            (format!("[{},{}]", deep(63), deep(63)), Ok(())),
            (format!(r#"{{"a":{}}}"#, deep(64)), Err(JsonProblem::Depth)),
            (format!("\"{}\"", deep(100)), Ok(())),
            (r#""\ud83d\ude00""#.into(), Ok(())),
            (r#""\ud83d""#.into(), Err(JsonProblem::Surrogate)),
            (r#""\ude00""#.into(), Err(JsonProblem::Surrogate)),
            (
                r#""\ud83d\ud83d\ude00""#.into(),
                Err(JsonProblem::Surrogate),
            ),
            (r#""\ud83dx\ude00""#.into(), Err(JsonProblem::Surrogate)),
            (r#"{"\uD800":1}"#.into(), Err(JsonProblem::Surrogate)),
            (r#""\\ud800""#.into(), Ok(())),
            (r#"["\"","\\",1]"#.into(), Ok(())),
            ("[1,1e999]".into(), Err(JsonProblem::Number)),
            (format!("{{\"n\":-{digits}}}"), Err(JsonProblem::Number)),
            (format!("0.{digits}"), Ok(())),
            ("[-1.5e+10,12345678901234567890123]".into(), Ok(())),
        ] {
            let raw: Result<Json, _> = Json::from_text(text.clone());
            assert!(raw.is_ok(), "{text} is JSON");
            assert_eq!(check(&text), found, "{text}");
        }
    }
}
