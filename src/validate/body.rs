//! Parses JSON request bodies strictly, and reports errors with JSON pointers. Unknown fields are rejected here,
//! because the `wire` types accept them for the sake of clients. This module also implements merge patches, and the
//! canonical JSON that idempotency checks compare.
//!
//! Invariants: nothing recurses deeper than [`DEPTH_MAX`], and raw values keep their original text.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::de::{Deserialize, DeserializeOwned, Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use crate::field_errors::{FieldPath, ValidationErrors, escape};
use crate::problem::{Code, Error};
use crate::strict_json::{ParseErrors, StrictDeserializer};
use punctual_wire::FieldError;

/// Maximum size of a merge patch: enough for the largest payload and the rest of a schedule.
const PATCH_BYTES: usize = 1 << 20;

/// Maximum nesting depth for merging and canonicalising. Deeper values are treated as opaque text.
const DEPTH_MAX: usize = 64;

/// Parses a required request body.
///
/// # Errors
/// `malformed_json` if the body is not JSON; otherwise `invalid_request` with a JSON pointer.
pub fn read<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Error> {
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Err(Error::new(Code::MalformedJson, "a JSON body is required"));
    }
    let notes = ParseErrors::for_body(bytes);
    let mut reader = serde_json::Deserializer::from_slice(bytes);
    let read = T::deserialize(StrictDeserializer::new(&mut reader, &notes));
    let value = match read.and_then(|value| reader.end().map(|()| value)) {
        Ok(value) => value,
        Err(error) => {
            if let Some(too_long) = notes.too_long() {
                return Err(Error::fields(vec![too_long]));
            }
            let mut refused = unreadable(&error, &notes.failed_at());
            if refused.code == Code::InvalidRequest {
                refused.errors.extend(notes.into_unknown());
            }
            return Err(refused);
        }
    };
    match notes.into_unknown() {
        unknown if unknown.is_empty() => Ok(value),
        unknown => Err(Error::fields(unknown)),
    }
}

/// Parses an optional request body. An empty body gives the default value.
///
/// # Errors
/// The same as [`read`].
pub fn read_or_default<T: DeserializeOwned + Default>(bytes: &[u8]) -> Result<T, Error> {
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Ok(T::default());
    }
    read(bytes)
}

fn unreadable(error: &serde_json::Error, pointer: &str) -> Error {
    match error.classify() {
        serde_json::error::Category::Data => {
            let detail = without_position(&error.to_string());
            let missing = detail.strip_prefix("missing field `");
            Error::fields(vec![
                match missing.and_then(|rest| rest.strip_suffix('`')) {
                    Some(name) => FieldError {
                        pointer: format!("{pointer}/{}", escape(name)),
                        code: "required".into(),
                        detail: "is required".into(),
                    },
                    None => FieldError {
                        pointer: pointer.to_owned(),
                        code: "invalid".into(),
                        detail,
                    },
                },
            ])
        }
        _ => Error::new(
            Code::MalformedJson,
            format!("the body is not JSON: {error}"),
        ),
    }
}

/// Removes the line and column from a `serde_json` error message, because the JSON pointer is more useful.
fn without_position(text: &str) -> String {
    match text.rfind(" at line ") {
        Some(at) => text.get(..at).unwrap_or(text).to_owned(),
        None => text.to_owned(),
    }
}

type JsonMembers<'a> = BTreeMap<MemberName<'a>, &'a RawValue>;

/// The key of a JSON object's member. It borrows from the input unless the key has escapes, which saves an allocation.
#[derive(serde::Deserialize, PartialEq, Eq, PartialOrd, Ord)]
struct MemberName<'a>(#[serde(borrow)] Cow<'a, str>);

/// A visitor that finds the last member of a JSON object with the given key, without storing the other members.
struct MemberFinder<'a>(&'a str);

impl<'de> Visitor<'de> for MemberFinder<'_> {
    type Value = Option<&'de RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some((MemberName(name), value)) = map.next_entry()? {
            if name == self.0 {
                found = Some(value);
            }
        }
        Ok(found)
    }
}

/// The members of a JSON object in their original order, including duplicate names.
struct MemberList<'a>(Vec<(String, &'a RawValue)>);

impl<'de: 'a, 'a> Deserialize<'de> for MemberList<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct MemberListVisitor;
        impl<'de> Visitor<'de> for MemberListVisitor {
            type Value = Vec<(String, &'de RawValue)>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a JSON object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
                let mut list = Vec::new();
                while let Some(member) = map.next_entry()? {
                    list.push(member);
                }
                Ok(list)
            }
        }
        deserializer.deserialize_map(MemberListVisitor).map(Self)
    }
}

/// Applies a JSON merge patch (RFC 7396). Values that the patch does not touch keep their text.
///
/// # Errors
/// `malformed_json` if `target` or `patch` is not JSON. A patch that is too large, is not an object or has duplicate
/// names is rejected too.
pub fn merge_patch(target: &[u8], patch: &[u8]) -> Result<Vec<u8>, Error> {
    let malformed = |e: serde_json::Error| {
        Error::new(Code::MalformedJson, format!("the body is not JSON: {e}"))
    };
    if patch.len() > PATCH_BYTES {
        let detail = format!("a merge patch is limited to {PATCH_BYTES} bytes");
        return Err(Error::new(Code::BodyTooLarge, detail));
    }
    let target: &RawValue = serde_json::from_slice(target).map_err(malformed)?;
    let patch: &RawValue = serde_json::from_slice(patch).map_err(malformed)?;
    if !is_object(patch) {
        return Err(Error::fields(vec![FieldError {
            pointer: String::new(),
            code: "invalid".into(),
            detail: "a merge patch must be a JSON object with the fields to change".into(),
        }]));
    }
    let mut issues = ValidationErrors::default();
    reject_duplicates(patch, &FieldPath::Root, DEPTH_MAX, &mut issues);
    issues.finish()?;
    let mut out = String::with_capacity(target.get().len() + patch.get().len());
    merge(Some(target), patch, DEPTH_MAX, &mut out);
    Ok(out.into_bytes())
}

/// Reports duplicate member names, because merging would silently drop one of the values.
fn reject_duplicates(
    value: &RawValue,
    at: &FieldPath<'_>,
    depth: usize,
    issues: &mut ValidationErrors,
) {
    if depth == 0 || !is_object(value) {
        return;
    }
    let list = serde_json::from_str::<MemberList<'_>>(value.get());
    let mut names = BTreeSet::new();
    for (name, member) in list.map(|l| l.0).unwrap_or_default() {
        let place = at.key(&name);
        reject_duplicates(member, &place, depth - 1, issues);
        if !names.insert(name.clone()) {
            issues.add(&place, "invalid", "appears twice; remove one");
        }
    }
}

/// Extracts the `null` members of a merge patch, at the top level and inside the members named in `objects`. Removals
/// leave no trace in the merged document, so misspelt names can be found only in this result.
#[must_use]
pub fn removals(patch: &[u8], objects: &[&str]) -> Vec<u8> {
    let top: Option<&RawValue> = serde_json::from_slice(patch).ok();
    let mut out = String::from("{");
    for (MemberName(name), member) in top.and_then(members).unwrap_or_default() {
        let is_null = member.get() == "null";
        let inner = members(member).filter(|_| objects.contains(&&*name));
        if (!is_null || objects.contains(&&*name)) && inner.is_none() {
            continue;
        }
        if out.len() > 1 {
            out.push(',');
        }
        push_name(&name, &mut out);
        let Some(inner) = inner else {
            out.push_str("null");
            continue;
        };
        let nulls = inner.into_iter().filter(|(_, v)| v.get() == "null");
        let nulls: Vec<String> = nulls
            .map(|(n, _)| format!("{}:null", quoted(&n.0)))
            .collect();
        out.push_str(&format!("{{{}}}", nulls.join(",")));
    }
    out.push('}');
    out.into_bytes()
}

fn merge(target: Option<&RawValue>, patch: &RawValue, depth: usize, out: &mut String) {
    let Some(changes) = members(patch).filter(|_| depth > 0) else {
        out.push_str(patch.get());
        return;
    };
    let kept = target.and_then(members).unwrap_or_default();
    let names: BTreeSet<_> = kept.keys().chain(changes.keys()).collect();
    out.push('{');
    let mut first = true;
    for name in names {
        let (old, new) = (kept.get(name).copied(), changes.get(name).copied());
        if new.is_some_and(|v| v.get() == "null") {
            continue;
        }
        if !first {
            out.push(',');
        }
        first = false;
        push_name(&name.0, out);
        match (old, new) {
            (_, Some(new)) => merge(old, new, depth - 1, out),
            (Some(old), None) => out.push_str(old.get()),
            (None, None) => out.push_str("null"),
        }
    }
    out.push('}');
}

/// The text of a member of a JSON object, if it is there and not `null`.
#[must_use]
pub fn member(bytes: &[u8], name: &str) -> Option<String> {
    let object: &RawValue = serde_json::from_slice(bytes).ok()?;
    if !is_object(object) {
        return None;
    }
    let member = object.deserialize_map(MemberFinder(name)).ok()??.get();
    (member != "null").then(|| member.to_owned())
}

/// The canonical text of JSON: members sorted by name, no blanks. Numbers keep their text.
#[must_use]
pub fn canonical(bytes: &[u8]) -> Vec<u8> {
    match serde_json::from_slice::<&RawValue>(bytes) {
        Ok(value) => canonical_of(value),
        Err(_) => bytes.to_vec(),
    }
}

/// [`canonical`] for text that is known to be JSON.
pub fn canonical_of(value: &RawValue) -> Vec<u8> {
    let mut out = String::with_capacity(value.get().len());
    write_canonical(value, DEPTH_MAX, &mut out);
    out.into_bytes()
}

fn write_object(members: &JsonMembers<'_>, depth: usize, out: &mut String) {
    out.push('{');
    for (at, (name, member)) in members.iter().enumerate() {
        if at > 0 {
            out.push(',');
        }
        push_name(&name.0, out);
        write_canonical(member, depth - 1, out);
    }
    out.push('}');
}

fn write_canonical(value: &RawValue, depth: usize, out: &mut String) {
    if depth > 0 {
        if let Some(members) = members(value) {
            return write_object(&members, depth, out);
        }
        if value.get().starts_with('[')
            && let Ok(items) = serde_json::from_str::<Vec<&RawValue>>(value.get())
        {
            out.push('[');
            for (at, item) in items.iter().enumerate() {
                if at > 0 {
                    out.push(',');
                }
                write_canonical(item, depth - 1, out);
            }
            out.push(']');
            return;
        }
        // The same text may be written with different escapes.
        if value.get().starts_with('"')
            && value.get().contains('\\')
            && let Ok(text) = serde_json::from_str::<String>(value.get())
        {
            out.push_str(&quoted(&text));
            return;
        }
    }
    out.push_str(value.get());
}

fn is_object(value: &RawValue) -> bool {
    value.get().starts_with('{')
}

fn members(value: &RawValue) -> Option<JsonMembers<'_>> {
    is_object(value)
        .then(|| serde_json::from_str(value.get()).ok())
        .flatten()
}

fn push_name(name: &str, out: &mut String) {
    let needs_escape = |byte: u8| byte < b' ' || byte == b'"' || byte == b'\\';
    match name.bytes().any(needs_escape) {
        true => out.push_str(&quoted(name)),
        false => out.extend(["\"", name, "\""]),
    }
    out.push(':');
}

fn quoted(text: &str) -> String {
    serde_json::Value::from(text).to_string()
}

#[cfg(test)]
mod tests;
