//! Holds the flags, limits and checks that `import crontab` and `punctual cron` share.

use clap::ValueEnum;

use punctual_base::rule::{RuleSpec, When};
use punctual_base::time::{Millis, Timestamp};
use punctual_calendar::{CompiledRule, Warning, ZoneData};
use punctual_crontab as crontab;
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

/// Maximum number of jobs in one import.
pub const JOBS_MAX: usize = 10_000;
/// How long a run waits for a worker by default.
pub const WAIT_FOR_WORKER: Millis = Millis::minutes(1);
/// Codes of the rule warnings that often indicate a mistake in a crontab.
const MISTAKES: [&str; 5] = [
    "day_rule_and",
    "day_rule_or",
    "every_minute",
    "short_months",
    "uneven_step",
];

/// The values of `--user-column`.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
pub enum UserColumn {
    /// Detect from the path and the content.
    #[default]
    Auto,
    /// Lines have a user column.
    Yes,
    /// Lines have no user column.
    No,
}

/// The values of `--flavour`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Flavour {
    /// Debian, Ubuntu and their derivatives.
    Debian,
    /// Fedora, Red Hat, SUSE, Arch and others.
    Cronie,
    /// supercronic, as used in containers.
    Supercronic,
}

impl From<Flavour> for crontab::Flavour {
    fn from(flavour: Flavour) -> Self {
        match flavour {
            Flavour::Debian => Self::Debian,
            Flavour::Cronie => Self::Cronie,
            Flavour::Supercronic => Self::Supercronic,
        }
    }
}

impl From<UserColumn> for crontab::UserColumn {
    fn from(column: UserColumn) -> Self {
        match column {
            UserColumn::Auto => Self::Auto,
            UserColumn::Yes => Self::Yes,
            UserColumn::No => Self::No,
        }
    }
}

pub fn check_job_limit(jobs: usize) -> Result<(), Failure> {
    if jobs > JOBS_MAX {
        return Err(Failure::usage(format!(
            "cannot import more than {JOBS_MAX} jobs at once; split the files over several imports"
        )));
    }
    Ok(())
}

pub fn compile(cron: &str, zone: &str, zones: &ZoneData) -> Result<CompiledRule, String> {
    let mut rule = RuleSpec::new(When::Cron(cron.to_owned()));
    rule.time_zone = Some(zone.to_owned());
    CompiledRule::new(&rule, zones, "default/crontab").map_err(|errors| {
        let details: Vec<_> = errors.into_iter().map(|e| e.detail).collect();
        details.join("; ")
    })
}

/// The warnings about a rule that often indicate a mistake.
pub fn likely_mistakes(rule: &CompiledRule, now: Timestamp) -> Vec<Warning> {
    let mut warnings = rule.warnings_from(now);
    warnings.retain(|it| MISTAKES.contains(&it.code));
    warnings
}

pub fn print_warnings(file: &str, plan: &crontab::Plan, output: &Output) {
    for (line, warning) in &plan.warnings {
        output.note(&format!("{file} line {line}: warning: {warning}"));
    }
}
