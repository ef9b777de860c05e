//! What the schemas say beyond the types of `wire`, in shapes that generators of clients can read.
//!
//! Purpose: those types are lenient, so that a client reads the answers of other versions. Derived from them alone, every
//! field would be optional and have a default that nobody chose. Callers: `openapi`, once it has all schemas.
//! Invariants, for every schema:
//! 1. A choice has at least two members.
//! 2. A default is a plain value of a field that a request may leave out; an object or a list is told in words.
//! 3. A type that only requests use has no other fields than those described: the server refuses them.
//! 4. A type that only answers use has all its fields in every answer, except those of [`MAY_LACK`].

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::openapi::fields;

const PREFIX: &str = "#/components/schemas/";
const ANY: &str = "#/components/schemas/Json";

/// Fields that some answers leave out. The tests of the API compare every answer that they get with the document.
pub(super) const MAY_LACK: &[(&str, &[&str])] = &[
    ("Attempt", &["lease_expires_at"]),
    ("Batch", &["hosts"]),
    (
        "Execution",
        &[
            "payload",
            "notify",
            "view",
            "key_slots",
            "prefers",
            "batch_id",
            "host",
            "each",
            "follow_up_of",
        ],
    ),
    ("Lease", &["parents", "batch_id", "host", "batch"]),
    ("OccurrenceRecord", &["parent_reason", "parent"]),
    ("ParentResult", &["expired"]),
    ("Plan", &["outcome"]),
    ("Token", &["collections", "providers"]),
    (
        "Problem",
        &[
            "current_revision",
            "blocker",
            "quota",
            "limit",
            "current",
            "scope",
        ],
    ),
    (
        "ReportResult",
        &[
            "replayed",
            "state",
            "expires_in_ms",
            "cancel_requested",
            "next_attempt_at",
            "final_reason",
            "reason",
        ],
    ),
    ("ScheduleStatus", &["upcoming"]),
    (
        "SubmitResult",
        &[
            "execution",
            "next_ids",
            "next_revisions",
            "etag",
            "replayed",
        ],
    ),
];

/// Names of the schemas that calls use directly.
#[derive(Debug, Default)]
pub(super) struct Uses {
    /// As bodies of requests.
    pub sent: BTreeSet<String>,
    /// As bodies of answers.
    pub answered: BTreeSet<String>,
    /// As objects that a merge patch changes.
    pub patched: BTreeSet<String>,
}

/// Name of the schema of a merge patch of `name`.
pub(super) fn patch_of(name: &str) -> String {
    format!("{name}Patch")
}

/// Makes the invariants true.
pub(super) fn settle(schemas: &mut Map<String, Value>, uses: &Uses) {
    for (name, schema) in schemas.iter_mut() {
        walk(schema, &mut plain);
        mark_status(name, schema);
    }
    fields::fill(schemas);
    for name in &uses.patched {
        if let Some(Value::Object(mut patch)) = schemas.get(name).cloned() {
            patch.remove("required");
            let about = format!("A merge patch of `{name}`. Omitted fields stay unchanged.");
            patch.insert("description".to_owned(), about.into());
            schemas.insert(patch_of(name), patch.into());
        }
    }
    let sent = reached(schemas, &uses.sent, |field| {
        field.get("readOnly") != Some(&Value::Bool(true))
    });
    let answered = reached(schemas, &uses.answered, |_| true);
    for (name, schema) in schemas.iter_mut() {
        match (sent.contains(name), answered.contains(name)) {
            (true, false) => close(schema),
            (false, true) => require_all(name, schema),
            _ => {}
        }
        walk(schema, &mut tell_default);
    }
    add_warnings(schemas);
}

/// Describes the optional member that `Reply::warning_of` adds to these responses.
fn add_warnings(schemas: &mut Map<String, Value>) {
    let warnings = serde_json::json!({
        "type": "array",
        "items": {"$ref": format!("{PREFIX}Warning")},
        "readOnly": true,
        "description": "Reasons why an HTTP job or notification in the request cannot be delivered as written. Only in the \
            response to a write, and only if there are any.",
    });
    for name in [
        "Batch",
        "Brake",
        "Execution",
        "Plan",
        "ScheduleBatchResult",
        "SubmitBatchResult",
    ] {
        let fields = schemas
            .get_mut(name)
            .and_then(|schema| schema.get_mut("properties"));
        if let Some(Value::Object(fields)) = fields {
            fields.insert("warnings".to_owned(), warnings.clone());
        }
    }
}

/// Calls `visit` with a schema and then with those inside it.
fn walk(schema: &mut Value, visit: &mut dyn FnMut(&mut Map<String, Value>)) {
    let Value::Object(map) = schema else { return };
    visit(map);
    for (key, inner) in map.iter_mut() {
        match (key.as_str(), inner) {
            ("properties", Value::Object(fields)) => {
                fields.values_mut().for_each(|field| walk(field, visit));
            }
            ("oneOf" | "anyOf" | "allOf", Value::Array(members)) => {
                members.iter_mut().for_each(|member| walk(member, visit));
            }
            ("items" | "additionalProperties", inner) => walk(inner, visit),
            _ => {}
        }
    }
}

/// Puts the only member of a choice in the place of the choice.
fn plain(schema: &mut Map<String, Value>) {
    for key in ["oneOf", "anyOf", "allOf"] {
        let Some(Value::Array(members)) = schema.get_mut(key) else {
            continue;
        };
        // Null is any JSON too: a choice of exactly one of the two would leave null to neither.
        if members.iter().any(|member| member["$ref"] == ANY) {
            members.retain(|member| member["$ref"] == ANY);
        }
        if members.len() == 1
            && let Some(Value::Object(only)) = members.pop()
        {
            schema.remove(key);
            for (name, value) in only {
                schema.entry(name).or_insert(value);
            }
        }
    }
}

/// What the server knows of an object stands in its `status`, which a request may repeat without effect. The derive
/// macro drops `read_only` of a field that refers to another type.
fn mark_status(name: &str, schema: &mut Value) {
    let status = format!("{PREFIX}{name}Status");
    if let Some(Value::Object(field)) = schema.pointer_mut("/properties/status") {
        let choice = field.get("oneOf").and_then(Value::as_array);
        if choice.is_some_and(|members| members.iter().any(|m| m["$ref"] == status.as_str())) {
            field.insert("readOnly".to_owned(), true.into());
        }
    }
}

/// The schemas that `roots` lead to through what `counts`, themselves included.
fn reached(
    schemas: &Map<String, Value>,
    roots: &BTreeSet<String>,
    counts: fn(&Map<String, Value>) -> bool,
) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut left: Vec<String> = roots.iter().cloned().collect();
    while let Some(name) = left.pop() {
        let Some(schema) = schemas.get(&name).filter(|_| !found.contains(&name)) else {
            continue;
        };
        let mut inside = vec![schema];
        while let Some(value) = inside.pop() {
            match value {
                Value::Object(map) if counts(map) => {
                    let target = map.get("$ref").and_then(Value::as_str);
                    let target = target.and_then(|target| target.strip_prefix(PREFIX));
                    left.extend(target.map(str::to_owned));
                    inside.extend(map.values());
                }
                Value::Array(list) => inside.extend(list),
                _ => {}
            }
        }
        found.insert(name);
    }
    found
}

/// The server refuses fields that it does not know.
fn close(schema: &mut Value) {
    if let Value::Object(map) = schema
        && map.contains_key("properties")
    {
        map.insert("additionalProperties".to_owned(), false.into());
    }
}

/// The server always says how things are: no field is left out, but for a few, and none has a default.
fn require_all(name: &str, schema: &mut Value) {
    let lacking = MAY_LACK.iter().find(|(of, _)| *of == name);
    let lacking = lacking.map_or(&[][..], |(_, fields)| *fields);
    let Some(Value::Object(fields)) = schema.get_mut("properties") else {
        return;
    };
    for field in fields.values_mut().filter_map(Value::as_object_mut) {
        field.remove("default");
    }
    let always = fields.keys().filter(|f| !lacking.contains(&f.as_str()));
    let always: Vec<Value> = always.map(|field| field.as_str().into()).collect();
    schema["required"] = always.into();
}

/// Drops defaults that are never used, and tells those in words that generators refuse.
fn tell_default(schema: &mut Map<String, Value>) {
    let required = schema.get("required").cloned().unwrap_or_default();
    if let Some(Value::Object(fields)) = schema.get_mut("properties") {
        for (name, field) in fields.iter_mut() {
            let is_required = required
                .as_array()
                .is_some_and(|all| all.iter().any(|r| r == name));
            if let Some(field) = field.as_object_mut().filter(|_| is_required) {
                field.remove("default");
            }
        }
    }
    let value = match schema.get("default") {
        // Every field that may be left out may be null, and both mean the same.
        Some(Value::Null) => None,
        Some(value @ (Value::Object(_) | Value::Array(_))) => Some(without_nulls(value)),
        _ => return,
    };
    schema.remove("default");
    if let Some(value) = value {
        let about = schema.get("description").and_then(Value::as_str);
        let about = format!("{} Default: `{value}`.", about.unwrap_or_default());
        schema.insert("description".to_owned(), about.trim_start().into());
    }
}

/// A field that is null says as much as one that is not there.
fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let set = map.iter().filter(|(_, member)| !member.is_null());
            set.map(|(name, member)| (name.clone(), without_nulls(member)))
                .collect::<Map<_, _>>()
                .into()
        }
        other => other.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_api::routes::Routes;

    #[test]
    fn what_answers_may_lack_exists() {
        let text = crate::openapi::document(&Routes::new(crate::all()), "1");
        let document: Value = serde_json::from_str(&text).unwrap();
        for (name, fields) in MAY_LACK {
            let schema = &document["components"]["schemas"][*name];
            let required = schema["required"].as_array().unwrap();
            for field in *fields {
                assert!(schema["properties"][*field].is_object(), "{name}.{field}");
                assert!(!required.iter().any(|r| r == field), "{name}.{field}");
            }
        }
    }
}
