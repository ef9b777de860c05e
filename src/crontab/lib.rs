//! Reading crontab files: each line becomes a schedule, or a refusal with its reason.
//!
//! Purpose: what `punctual import crontab` shows and writes. Pure: no file, clock, network or zone data; whether an
//! expression and a zone are good is asked of a [`Check`] that the caller brings.
//! Callers: `cli::import`.
//! Reading order: `plan` (the whole file), `line` (one line), `fields` (its time), `user` (whether a user stands there),
//! `foreign` (which cron, anacron), `origin` (names of schedules).
//! Invariants:
//! 1. A line is taken with the meaning that it has where it runs now, or refused with the reason and what to write.
//! 2. Every line of the file is accounted for: [`Plan::lines`] are its jobs, its refusals and [`Plan::ignored`].
//! 3. The same file changes nothing when it is imported again, and an edited line changes its schedule (`origin`).
//! 4. Settings count for the lines below them, as cron reads them.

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

mod fields;
mod foreign;
pub mod line;
mod origin;
mod plan;
mod user;

pub use fields::{ALIASES, MONTHS, WEEKDAYS, looks_like_field};
pub use origin::schedule_id;
pub use origin::{Known, name};
pub use plan::plan;

/// The kind of every imported schedule: a worker with `--run-payload-commands` runs it.
pub const KIND: &str = "command";
/// Label that every imported schedule carries, and its value.
pub const SOURCE_LABEL: (&str, &str) = ("source", "crontab");
/// Label that says where it comes from.
pub const ORIGIN_LABEL: &str = "origin";

/// Whether the word after the time fields is a user.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UserColumn {
    /// Decide from the path and the lines; see [`Plan::user_column_reason`].
    #[default]
    Auto,
    /// `/etc/crontab`, `/etc/cron.d/*`.
    Yes,
    /// `crontab -l` of a user.
    No,
}

/// The cron that runs the file now, where the two that Linux has differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Flavour {
    /// Debian, Ubuntu and what comes from them.
    Debian,
    /// Fedora, Red Hat, SUSE, Arch and others.
    Cronie,
}

/// Which time fields the lines have.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Dialect {
    /// Cron's five.
    #[default]
    Unix,
    /// Six with the second in front, seven with a year behind as well.
    Seconds,
    /// Six with the year behind, seven with a second in front as well.
    Years,
}

/// What the reader is told about the file.
#[derive(Clone, Debug)]
pub struct Options<'a> {
    /// Whether there is a user column.
    pub user_column: UserColumn,
    /// The cron that runs the file; `None`: decide from the lines.
    pub flavour: Option<Flavour>,
    /// Which time fields the lines have.
    pub dialect: Dialect,
    /// Where the file lies, as an absolute path, when that is known.
    pub path: Option<&'a str>,
    /// IANA zone of lines without `CRON_TZ`.
    pub time_zone: &'a str,
}

/// Judges an expression in a zone: `Err` holds the reason for a refusal.
pub type Check<'a> = dyn Fn(&str, &str) -> Result<(), String> + 'a;

/// What a crontab becomes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// Whether the word after the time fields was read as a user; `None`: that cannot be told, and the jobs are refused.
    pub user_column: Option<bool>,
    pub user_column_reason: &'static str,
    /// The cron whose rules were followed.
    pub flavour: Flavour,
    pub flavour_reason: &'static str,
    /// How many lines the file has.
    pub lines: usize,
    /// How many of them are no jobs: blank lines, comments, settings.
    pub ignored: usize,
    /// The lines that become schedules, in order.
    pub jobs: Vec<Job>,
    /// The lines that cannot, in order.
    pub refusals: Vec<Refusal>,
    /// What a person should know about the file as a whole.
    pub notes: Vec<String>,
}

/// A line that becomes a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// Number of the line, from 1.
    pub line: usize,
    /// Name of the schedule; empty until [`name`] gives it one.
    pub schedule_id: String,
    /// The expression, as the calendar reads it.
    pub cron: String,
    /// IANA zone in which it is read.
    pub time_zone: String,
    /// Minutes by which cronie may delay the job (`RANDOM_DELAY`).
    pub random_delay: u32,
    /// The user who runs it, if the file says one.
    pub user: Option<String>,
    /// The command for the shell.
    pub command: String,
    /// What cron would feed the command (after `%`).
    pub stdin: Option<String>,
    /// cronie's `-n`.
    pub mail_only_on_failure: bool,
    /// Settings in force.
    pub env: BTreeMap<String, String>,
    /// What a person should know about this line.
    pub notes: Vec<String>,
}

/// A line that cannot be taken.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Refusal {
    /// Number of the line, from 1.
    pub line: usize,
    /// The line, shortened.
    pub text: String,
    /// Why, and what to do.
    pub reason: String,
}

/// Longest description that a schedule may have, in bytes.
const DESCRIPTION_MAX: usize = 1_000;
/// Longest piece of a line shown with a refusal.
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
    /// Says whose the jobs are that name no user; `None`: nobody knows.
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
    /// What the execution carries: `{"shell", "env", "stdin"?, "user"?}`. The worker runs
    /// `$SHELL -c <shell>` (`/bin/sh` when `env` has no `SHELL`).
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
        Value::Object(payload)
    }

    /// The schedule as the API takes it. As cron would: one attempt, nothing caught up or piled up, runs may overlap.
    #[must_use]
    pub fn schedule(&self, queue: &str, origin: &str, wait_for_worker: Millis) -> Value {
        let (label, value) = SOURCE_LABEL;
        let mut rule = json!({"cron": self.cron, "time_zone": self.time_zone});
        if let (Some(rule), 1..) = (rule.as_object_mut(), self.random_delay) {
            rule.insert("jitter".into(), json!(format!("{}m", self.random_delay)));
        }
        json!({
            "schedule_id": self.schedule_id,
            "description": self.description(),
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
        })
    }

    fn description(&self) -> String {
        let user = self
            .user
            .as_deref()
            .map(|u| format!(" {u}"))
            .unwrap_or_default();
        shorten(
            &format!("{}{user} {}", self.cron, self.command),
            DESCRIPTION_MAX,
        )
    }
}

/// Cuts at a letter boundary and marks the cut.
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
