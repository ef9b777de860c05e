//! What `punctual import` is given.
//!
//! Callers: `cli::import`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};

use crate::cli::args::span;
use crate::cli::compare::Library;
use crate::crontab::{self, Options};
use crate::import::Format;

/// What can be imported. Each shows what would happen, unless --apply is given.
#[derive(Debug, Subcommand)]
pub(in crate::cli) enum What {
    /// Crontabs: each job line becomes a schedule (crontab -l | punctual import crontab -).
    Crontab(Crontab),
    /// Timers: each becomes a schedule that starts its service (systemctl cat backup.timer | punctual import systemd -).
    Systemd {
        #[command(flatten)]
        files: Files,
        #[command(flatten)]
        machine: Machine,
    },
    /// CronJobs in YAML or JSON: manifests, or what `kubectl get cronjobs -A -o yaml` prints.
    Kubernetes {
        #[command(flatten)]
        files: Files,
        /// Zone of kube-controller-manager, for CronJobs without a timeZone.
        #[arg(long, value_name = "ZONE", default_value = "UTC")]
        time_zone: String,
    },
    /// Schedules of EventBridge Scheduler, as `aws scheduler get-schedule` prints them.
    Eventbridge(Files),
}

/// What every import is given.
#[derive(Debug, Args)]
pub(in crate::cli) struct Files {
    /// Files or directories; `-` is standard input.
    #[arg(required = true, value_name = "FILE")]
    pub(super) paths: Vec<PathBuf>,
    /// Write the schedules; without it they are only shown.
    #[arg(long)]
    pub(super) apply: bool,
    /// Where the jobs come from, such as web1:/etc/crontab. Name it when the file is another machine's or user's
    /// (default: this machine and the file, or this user).
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(super) origin: Option<String>,
    /// Delete the schedules of earlier imports that the origin no longer has.
    #[arg(long)]
    pub(super) prune: bool,
    /// Queue of the schedules.
    #[arg(long, default_value = "default")]
    pub(super) queue: String,
}

/// What imports of a machine's commands are given.
#[derive(Debug, Args)]
pub(in crate::cli) struct Machine {
    /// Zone of times that have none of their own (default: this machine's).
    #[arg(long, value_name = "ZONE")]
    pub(super) time_zone: Option<String>,
    /// Whose crontab it is, or whose timers of `systemctl --user` (default for a crontab on standard input without
    /// --origin: yours).
    #[arg(long, value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
    pub(super) user: Option<String>,
    /// How long a run waits for a worker before it expires.
    #[arg(long, default_value = "1m", value_parser = span, value_name = "DURATION")]
    pub(super) wait_for_worker: Duration,
}

/// What `import crontab` is given.
#[derive(Debug, Args)]
pub(in crate::cli) struct Crontab {
    #[command(flatten)]
    files: Files,
    #[command(flatten)]
    pub(super) machine: Machine,
    /// Whether a user stands before each command, as in /etc/crontab.
    #[arg(long, value_enum, default_value_t)]
    user_column: UserColumn,
    /// The cron that runs the file now, where Debian's and cronie differ (default: by the lines).
    #[arg(long, value_enum)]
    flavour: Option<Flavour>,
    /// Which time fields the lines have.
    #[arg(long, value_enum, default_value_t)]
    dialect: Dialect,
    /// Show instead where the jobs fire at other times than in a program that schedules with this library.
    #[arg(long, value_enum, value_name = "LIBRARY", conflicts_with_all = ["apply", "prune"])]
    pub(super) compare: Option<Library>,
}

impl What {
    pub(super) const fn files(&self) -> &Files {
        match self {
            Self::Crontab(Crontab { files, .. })
            | Self::Systemd { files, .. }
            | Self::Kubernetes { files, .. }
            | Self::Eventbridge(files) => files,
        }
    }

    /// Value of the label `source`.
    pub(super) const fn source(&self) -> &'static str {
        match self {
            Self::Crontab(_) => crontab::SOURCE_LABEL.1,
            Self::Systemd { .. } => Format::Systemd.label(),
            Self::Kubernetes { .. } => Format::Kubernetes.label(),
            Self::Eventbridge(_) => Format::Eventbridge.label(),
        }
    }
}

/// `crontab::UserColumn` for clap.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum UserColumn {
    /// Decide from the path and the lines.
    #[default]
    Auto,
    /// There is one.
    Yes,
    /// There is none.
    No,
}

/// `crontab::Flavour` for clap.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Flavour {
    /// Debian, Ubuntu and what comes from them.
    Debian,
    /// Fedora, Red Hat, SUSE, Arch and others.
    Cronie,
}

/// `crontab::Dialect` for clap.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Dialect {
    /// Cron's five.
    #[default]
    Unix,
    /// Six, the second in front (ofelia, go-crond, node-cron).
    Seconds,
    /// Six, the year behind (supercronic).
    Years,
}

impl Crontab {
    pub(super) fn flavour(&self) -> Option<crontab::Flavour> {
        self.flavour.map(|f| match f {
            Flavour::Debian => crontab::Flavour::Debian,
            Flavour::Cronie => crontab::Flavour::Cronie,
        })
    }

    pub(super) fn options<'a>(&self, path: Option<&'a str>, time_zone: &'a str) -> Options<'a> {
        Options {
            user_column: match self.user_column {
                UserColumn::Auto => crontab::UserColumn::Auto,
                UserColumn::Yes => crontab::UserColumn::Yes,
                UserColumn::No => crontab::UserColumn::No,
            },
            flavour: self.flavour(),
            dialect: match self.dialect {
                Dialect::Unix => crontab::Dialect::Unix,
                Dialect::Seconds => crontab::Dialect::Seconds,
                Dialect::Years => crontab::Dialect::Years,
            },
            path,
            time_zone,
        }
    }
}
