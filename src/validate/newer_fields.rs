//! Decides what happens to the fields that an older client drops when it reads an object and writes it back.
//!
//! The server recognises such a write-back by the `revision` in the request body, and applies the field's `IfMissing`
//! rule. A field that is set to `null` was removed on purpose, and does not count as dropped. If the revision is only
//! in the `If-Match` header, the client may be replacing the object on purpose. The missing fields are then removed,
//! and the client gets a warning.

use std::collections::BTreeMap;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::body;
use crate::declared::{field, field_names};
use crate::problem::{Error, serialisation_error};
use punctual_wire::Warning;

/// What happens to stored fields when a client writes an object back without them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IfMissing {
    /// The stored values stay.
    Keep,
    /// The stored values are removed, with a warning. Use this only if a released version already
    /// removes the field in this way, because programs may rely on that.
    Warn,
}

/// A group of fields that were added to the API together. A client that sends one of them is assumed to know them all.
#[derive(Debug)]
pub struct NewerFields {
    /// The id of the `PUT` route.
    pub route: &'static str,
    /// The fields' JSON pointers. They must all have the same parent object.
    pub pointers: &'static [&'static str],
    pub if_missing: IfMissing,
}

/// The writable fields that some supported clients do not know.
pub const NEWER_FIELDS: &[NewerFields] = &[
    NewerFields {
        route: "putQueue",
        pointers: &["/fair_keys", "/rate_per_key"],
        if_missing: IfMissing::Keep,
    },
    NewerFields {
        route: "putChannel",
        pointers: &["/response_body"],
        if_missing: IfMissing::Keep,
    },
    // The field `schedule_key` is not listed here, because no write removes it.
    NewerFields {
        route: "putSchedule",
        pointers: &["/schedule_group"],
        if_missing: IfMissing::Keep,
    },
    NewerFields {
        route: "putSchedule",
        pointers: &["/command/success_codes"],
        if_missing: IfMissing::Warn,
    },
];

/// Returns the JSON pointers of the `NEWER_FIELDS` of `route` that the request body `json` lacks. Only fields with the
/// given `if_missing` rule are considered.
#[must_use]
pub fn missing(route: &str, if_missing: IfMissing, json: &[u8]) -> Vec<&'static str> {
    let rows = NEWER_FIELDS.iter();
    rows.filter(|row| row.route == route && row.if_missing == if_missing)
        .filter(|row| row.pointers.iter().all(|it| lacks(json, it) == Some(true)))
        .flat_map(|row| row.pointers.iter().copied())
        .collect()
}

/// Whether `json` is an object that a client has read and is sending back, which its `revision` field shows.
#[must_use]
pub fn is_write_back(json: &[u8]) -> bool {
    body::member(json, "revision").is_some()
}

/// Returns the JSON pointers of the `NEWER_FIELDS` that this request would remove, because its body `json` lacks them.
/// The list is empty unless the client is writing back an object that it has read. A revision in the body or in
/// `If-Match` shows that.
#[must_use]
pub fn lost_by_write_back(
    route: &str,
    json: &[u8],
    has_revision_header: bool,
) -> Vec<&'static str> {
    let rules: &[IfMissing] = match (is_write_back(json), has_revision_header) {
        (true, _) => &[IfMissing::Warn],
        (false, true) => &[IfMissing::Warn, IfMissing::Keep],
        (false, false) => &[],
    };
    let lacking = rules.iter().flat_map(|rule| missing(route, *rule, json));
    lacking.collect()
}

/// Returns the warning `setting_removed` if a write has removed stored fields by omitting them. `lacking` has the JSON
/// pointers of the omitted fields, and `before` and `after` are the object before and after the write. `fix` tells the
/// user how to get the fields back.
#[must_use]
pub fn setting_removed(
    lacking: &[&str],
    [before, after]: [&Value; 2],
    fix: &str,
) -> Option<Warning> {
    let is_removed =
        |it: &&&str| field(before, it).is_some_and(|old| field(after, it) != Some(old));
    let removed = lacking.iter().filter(is_removed).map(|it| (*it).to_owned());
    let names = field_names(&Vec::from_iter(removed))?;
    Some(Warning {
        code: "setting_removed".to_owned(),
        detail: format!(
            "the write removed {names}, which its body lacks, as when an older client reads an object and writes it back; \
             if that was not intended, {fix} and upgrade the client"
        ),
    })
}

/// Whether the member at `pointer` is absent. Returns `None` if its parent is absent too.
fn lacks(mut json: &[u8], pointer: &str) -> Option<bool> {
    let members = |json| serde_json::from_slice::<BTreeMap<String, &RawValue>>(json).ok();
    let (parents, name) = pointer.rsplit_once('/')?;
    for parent in parents.split('/').skip(1) {
        json = members(json)?.remove(parent)?.get().as_bytes();
    }
    Some(!members(json)?.contains_key(name))
}

/// Keeps the stored values of fields that an older client dropped when it read an object and wrote it back. Each
/// [`IfMissing::Keep`] field that the request body `json` lacks is copied from the stored object into `parsed`. The
/// copy cannot undo a concurrent change, because such a change makes the request's revision check fail.
///
/// # Errors
/// Those of [`body::read`].
pub fn with_kept_fields<T: Serialize + DeserializeOwned>(
    route: &str,
    parsed: T,
    json: &[u8],
    stored: impl FnOnce() -> Option<T>,
) -> Result<T, Error> {
    let pointers = missing(route, IfMissing::Keep, json);
    let keeps_some = !pointers.is_empty() && is_write_back(json);
    let Some(stored) = keeps_some.then(stored).flatten() else {
        return Ok(parsed);
    };
    let stored = serde_json::to_value(stored).map_err(|why| serialisation_error(&why))?;
    let mut patch = Value::Null;
    for pointer in pointers {
        if let Some(value) = field(&stored, pointer) {
            let names = pointer.split('/').skip(1);
            *names.fold(&mut patch, |object, name| &mut object[name]) = value.clone();
        }
    }
    match patch.is_null() {
        true => Ok(parsed),
        false => body::read(&body::merge_patch(json, patch.to_string().as_bytes())?),
    }
}

/// The JSON text of each item in a batch request.
#[must_use]
pub fn batch_items(json: &[u8]) -> Vec<&[u8]> {
    #[derive(Deserialize)]
    struct Batch<'a> {
        #[serde(borrow)]
        items: Vec<&'a RawValue>,
    }
    let items = serde_json::from_slice(json).map(|batch: Batch<'_>| batch.items);
    let items = items.unwrap_or_default().into_iter();
    items.map(|item| item.get().as_bytes()).collect()
}
