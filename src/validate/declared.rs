//! Recognises schedules that a program or file declares, and knows which of their fields that owner overwrites.
//!
//! Invariant: the importer and the server's warnings both use [`imported_fields`], so they cannot disagree.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::convert::command_job::{CRONTAB_LABEL, quotes_crontab_line};
use punctual_model::execution::Labels;
use punctual_wire::command_job::OPTIONAL_SETTINGS;
use punctual_wire::v1;

/// The label with a hash of Celery's `beat_schedule`.
pub const BEAT_LABEL: &str = "celery.version";
/// The audit reason with which an owner deletes its own schedule. It then gets no warning about itself.
pub const PRUNED: &str = "no longer declared";
const APP_LABEL: &str = "punctual.app";
/// The labels in which owners record their name and version.
pub const OWNER_LABELS: [&str; 7] = [
    APP_LABEL,
    "punctual.definition",
    "punctual.replaced",
    BEAT_LABEL,
    "celery.rule",
    "crontab-version",
    "crontab-replaced",
];
/// The fields of a schedule that are not part of its definition.
pub const SERVER_FIELDS: [&str; 5] = ["status", "revision", "generation", "incarnation", "view"];

// These lists name the fields that an import replaces, or removes if the file no longer sets them.
const EVERY_FORMAT: &str = "/schedule_id /kind /queue /http /command /after_schedules /run_if /parents_within \
    /include_upstream /rule/at /rule/cron /rule/every /rule/anchor /rule/after_end /rule/rrule /rule/iso8601 \
    /rule/time_zone /rule/dialect /labels/imported-overlap";
const CRONTAB: &str =
    "/payload/shell /payload/argv /payload/env /payload/stdin /payload/mail_only_on_failure";
const SYSTEMD: &str = "/description /payload/shell /payload/argv /rule/day_match /rule/jitter";
const KUBERNETES: &str = "/payload /rule/day_match /misfire/catch_up_window /timeouts/start /timeouts/total \
    /retry/max_attempts";
const EVENTBRIDGE: &str = "/description /payload /rule/start_at /rule/end_at /rule/jitter /misfire/catch_up_window \
    /timeouts/start /retry/max_attempts /retry/max_elapsed";
const FORMATS: [(&str, &str); 4] = [
    ("crontab", CRONTAB),
    ("systemd", SYSTEMD),
    ("kubernetes", KUBERNETES),
    ("eventbridge", EVENTBRIDGE),
];

/// The program or file that declares a schedule.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// An application that uses the Python, TypeScript or Go library.
    App(String),
    /// Celery's beat. The schedule's queue has its name.
    Beat,
    /// `punctual cron`.
    Cron { origin: String },
    /// `punctual import`.
    Import { source: String, origin: String },
}

impl Owner {
    /// Reads the owner from a schedule's labels and required worker labels.
    #[must_use]
    pub fn of(labels: &Labels, requires: &Labels) -> Option<Self> {
        if let Some(app) = labels.get(APP_LABEL) {
            return Some(Self::App(app.clone()));
        }
        if labels.contains_key(BEAT_LABEL) {
            return Some(Self::Beat);
        }
        let (source, origin) = (labels.get("source")?.clone(), labels.get("origin")?.clone());
        if requires.contains_key(CRONTAB_LABEL) {
            return Some(Self::Cron { origin });
        }
        let is_format = FORMATS.iter().any(|(name, _)| *name == source);
        is_format.then_some(Self::Import { source, origin })
    }

    /// Names the owner of a schedule in `queue`. The name is ASCII, so that it fits in an HTTP header.
    #[must_use]
    pub fn name(&self, queue: &str) -> String {
        let (what, name) = match self {
            Self::App(app) => ("the app".to_owned(), app.as_str()),
            Self::Beat => (
                "the Celery beat".to_owned(),
                queue.strip_prefix("celery.beat.").unwrap_or(queue),
            ),
            Self::Cron { origin } => ("`punctual cron` for".to_owned(), origin.as_str()),
            Self::Import { source, origin } => {
                (format!("`punctual import {source}` of"), origin.as_str())
            }
        };
        format!("{what} \"{}\"", name.escape_default())
    }

    /// Where a user changes the declaration.
    const fn place(&self) -> &'static str {
        match self {
            Self::App(_) => "the app's code",
            Self::Beat => "beat_schedule",
            Self::Cron { .. } => "the crontab",
            Self::Import { .. } => "the imported file",
        }
    }

    /// Describes what the owner does after its schedule is deleted.
    #[must_use]
    pub fn after_deletion(&self) -> String {
        let when = match self {
            Self::App(_) => "when a worker starts",
            Self::Beat | Self::Cron { .. } => "while it runs",
            Self::Import { .. } => "at the next import",
        };
        let place = self.place();
        format!("will create it again {when}, unless it was also removed from {place}")
    }

    /// Describes what the owner does after an edit of the `changed` fields from `old` to `new`. Returns `None` if it
    /// keeps all of them.
    #[must_use]
    pub fn after_edit(&self, mut changed: Vec<String>, old: &Value, new: &Value) -> Option<String> {
        let when = match self {
            Self::App(_) => "when a worker starts",
            Self::Beat => {
                changed.retain(|field| !overlaps(field, "/notify"));
                match changed.iter().all(|field| overlaps(field, "/rule")) {
                    true => "when the entry's times change",
                    false => "when beat_schedule changes",
                }
            }
            Self::Cron { origin } => {
                let mut own = imported_fields("crontab", old, new);
                own.extend(["/payload", "/requires"].map(str::to_owned));
                // The channel of `--notify` is named after the origin.
                let notifies = |schedule: &Value| {
                    let channels = schedule["notify"]["channels"].as_array();
                    channels.is_some_and(|all| all.iter().any(|name| name == origin))
                };
                if notifies(old) != notifies(new) {
                    own.push("/notify/channels".to_owned());
                }
                changed.retain(|field| own.iter().any(|own| overlaps(field, own)));
                "when it starts or reloads"
            }
            Self::Import { source, .. } => {
                let own = imported_fields(source, old, new);
                changed.retain(|field| own.iter().any(|own| overlaps(field, own)));
                "at the next import"
            }
        };
        let (fields, place) = (field_names(&changed)?, self.place());
        let risk = match changed.iter().any(|field| field == "/queue") {
            true => ", or fail then if its token cannot access the new queue",
            false => "",
        };
        Some(format!(
            "will overwrite {fields} {when}{risk}; lasting changes belong in {place}"
        ))
    }
}

/// Names the owner of the schedule that a manifest's `spec` describes, if it has one.
#[must_use]
pub fn owner_in_spec(spec: &str) -> Option<String> {
    #[derive(Default, serde::Deserialize)]
    #[serde(default)]
    struct Marks {
        labels: Labels,
        requires: Labels,
        queue: String,
    }
    let marks: Marks = serde_json::from_str(spec).ok()?;
    Some(Owner::of(&marks.labels, &marks.requires)?.name(&marks.queue))
}

/// The warning for a user who deletes `schedule`, if it has an owner.
#[must_use]
pub fn deletion_warning(schedule: &v1::Schedule) -> Option<String> {
    let owner = Owner::of(schedule.labels.as_ref()?, schedule.requires.as_ref()?)?;
    let name = owner.name(schedule.queue.as_deref()?);
    Some(format!(
        "{name} declares this schedule, and {}",
        owner.after_deletion()
    ))
}

/// JSON pointers to the fields of `stored` that importing a file of the format `source` replaces.
#[must_use]
pub fn imported_fields(source: &str, imported: &Value, stored: &Value) -> Vec<String> {
    let differs = |pointer: &str| field(imported, pointer) != field(stored, pointer);
    let is_cron = |schedule: &Value| field(schedule, "/rule/cron").is_some();
    let has_delay = |schedule: &Value| field(schedule, "/payload/env/RANDOM_DELAY").is_some();
    let quotes_line = stored["description"]
        .as_str()
        .is_some_and(quotes_crontab_line);
    let replaced = [
        (true, EVERY_FORMAT),
        (
            field(imported, "/payload/user").is_some(),
            "/payload/user /requires/user /requires/command-user",
        ),
        (has_delay(imported) || has_delay(stored), "/rule/jitter"),
        (source == "crontab" && quotes_line, "/description"),
        // The options of one policy or kind of rule are invalid with another, so they go with it.
        (differs("/labels/imported-overlap"), "/overlap"),
        (
            source == "kubernetes" && differs("/overlap/policy"),
            "/overlap",
        ),
        // If a Kubernetes import adds or drops the flag `--by-name`, replace `retry` too, because the flag changes what
        // a retry does. With the flag, a retry only reconnects to the running Kubernetes Job. Without it, Punctual's
        // retries replace the Job's own retries.
        (
            source == "kubernetes" && differs("/payload/cronjob"),
            "/retry",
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
    let of_format = FORMATS.map(|(name, list)| (name == source, list));
    let lists = of_format.into_iter().chain(replaced);
    let mut fields: Vec<_> = lists
        .filter(|(applies, _)| *applies)
        .flat_map(|(_, list)| list.split(' ').map(str::to_owned))
        .collect();
    for setting in OPTIONAL_SETTINGS {
        let mark = setting.import_label.map(|label| format!("/labels/{label}"));
        if let Some(mark) = mark.filter(|it| field(imported, it).or(field(stored, it)).is_some()) {
            let value = format!("/payload/{}", setting.field);
            fields.extend([value, format!("/requires/{}", setting.label.0), mark]);
        }
    }
    fields
}

/// The value at a JSON pointer, unless it is `null`.
#[must_use]
pub fn field<'a>(schedule: &'a Value, pointer: &str) -> Option<&'a Value> {
    schedule.pointer(pointer).filter(|value| !value.is_null())
}

/// Paths of the settings that differ between two schedules, such as `/rule/cron`. They are at most two levels deep.
#[must_use]
pub fn changed_fields(old: &Value, new: &Value) -> Vec<String> {
    let mut changed = Vec::new();
    for name in changed_members(old, new) {
        match (&old[name], &new[name]) {
            _ if SERVER_FIELDS.contains(&name) => {}
            (old, new) if old.is_object() && new.is_object() => {
                let inner = changed_members(old, new).into_iter();
                let inner = inner.filter(|it| name != "labels" || !OWNER_LABELS.contains(it));
                changed.extend(inner.map(|inner| format!("/{name}/{inner}")));
            }
            _ => changed.push(format!("/{name}")),
        }
    }
    changed
}

/// The names of the members that differ between two JSON objects. A missing member equals `null`.
#[must_use]
pub fn changed_members<'a>(old: &'a Value, new: &'a Value) -> BTreeSet<&'a str> {
    let members = [old, new]
        .into_iter()
        .filter_map(Value::as_object)
        .flatten();
    let names = members.map(|(name, _)| name.as_str());
    names.filter(|name| old[*name] != new[*name]).collect()
}

/// Lists fields for a message, if there are any. It names no part of a payload, which the reader may not be allowed to see.
#[must_use]
pub fn field_names(paths: &[String]) -> Option<String> {
    let name = |path: &String| match path.starts_with("/payload") {
        true => "payload".to_owned(),
        false => path.trim_start_matches('/').replacen('/', ".", 1),
    };
    let names: BTreeSet<String> = paths.iter().map(name).collect();
    (!names.is_empty()).then(|| Vec::from_iter(names).join(", "))
}

/// Whether two paths are equal, or one lies inside the other.
fn overlaps(one: &str, other: &str) -> bool {
    one.split('/').zip(other.split('/')).all(|(a, b)| a == b)
}
