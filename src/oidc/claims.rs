//! Reads and checks the claims of a JWT.

use serde_json::Value;

use crate::Error;
use punctual_base::time::Timestamp;

/// By how many seconds the clocks of an issuer and a node may differ.
const LEEWAY: f64 = 60.0;

#[derive(Clone, Debug)]
pub(crate) struct Claims(pub(crate) Value);

/// Looks up a nested JSON field by its dotted path. Field names can contain dots too, as in `kubernetes.io.namespace`.
fn find<'v>(value: &'v Value, path: &str) -> Option<&'v Value> {
    value.get(path).or_else(|| {
        path.match_indices('.').find_map(|(at, _)| {
            let (name, rest) = path.split_at(at);
            find(value.get(name)?, rest.get(1..)?)
        })
    })
}

impl Claims {
    pub(crate) fn has(&self, path: &str) -> bool {
        find(&self.0, path).is_some_and(|value| !value.is_null())
    }

    pub(crate) fn text(&self, path: &str) -> Option<&str> {
        find(&self.0, path)?
            .as_str()
            .filter(|text| !text.is_empty())
    }

    /// The values of a claim as text. Providers send a list of one item as a plain value.
    pub(crate) fn values(&self, path: &str) -> Vec<String> {
        let text = |value: &Value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
            _ => None,
        };
        match find(&self.0, path) {
            Some(Value::Array(items)) => items.iter().filter_map(text).collect(),
            other => other.and_then(text).into_iter().collect(),
        }
    }

    /// The groups that a claim names. Zitadel sends them as the keys of an object.
    pub(crate) fn groups(&self, path: &str) -> Vec<String> {
        let names = |value: &Value| -> Vec<String> {
            // A key names a group only if its value is an object, `true` or a non-empty list. So `{"admin": false}` and
            // `{"name": "sre"}` name none.
            let is_held = |value: &Value| {
                value.is_object()
                    || value.as_bool() == Some(true)
                    || value.as_array().is_some_and(|items| !items.is_empty())
            };
            let entries = value.as_object().into_iter().flatten();
            entries
                .filter(|(_, value)| is_held(value))
                .map(|(name, _)| name.clone())
                .collect()
        };
        let mut groups = self.values(path);
        match find(&self.0, path) {
            Some(Value::Array(items)) => groups.extend(items.iter().flat_map(names)),
            other => groups.extend(other.into_iter().flat_map(names)),
        }
        groups
    }

    /// Whether a value of the claim equals `wanted`, or starts with it if `wanted` ends in `*`.
    pub(crate) fn matches(&self, path: &str, wanted: &str) -> bool {
        self.values(path)
            .iter()
            .any(|value| match wanted.strip_suffix('*') {
                Some(prefix) => value.starts_with(prefix),
                None => value == wanted,
            })
    }

    pub(crate) fn check_times(&self, now: Timestamp) -> Result<(), Error> {
        let now = now.millis() as f64 / 1_000.0;
        if self.0["exp"].as_f64().is_none_or(|exp| exp + LEEWAY <= now) {
            return Err(Error::Invalid(
                "the JWT has expired; get a new one, or check the node's clock".into(),
            ));
        }
        if self.has("nbf") && self.0["nbf"].as_f64().is_none_or(|nbf| nbf - LEEWAY > now) {
            return Err(Error::Invalid(
                "the JWT is not valid yet; check the node's clock".into(),
            ));
        }
        Ok(())
    }
}
