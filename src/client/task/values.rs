//! Converts task arguments and results to and from JSON. A value either arrives intact, or an error names the field
//! that would change.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Once;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use sha2::{Digest as _, Sha256};

use crate::worker::{RESULT_MAX, left_out};
use punctual_wire::Json;

mod lossy_values;

use lossy_values::NullSearchMode;

/// Checks that a value can be read back from its JSON.
pub(super) type RoundTripCheck<T> = fn(&T, &Json) -> Result<(), String>;

pub(super) fn encode<T: Serialize>(
    value: &T,
    read_back: Option<RoundTripCheck<T>>,
) -> Result<Json, String> {
    let json =
        Json::from_value(value).map_err(|why| format!("JSON cannot hold the value: {why}"))?;
    let flaw = || {
        json.text()
            .contains("null")
            .then(|| lossy_values::find(value, NullSearchMode::All))
            .flatten()
    };
    match read_back {
        // A custom deserializer may read `null` as `Some(None)`, so reject the value only if the round trip changes it.
        Some(read_back) => read_back(value, &json).map_err(|why| flaw().unwrap_or(why))?,
        None => flaw().map_or(Ok(()), |doubt| check_unread(value, &doubt))?,
    }
    Ok(json)
}

/// Handles a suspect value of a task that has no JSON round-trip check. Fails if the value will definitely arrive
/// changed, and otherwise logs the warning `doubt` once.
fn check_unread<T: Serialize>(value: &T, doubt: &str) -> Result<(), String> {
    static WARNED: Once = Once::new();
    lossy_values::find(value, NullSearchMode::Unreadable).map_or(Ok(()), Err)?;
    WARNED.call_once(|| {
        tracing::warn!(
            doubt,
            "a task's value may arrive changed; define the task with Task::checked to verify it"
        );
    });
    Ok(())
}

/// A result with a note that it would arrive changed. The server shows the parts as `result` and `result_types`.
#[derive(Serialize, Deserialize)]
struct NotedResult {
    #[serde(rename = "$punctual.types")]
    types: Json,
    value: Json,
    result_left_out: bool,
}

/// Encodes a job's result. It is stored even if it would not survive a JSON round trip, because the work is done.
pub(super) fn encode_result<T: Serialize>(
    result: &T,
    read_back: Option<RoundTripCheck<T>>,
) -> Json {
    let with_note = |why: &str| {
        let noted = NotedResult {
            types: Json::from_value(&serde_json::json!({"rust": {"problem": why}})).ok()?,
            value: Json::from_value(result).ok()?,
            result_left_out: true,
        };
        let whole = Json::from_value(&noted).ok()?;
        Some(if whole.text().len() <= RESULT_MAX {
            whole
        } else {
            noted.value
        })
    };
    encode(result, read_back).unwrap_or_else(|why| {
        tracing::warn!(why, "a job's result cannot be stored exactly");
        with_note(&why).unwrap_or_else(|| left_out(&why))
    })
}

/// Returns a reported result as the server shows it.
pub(crate) fn without_note(result: &Json) -> Json {
    let noted = result
        .text()
        .starts_with('{')
        .then(|| result.parse::<NotedResult>().ok());
    noted
        .flatten()
        .map_or_else(|| result.clone(), |it| it.value)
}

/// Fails if an execution's `result_types` say that its result would arrive changed.
pub(super) fn check_note(types: Option<&Json>) -> Result<(), serde_json::Error> {
    let types: serde_json::Value = types.and_then(|it| it.parse().ok()).unwrap_or_default();
    match types
        .pointer("/rust/problem")
        .and_then(serde_json::Value::as_str)
    {
        Some(why) => Err(serde_json::Error::custom(format!(
            "{why}; get_execution returns the stored JSON"
        ))),
        None => Ok(()),
    }
}

/// Decodes a job's result. Fails if the worker stored a `result_left_out` note instead, even if that note would parse
/// as `T`.
pub(super) fn decode_result<T: DeserializeOwned>(json: &Json) -> Result<T, serde_json::Error> {
    #[derive(Deserialize)]
    struct OmittedResultNote {
        result_left_out: bool,
        reason: Option<String>,
    }
    match json.parse::<OmittedResultNote>() {
        Ok(note) if note.result_left_out && json.text().starts_with('{') => {
            let why = note
                .reason
                .unwrap_or_else(|| format!("it is larger than {RESULT_MAX} bytes"));
            Err(serde_json::Error::custom(format!(
                "the worker did not store it: {why}"
            )))
        }
        _ => json.parse(),
    }
}

pub(super) fn read_back<T: DeserializeOwned + PartialEq + Debug>(
    sent: &T,
    json: &Json,
) -> Result<(), String> {
    const FIX: &str = "give the type matching Serialize and Deserialize implementations: use a tagged enum instead of an untagged one, and skip no field";
    let read: T = json.parse().map_err(|why: serde_json::Error| {
        format!("the value cannot be read back from its JSON ({why}); {FIX}")
    })?;
    if read == *sent {
        return Ok(());
    }
    let (sent, read) = (lines(sent), lines(&read));
    let changed = sent
        .iter()
        .chain(&read)
        .map(|(line, _)| line)
        .filter(|line| sent.get(*line) != read.get(*line));
    let path = changed
        .map(|(path, _)| path.as_str())
        .min_by_key(|path| path.len());
    Err(format!(
        "{} would arrive changed; {FIX}",
        describe_path(path.unwrap_or_default())
    ))
}

/// Counts the lines of a value's debug output, keyed by field path and text. Order is ignored, because equal `HashMap`s
/// can print in different orders.
fn lines(value: &impl Debug) -> BTreeMap<(String, String), usize> {
    let text = format!("{value:#?}");
    let mut counts = BTreeMap::new();
    let mut fields: Vec<(usize, &str)> = Vec::new();
    for line in text.lines() {
        let content = line.trim_start();
        if content.starts_with([')', ']', '}']) {
            continue;
        }
        let indent = line.len() - content.len();
        fields.retain(|(depth, _)| *depth < indent);
        let is_name = |name: &&str| {
            name.starts_with(char::is_lowercase)
                && name.chars().all(|c| c.is_alphanumeric() || c == '_')
        };
        let name = content
            .split_once(": ")
            .map(|(name, _)| name)
            .filter(is_name);
        fields.extend(name.map(|name| (indent, name)));
        let path: Vec<_> = fields.iter().map(|(_, name)| *name).collect();
        *counts
            .entry((path.join("."), content.to_owned()))
            .or_default() += 1;
    }
    counts
}

fn describe_path(path: &str) -> String {
    match path {
        "" => "the value".to_owned(),
        path => format!("the field `{path}`"),
    }
}

/// SHA-256 of the JSON with sorted keys, in hexadecimal.
pub(super) fn digest(json: &Json) -> String {
    let hash = Sha256::digest(sorted(json.text()));
    hash.iter()
        .map(|byte| format!("{byte:02x}"))
        .collect::<Vec<_>>()
        .concat()
}

/// Sorts the keys of all objects in `json`. Numbers keep their text, because a `serde_json::Value` would round
/// different 128-bit integers to the same float.
fn sorted(json: &str) -> String {
    if let Ok(members) = serde_json::from_str::<BTreeMap<String, &RawValue>>(json) {
        let members = members.into_iter().map(|(name, value)| {
            format!("{}:{}", serde_json::Value::from(name), sorted(value.get()))
        });
        return format!("{{{}}}", members.collect::<Vec<_>>().join(","));
    }
    match serde_json::from_str::<Vec<&RawValue>>(json) {
        Ok(items) => format!(
            "[{}]",
            items
                .iter()
                .map(|item| sorted(item.get()))
                .collect::<Vec<_>>()
                .join(",")
        ),
        Err(_) => json.to_owned(),
    }
}
