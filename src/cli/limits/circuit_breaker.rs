//! Implements `punctual brake` (alias `circuit-breaker`), which configures and lists circuit breakers.

use clap::{Args, Subcommand, ValueEnum};

use crate::display::paging::{self, PageArgs};
use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::notify::NotifyArgs;
use crate::flags::request_body::Body;
use crate::flags::rules_and_times::format_time;
use crate::flags::settings::{self, SettingsUpdate};
use crate::output::Output;
use punctual_client::{BrakeOf, Client};
use punctual_wire::Brake;

/// The subcommands of `punctual brake`.
#[derive(Debug, Subcommand)]
pub(crate) enum BreakerCommand {
    /// Create or replace a circuit breaker. Omitted settings return to their defaults.
    #[command(after_help = "\
Examples:
  punctual brake put queue mail
  punctual brake put kind charge --max-failed 80 --probe-every 30s
  punctual brake put key db --mode off")]
    Put(Box<PutBreakerArgs>),
    /// Show a circuit breaker's state and the rate that it allows.
    Get(BreakerTarget),
    /// List the circuit breakers that are not turned off.
    List(PageArgs),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum BreakerScope {
    Queue,
    Kind,
    Key,
}

#[derive(Debug, Args)]
pub(crate) struct BreakerTarget {
    /// Type of object that the circuit breaker watches.
    #[arg(value_enum)]
    scope: BreakerScope,
    /// Name of the queue, kind or concurrency key.
    name: String,
}

impl BreakerTarget {
    fn path(&self, client: &Client) -> String {
        match self.scope {
            BreakerScope::Queue => settings::path("/v1/queues", &self.name),
            BreakerScope::Kind => settings::path("/v1/kinds", &self.name),
            BreakerScope::Key => settings::key_path(client, &self.name),
        }
    }

    fn of(&self) -> BrakeOf<'_> {
        match self.scope {
            BreakerScope::Queue => BrakeOf::Queue(&self.name),
            BreakerScope::Kind => BrakeOf::Kind(&self.name),
            BreakerScope::Key => BrakeOf::Key(&self.name),
        }
    }
}

#[derive(Debug, Args)]
pub(crate) struct PutBreakerArgs {
    #[command(flatten)]
    which: BreakerTarget,
    /// automatic (default), manual (holds jobs back until you change the mode) or off.
    #[arg(long)]
    mode: Option<String>,
    /// Hold jobs back when more than this percentage of recent attempts failed.
    #[arg(long, value_name = "PERCENT")]
    max_failed: Option<u32>,
    /// Number of recent attempts to consider.
    #[arg(long, value_name = "N")]
    window: Option<u32>,
    /// Interval between the trial jobs (probes) that test for recovery while jobs are held back.
    #[arg(long, value_name = "DURATION")]
    probe_every: Option<String>,
    /// Minimum time from the first successful trial job until jobs run at full speed.
    #[arg(long, value_name = "DURATION")]
    ramp: Option<String>,
    #[command(flatten)]
    notify: NotifyArgs,
    /// Show what would change without changing it.
    #[arg(long)]
    dry_run: bool,
}

pub(crate) async fn run(
    verb: BreakerCommand,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    let answer = match verb {
        BreakerCommand::Put(put) => {
            let mut body = Body::default();
            body.set("mode", put.mode);
            body.set("max_failed", put.max_failed);
            body.set("window", put.window);
            body.set("probe_every", put.probe_every);
            body.set("ramp", put.ramp);
            put.notify.apply_to(&mut body);
            let write = SettingsUpdate {
                path: format!("{}/brake", put.which.path(client)),
                name: &put.which.name,
                if_revision: None,
                dry_run: put.dry_run,
            };
            let answer = write.put(&body, client, output).await?;
            crate::flags::http_job::show_warnings(&answer, output);
            if output.is_json() {
                return Ok(Code::Ok);
            }
            answer
        }
        BreakerCommand::Get(which) => client.get_brake(which.of()).await?,
        BreakerCommand::List(page) => {
            let fetch = |size, cursor: Option<String>| async move {
                client.list_brakes(Some(size), cursor.as_deref()).await
            };
            let headings = ["BRAKE", "MODE", "STATE", "SINCE", "FAILED", "RATE"];
            let row = |brake: &Brake| facts(brake).map(|(_, value)| value).to_vec();
            paging::list(&page, output, &headings, fetch, row).await?;
            return Ok(Code::Ok);
        }
    };
    output.response(&answer, |brake| output.record(&facts(brake)));
    Ok(Code::Ok)
}

fn facts(brake: &Brake) -> [(&'static str, String); 6] {
    let status = brake.status.clone().unwrap_or_default();
    let failed = brake
        .window
        .map(|window| format!("{} of {window}", status.failed));
    let rate = status
        .rate
        .map(|rate| format!("{} in {}", rate.count, rate.per));
    [
        ("brake", format!("{} {}", status.scope, status.name)),
        ("mode", brake.mode.unwrap_or_default().as_str().to_owned()),
        ("state", status.state.as_str().to_owned()),
        ("since", format_time(status.since)),
        ("failed", failed.unwrap_or_default()),
        ("rate", rate.unwrap_or_default()),
    ]
}
