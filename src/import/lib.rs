//! Converts systemd timers, Kubernetes CronJobs and EventBridge schedules to Punctual schedules. The result is a
//! [`Reading`], which accounts for every line of the file, and is used for crontabs too. The readers do no I/O;
//! [`server`] saves their schedules.
//!
//! Start reading here and at `line_tracker`. Then read `systemd` with `on_calendar`, or `yaml_tree` with `kubernetes`
//! and `eventbridge`.
//!
//! Invariants:
//! 1. A timer, CronJob or schedule is accepted or rejected as a whole, because users will disable all of it in the old
//!    scheduler.
//! 2. An unknown setting rejects the object. A known setting without an equivalent in Punctual is reported with its
//!    line.
//! 3. Every accepted schedule has passed the API's own validation, so a dry run is reliable even without a server.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        clippy::cast_sign_loss,
        clippy::needless_pass_by_value,
        reason = "test data is small, and test doubles take what their traits give"
    )
)]

use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::Value;

use punctual_base::ids::{ScheduleId, TenantId};
use punctual_base::text;
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::{CompiledRule, ZoneData};
use punctual_crontab::{Plan, Refusal};
use punctual_validate::convert::rule::RuleContext;
use punctual_validate::convert::schedule::definition;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};

mod cron_field;
pub mod crontabs;
mod eventbridge;
pub mod holidays;
mod kubernetes;
mod line_tracker;
pub mod machine_zone;
pub mod manifests;
mod merge;
mod on_calendar;
mod patch;
pub mod server;
mod systemd;
mod yaml_tree;

use line_tracker::LineTracker;
use yaml_tree::YamlDialect;

/// The schedulers, other than cron, whose files are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Timer units, or what `systemctl cat` prints.
    Systemd,
    /// CronJobs in YAML or JSON.
    Kubernetes,
    /// The output of `aws scheduler get-schedule`.
    Eventbridge,
}

impl Format {
    /// The value of the `source` label on schedules that are imported from this format.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Systemd => "systemd",
            Self::Kubernetes => "kubernetes",
            Self::Eventbridge => "eventbridge",
        }
    }
}

/// The settings for importing one file.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// The file's path, or `None` for standard input.
    pub path: Option<&'a str>,
    /// The machine or cluster that the file comes from. It becomes a label, and is hashed into every schedule id.
    pub origin: &'a str,
    /// The queue for the imported schedules' jobs.
    pub queue: &'a str,
    /// The time zone for timers and CronJobs that do not specify one.
    pub time_zone: &'a str,
    /// The user who owns the timers, if they run under `systemctl --user`.
    pub user: Option<&'a str>,
    /// How long a run waits for a worker before it expires. Applies to systemd timers without `Persistent=true`.
    pub wait_for_worker: Millis,
    /// Whether the schedule imported from a CronJob has the CronJob's name as its payload, instead of a copy of its
    /// Job.
    pub names_cronjobs: bool,
    /// The time zone data for validating rules.
    pub zones: &'a ZoneData,
    /// The current time. Schedules that ended before it are not imported.
    pub now: Timestamp,
}

/// The result of parsing one file for import.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reading {
    /// The accepted schedules, in order.
    pub entries: Vec<Entry>,
    /// The rejected lines, with the reasons.
    pub refusals: Vec<Refusal>,
    /// Settings that were not imported, because Punctual has no equivalent and the jobs can run without them.
    pub left_out: Vec<LeftOut>,
    /// Notes for the user about the whole file.
    pub notes: Vec<String>,
    /// The outcome of each line.
    pub fates: Vec<Fate>,
}

/// The outcome of importing one line. If several apply, `Refused` overrides `Taken`, which overrides `Ignored`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// The line is blank, a comment or a crontab variable, or is listed in [`Reading::left_out`].
    Ignored,
    /// The line is part of an accepted schedule.
    Taken,
    /// The line is part of a rejected object.
    Refused,
}

/// An imported schedule, with its position in the source file.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Entry {
    /// The number of the line that defines the schedule's times, counted from 1.
    pub line: usize,
    /// The schedule as JSON for the API.
    pub schedule: Value,
    /// The command, Kubernetes Job or EventBridge target that the schedule runs, for display.
    pub runs: String,
    /// Whether the job is suspended or disabled in the source scheduler.
    pub paused: bool,
    /// Whether the user chose the schedule's id, so that an unrelated schedule may already have it.
    pub is_named: bool,
    /// The id of the schedule that this one replaces under a new name.
    pub renamed_from: Option<String>,
    /// Notes for the user about this schedule.
    pub notes: Vec<String>,
}

/// A part of the file that was not imported, because Punctual has no equivalent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeftOut {
    /// The first omitted line, counted from 1.
    pub line: usize,
    /// The last omitted line.
    pub last_line: usize,
    /// Describes the omitted part, and how Punctual behaves instead.
    pub reason: String,
}

/// A line number and an error message. The error rejects the whole object that contains the line.
type LineError = (usize, String);

/// Parses a file. `names` collects the schedule ids from all files of an import, so that duplicates are rejected.
#[must_use]
pub fn read(
    format: Format,
    file: &[u8],
    context: Context<'_>,
    names: &mut BTreeSet<String>,
) -> Reading {
    let decoded = text::to_utf8(file);
    let file = decoded.as_deref().unwrap_or(file);
    let body = file.strip_prefix(text::MARK.as_bytes()).unwrap_or(file);
    let undecoded = decoded.as_ref().err().map(|error| (1, error.to_string()));
    let text = String::from_utf8_lossy(body).replace("\r\n", "\n");
    let mut account = LineTracker::new(format, &text, context, names);
    match (undecoded.or_else(|| not_text(body)), format) {
        (Some(objection), _) => account.reject_file(objection),
        (None, Format::Systemd) => systemd::read(&text, &mut account),
        (None, Format::Kubernetes) => yaml_tree::read(
            &text,
            YamlDialect::Kubectl,
            &mut account,
            kubernetes::object,
        ),
        (None, Format::Eventbridge) => {
            yaml_tree::read(&text, YamlDialect::Aws, &mut account, eventbridge::object)
        }
    }
    account.close()
}

/// Finds the first line that is not plain UTF-8 text. A NUL byte or a lone carriage return could make a parser hide the
/// following text.
fn not_text(file: &[u8]) -> Option<LineError> {
    (1..)
        .zip(file.split(|b| *b == b'\n'))
        .find_map(|(number, line)| {
            let line = line.strip_suffix(b"\r").unwrap_or(line);
            let reason = if line.contains(&0) || std::str::from_utf8(line).is_err() {
                "is not UTF-8 text; convert the file (iconv -t UTF-8)"
            } else if line.contains(&b'\r') {
                "has a carriage return in its middle; convert the file (tr '\\r' '\\n')"
            } else {
                return None;
            };
            Some((number, reason.to_owned()))
        })
}

impl Reading {
    /// Builds the result for a parsed crontab. Its jobs must already have their schedule ids.
    #[must_use]
    pub fn of_crontab(plan: &Plan, queue: &str, origin: &str, wait_for_worker: Millis) -> Self {
        let mut fates = vec![Fate::Ignored; plan.lines];
        let taken = plan.jobs.iter().map(|j| (j.line, Fate::Taken));
        for (line, fate) in taken.chain(plan.refusals.iter().map(|r| (r.line, Fate::Refused))) {
            if let Some(place) = fates.get_mut(line - 1) {
                *place = fate;
            }
        }
        let entries = plan.jobs.iter().map(|job| Entry {
            line: job.line,
            schedule: job.schedule(queue, origin, wait_for_worker),
            runs: job.command.clone(),
            paused: false,
            is_named: job.given_name.is_some(),
            renamed_from: job.renamed_from.clone(),
            notes: job.notes.clone(),
        });
        Self {
            entries: entries.collect(),
            refusals: plan.refusals.clone(),
            left_out: Vec::new(),
            notes: plan.notes.clone(),
            fates,
        }
    }

    /// Counts the lines with this outcome.
    #[must_use]
    pub fn count(&self, fate: Fate) -> usize {
        self.fates.iter().filter(|f| **f == fate).count()
    }
}

impl Entry {
    /// Name of the schedule.
    #[must_use]
    pub fn id(&self) -> &str {
        self.schedule["schedule_id"].as_str().unwrap_or_default()
    }

    /// Validates the schedule, and compiles its rule for computing run times.
    ///
    /// # Errors
    /// The reasons why the API would reject the schedule.
    pub fn compile(&self, zones: &ZoneData, now: Timestamp) -> Result<CompiledRule, String> {
        self.check(zones, now).map_err(|(_, reason)| reason)
    }

    /// Like `compile`, but the error also has a boolean, which is true if the only problem is that the rule never
    /// fires.
    fn check(&self, zones: &ZoneData, now: Timestamp) -> Result<CompiledRule, (bool, String)> {
        let wire = serde_json::from_str(&self.schedule.to_string());
        let wire = wire.map_err(|e| (false, e.to_string()))?;
        let id = ScheduleId::new(self.id()).map_err(|e| (false, e.to_string()))?;
        let context = RuleContext {
            calendars: &|_| None,
            zones,
            now,
            previous: None,
            identity: self.id(),
        };
        let mut issues = ValidationErrors::default();
        let made = definition(
            &mut issues,
            &FieldPath::Root,
            wire,
            &TenantId::default_tenant(),
            &id,
            context,
        );
        issues
            .finish_with(made)
            .map(|d| d.compiled)
            .map_err(|error| {
                let details = error
                    .errors
                    .iter()
                    .map(|e| format!("{}: {}", e.pointer, e.detail));
                let never = error
                    .errors
                    .iter()
                    .all(|e| e.code == "no_future_occurrence");
                (never, details.collect::<Vec<_>>().join("; "))
            })
    }
}

#[cfg(test)]
#[path = "../../jepsen/src/skip.rs"]
mod skip;
#[cfg(test)]
mod tests;
