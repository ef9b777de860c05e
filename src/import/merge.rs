//! Combines an imported schedule with the stored one, so that importing again keeps the settings that the file cannot
//! express. It does no I/O.

use serde_json::{Value, json};

use punctual_crontab::SOURCE_LABEL;
use punctual_validate::declared::{SERVER_FIELDS, field, imported_fields};

/// Returns `stored` with the settings of the file. `sets_wait` is whether `--wait-for-worker` was given.
pub(super) fn merge(imported: &Value, stored: &Value, sets_wait: bool) -> Value {
    let source = imported["labels"][SOURCE_LABEL.0]
        .as_str()
        .unwrap_or_default();
    let mut replaced = imported_fields(source, imported, stored);
    replaced.extend(sets_wait.then(|| "/timeouts/start".to_owned()));
    let mut merged = stored.clone();
    for pointer in replaced {
        set(&mut merged, &pointer, field(imported, &pointer));
    }
    for name in SERVER_FIELDS {
        set(&mut merged, name, None);
    }
    for map in ["labels", "requires"] {
        for (name, value) in imported[map].as_object().into_iter().flatten() {
            merged[map][name] = value.clone();
        }
    }
    merged
}

/// Sets or removes a field that is at most two levels deep.
fn set(schedule: &mut Value, pointer: &str, value: Option<&Value>) {
    let path = pointer.trim_start_matches('/');
    let (parent, name) = match path.split_once('/') {
        Some((outer, name)) => (&mut schedule[outer], name),
        None => (schedule, path),
    };
    match (parent.as_object_mut(), value) {
        (Some(fields), Some(value)) => drop(fields.insert(name.to_owned(), value.clone())),
        (Some(fields), None) => drop(fields.remove(name)),
        (None, Some(value)) => *parent = json!({name: value}),
        (None, None) => {}
    }
}
