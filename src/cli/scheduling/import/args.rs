//! Defines the arguments of `punctual import`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand, ValueEnum};

use crate::args::span;
use crate::everyday::compare::CronLibrary;
use crate::failure::Failure;
use punctual_base::time::Millis;
use punctual_crontab::{self as crontab, Options};
use punctual_import::Format;
use punctual_import::crontabs::{Flavour, UserColumn};

/// The subcommands of `punctual import`. Each only shows what would happen, unless --apply is given.
#[derive(Debug, Subcommand)]
pub(crate) enum ImportCommand {
    /// Import crontabs. Each job line becomes a schedule (crontab -l | punctual import crontab -).
    Crontab(CrontabArgs),
    /// Import systemd timers. Each becomes a schedule that starts its service (systemctl cat backup.timer | punctual import
    /// systemd -).
    Systemd {
        #[command(flatten)]
        files: ImportFileArgs,
        #[command(flatten)]
        machine: SourceHostArgs,
    },
    /// Import Kubernetes CronJobs from manifests or from `kubectl get cronjobs -A -o yaml`.
    Kubernetes {
        #[command(flatten)]
        files: ImportFileArgs,
        /// Time zone of kube-controller-manager, used for CronJobs without a timeZone.
        #[arg(long, value_name = "ZONE", default_value = "UTC")]
        time_zone: String,
        /// Store only the CronJob's name in each run, instead of a copy of its Job template.
        /// `punctual worker --kubernetes` then reads the template from the live CronJob, and Kubernetes retries failed
        /// pods.
        #[arg(long)]
        by_name: bool,
        /// Keep an already imported schedule active even if its CronJob is now suspended. Use this flag to import again
        /// after you have suspended the original CronJobs.
        #[arg(long)]
        keep_active: bool,
    },
    /// Import EventBridge Scheduler schedules from the output of `aws scheduler get-schedule`.
    Eventbridge(ImportFileArgs),
}

/// The arguments that all `import` subcommands share.
#[derive(Debug, Args)]
pub(crate) struct ImportFileArgs {
    /// Files or directories. `-` is standard input.
    #[arg(required = true, value_name = "FILE")]
    pub(super) paths: Vec<PathBuf>,
    /// Create the schedules. Without this flag, they are only shown.
    #[arg(long)]
    pub(super) apply: bool,
    /// Name for the source of the jobs, such as web1:/etc/crontab. By default it is made from this machine's name and
    /// the file or user. Set it if the file comes from another machine or user.
    #[arg(long, value_name = "NAME", value_parser = NonEmptyStringValueParser::new())]
    pub(super) origin: Option<String>,
    /// Delete previously imported schedules that are no longer in the source.
    #[arg(long)]
    pub(super) prune: bool,
    /// Queue for the imported schedules.
    #[arg(long, default_value = "default")]
    pub(super) queue: String,
    /// Keep each run and its log for 14 intervals, at most 400 days, unless the tenant or queue sets a retention.
    #[arg(long)]
    pub(super) long_history: bool,
}

/// The flags that `import crontab` and `import systemd` share.
#[derive(Debug, Args)]
pub(crate) struct SourceHostArgs {
    /// Time zone for jobs that do not specify one (default: this machine's).
    #[arg(long, value_name = "ZONE")]
    pub(super) time_zone: Option<String>,
    /// User who owns the crontab or the `systemctl --user` timers. For a crontab on standard input without --origin,
    /// the default is the current user.
    #[arg(long, value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
    pub(super) user: Option<String>,
    /// How long a run waits for a worker before it expires (default: 1m, or the existing schedule's setting).
    #[arg(long, value_parser = span, value_name = "DURATION")]
    pub(super) wait_for_worker: Option<Duration>,
}

impl SourceHostArgs {
    pub(super) fn wait(&self) -> Millis {
        self.wait_for_worker
            .map_or(super::WAIT_FOR_WORKER, Millis::from)
    }
}

/// The arguments of `punctual import crontab`.
#[derive(Debug, Args)]
pub(crate) struct CrontabArgs {
    #[command(flatten)]
    files: ImportFileArgs,
    #[command(flatten)]
    pub(super) machine: SourceHostArgs,
    /// Whether each line has a user name before the command, as in /etc/crontab.
    #[arg(long, value_enum, default_value_t)]
    user_column: UserColumn,
    /// The cron implementation that runs the file today. Without this flag, cronie is detected by its extra syntax.
    #[arg(long, value_enum)]
    flavour: Option<Flavour>,
    /// Format of the time fields: five as in Unix cron, or six with seconds first or a year last.
    #[arg(long, value_enum, default_value_t)]
    dialect: Dialect,
    /// Only list the times at which a program using this cron library would fire differently.
    #[arg(long, value_enum, value_name = "LIBRARY", conflicts_with_all = ["apply", "prune"])]
    pub(super) compare: Option<CronLibrary>,
}

impl ImportCommand {
    pub(super) const fn files(&self) -> &ImportFileArgs {
        match self {
            Self::Crontab(CrontabArgs { files, .. })
            | Self::Systemd { files, .. }
            | Self::Kubernetes { files, .. }
            | Self::Eventbridge(files) => files,
        }
    }

    /// Whether `--wait-for-worker` was given.
    pub(super) const fn sets_wait(&self) -> bool {
        match self {
            Self::Crontab(CrontabArgs { machine, .. }) | Self::Systemd { machine, .. } => {
                machine.wait_for_worker.is_some()
            }
            _ => false,
        }
    }

    /// The value of the `source` label on the imported schedules.
    pub(super) const fn source(&self) -> &'static str {
        match self {
            Self::Crontab(_) => crontab::SOURCE_LABEL.1,
            Self::Systemd { .. } => Format::Systemd.label(),
            Self::Kubernetes { .. } => Format::Kubernetes.label(),
            Self::Eventbridge(_) => Format::Eventbridge.label(),
        }
    }
}

/// The values of `--dialect`.
#[derive(Clone, Copy, Debug, Default, ValueEnum)]
enum Dialect {
    /// The five standard fields.
    #[default]
    Unix,
    /// Six fields, starting with seconds (ofelia, go-crond, node-cron).
    Seconds,
    /// Six fields, ending with the year. For supercronic, use --flavour supercronic.
    Years,
}

impl CrontabArgs {
    pub(super) fn flavour(&self) -> Option<crontab::Flavour> {
        self.flavour.map(Into::into)
    }

    pub(super) fn check_dialect(&self) -> Result<(), Failure> {
        match (self.flavour, self.dialect) {
            (Some(Flavour::Supercronic), Dialect::Seconds) => Err(Failure::usage(
                "supercronic reads a sixth field as the year; pass either --flavour supercronic or --dialect seconds",
            )),
            _ => Ok(()),
        }
    }

    pub(super) fn options<'a>(&self, path: Option<&'a str>, time_zone: &'a str) -> Options<'a> {
        Options {
            user_column: self.user_column.into(),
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
