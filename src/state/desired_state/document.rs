//! Converts a resource to canonical JSON, and computes the difference between two resources.
//!
//! Invariant: user data, such as a payload or an HTTP body, is treated as opaque, because a `null` inside it is
//! meaningful.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use punctual_model::control::{DesiredState, NATIVE};

const OPAQUE: [&str; 3] = ["payload", "payload_types", "body"];

/// Removes the fields that are `null` or equal to `defaults`. So neither writing out a default nor a field added by a
/// later release counts as a change.
pub fn strip(value: &mut Value, defaults: &Value) {
    match value {
        Value::Object(members) => members.retain(|name, member| {
            let default = &defaults[name];
            if member.is_null() || *member == *default {
                return false;
            }
            if !OPAQUE.contains(&name.as_str()) {
                strip(member, default);
            }
            true
        }),
        Value::Array(items) => items.iter_mut().for_each(|item| strip(item, &Value::Null)),
        _ => {}
    }
}

/// Converts `state` to the JSON layout of a manifest, without kind and name. `spec` is `null` if it is not valid JSON.
#[must_use]
pub fn of(state: &DesiredState) -> Value {
    let mut document = json!({
        "provider": state.provider, "class": state.class, "region": state.region,
        "protect": state.protect, "orphan": state.orphan, "disabled": state.paused,
    });
    if let Some(options) = &state.foreign {
        document["external_name"] = json!(options.external_name);
        document["disabled"] = json!(options.disabled);
        document["drift"] = json!(options.drift);
        document["ignore_fields"] = json!(options.ignore_fields);
    }
    strip(
        &mut document,
        &json!({"provider": NATIVE, "protect": false, "orphan": false, "disabled": false, "ignore_fields": []}),
    );
    document["spec"] = serde_json::from_str(&state.spec).unwrap_or_default();
    document
}

/// Returns the field at a path such as `spec.labels.team`, or `null` if it is missing. The last name in the path may
/// contain dots.
#[must_use]
pub fn field<'a>(document: &'a Value, path: &str) -> &'a Value {
    match path.split_once('.') {
        Some((first, rest)) if document[path].is_null() => field(&document[first], rest),
        _ => &document[path],
    }
}

/// Path, old and new value of each field that differs; `null` stands for the default.
#[must_use]
pub fn difference(
    before: Option<&DesiredState>,
    after: Option<&DesiredState>,
) -> Vec<(String, Value, Value)> {
    let mut found = Vec::new();
    // An empty definition stands for a job that does not exist at its provider.
    let is_absent = |state: &DesiredState| state.foreign.is_some() && state.spec == "{}";
    if before.is_some_and(is_absent) && after.is_some_and(|state| !is_absent(state)) {
        found.push(("exists".to_owned(), false.into(), true.into()));
    }
    let [before, after] = [before, after].map(|state| state.map(of).unwrap_or_default());
    compare("", &before, &after, &mut found);
    found
}

fn compare(path: &str, before: &Value, after: &Value, found: &mut Vec<(String, Value, Value)>) {
    let members = [before, after].into_iter().filter_map(Value::as_object);
    for name in members.flat_map(Map::keys).collect::<BTreeSet<_>>() {
        let (old, new) = (&before[name], &after[name]);
        let has_members =
            |value: &Value| value.as_object().is_some_and(|members| !members.is_empty());
        if !OPAQUE.contains(&name.as_str())
            && (name == "spec" || has_members(old) || has_members(new))
        {
            compare(&format!("{path}{name}."), old, new, found);
        } else if old != new {
            found.push((format!("{path}{name}"), old.clone(), new.clone()));
        }
    }
}
