//! Applies a queue's defaults to the manifests of its schedules.
//!
//! Invariant: the defaults are filled in before the plan is frozen, so its diff shows them, policies check them, and
//! its hash covers them.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use crate::{ManifestChecker, value, with_resource_name};
use punctual_model::control::{DesiredState, NATIVE, ResourceKind, ResourceName};
use punctual_state::reader::StateReader;
use punctual_validate::convert::command_job::default_queue;
use punctual_validate::convert::queue::defaults_out;
use punctual_validate::problem::Error;
use punctual_wire::{CommandJob, Json, Manifest};

/// The `defaults` of queues, by their names.
pub type DefaultsByQueue = BTreeMap<String, Value>;

/// Returns the queue's defaults for the fields that `spec` omits.
fn left_out<'a>(spec: &Value, queues: &'a DefaultsByQueue) -> Vec<(&'a String, &'a Value)> {
    let command = CommandJob::deserialize(&spec["command"]).ok();
    let implied = default_queue(command.as_ref(), !spec["each"].is_null());
    let queue = spec["queue"].as_str().or(implied.as_deref());
    let defaults = queues.get(queue.unwrap_or("default"));
    let fields = defaults.and_then(Value::as_object).into_iter().flatten();
    fields
        .filter(|(field, given)| !given.is_null() && spec[field.as_str()].is_null())
        .collect()
}

/// Fills in each schedule's queue defaults. They come from the queue's manifest if there is one, otherwise from the
/// stored queue. `all` is the result of [`ManifestChecker::check_all`] for `manifests`.
pub fn fill(
    mut all: BTreeMap<ResourceName, (usize, DesiredState)>,
    manifests: &[Manifest],
    reader: &StateReader<'_>,
    checker: &ManifestChecker,
) -> Result<BTreeMap<ResourceName, (usize, DesiredState)>, Error> {
    let mut queues = DefaultsByQueue::new();
    for row in reader.queues.values() {
        if let Some(defaults) = &row.spec.defaults {
            queues.insert(row.id.to_string(), value(&defaults_out(defaults))?);
        }
    }
    // Queues sort before schedules, so a queue's defaults are known by the time its schedules are reached.
    for (name, (place, state)) in &mut all {
        let written = || -> Value {
            let spec = manifests
                .get(*place)
                .and_then(|manifest| manifest.spec.parse().ok());
            spec.unwrap_or_default()
        };
        if name.kind == ResourceKind::Queue {
            queues.insert(name.name.clone(), written()["defaults"].clone());
        } else if name.kind == ResourceKind::Schedule
            && state.provider == NATIVE
            && !queues.is_empty()
        {
            let mut spec = written();
            let fields = left_out(&spec, &queues);
            for (field, given) in &fields {
                spec[field.as_str()] = Value::clone(given);
            }
            if !fields.is_empty() {
                state.spec = checker
                    .canonical(name, &spec)
                    .map_err(|error| with_resource_name(name, error))?;
            }
        }
    }
    Ok(all)
}

/// Writes the built-in defaults explicitly into a canonical manifest wherever its queue has its own defaults.
/// Otherwise, applying an exported manifest would change the schedule.
pub fn spell_out(manifest: &mut Manifest, queues: &DefaultsByQueue) {
    let mut spec: Value = manifest.spec.parse().unwrap_or_default();
    let is_native = manifest
        .provider
        .as_deref()
        .is_none_or(|name| name == NATIVE);
    if manifest.kind == ResourceKind::Schedule.released() && is_native && spec.is_object() {
        for (field, _) in left_out(&spec, queues) {
            spec[field.as_str()] = match field.as_str() {
                "priority" => json!(punctual_validate::defaults::PRIORITY),
                _ => json!({}),
            };
        }
        // The host implies the queue, and naming both would make the host harder to change.
        if spec["command"]["host"].is_string()
            && let Some(fields) = spec.as_object_mut()
        {
            fields.remove("queue");
        }
        manifest.spec = Json::from_stored(spec.to_string().as_bytes());
    }
}
