//! Defines the flags for a schedule's timing rule, and formats times, durations and JSON values for display.

use clap::Args;

use crate::flags::request_body::Body;
use punctual_base::rt::SystemClock;
use punctual_base::time::{Clock, Millis, duration};
use punctual_wire::{Instant, Json};

/// The mutually exclusive kinds of rule, each with the extra fields that only this kind has.
const KINDS: [(&str, &[&str]); 6] = [
    ("at", &[]),
    ("cron", &["dialect", "day_match", "dst_gap", "dst_overlap"]),
    ("every", &["anchor"]),
    ("after_end", &[]),
    ("rrule", &[]),
    ("iso8601", &[]),
];

/// Maximum number of characters to show from a payload.
const BRIEF_CHARS: usize = 500;

/// The flags that say when a schedule fires.
#[derive(Debug, Default, Args)]
pub(crate) struct RuleArgs {
    /// Cron expression with five, six or seven fields, or an alias such as @daily.
    #[arg(long, value_name = "EXPR", group = "kind_of_rule")]
    cron: Option<String>,
    /// Syntax of the cron expression: unix (default), quartz or eventbridge.
    #[arg(long, value_name = "DIALECT")]
    dialect: Option<String>,
    /// Fire at a fixed interval, such as 5m.
    #[arg(long, value_name = "DURATION", group = "kind_of_rule")]
    every: Option<String>,
    /// Fire once, at a timestamp with an offset or at a local time in --time-zone.
    #[arg(long, value_name = "TIME", group = "kind_of_rule")]
    at: Option<String>,
    /// Fire this long after the previous execution finished.
    #[arg(long, value_name = "DURATION", group = "kind_of_rule")]
    after_end: Option<String>,
    /// IANA time zone of the rule, such as Europe/Berlin.
    #[arg(long, value_name = "ZONE")]
    time_zone: Option<String>,
    /// Do not fire before this timestamp.
    #[arg(long, value_name = "TIME")]
    start_at: Option<String>,
    /// Do not fire after this timestamp.
    #[arg(long, value_name = "TIME")]
    end_at: Option<String>,
    /// Delay each run by up to this duration, to spread load.
    #[arg(long, value_name = "DURATION")]
    jitter: Option<String>,
    /// Do not fire on the days that this calendar excludes. Repeatable.
    #[arg(long = "calendar", value_name = "NAME")]
    calendars: Vec<String>,
    /// Move a run on an excluded day instead of skipping it: next or previous.
    #[arg(long, value_name = "DAY")]
    roll: Option<String>,
}

impl RuleArgs {
    const fn kinds(&self) -> [(&'static str, &Option<String>); 4] {
        [
            ("cron", &self.cron),
            ("every", &self.every),
            ("at", &self.at),
            ("after_end", &self.after_end),
        ]
    }

    /// Returns the `rule` fields to remove, because they conflict with the kind of rule that the flags set.
    pub(crate) fn replaced_fields(&self) -> Vec<&'static str> {
        let kinds = self.kinds();
        let Some((wanted, _)) = kinds.iter().find(|(_, value)| value.is_some()) else {
            return Vec::new();
        };
        let others = KINDS.iter().filter(|(kind, _)| kind != wanted);
        others
            .flat_map(|(kind, own)| [*kind].into_iter().chain(own.iter().copied()))
            .collect()
    }

    /// The cron expression and the zone in which it is read.
    pub(crate) fn cron(&self) -> Option<(&str, &str)> {
        let zone = self.time_zone.as_deref().unwrap_or("UTC");
        Some((self.cron.as_deref()?, zone))
    }

    /// Whether `--cron`, `--every`, `--at` or `--after-end` was given.
    pub(crate) fn has_kind(&self) -> bool {
        self.kinds().iter().any(|(_, value)| value.is_some())
    }

    pub(crate) const fn has_calendars(&self) -> bool {
        !self.calendars.is_empty()
    }

    /// Writes the flags into the body's `rule`, overriding existing values.
    pub(crate) fn apply_to(&self, body: &mut Body) {
        for name in self.replaced_fields() {
            body.drop_in("rule", name);
        }
        let others = [
            ("dialect", &self.dialect),
            ("time_zone", &self.time_zone),
            ("start_at", &self.start_at),
            ("end_at", &self.end_at),
            ("jitter", &self.jitter),
            ("roll", &self.roll),
        ];
        body.set_in(
            "rule",
            "calendars",
            (!self.calendars.is_empty()).then(|| self.calendars.clone()),
        );
        for (name, value) in self.kinds().into_iter().chain(others) {
            body.set_in("rule", name, value.clone());
        }
    }
}

/// Formats a timestamp, omitting the milliseconds if they are zero. `None` gives an empty string.
pub(crate) fn format_time(at: Option<Instant>) -> String {
    at.map(|at| at.to_string().replace(".000Z", "Z"))
        .unwrap_or_default()
}

/// Formats the time since `at` in its largest unit, using this machine's clock.
pub(crate) fn age(at: Option<Instant>) -> String {
    at.map(|at| duration::rough(SystemClock.wall().since(at.0)).replace(' ', ""))
        .unwrap_or_default()
}

/// The beginning of a payload, result or progress; empty when there is none.
pub(crate) fn brief(json: &Json) -> String {
    match json.is_null() {
        true => String::new(),
        false => json.text().chars().take(BRIEF_CHARS).collect(),
    }
}

/// Formats milliseconds as a human-readable duration.
pub(crate) fn millis(ms: u64) -> String {
    match ms {
        0..=999 => format!("{ms}ms"),
        1_000..=59_999 => format!("{}.{}s", ms / 1_000, ms % 1_000 / 100),
        _ => duration::format(Millis(ms / 1_000 * 1_000)),
    }
}
