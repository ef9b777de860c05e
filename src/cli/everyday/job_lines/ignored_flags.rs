//! Warns when a line of a job file overrides a command-line flag. A top-level field in a line replaces the whole field
//! that the flags built. For example, a line with its own `retry` ignores `--max-attempts`.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::flags::request_body::Body;

/// Pairs of a JSON path prefix in a job and the flag that sets that field. Flags that have the same name as their field
/// are not listed.
const FLAGS: &[(&str, &str)] = &[
    ("command.shell", "--command"),
    ("command.argv", "the command after --"),
    ("command.env.", "--env"),
    ("command.secrets.", "--secret-env"),
    ("http.url", "the URL of --get, --post or --call"),
    ("http.method", "the method of --get, --post or --call"),
    ("http.headers", "--header"),
    ("http.body", "--body"),
    ("http.timeout", "--answer-within"),
    ("http.secrets", "--secret"),
    ("labels.", "--label"),
    ("notify.on", "--notify-on"),
    ("notify.channels", "--notify-channel"),
    ("notify.http.secrets", "--notify-secret"),
    ("notify.http", "--notify-post"),
    ("notify.queue", "--notify-queue"),
    ("notify.after_failures", "--notify-after-failures"),
    ("payload", "--payload"),
    ("prefers.labels", "--prefers"),
    ("prefers.wait", "--prefers-wait"),
    ("requires.", "--requires"),
    ("sequence.key", "--sequence"),
    ("timeouts.attempt", "--attempt-timeout"),
    ("timeouts.start", "--start-timeout"),
    ("unique.key", "--unique-key"),
];

pub(super) struct IgnoredFlags {
    defaults: Value,
    /// Maps each overridden flag to the number of the first line that overrides it, and the name of the overriding
    /// field.
    found: BTreeMap<String, (usize, String)>,
}

impl IgnoredFlags {
    pub(super) fn new(defaults: &Body) -> Self {
        Self {
            defaults: serde_json::to_value(defaults).unwrap_or_default(),
            found: BTreeMap::new(),
        }
    }

    pub(super) fn check(&mut self, number: usize, line: &Body) {
        let defaults = self.defaults.as_object().into_iter().flatten();
        let mut own = None;
        for (field, default) in defaults.filter(|(field, _)| line.has(field)) {
            let own = own.get_or_insert_with(|| serde_json::to_value(line).unwrap_or_default());
            for path in lost(field, default, &own[field]) {
                let entry = self.found.entry(flag_of(&path));
                entry.or_insert_with(|| (number, field.clone()));
            }
        }
    }

    /// Returns one warning for each flag that a line overrides. If `has_file` is true, the warning adds that the value
    /// may have come from `--file`.
    pub(super) fn warnings(&self, has_file: bool) -> impl Iterator<Item = String> {
        let or_file = match has_file {
            true => " (or its field in --file)",
            false => "",
        };
        self.found.iter().map(move |(flag, (line, field))| {
            format!(
                "{flag}{or_file} is ignored for line {line}, and for any other line that has its own {field:?}"
            )
        })
    }
}

/// Compares the value that the flags give to the field `path` (`default`) with its value in a line of the job file
/// (`own`). Returns the JSON paths, such as `timeouts.start`, of the flags' values that the line omits or changes.
fn lost(path: &str, default: &Value, own: &Value) -> Vec<String> {
    match default.as_object() {
        Some(fields) => fields
            .iter()
            .flat_map(|(name, value)| lost(&format!("{path}.{name}"), value, &own[name]))
            .collect(),
        None => Vec::from_iter((default != own).then(|| path.to_owned())),
    }
}

fn flag_of(path: &str) -> String {
    match FLAGS.iter().find(|(start, _)| path.starts_with(start)) {
        Some((_, flag)) => (*flag).to_owned(),
        None => {
            let name = path.rsplit('.').next().unwrap_or(path);
            format!("--{}", name.replace('_', "-"))
        }
    }
}
