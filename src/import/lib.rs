//! What the files of other schedulers become: schedules, refusals, and an account of every line.
//!
//! Purpose: read systemd timers, Kubernetes CronJobs and EventBridge schedules into a [`Reading`], the form in which
//! crontabs are shown and written too. Pure. Callers: `cli::import`.
//! Reading order: here, `account`, then `systemd` with `on_calendar`, or `tree` with `kubernetes` and `eventbridge`.
//! Invariants:
//! 1. A timer, CronJob or schedule is taken whole or refused whole: people switch it off whole where it ran.
//! 2. A setting that is not known refuses it. One that is known and has no counterpart is named with its line.
//! 3. What is taken has passed the API's own checks, so a dry run without a server promises nothing false.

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
use punctual_calendar::{Compiled, ZoneData};
use punctual_crontab::{Plan, Refusal};
use punctual_validate::convert::rule::RuleContext;
use punctual_validate::convert::schedule::definition;
use punctual_validate::issues::{At, Issues};

mod account;
mod eventbridge;
mod field;
pub mod holidays;
mod kubernetes;
pub mod manifests;
mod on_calendar;
mod systemd;
mod tree;

use account::Account;
use tree::Dialect;

/// The schedulers, other than cron, whose files are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Timer units, or what `systemctl cat` prints.
    Systemd,
    /// CronJobs in YAML or JSON.
    Kubernetes,
    /// What `aws scheduler get-schedule` prints.
    Eventbridge,
}

impl Format {
    /// Value of the label `source`.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Systemd => "systemd",
            Self::Kubernetes => "kubernetes",
            Self::Eventbridge => "eventbridge",
        }
    }
}

/// What a reader is told about a file.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    /// Where it lies; `None` for standard input.
    pub path: Option<&'a str>,
    /// Part of every name, and a label.
    pub origin: &'a str,
    /// Where the executions go.
    pub queue: &'a str,
    /// Zone of timers and CronJobs that name none.
    pub time_zone: &'a str,
    /// Whose `systemctl --user` runs the timers.
    pub user: Option<&'a str>,
    /// How long a run of a timer that is not persistent waits for a worker.
    pub wait_for_worker: Millis,
    /// Rules are checked with them.
    pub zones: &'a ZoneData,
    /// What ended before this is not brought.
    pub now: Timestamp,
}

/// What a file becomes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Reading {
    /// What is taken, in order.
    pub entries: Vec<Entry>,
    /// What is not, and why.
    pub refusals: Vec<Refusal>,
    /// Lines that say something which is not brought, and which no run depends on.
    pub left_out: Vec<LeftOut>,
    /// What a person should know about the file as a whole.
    pub notes: Vec<String>,
    /// What became of each line.
    pub fates: Vec<Fate>,
}

/// What became of a line. Of several things on one line, the last in this order counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fate {
    /// Blank, a comment, a setting of a crontab, or left out by name.
    Ignored,
    /// Part of what becomes a schedule.
    Taken,
    /// Part of what is refused.
    Refused,
}

/// A schedule, and where it comes from.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Entry {
    /// Line of its rule, from 1.
    pub line: usize,
    /// As the API takes it.
    pub schedule: Value,
    /// The command, the Job or the target, for a table.
    pub runs: String,
    /// It is suspended or disabled where it comes from.
    pub paused: bool,
    /// What a person should know about it.
    pub notes: Vec<String>,
}

/// Something without a counterpart.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct LeftOut {
    /// Where it begins, from 1.
    pub line: usize,
    /// Where it ends.
    pub last_line: usize,
    /// What it is, and what holds here instead.
    pub reason: String,
}

/// A line, and why it refuses what it belongs to.
type Objection = (usize, String);

/// Reads a file. `names` are the schedules of the files before it: a second one of a name is refused.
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
    let mut account = Account::new(format, &text, context, names);
    match (undecoded.or_else(|| not_text(body)), format) {
        (Some(objection), _) => account.refuse_file(objection),
        (None, Format::Systemd) => systemd::read(&text, &mut account),
        (None, Format::Kubernetes) => {
            tree::read(&text, Dialect::Kubectl, &mut account, kubernetes::object)
        }
        (None, Format::Eventbridge) => {
            tree::read(&text, Dialect::Aws, &mut account, eventbridge::object)
        }
    }
    account.close()
}

/// Parsers end at a NUL byte and count a lone carriage return as a line: either would hide what follows.
fn not_text(file: &[u8]) -> Option<Objection> {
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
    /// Of a crontab whose jobs have their names.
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

    /// How many lines have this fate.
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

    /// Its rule, ready to be asked for times.
    ///
    /// # Errors
    /// What the API would refuse the schedule for.
    pub fn compile(&self, zones: &ZoneData, now: Timestamp) -> Result<Compiled, String> {
        self.check(zones, now).map_err(|(_, reason)| reason)
    }

    /// An error also says whether the only fault is that the rule never fires.
    fn check(&self, zones: &ZoneData, now: Timestamp) -> Result<Compiled, (bool, String)> {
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
        let mut issues = Issues::default();
        let made = definition(
            &mut issues,
            &At::Root,
            wire,
            (&TenantId::default_tenant(), &id),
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
