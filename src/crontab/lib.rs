//! Parses crontab files for `punctual import crontab`. Each job line becomes a schedule, or is rejected with a reason.
//!
//! The crate uses no files, clock, network or time zone data. The caller supplies a [`Check`] that validates
//! expressions and time zones.
//!
//! Start reading at `plan` (the whole file), then `line` (one line), `fields` (time fields), `user_column` (detecting a
//! user column), `detect_format` (cron variants and anacron) and `origin` (naming schedules).
//!
//! Invariants:
//! 1. A line keeps the meaning that it has in the cron that runs it today. Otherwise it is rejected, with the reason
//!    and a suggested fix.
//! 2. Every line is accounted for: [`Plan::lines`] is the sum of the jobs, the rejected lines and [`Plan::ignored`].
//! 3. Importing the same file again changes nothing, and an edited line updates its existing schedule (see `origin`).
//! 4. Variable assignments apply to the lines below them, as in cron. Under supercronic, they apply to all lines.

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

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::{Value, json};

use punctual_base::time::Millis;
use punctual_client::worker::process::USER_LABEL;
use punctual_wire::Span;

mod detect_format;
mod fields;
pub mod line;
mod origin;
mod plan;
mod supercronic;
mod user_column;
mod warnings;

pub use fields::{ALIASES, MONTHS, WEEKDAYS, looks_like_field};
pub use origin::schedule_id;
pub use origin::{Known, name};
pub use plan::{plan, plan_with_reboot};

/// The kind of every imported schedule: a worker with `--run-payload-commands` runs it.
pub const KIND: &str = "command";
/// Label that every imported schedule carries, and its value.
pub const SOURCE_LABEL: (&str, &str) = ("source", "crontab");
/// The label that records which machine and file an imported schedule came from.
pub const ORIGIN_LABEL: &str = "origin";
/// The label that records the overlap policy that an import chose, unless that was `allow`. With it, the next import can
/// tell a change of flavour from a user's own setting.
pub const OVERLAP_LABEL: &str = "imported-overlap";

/// Whether the word after the time fields is a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UserColumn {
    /// Decide from the path and the lines; see [`Plan::user_column_reason`].
    #[default]
    Auto,
    /// Lines have a user column, as in `/etc/crontab` and `/etc/cron.d/*`.
    Yes,
    /// Lines have no user column, as in the output of `crontab -l`.
    No,
}

/// The cron implementation that runs the file today.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Flavour {
    /// The cron of Debian, Ubuntu and their derivatives.
    Debian,
    /// cronie, used by Fedora, Red Hat, SUSE, Arch and others.
    Cronie,
    /// supercronic, used in containers. It has its own time fields, whatever the [`Dialect`].
    Supercronic,
}

/// Which time fields the lines have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// The five standard cron fields.
    #[default]
    Unix,
    /// Six fields that start with the second, or seven that also end with the year.
    Seconds,
    /// Six fields that end with the year, or seven that also start with the second.
    Years,
}

/// Options for parsing a crontab file.
#[derive(Clone, Debug)]
pub struct Options<'a> {
    /// Whether there is a user column.
    pub user_column: UserColumn,
    /// The cron that runs the file; `None`: decide from the lines.
    pub flavour: Option<Flavour>,
    /// Which time fields the lines have.
    pub dialect: Dialect,
    /// The file's absolute path, if known.
    pub path: Option<&'a str>,
    /// IANA zone of lines without `CRON_TZ`.
    pub time_zone: &'a str,
}

/// Validates a cron expression in a time zone. An `Err` holds the reason for rejecting it.
pub type Check<'a> = dyn Fn(&str, &str) -> Result<(), String> + 'a;

/// The result of parsing a crontab: its jobs, its rejected lines, and how it was interpreted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Whether the word after the time fields was read as a user. It is `None` if that is ambiguous, and then the jobs
    /// are rejected.
    pub user_column: Option<bool>,
    pub user_column_reason: &'static str,
    /// The cron whose rules were followed.
    pub flavour: Flavour,
    pub flavour_reason: &'static str,
    /// How many lines the file has.
    pub lines: usize,
    /// Number of lines without a job: blank lines, comments and variable assignments.
    pub ignored: usize,
    /// The lines that become schedules, in order.
    pub jobs: Vec<Job>,
    /// The rejected lines, in order.
    pub refusals: Vec<Refusal>,
    /// Notes for the user about the whole file.
    pub notes: Vec<String>,
    /// Likely mistakes, with their line numbers. Unlike the notes, they are not part of an import's report.
    pub warnings: Vec<(usize, String)>,
}

/// A line that becomes a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// Number of the line, from 1.
    pub line: usize,
    /// Name of the schedule; empty until [`name`] gives it one.
    pub schedule_id: String,
    /// The name from a comment `# punctual: name=NAME` directly above the line.
    pub given_name: Option<String>,
    /// Further exit codes that count as success, from the same comment.
    pub success_codes: Vec<u32>,
    /// The schedule that the line had before it got [`Self::given_name`].
    pub renamed_from: Option<String>,
    /// Whether a run may start while the previous one is still running.
    pub may_overlap: bool,
    /// The cron expression, in Punctual's syntax.
    pub cron: String,
    /// Whether the line is `@reboot`. Its expression is then so far in the future that only a trigger runs it.
    pub at_reboot: bool,
    /// The IANA time zone of the expression.
    pub time_zone: String,
    /// Minutes by which cronie may delay the job (`RANDOM_DELAY`).
    pub random_delay: u32,
    /// The user who runs the command, if known.
    pub user: Option<String>,
    /// The command for the shell.
    pub command: String,
    /// The command's standard input, which is the text after `%`.
    pub stdin: Option<String>,
    /// Whether output is mailed only if the command fails (cronie's `-n`).
    pub mail_only_on_failure: bool,
    /// The environment variables that apply to this line.
    pub env: BTreeMap<String, String>,
    /// Notes for the user about this line.
    pub notes: Vec<String>,
}

/// A line that was rejected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Refusal {
    /// Number of the line, from 1.
    pub line: usize,
    /// The line, shortened.
    pub text: String,
    /// Why the line was rejected, and how to fix it.
    pub reason: String,
}

/// Maximum number of bytes to quote from a rejected line.
const SHOWN_MAX: usize = 80;

impl Refusal {
    pub fn new(line: usize, text: &str, reason: String) -> Self {
        Self {
            line,
            text: shorten(text.trim(), SHOWN_MAX),
            reason,
        }
    }
}

impl Plan {
    /// Assigns `owner` to the jobs that name no user. If the owner is unknown, adds a warning instead.
    pub fn belongs_to(&mut self, owner: Option<&str>) {
        for job in self.jobs.iter_mut().filter(|job| job.user.is_none()) {
            job.user = owner.map(str::to_owned);
        }
        if self.jobs.iter().any(|job| job.user.is_none()) {
            let note = "has no user column, so the commands would run as the worker's own user, which the worker service of the Debian package does not allow; \
                name the user with --user";
            self.notes.push(note.into());
        }
    }
}

impl Job {
    /// Builds the job's payload: `{"shell", "env", "stdin"?, "user"?}`. The worker runs `$SHELL -c <shell>`, or
    /// `/bin/sh` if `env` has no `SHELL`.
    #[must_use]
    pub fn payload(&self) -> Value {
        let mut payload = serde_json::Map::new();
        payload.insert("shell".into(), json!(self.command));
        payload.insert("env".into(), json!(self.env));
        if let Some(stdin) = &self.stdin {
            payload.insert("stdin".into(), json!(stdin));
        }
        if let Some(user) = &self.user {
            payload.insert("user".into(), json!(user));
        }
        if self.mail_only_on_failure {
            payload.insert("mail_only_on_failure".into(), json!(true));
        }
        if !self.success_codes.is_empty() {
            payload.insert("success_codes".into(), json!(self.success_codes));
        }
        Value::Object(payload)
    }

    /// Builds the schedule's JSON for the API. As in cron, each run has one attempt, and missed runs are skipped.
    #[must_use]
    pub fn schedule(&self, queue: &str, origin: &str, wait_for_worker: Millis) -> Value {
        let (label, value) = SOURCE_LABEL;
        let mut rule = json!({"cron": self.cron, "time_zone": self.time_zone});
        if let (Some(rule), 1..) = (rule.as_object_mut(), self.random_delay) {
            rule.insert("jitter".into(), json!(format!("{}m", self.random_delay)));
        }
        let mut schedule = json!({
            "schedule_id": self.schedule_id,
            "kind": KIND,
            "queue": queue,
            "payload": self.payload(),
            "labels": {label: value, ORIGIN_LABEL: origin},
            "requires": self.user.as_ref().map(|user| json!({USER_LABEL: user})),
            "timeouts": {"start": Span(wait_for_worker)},
            "rule": rule,
            "misfire": {"policy": "skip"},
            "overlap": {"policy": "allow"},
            "retry": {"max_attempts": 1},
        });
        if !self.success_codes.is_empty() {
            let (label, value) = punctual_base::command_job::SUCCESS_CODES_LABEL;
            schedule["requires"][label] = json!(value);
            // The next import removes codes that came from the file, but keeps those that a user has set.
            schedule["labels"][punctual_wire::command_job::IMPORTED_CODES_LABEL] = json!("yes");
        }
        if !self.may_overlap {
            schedule["overlap"]["policy"] = json!("skip");
            schedule["labels"][OVERLAP_LABEL] = json!("skip");
        }
        schedule
    }
}

/// Truncates `text` at a character boundary, and adds an ellipsis.
fn shorten(text: &str, max: usize) -> String {
    if text.len() <= max {
        return text.to_owned();
    }
    let end = (0..=max)
        .rev()
        .find(|i| text.is_char_boundary(*i))
        .unwrap_or(0);
    format!("{}…", text.get(..end).unwrap_or_default())
}

#[cfg(test)]
#[path = "../../jepsen/src/skip.rs"]
mod skip;
#[cfg(test)]
mod tests;
