//! `punctual brake …`

use clap::{Args, Subcommand, ValueEnum};

use super::body::Body;
use super::exit::Code;
use super::failure::Failure;
use super::notify::NotifyArgs;
use super::occurrence::shown;
use super::output::Output;
use super::paging::{self, PageArgs};
use super::settings::{self, Write};
use punctual_client::{BrakeOf, Client};
use punctual_wire::Brake;

/// Verbs of `brake`.
#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Set one; what is not named becomes the default.
    #[command(after_help = "\
Examples:
  punctual brake put queue mail
  punctual brake put kind charge --max-failed 80 --probe-every 30s
  punctual brake put key db --mode off")]
    Put(Box<Put>),
    /// Show one, and how much it lets through.
    Get(Which),
    /// Show all that are not off.
    List(PageArgs),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Scope {
    Queue,
    Kind,
    Key,
}

#[derive(Debug, Args)]
pub(super) struct Which {
    /// What it watches.
    #[arg(value_enum)]
    scope: Scope,
    /// The queue, kind or concurrency key.
    name: String,
}

impl Which {
    fn path(&self, client: &Client) -> String {
        match self.scope {
            Scope::Queue => settings::path("/v1/queues", &self.name),
            Scope::Kind => settings::path("/v1/kinds", &self.name),
            Scope::Key => settings::key_path(client, &self.name),
        }
    }

    fn of(&self) -> BrakeOf<'_> {
        match self.scope {
            Scope::Queue => BrakeOf::Queue(&self.name),
            Scope::Kind => BrakeOf::Kind(&self.name),
            Scope::Key => BrakeOf::Key(&self.name),
        }
    }
}

#[derive(Debug, Args)]
pub(super) struct Put {
    #[command(flatten)]
    which: Which,
    /// automatic (default), manual (engaged until you change it) or off.
    #[arg(long)]
    mode: Option<String>,
    /// Engage when more of the latest attempts have failed.
    #[arg(long, value_name = "PERCENT")]
    max_failed: Option<u32>,
    /// How many of the latest attempts count.
    #[arg(long, value_name = "N")]
    window: Option<u32>,
    /// Time between two probes.
    #[arg(long, value_name = "DURATION")]
    probe_every: Option<String>,
    /// Shortest time from the first good probe to full speed.
    #[arg(long, value_name = "DURATION")]
    ramp: Option<String>,
    #[command(flatten)]
    notify: NotifyArgs,
    /// Show what would happen; change nothing.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(verb: Verb, client: &Client, output: &Output) -> Result<Code, Failure> {
    let answer = match verb {
        Verb::Put(put) => {
            let mut body = Body::default();
            body.set("mode", put.mode);
            body.set("max_failed", put.max_failed);
            body.set("window", put.window);
            body.set("probe_every", put.probe_every);
            body.set("ramp", put.ramp);
            put.notify.lay_over(&mut body);
            let write = Write {
                path: format!("{}/brake", put.which.path(client)),
                name: &put.which.name,
                if_revision: None,
                dry_run: put.dry_run,
            };
            let answer = write.put(&body, client, output).await?;
            super::http_call::show_warnings(&answer, output);
            if output.is_json() {
                return Ok(Code::Ok);
            }
            answer
        }
        Verb::Get(which) => client.get_brake(which.of()).await?,
        Verb::List(page) => {
            let fetch = |size, cursor: Option<String>| async move {
                client.list_brakes(Some(size), cursor.as_deref()).await
            };
            let headings = ["BRAKE", "MODE", "STATE", "SINCE", "FAILED", "RATE"];
            let row = |brake: &Brake| facts(brake).map(|(_, value)| value).to_vec();
            paging::list(&page, output, &headings, fetch, row).await?;
            return Ok(Code::Ok);
        }
    };
    output.answer(&answer, |brake| output.record(&facts(brake)));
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
        ("since", shown(status.since)),
        ("failed", failed.unwrap_or_default()),
        ("rate", rate.unwrap_or_default()),
    ]
}
