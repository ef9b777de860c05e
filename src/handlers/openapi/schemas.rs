//! Normalises the schemas derived from the types of `wire`, so that they are accurate and client generators can read
//! them.
//!
//! Those types are lenient, so that a client can read responses from other versions. Without this module, every field
//! would be optional and have an unintended default.
//!
//! Invariants, for every schema:
//! 1. A `oneOf`, `anyOf` or `allOf` has at least two members.
//! 2. Only optional request fields have a `default`, and it is a scalar. Object and list defaults go in the
//!    description.
//! 3. A type used only in requests allows no additional fields, because the server rejects them.
//! 4. A type used only in responses requires all its fields, except those in [`MAY_LACK`].

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use crate::openapi::fields;

const PREFIX: &str = "#/components/schemas/";
const ANY: &str = "#/components/schemas/Json";

/// Fields that some responses omit. The API tests check every response against the document.
pub(super) const MAY_LACK: &[(&str, &[&str])] = &[
    ("Member", &["status", "unfit"]),
    ("Attempt", &["lease_expires_at"]),
    (
        "BackupStatus",
        &[
            "expected",
            "uploaded",
            "directory",
            "next_at",
            "requested_at",
        ],
    ),
    ("Batch", &["hosts"]),
    (
        "JoinSettings",
        &["backup", "left_out_settings", "left_out_files", "person"],
    ),
    ("Invitation", &["person"]),
    ("NewInvitation", &["link"]),
    ("CalendarStatus", &["warnings"]),
    ("ChannelStatus", &["muted_until"]),
    ("Host", &["version", "activity", "state"]),
    ("Worker", &["state"]),
    ("CommandSummary", &["host"]),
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
            "command_summary",
            "sequence",
            "result_types",
            "payload_types",
            "tracestate",
        ],
    ),
    (
        "Lease",
        &[
            "parents",
            "batch_id",
            "host",
            "batch",
            "needs_confirmation",
            "required_user",
            "payload_types",
            "tracestate",
        ],
    ),
    (
        "Forecast",
        &[
            "peaks_per_second",
            "bursts",
            "largest_burst",
            "counted_until",
        ],
    ),
    (
        "Operation",
        &[
            "jitter",
            "all_tenants",
            "managed",
            "scan_cursor",
            "schedule_group",
            "new_schedule_group",
            "problem",
        ],
    ),
    ("LostRun", &["reason", "detail"]),
    (
        "OccurrenceRecord",
        &["parent_reason", "parent", "other_program"],
    ),
    (
        "OpenProblem",
        &["pending", "next_step_parts", "schedule_group"],
    ),
    (
        "OpenProblems",
        &[
            "acknowledged",
            "paused_schedules",
            "deadlines",
            "more_deadlines",
            "warnings",
        ],
    ),
    (
        "Overview",
        &[
            "paused_schedules",
            "differing_settings",
            "deadlines",
            "more_deadlines",
            "warnings",
        ],
    ),
    ("ParentResult", &["expired", "kind", "result_types"]),
    // Responses always have these, but they are optional in the released libraries' types.
    ("Paused", &["reason", "until"]),
    ("Plan", &["outcome", "schedule_warnings"]),
    (
        "Token",
        &["collections", "providers", "grants", "created_by", "person"],
    ),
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
    (
        "ScheduleStatus",
        &[
            "upcoming",
            "outdated_runs",
            "muted_until",
            "command_summary",
        ],
    ),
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

/// Names of the schemas that routes use directly.
#[derive(Debug, Default)]
pub(super) struct SchemaUsage {
    /// Schemas of request bodies.
    pub requests: BTreeSet<String>,
    /// Schemas of response bodies.
    pub responses: BTreeSet<String>,
    /// Schemas of objects that accept a merge patch.
    pub patched: BTreeSet<String>,
}

/// Name of the schema of a merge patch of `name`.
pub(super) fn patch_of(name: &str) -> String {
    format!("{name}Patch")
}

/// Rewrites the derived schemas so that they are accurate and client generators can read them. The module documentation
/// lists the rules.
pub(super) fn normalize(schemas: &mut Map<String, Value>, uses: &SchemaUsage) {
    for schema in schemas.values_mut() {
        walk(schema, &mut unwrap_single_member);
        walk(schema, &mut put_null_first);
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
    let sent = referenced(schemas, &uses.requests, |field| {
        field.get("readOnly") != Some(&Value::Bool(true))
    });
    let answered = referenced(schemas, &uses.responses, |_| true);
    for (name, schema) in schemas.iter_mut() {
        match (sent.contains(name), answered.contains(name)) {
            (true, false) => deny_unknown_fields(schema),
            (false, true) => require_all(name, schema),
            _ => {}
        }
        walk(schema, &mut describe_default);
    }
    add_warnings(schemas);
}

/// Adds the optional field `warnings` to the schemas of the responses that can have it.
fn add_warnings(schemas: &mut Map<String, Value>) {
    let warnings = serde_json::json!({
        "type": "array",
        "items": {"$ref": format!("{PREFIX}Warning")},
        "readOnly": true,
        "description": "Warnings about this write, such as a possible mistake in a schedule's rule, an HTTP job or \
            notification that cannot be delivered as written, or something left out for lack of memory. Present only \
            in the response to a write, and only if there are any.",
    });
    for name in [
        "Batch",
        "Brake",
        "DeadLetterResults",
        "Execution",
        "Operation",
        "Plan",
        "ReportResults",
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

/// Replaces a `oneOf`, `anyOf` or `allOf` that has a single member with that member.
fn unwrap_single_member(schema: &mut Map<String, Value>) {
    for key in ["oneOf", "anyOf", "allOf"] {
        let Some(Value::Array(members)) = schema.get_mut(key) else {
            continue;
        };
        // The any-JSON schema already includes null. In a `oneOf` with both, null would match twice and be invalid.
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

/// Lists `null` as the first alternative. Some generators name types after their position, so the order must not change.
fn put_null_first(schema: &mut Map<String, Value>) {
    if let Some(Value::Array(members)) = schema.get_mut("oneOf") {
        members.sort_by_key(|member| member["type"] != "null");
    }
}

/// Returns `roots` and all schemas that they reference, directly or indirectly. Skips nested schemas for which the
/// predicate `counts` returns false.
fn referenced(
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

/// Forbids additional properties, because the server rejects unknown fields.
fn deny_unknown_fields(schema: &mut Value) {
    if let Value::Object(map) = schema
        && map.contains_key("properties")
    {
        map.insert("additionalProperties".to_owned(), false.into());
    }
}

/// Marks the fields of a response schema as required, except those in [`MAY_LACK`], and removes their defaults.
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

/// Removes unused defaults. Moves object and list defaults into the description, because client generators reject them.
fn describe_default(schema: &mut Map<String, Value>) {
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
        // A null default adds nothing, because null means the same as omitting the field.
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

/// Removes null fields, which mean the same as missing fields.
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
    fn optional_response_fields_exist_in_their_schemas() {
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
