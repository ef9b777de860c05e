//! Exports the objects of a newer server, which have fields that this version does not know.
//!
//! An unknown field inside a `spec` is written to the file as the server sent it. Otherwise, applying the exported file
//! would reset the field.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::display::paging::shorten;
use crate::failure::Failure;
use punctual_manifest::{ManifestChecker, SET_BY_SERVER};
use punctual_model::control::{ResourceKind, ResourceName};
use punctual_validate::body;
use punctual_validate::problem::Error;
use punctual_wire::{Json, Manifest, Page};

/// Collects the fields that a newer server sent during an export, and that this version does not know.
#[derive(Default)]
pub(super) struct NewerFields {
    /// Whether `--hide-credentials` was given. If so, a channel's unknown fields are left out, because they may hold
    /// credentials.
    hides_credentials: bool,
    /// Maps each unknown field to the names of the resources that have it. The key is `(path of the field, whether the
    /// field was written to the exported files)`.
    found: BTreeMap<(String, bool), BTreeSet<String>>,
}

/// The JSON pointers of the unknown fields that `error` names.
fn unknown_in(error: &Error) -> impl Iterator<Item = &str> {
    let unknown = error.errors.iter().filter(|it| it.code == "unknown_field");
    unknown.map(|it| it.pointer.as_str())
}

fn names_in(pointer: &str) -> Vec<String> {
    let names = pointer.split('/').skip(1);
    names
        .map(|it| it.replace("~1", "/").replace("~0", "~"))
        .collect()
}

fn remove(object: &mut Value, pointer: &str) -> Option<Value> {
    let parent = object.pointer_mut(pointer.rsplit_once('/')?.0)?;
    parent.as_object_mut()?.remove(&names_in(pointer).pop()?)
}

/// Copies the field at `path` from `sent`, the server's object, to `spec`. If an object on that path is missing from
/// `spec`, or the path leads through a list, that whole object or list is copied.
fn restore(spec: &mut Value, sent: &Value, path: &[String]) {
    let Some(((name, rest), fields)) = path.split_first().zip(spec.as_object_mut()) else {
        return;
    };
    match fields.get_mut(name) {
        Some(inner @ Value::Object(_)) if !rest.is_empty() => restore(inner, &sent[name], rest),
        _ => {
            let mut value = sent[name].clone();
            if let Some(members) = value.as_object_mut().filter(|_| !rest.is_empty()) {
                members.retain(|name, _| !SET_BY_SERVER.contains(&name.as_str()));
            }
            fields.insert(name.clone(), value);
        }
    }
}

impl NewerFields {
    pub(super) fn new(hides_credentials: bool) -> Self {
        Self {
            hides_credentials,
            ..Self::default()
        }
    }

    fn add(&mut self, resource: String, path: &[String], is_kept: bool) {
        let resources = self.found.entry((path.join("."), is_kept)).or_default();
        resources.insert(resource);
    }

    /// Converts `sent`, an object as the server returned it, to the `spec` of its manifest.
    pub(super) fn spec(
        &mut self,
        checker: &ManifestChecker,
        name: &ResourceName,
        sent: &Value,
    ) -> Result<String, Failure> {
        let (mut known, mut unknown) = (sent.clone(), Vec::new());
        // Remove unknown fields until validation passes. This needs a loop, because one error names
        // only some of them.
        let canonical = loop {
            let error = match checker.canonical(name, &known) {
                Ok(canonical) => break canonical,
                Err(error) => error,
            };
            let count = unknown.len();
            let removed = unknown_in(&error).filter(|it| remove(&mut known, it).is_some());
            unknown.extend(removed.map(names_in));
            // If the `spec` is still invalid after its unknown fields were removed, export it without validation,
            // unless it is a channel. This happens, for example, if a removed field was a new kind of schedule rule.
            if unknown.len() == count && count > 0 && name.kind != ResourceKind::Channel {
                break known.to_string();
            }
            if unknown.len() == count {
                return Err(Failure::other(format!(
                    "{name} cannot be exported as a manifest: {}; if the server is newer than this program, upgrade punctual",
                    error.detail
                )));
            }
        };
        // Do not treat `status` as an unknown setting. The server includes it in a circuit breaker, but it only reports
        // the breaker's current state.
        unknown.retain(|path| !path.iter().any(|name| name == "status"));
        if unknown.is_empty() {
            return Ok(canonical);
        }
        let mut spec: Value = serde_json::from_str(&canonical).unwrap_or_default();
        let is_kept = !(self.hides_credentials && name.kind == ResourceKind::Channel);
        for path in unknown {
            if is_kept {
                restore(&mut spec, sent, &path);
            }
            self.add(name.to_string(), &path, is_kept);
        }
        Ok(spec.to_string())
    }

    /// Records the unknown fields outside `spec` in a page of stored manifests, to warn about them later. The export
    /// omits these fields, because this version could not read a file that has them.
    pub(super) fn check_stored(&mut self, page: &str, prefix: &str) {
        #[derive(serde::Deserialize)]
        struct Stored {
            resource: String,
            desired_state: Json,
        }
        let items = serde_json::from_str(page).map(|page: Page<Stored>| page.items);
        for it in items
            .into_iter()
            .flatten()
            .filter(|it| it.resource.starts_with(prefix))
        {
            let error = body::read::<Manifest>(it.desired_state.text().as_bytes()).err();
            for pointer in error.iter().flat_map(unknown_in) {
                self.add(it.resource.clone(), &names_in(pointer), false);
            }
        }
    }

    /// Returns one warning for each unknown field that the export found.
    pub(super) fn warnings(&self) -> Vec<String> {
        let warning = |((field, is_kept), resources): (&(String, bool), &BTreeSet<String>)| {
            let first = resources.first().map_or("", String::as_str);
            let more = match resources.len() {
                0 | 1 => String::new(),
                count => format!(" and {} more", count - 1),
            };
            let result = match is_kept {
                true => "wrote it unchecked, and `punctual validate` rejects it",
                false => "left it out, so applying the file resets it",
            };
            format!(
                "warning: this version does not know the field `{field}` of {first}{more}; it {result}; upgrade punctual"
            )
        };
        let mut warnings = self.found.iter().map(warning).collect();
        shorten(&mut warnings, |rest| {
            format!("warning: {rest} more fields are unknown")
        });
        warnings
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::control::manifest_files::checker;

    fn exported(newer: &mut NewerFields, kind: ResourceKind, sent: &Value) -> Value {
        let name = ResourceName::new(kind, "default/a");
        serde_json::from_str(&newer.spec(&checker().unwrap().0, &name, sent).unwrap()).unwrap()
    }

    #[test]
    fn unknown_fields_stay_wherever_they_are() {
        let mut sent = json!({
            "rule": {"cron": "0 1 * * *", "a/b": 1},
            "retry": {"later": {"deep": true}},
            "prefers": {"labels": {"disk": "ssd"}, "wait": "5s", "later": 1},
        });
        (0..50).for_each(|number| sent[format!("later_{number}")] = json!(number));
        let mut newer = NewerFields::default();
        assert_eq!(exported(&mut newer, ResourceKind::Schedule, &sent), sent);
        let warnings = newer.warnings();
        assert!(
            warnings[0].contains("`later_0` of Schedule/default/a; it wrote"),
            "{warnings:?}"
        );
        assert_eq!(warnings[20..], ["warning: 33 more fields are unknown"]);
    }

    #[test]
    fn a_schedule_with_a_new_kind_of_rule_is_exported_as_it_is() {
        let sent = json!({"rule": {"solar": "sunset"}, "queue": "lights"});
        let mut newer = NewerFields::default();
        assert_eq!(exported(&mut newer, ResourceKind::Schedule, &sent), sent);
        assert!(newer.warnings()[0].contains("`rule.solar`"));
    }

    #[test]
    fn hiding_credentials_leaves_out_the_unknown_fields_of_a_channel() {
        let sent = json!({"type": "slack", "url": "${url}", "client_secret": "s3cret"});
        for hides in [false, true] {
            let mut newer = NewerFields::new(hides);
            let spec = exported(&mut newer, ResourceKind::Channel, &sent);
            assert_eq!(spec["client_secret"].is_null(), hides);
            assert_eq!(newer.warnings()[0].contains("left it out"), hides);
        }
    }
}
