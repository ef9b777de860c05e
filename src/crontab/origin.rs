//! Matches a crontab's jobs with the schedules from earlier imports, and names the new ones. It does no I/O.
//!
//! An **origin** is where jobs come from: a machine, and a file, directory or user on it. It is a label on every
//! imported schedule and an input to its id, so identical lines on two machines become two schedules.

use std::collections::BTreeSet;

use serde_json::Value;
use xxhash_rust::xxh3::xxh3_64;

use super::{Dialect, Flavour, Job, fields};

/// Maximum length of the part of a schedule id that comes from the command.
const SLUG_MAX: usize = 40;

/// A schedule that an earlier import from the same source, such as the same machine and file, created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Known {
    pub schedule_id: String,
    pub queue: String,
    /// The schedule's cron expression.
    pub cron: String,
    /// The pause reason, if the schedule is paused.
    pub paused_for: Option<String>,
    /// The schedule's payload, as [`Job::payload`] wrote it.
    pub payload: Value,
    /// The whole schedule, as the API returns it.
    pub schedule: Value,
}

/// The user, command and standard input that identify a job. Its times, time zone and variables may change between
/// imports.
type JobIdentity<'a> = (Option<&'a str>, &'a str, Option<&'a str>);

impl Known {
    fn work(&self) -> JobIdentity<'_> {
        let text = |name| self.payload.get(name).and_then(Value::as_str);
        (
            text("user"),
            text("shell").unwrap_or_default(),
            text("stdin"),
        )
    }

    /// The command in a normalised form for matching; see [`Job::loose_command`].
    pub fn loose_command(&self) -> String {
        let (_, command, stdin) = self.work();
        loose(command.strip_prefix("-n ").unwrap_or(command), stdin)
    }

    /// Whether this schedule has the same times and user as `job`. The schedule's `cron` must be the expression as
    /// written in the crontab, not translated to Punctual's syntax.
    pub fn is_line_of(&self, job: &Job, flavour: Flavour) -> bool {
        let line = format!("{} command", self.cron);
        let time = fields::split(&line, Dialect::Unix, flavour);
        let (user, ..) = self.work();
        time.is_ok_and(|(time, _)| time.cron == job.cron)
            && user.is_none_or(|user| Some(user) == job.user.as_deref())
    }
}

fn loose(command: &str, stdin: Option<&str>) -> String {
    let stdin = stdin.unwrap_or_default();
    format!("{}\0{}", command.trim(), stdin.trim()).replace('\\', "")
}

impl Job {
    /// The command and its input, normalised for matching. Backslashes are removed, because versions of the importer
    /// have read them differently.
    pub fn loose_command(&self) -> String {
        loose(&self.command, self.stdin.as_deref())
    }

    fn work(&self) -> JobIdentity<'_> {
        (self.user.as_deref(), &self.command, self.stdin.as_deref())
    }
}

/// Assigns schedule ids to the jobs from one source, `origin`, such as `host:/etc/crontab`.
///
/// A job reuses the existing schedule with the same user, command, input and expression. Failing that, it reuses one
/// that differs only in the expression, if the match is unambiguous. All other jobs get new ids.
///
/// A name from a comment takes precedence. If it is new, the matching schedule becomes [`Job::renamed_from`].
pub fn name(jobs: &mut [&mut Job], origin: &str, known: &[Known]) {
    let mut left: Vec<&Known> = known.iter().collect();
    let mut named = vec![false; jobs.len()];
    for (job, named) in jobs.iter_mut().zip(&mut named) {
        if job.given_name.is_none() {
            continue;
        }
        let has_name = |k: &&Known| Some(&k.schedule_id) == job.given_name.as_ref();
        if let Some(at) = left.iter().position(has_name) {
            job.schedule_id.clone_from(&left.remove(at).schedule_id);
            *named = true;
        }
    }
    for (job, named) in jobs
        .iter_mut()
        .zip(&mut named)
        .filter(|(_, named)| !**named)
    {
        let same = |k: &&Known| k.work() == job.work() && k.cron == job.cron;
        if let Some(at) = left.iter().position(same) {
            job.schedule_id.clone_from(&left.remove(at).schedule_id);
            *named = true;
        }
    }
    for at in 0..jobs.len() {
        let Some(work) = jobs.get(at).map(|j| j.work()) else {
            continue;
        };
        let open = jobs.iter().zip(&named).filter(|(_, named)| !**named);
        let rivals = open.filter(|(j, _)| j.work() == work);
        let mut candidates = left.iter().enumerate().filter(|(_, k)| k.work() == work);
        let only = candidates.next().filter(|_| candidates.next().is_none());
        let found = only.map(|(i, _)| i).filter(|_| rivals.count() == 1);
        if let (Some(i), Some(job), Some(named)) = (found, jobs.get_mut(at), named.get_mut(at))
            && !*named
        {
            job.schedule_id.clone_from(&left.remove(i).schedule_id);
            *named = true;
        }
    }
    let mut taken: BTreeSet<String> = known.iter().map(|k| k.schedule_id.clone()).collect();
    taken.extend(jobs.iter().filter_map(|job| job.given_name.clone()));
    for (job, _) in jobs.iter_mut().zip(named).filter(|(_, named)| !*named) {
        // If the schedule's user or command was edited on the server, only its id still points to the line.
        let first_id = fresh(job, origin, &BTreeSet::new());
        let was_edited = |k: &&Known| k.schedule_id == first_id && k.work() != job.work();
        if let Some(at) = left.iter().position(was_edited) {
            job.schedule_id.clone_from(&left.remove(at).schedule_id);
        } else if job.given_name.is_none() {
            job.schedule_id = fresh(job, origin, &taken);
            taken.insert(job.schedule_id.clone());
        }
    }
    for job in jobs {
        if let Some(name) = &job.given_name {
            let old = std::mem::replace(&mut job.schedule_id, name.clone());
            job.renamed_from = Some(old).filter(|old| !old.is_empty() && old != name);
        }
    }
}

/// Generates a schedule id from the program's name and a hash of the job and its origin. Appends a number if the id is
/// taken.
fn fresh(job: &Job, origin: &str, taken: &BTreeSet<String>) -> String {
    let (user, command, stdin) = job.work();
    let id = schedule_id(
        program(command),
        &[
            origin,
            user.unwrap_or_default(),
            command,
            stdin.unwrap_or_default(),
        ],
    );
    let mut numbered = id.clone();
    let mut n = 1;
    while taken.contains(&numbered) {
        n += 1;
        numbered = format!("{id}-{n}");
    }
    numbered
}

/// Extracts the program's name from a command. Arguments are never used, because they may contain secrets.
fn program(command: &str) -> &str {
    let command = match command.strip_prefix("cd ").and_then(|c| c.split_once("&&")) {
        Some((_, after)) => after,
        None => command,
    };
    let mut words = command.split_ascii_whitespace();
    let program = words.find(|w| !w.contains('=')).unwrap_or_default();
    program.rsplit('/').next().unwrap_or(program)
}

/// Builds a schedule id from `name`, reduced to `a-z0-9` and hyphens, and a hash of `identity`.
pub fn schedule_id(name: &str, identity: &[&str]) -> String {
    let mut out = String::new();
    for c in name.chars().take(SLUG_MAX) {
        if c.is_ascii_alphanumeric() {
            out.push(c.to_ascii_lowercase());
        } else if !out.is_empty() && !out.ends_with('-') {
            out.push('-');
        }
    }
    let out = out.trim_end_matches('-');
    let hash = xxh3_64(identity.join("\0").as_bytes()) >> 24;
    format!("{}-{hash:010x}", if out.is_empty() { "cron" } else { out })
}
