//! Adds the limits and defaults of request fields to the OpenAPI schemas.
//!
//! Limits come from `wire::limits` and defaults from `validate::defaults`. The types of `wire` declare neither, so each
//! number is defined once.

use serde_json::{Map, Value};

use punctual_base::time::{Millis, duration};
use punctual_validate::defaults;
use punctual_wire::limits::{self, Bound};

/// Query parameters with a fixed set of values.
pub(crate) const CHOICES: &[(&str, &[&str])] = &[
    ("cancel_open", &["request", "now"]),
    ("consistency", &["linearizable", "stale"]),
    ("payload", &["merge", "replace"]),
    ("pending", &["keep", "drop"]),
    ("view", &["basic", "full"]),
];

const NAME: &str = "^[a-z0-9][a-z0-9._-]{0,127}$";

/// Regular expressions for strings, by header or path parameter name. They also apply to request fields with that name,
/// with or without the suffix `_id`.
pub(crate) const PATTERNS: &[(&str, &str)] = &[
    ("Idempotency-Key", "^[!-~]{1,256}$"),
    ("If-Match", r#"^(\*|"[0-9]+\.[0-9]+")$"#),
    ("If-None-Match", r"^\*$"),
    ("X-Write-Epoch", r"^[0-9a-fA-F]{32}\.[0-9]{1,19}$"),
    ("execution", NAME),
    ("kind", "^[A-Za-z0-9][A-Za-z0-9._:/-]{0,127}$"),
    ("queue", NAME),
    ("schedule", NAME),
    ("tenant", NAME),
    ("token", NAME),
    ("worker", "^[!-~]{1,200}$"),
];

/// The regular expression for the string called `name`, if there is one.
pub(super) fn pattern(name: &str) -> Option<&'static str> {
    let row = PATTERNS.iter().find(|(of, _)| *of == name);
    row.map(|(_, pattern)| *pattern)
}

/// Writes every limit and default into the schemas.
pub(super) fn fill(schemas: &mut Map<String, Value>) {
    for (schema, name, row) in limits::FIELDS {
        if let Some(field) = field_of(schemas, schema, name) {
            add_limit(field, row);
            if let Some(pattern) = pattern(name.trim_end_matches("_id")) {
                field.insert("pattern".to_owned(), pattern.into());
            }
        }
    }
    for (name, filled) in defaults::by_type() {
        for (field, value) in filled.as_object().into_iter().flatten() {
            let is_plain = value.is_string() || value.is_number() || value.is_boolean();
            if let Some(field) = field_of(schemas, name, field).filter(|_| is_plain) {
                field.insert("default".to_owned(), value.clone());
            }
        }
    }
}

fn field_of<'s>(
    schemas: &'s mut Map<String, Value>,
    name: &str,
    field: &str,
) -> Option<&'s mut Map<String, Value>> {
    let fields = schemas.get_mut(name)?.get_mut("properties")?;
    fields.get_mut(field)?.as_object_mut()
}

fn add_limit(field: &mut Map<String, Value>, row: &Bound) {
    if let Some(Value::Object(values)) = field.get_mut("additionalProperties") {
        return add_limit(values, row);
    }
    let is = |wanted: &str| match field.get("type") {
        Some(Value::Array(all)) => all.iter().any(|one| one == wanted),
        one => one.is_some_and(|one| one == wanted),
    };
    let (min, max) = if is("integer") || is("number") {
        ("minimum", "maximum")
    } else if is("array") {
        ("minItems", "maxItems")
    } else if is("string") {
        // The server limits bytes, but JSON Schema counts characters. The maximum is still valid, because each
        // character takes at least one byte.
        ("minLength", "maxLength")
    } else {
        // JSON Schema cannot express a range for duration strings, so put it in the description.
        let [min, max] = [row.min, row.max].map(|ms| duration::format(Millis(ms)));
        let about = field.get("description").and_then(Value::as_str);
        let about = format!("{} From {min} to {max}.", about.unwrap_or_default());
        field.insert("description".to_owned(), about.trim_start().into());
        return;
    };
    let (low, high): (Value, Value) = match row.decimals() {
        (low, high) if is("number") => (low.into(), high.into()),
        _ => (row.min.into(), row.max.into()),
    };
    if row.min > 0 || min == "minimum" {
        field.insert(min.to_owned(), low);
    }
    field.insert(max.to_owned(), high);
}
