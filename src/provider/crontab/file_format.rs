//! Parses the jobs in one `cron.d` file, and edits a single job in its text. It does no I/O.
//!
//! A managed line is enclosed by two marker comments. With only one marker, deleting the line by hand would attach the
//! marker to the next job.
//!
//! Invariant: an edit changes no other job in the file.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use punctual_crontab::line::{self, Line, split_word};
use punctual_crontab::looks_like_field;
use punctual_wire::Instant;

const BEGIN: &str = "# punctual begin ";
const END: &str = "# punctual end";
/// Maximum length of a command. A longer one makes Debian's cron ignore the whole file.
const COMMAND_MAX: usize = 998;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct CronJobSpec {
    pub cron: String,
    pub user: String,
    pub command: String,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OwnershipMarker {
    pub name: String,
    pub owner: String,
    pub version: u64,
    pub fence: u64,
    pub at: Instant,
}

pub(super) struct CronJob {
    pub name: String,
    pub spec: CronJobSpec,
    pub enabled: bool,
    pub marker: Option<OwnershipMarker>,
    /// The job's lines in the file, including its two marker comments.
    lines: RangeInclusive<usize>,
}

pub(super) struct ParsedCronFile {
    pub whole: String,
    pub jobs: Vec<CronJob>,
    /// The reason why cron ignores the whole file, if it does.
    pub problem: Option<String>,
}

fn spec_of(text: &str, env: &BTreeMap<String, String>) -> Option<CronJobSpec> {
    let is_alias = text.starts_with('@');
    let mut rest = text;
    for _ in 0..if is_alias { 1 } else { 5 } {
        let (field, after) = split_word(rest);
        rest = (is_alias || looks_like_field(field)).then_some(after)?;
    }
    let cron = text.strip_suffix(rest)?.trim_end().to_owned();
    let (user, command) = split_word(rest);
    (1..=COMMAND_MAX)
        .contains(&command.len())
        .then(|| CronJobSpec {
            cron,
            user: user.into(),
            command: command.into(),
            env: env.clone(),
        })
}

/// Parses the comment at line `at` that marks the start of a job managed by Punctual. Also returns the range of lines
/// up to the closing comment.
fn block(lines: &[&str], at: usize) -> Option<(OwnershipMarker, RangeInclusive<usize>)> {
    let marker = serde_json::from_str(lines.get(at)?.strip_prefix(BEGIN)?).ok()?;
    let below = lines.iter().skip(at + 1);
    let inside = below
        .take_while(|line| !line.starts_with(BEGIN))
        .position(|line| *line == END)?;
    Some((marker, at..=at + inside + 1))
}

impl ParsedCronFile {
    /// Parses a cron file. A job without Punctual's marker comments is named after `file` and a hash of its line, so
    /// that other lines do not affect its name.
    pub(super) fn read(file: &str, whole: String) -> Self {
        let lines: Vec<&str> = whole.split_terminator('\n').collect();
        let (mut jobs, mut problem, mut env, mut open) = (Vec::new(), None, BTreeMap::new(), None);
        for (at, text) in lines.iter().enumerate() {
            open = block(&lines, at)
                .or(open)
                .filter(|(_, lines)| lines.contains(&at));
            let (spec, enabled) = match line::read(text) {
                Line::Setting(setting) => {
                    env.insert(setting.name.to_owned(), setting.value.to_owned());
                    continue;
                }
                Line::Empty if open.is_none() => continue,
                Line::Empty => (
                    spec_of(text.trim_start_matches(['#', ' ', '\t']), &env),
                    false,
                ),
                Line::Job { text, .. } => (spec_of(text, &env), true),
                Line::Bad(_) => (None, true),
            };
            let Some(spec) = spec else {
                problem = problem.or_else(|| {
                    enabled.then(|| format!("line {} is neither a job nor a setting", at + 1))
                });
                continue;
            };
            let (marker, lines) = open.clone().unzip();
            let unmarked = || {
                let hash = xxh3_64(
                    format!("{file} {} {} {}", spec.cron, spec.user, spec.command).as_bytes(),
                );
                // Sanitise the file name, because cronie accepts file names that are not valid in a job's name.
                let stem = file.replace(|c: char| !c.is_ascii_alphanumeric() && c != '_', "-");
                format!("{stem:.50}-{:08x}", hash >> 32)
            };
            let name = marker
                .as_ref()
                .map_or_else(unmarked, |marker| marker.name.clone());
            jobs.push(CronJob {
                name,
                spec,
                enabled,
                marker,
                lines: lines.unwrap_or(at..=at),
            });
        }
        if whole
            .rsplit('\n')
            .next()
            .is_some_and(|last| line::read(last) != Line::Empty)
        {
            problem = Some("its last line has no newline".into());
        }
        Self {
            whole,
            jobs,
            problem,
        }
    }

    fn others<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (&'a CronJobSpec, bool)> {
        self.jobs
            .iter()
            .filter(move |job| job.name != name)
            .map(|job| (&job.spec, job.enabled))
    }

    /// Whether the job is the file's last line, and that line has no newline.
    pub(super) fn is_unterminated(&self, job: &CronJob) -> bool {
        job.marker.is_none()
            && !self.whole.ends_with('\n')
            && *job.lines.end() == self.whole.matches('\n').count()
    }

    pub(super) fn has_others(&self, name: &str) -> bool {
        self.others(name).next().is_some()
    }

    /// Returns the file's text with the job `marker.name` set to `wanted` (its definition, and whether it is enabled),
    /// or removed if `wanted` is `None`.
    ///
    /// # Errors
    /// A message if cron would misread the job, or if the edit would affect other jobs.
    pub(super) fn edited(
        &self,
        file: &str,
        marker: &OwnershipMarker,
        wanted: Option<(&CronJobSpec, bool)>,
    ) -> Result<String, String> {
        let name = &marker.name;
        let old = self.jobs.iter().find(|job| job.name == *name);
        let mut new = Vec::new();
        // If the file has no other jobs, its variables are replaced too, and only its comments are kept.
        let is_alone = !self.has_others(name);
        if let Some((spec, enabled)) = wanted {
            if is_alone {
                let quote = |value: &str| if value.contains('"') { '\'' } else { '"' };
                new.extend(
                    spec.env
                        .iter()
                        .map(|(name, value)| format!("{name}={0}{value}{0}", quote(value))),
                );
            } else if old.is_none_or(|old| old.spec.env != spec.env) {
                return Err(format!(
                    "changing env would also affect the other jobs in {file}; keep env as it is, or give the job a file of its own"
                ));
            }
            new.push(format!("{BEGIN}{}", serde_json::json!(marker)));
            new.push(format!(
                "{}{} {} {}",
                if enabled { "" } else { "#" },
                spec.cron,
                spec.user,
                spec.command
            ));
            new.push(END.into());
        }
        let is_broken = new.iter().any(|line| line.contains(['\n', '\r', '\0']));
        let mut lines = Vec::new();
        for (at, text) in self.whole.split_terminator('\n').enumerate() {
            if old.is_some_and(|old| old.lines.contains(&at)) {
                lines.append(&mut new);
            } else if !is_alone
                || (line::read(text) == Line::Empty && text != END && !text.starts_with(BEGIN))
            {
                lines.push(text.to_owned());
            }
        }
        lines.append(&mut new);
        let after = Self::read(file, lines.into_iter().map(|line| line + "\n").collect());
        let found = after
            .jobs
            .iter()
            .find(|job| job.name == *name)
            .map(|job| (&job.spec, job.enabled));
        if is_broken || found != wanted {
            return Err(format!(
                "cron would misread this job: write five time fields, one user, and a command of one line and at most \
                 {COMMAND_MAX} bytes, without leading or trailing spaces; put anything longer into a script"
            ));
        }
        if !after.others(name).eq(self.others(name)) {
            return Err(format!(
                "other jobs in {file} depend on a variable that is set between this job's `# punctual` comment lines; move that variable out by hand"
            ));
        }
        Ok(after.whole)
    }
}
