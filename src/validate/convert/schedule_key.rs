//! Lets a request name a schedule by its group and key, instead of by the id that is derived from them.

use punctual_base::ids::{InvalidName, Kind, ScheduleId};
use punctual_wire::{limits, v1};

use crate::field_errors::{FieldPath, ValidationErrors};

/// The group and the key in `GROUP=KEY`. Neither an id nor a group can contain `=`.
#[must_use]
pub fn split(reference: &str) -> Option<(&str, &str)> {
    reference.split_once('=')
}

/// Parses a reference to a schedule: its id, or `GROUP=KEY`.
///
/// # Errors
/// Why `reference` is invalid, worded to follow the name in a sentence, such as "has the form GROUP=KEY, but ...".
pub fn parse(reference: &str) -> Result<ScheduleId, InvalidName> {
    let Some((group, key)) = split(reference) else {
        return ScheduleId::new(reference);
    };
    let group = Kind::new(group)
        .map_err(|why| InvalidName(format!("has the form GROUP=KEY, but its group {why}")))?;
    let max = limits::SCHEDULE_KEY_BYTES.longest();
    match (1..=max).contains(&key.len()) {
        true => Ok(ScheduleId::of_key(&group, key)),
        false => Err(InvalidName(format!(
            "has the form GROUP=KEY, but its key does not have 1 to {max} bytes"
        ))),
    }
}

/// Like [`parse`], for a field of a request.
pub fn reference(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    text: &str,
) -> Option<ScheduleId> {
    super::name(issues, at, text, parse)
}

/// Fills in the id of a schedule that has only a group and a key. If those are invalid, [`check`] says why.
pub fn derive_id(body: &mut v1::Schedule) {
    if let (None, Some(group), Some(key)) =
        (&body.schedule_id, &body.schedule_group, &body.schedule_key)
    {
        body.schedule_id = punctual_wire::schedule_id(group, key);
        // Default the job kind to the group's name. The usual default is the schedule's id, but a
        // derived id is a hash that no worker has a handler for.
        if body.http.is_none() && body.command.is_none() {
            body.kind.get_or_insert_with(|| group.clone());
        }
    }
}

/// Validates a schedule's group and key, and returns the group.
pub fn check(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    given: Option<&str>,
    key: Option<&str>,
) -> Option<Kind> {
    let group = given.and_then(|text| super::kind(issues, &at.key("schedule_group"), text));
    let Some(key) = key else { return group };
    let (place, bound) = (at.key("schedule_key"), &limits::SCHEDULE_KEY_BYTES);
    if !(1..=bound.longest()).contains(&key.len()) {
        issues.length(&place, key.len(), bound);
        return None;
    }
    if given.is_none() {
        issues.add(&place, "invalid", "is valid only with schedule_group");
    }
    group
}
