//! Combines an imported schedule with the stored one, so that importing again keeps the settings that the file cannot
//! express. It does no I/O.

use serde_json::{Value, json};

use punctual_base::command_job::{DIRECTORY_LABEL, OWN_USER_LABEL, SECRETS_LABEL, USER_LABEL};
use punctual_crontab::{OVERLAP_LABEL, SOURCE_LABEL};
use punctual_validate::convert::command_job::quotes_crontab_line;

// These lists name the fields that an import replaces, or removes if the file no longer sets them.
const EVERY_FORMAT: &str = "/schedule_id /kind /queue /http /command /after_schedules /run_if /parents_within \
    /include_upstream /rule/at /rule/cron /rule/every /rule/anchor /rule/after_end /rule/rrule /rule/iso8601 \
    /rule/time_zone /rule/dialect /status /revision /generation /incarnation /view";
const CRONTAB: &str =
    "/payload/shell /payload/argv /payload/env /payload/stdin /payload/mail_only_on_failure";
const SYSTEMD: &str = "/description /payload/shell /payload/argv /rule/day_match /rule/jitter";
const KUBERNETES: &str = "/payload /rule/day_match /misfire/catch_up_window /timeouts/start /timeouts/total \
    /retry/max_attempts";
const EVENTBRIDGE: &str = "/description /payload /rule/start_at /rule/end_at /rule/jitter /misfire/catch_up_window \
    /timeouts/start /retry/max_attempts /retry/max_elapsed";

/// Returns `stored` with the settings of the file. `sets_wait` is whether `--wait-for-worker` was given.
pub(super) fn merge(imported: &Value, stored: &Value, sets_wait: bool) -> Value {
    let source = imported["labels"][SOURCE_LABEL.0]
        .as_str()
        .unwrap_or_default();
    let is_crontab = source == SOURCE_LABEL.1;
    let differs = |pointer: &str| get(imported, pointer) != get(stored, pointer);
    let is_cron = |schedule: &Value| get(schedule, "/rule/cron").is_some();
    let has_delay = |schedule: &Value| get(schedule, "/payload/env/RANDOM_DELAY").is_some();
    let quotes_line = stored["description"]
        .as_str()
        .is_some_and(quotes_crontab_line);
    let user = format!("/payload/user /requires/{}", OWN_USER_LABEL.0);
    let overlap_label = format!("/labels/{OVERLAP_LABEL}");
    let replaced = [
        (true, EVERY_FORMAT),
        (is_crontab, CRONTAB),
        (source == "systemd", SYSTEMD),
        (source == "kubernetes", KUBERNETES),
        (source == "eventbridge", EVENTBRIDGE),
        (sets_wait, "/timeouts/start"),
        (get(imported, "/payload/user").is_some(), user.as_str()),
        (has_delay(imported) || has_delay(stored), "/rule/jitter"),
        (is_crontab && quotes_line, "/description"),
        (true, overlap_label.as_str()),
        // The options of one policy or kind of rule are invalid with another, so they go with it.
        (differs(&overlap_label), "/overlap"),
        (
            source == "kubernetes" && differs("/overlap/policy"),
            "/overlap",
        ),
        (
            source == "systemd" && differs("/misfire/policy"),
            "/misfire /timeouts/start",
        ),
        (
            is_cron(imported) != is_cron(stored),
            "/rule/day_match /rule/dst_gap /rule/dst_overlap",
        ),
        (differs("/rule/at"), "/past"),
    ];
    let mut merged = stored.clone();
    let lists = replaced.into_iter().filter(|(applies, _)| *applies);
    for pointer in lists.flat_map(|(_, list)| list.split(' ')) {
        set(&mut merged, pointer, get(imported, pointer));
    }
    for map in ["labels", "requires"] {
        for (name, value) in imported[map].as_object().into_iter().flatten() {
            merged[map][name] = value.clone();
        }
    }
    merged
}

/// Whether `stored` shows signs of settings that must be kept, but that a token without access to payloads cannot read.
pub(super) fn has_hidden_settings(imported: &Value, stored: &Value) -> bool {
    let was_added = |label: &&str| {
        imported["requires"][label].is_null() && !stored["requires"][label].is_null()
    };
    let has = |pointer| get(stored, pointer).is_some();
    let posts = has("/notify/on/0") && !has("/notify/kind") && !has("/notify/channels/0");
    stored["view"] == "basic"
        && (posts
            || [USER_LABEL, DIRECTORY_LABEL.0, SECRETS_LABEL.0]
                .iter()
                .any(was_added))
}

fn get<'a>(schedule: &'a Value, pointer: &str) -> Option<&'a Value> {
    schedule.pointer(pointer).filter(|value| !value.is_null())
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
