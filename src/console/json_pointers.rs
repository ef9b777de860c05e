//! Converts between form inputs and JSON. Each input is named by the JSON pointer of its field.

use std::collections::{BTreeMap, BTreeSet};

use punctual_base::excerpt::excerpt;
use punctual_base::time::{Timestamp, instant};
use punctual_wire::Json;
use punctual_wire::limits::JSON_DEPTH;
use serde::Serialize;

use crate::actions::{FieldKind, FormField};
use crate::form::rule::{AT, ZONE};
use crate::{formatting, zones};

/// The field whose values can have line breaks and outer spaces. Such values are written as JSON strings.
const VARIABLES: &str = "/command/env";

const NOT_A_TIME: &str = "enter a date and time, such as 2027-03-01 09:00";

/// A JSON value that can be edited by JSON pointer. Untouched values keep their exact text, including long numbers and
/// field order.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub(crate) enum JsonNode {
    Object(BTreeMap<String, JsonNode>),
    Whole(Json),
}

impl JsonNode {
    /// Splits an object into its fields without parsing their values. Returns an empty map if `json` is not an object.
    pub(crate) fn opened(json: &Json) -> BTreeMap<String, Self> {
        let members: BTreeMap<String, Json> = serde_json::from_str(json.text()).unwrap_or_default();
        members
            .into_iter()
            .map(|(name, json)| (name, Self::Whole(json)))
            .collect()
    }

    pub(crate) fn set(&mut self, pointer: &str, value: Json) {
        let Some(rest) = pointer.strip_prefix('/') else {
            *self = Self::Whole(value);
            return;
        };
        let (name, rest) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        if let Self::Whole(json) = self {
            *self = Self::Object(Self::opened(json));
        }
        if let Self::Object(members) = self {
            let member = members
                .entry(name.to_owned())
                .or_insert_with(|| Self::Whole(Json::default()));
            member.set(rest, value);
        }
    }
}

/// Returns the value at a JSON pointer, or `None` if it is missing or the pointer is invalid.
pub(crate) fn at(json: &Json, pointer: &str) -> Option<Json> {
    let mut names = pointer.strip_prefix('/')?.split('/');
    names.try_fold(json.clone(), |found, name| {
        let mut members: BTreeMap<String, Json> = serde_json::from_str(found.text()).ok()?;
        members.remove(name)
    })
}

impl FormField {
    fn pair_text(&self, value: &str) -> String {
        let needs_quotes =
            value.trim() != value || value.starts_with('"') || value.contains(char::is_control);
        match needs_quotes && self.place == VARIABLES {
            true => serde_json::Value::from(value).to_string(),
            false => value.to_owned(),
        }
    }

    /// Returns this field's value in `object` as the text for its form input.
    pub(crate) fn text_of(&self, object: &Json) -> String {
        let Some(json) = at(object, self.place).filter(|json| !json.is_null()) else {
            return String::new();
        };
        if let FieldKind::Pairs(separator) = self.kind {
            let pairs: BTreeMap<String, String> = json.parse().unwrap_or_default();
            let lines = pairs
                .iter()
                .map(|(name, value)| format!("{name}{separator}{}", self.pair_text(value)));
            return lines.collect::<Vec<_>>().join("\n");
        }
        if self.kind == FieldKind::Events {
            let events: Vec<String> = json.parse().unwrap_or_default();
            return event_list(events.iter().map(String::as_str));
        }
        if matches!(self.kind, FieldKind::List | FieldKind::Channels) {
            let items: Vec<Json> = json.parse().unwrap_or_default();
            let items = items.iter().map(|item| item.text().trim_matches('"'));
            return items.collect::<Vec<_>>().join(", ");
        }
        match serde_json::from_str::<String>(json.text()) {
            Ok(text) if self.place == AT => single_time(&text, object).unwrap_or(text),
            Ok(text) if self.kind != FieldKind::Json => text,
            _ => formatting::json(&json),
        }
    }

    /// Converts the entered text to JSON. An invalid number is sent as a string, so that the API reports the error.
    pub(crate) fn value_of(&self, text: &str) -> Result<Json, String> {
        if text.is_empty() {
            return Ok(Json::default());
        }
        if let FieldKind::Pairs(separator) = self.kind {
            return pairs(text, separator, self.place == VARIABLES);
        }
        if matches!(
            self.kind,
            FieldKind::List | FieldKind::Events | FieldKind::Channels
        ) {
            let words = text.split([',', ' ']).filter(|word| !word.is_empty());
            let is_status = self.place.starts_with("/http/");
            let item = |word: &str| match word.parse::<u16>() {
                Ok(status) if is_status => serde_json::json!(status),
                _ => serde_json::json!(word),
            };
            return Json::from_value(&words.map(item).collect::<Vec<_>>())
                .map_err(|error| error.to_string());
        }
        if self.kind == FieldKind::Time {
            let time = zones::read_utc(text).ok_or(NOT_A_TIME)?;
            return Json::from_value(&time.to_rfc3339()).map_err(|error| error.to_string());
        }
        if self.place == AT && instant::read(text).is_none() {
            return Err(NOT_A_TIME.to_owned());
        }
        let is_number = self.kind == FieldKind::Number && text.parse::<f64>().is_ok();
        if is_number || matches!(self.kind, FieldKind::Json | FieldKind::Boolean) {
            return serde_json::from_str(text)
                .map_err(|error| format!("This is not valid JSON: {error}."));
        }
        Json::from_value(&text).map_err(|error| error.to_string())
    }
}

/// Formats `text`, the timestamp of a one-time rule, as a local time in the time zone of `schedule`.
fn single_time(text: &str, schedule: &Json) -> Option<String> {
    let zone = at(schedule, ZONE).and_then(|it| it.parse::<String>().ok());
    zones::write_local(
        Timestamp::parse_rfc3339(text)?,
        zone.as_deref().unwrap_or("UTC"),
    )
}

/// Joins lists of events in sorted order, so that an unchanged choice gives the same text.
pub(crate) fn event_list<'a>(lists: impl Iterator<Item = &'a str>) -> String {
    let words = lists.flat_map(|list| list.split([',', ' ']));
    let words: BTreeSet<_> = words.filter(|word| !word.is_empty()).collect();
    Vec::from_iter(words).join(", ")
}

fn pairs(text: &str, separator: &str, has_quotes: bool) -> Result<Json, String> {
    let mut pairs = BTreeMap::new();
    for line in text.lines().filter(|line| !line.trim().is_empty()) {
        let Some((name, value)) = line.split_once(separator.trim()) else {
            return Err(format!("Write each line as name{separator}value."));
        };
        let quoted = serde_json::from_str::<String>(value)
            .ok()
            .filter(|_| has_quotes);
        let value = quoted.unwrap_or_else(|| value.trim().to_owned());
        if pairs.insert(name.trim(), value).is_some() {
            return Err(format!("{} is given twice.", excerpt(name.trim())));
        }
    }
    Json::from_value(&pairs).map_err(|error| error.to_string())
}

/// The merge patch that turns `old` into `new`. Objects merge, so fields that `new` lacks are removed explicitly.
pub(crate) fn replacement(old: &Json, new: &Json) -> Result<Json, String> {
    replacement_within(old, new, JSON_DEPTH.max)
}

/// Builds the merge patch like [`replacement`], but recurses at most `depth` levels. Anything deeper is copied from
/// `new` as it is, because the API will reject it anyway.
fn replacement_within(old: &Json, new: &Json, depth: u64) -> Result<Json, String> {
    let is_object = depth > 0 && new.text().starts_with('{');
    let fields = is_object.then(|| new.parse::<BTreeMap<String, Json>>());
    let Some(Ok(fields)) = fields else {
        return Ok(new.clone());
    };
    let mut patch: BTreeMap<String, Json> = old.parse().unwrap_or_default();
    let old = patch.clone();
    patch
        .values_mut()
        .for_each(|value| *value = Json::default());
    for (name, value) in fields {
        if value.is_null() {
            return Err(format!(
                "This form cannot set {} to null. Use `punctual schedule put`.",
                excerpt(&name)
            ));
        }
        let before = old.get(&name).cloned().unwrap_or_default();
        patch.insert(name, replacement_within(&before, &value, depth - 1)?);
    }
    Json::from_value(&patch).map_err(|error| error.to_string())
}
