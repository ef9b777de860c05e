//! Implements `punctual throttle`, which sets and removes temporary extra limits on jobs.

use clap::{ArgGroup, Args, Subcommand, ValueEnum};

use crate::args::future;
use crate::display::paging::{self, PageArgs};
use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::request_body::Body;
use crate::flags::rules_and_times::format_time;
use crate::flags::settings::{self, SettingsUpdate};
use crate::limits::concurrency_key::{RateArgs, shown_rate};
use crate::output::Output;
use punctual_client::{Client, ThrottleOf};
use punctual_wire::{Instant, Throttle};

const HEADINGS: [&str; 6] = ["OF", "NAME", "MAX LEASED", "RATE", "UNTIL", "RAMP ENDS"];

#[derive(Debug, Subcommand)]
pub(crate) enum ThrottleCommand {
    /// Create or replace a throttle. Other limits still apply, and remain after the throttle ends.
    #[command(group = ArgGroup::new("limit").args(["max_leased", "rate"]).required(true).multiple(true))]
    Put {
        #[command(flatten)]
        which: ThrottleTarget,
        /// Maximum number of executions running at once.
        #[arg(long, value_name = "N")]
        max_leased: Option<u64>,
        #[command(flatten)]
        rate: RateArgs,
        /// End automatically after a duration (2h), at a time of day (18:00) or at a timestamp.
        #[arg(long, value_name = "TIME", value_parser = future)]
        until: Option<Instant>,
        /// Show what would change without changing it.
        #[arg(long)]
        dry_run: bool,
    },
    /// Show a throttle.
    Get(ThrottleTarget),
    /// Remove a throttle, and end any ramp-up after a pause.
    Lift(ThrottleTarget),
    /// List active throttles.
    List(PageArgs),
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum ThrottleScope {
    Cluster,
    Tenant,
    Queue,
    Kind,
    Key,
}

#[derive(Debug, Args)]
pub(crate) struct ThrottleTarget {
    /// Type of object to throttle.
    #[arg(value_enum)]
    scope: ThrottleScope,
    /// Name of the tenant, queue, kind or concurrency key.
    name: Option<String>,
}

impl ThrottleTarget {
    fn path(&self, client: &Client) -> Result<String, Failure> {
        Ok(match self.of()? {
            ThrottleOf::Cluster => "/v1/cluster".to_owned(),
            ThrottleOf::Tenant(name) => settings::path("/v1/tenants", name),
            ThrottleOf::Queue(name) => settings::path("/v1/queues", name),
            ThrottleOf::Kind(name) => settings::path("/v1/kinds", name),
            ThrottleOf::Key(name) => settings::key_path(client, name),
        })
    }

    fn of(&self) -> Result<ThrottleOf<'_>, Failure> {
        match (self.scope, self.name.as_deref()) {
            (ThrottleScope::Cluster, None) => Ok(ThrottleOf::Cluster),
            (ThrottleScope::Tenant, Some(name)) => Ok(ThrottleOf::Tenant(name)),
            (ThrottleScope::Queue, Some(name)) => Ok(ThrottleOf::Queue(name)),
            (ThrottleScope::Kind, Some(name)) => Ok(ThrottleOf::Kind(name)),
            (ThrottleScope::Key, Some(name)) => Ok(ThrottleOf::Key(name)),
            _ => Err(Failure::usage(
                "a throttle on a tenant, queue, kind or key needs its name, as in `queue mail`; `cluster` takes no name",
            )),
        }
    }
}

pub(crate) async fn run(
    verb: ThrottleCommand,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    let answer = match verb {
        ThrottleCommand::Put {
            which,
            max_leased,
            rate,
            until,
            dry_run,
        } => {
            let mut body = Body::default();
            body.set("max_leased", max_leased);
            rate.apply_to(&mut body);
            body.set("until", until.map(|until| until.to_string()));
            let write = SettingsUpdate {
                path: format!("{}/throttle", which.path(client)?),
                name: which.name.as_deref().unwrap_or("cluster"),
                if_revision: None,
                dry_run,
            };
            write.put::<Throttle>(&body, client, output).await?;
            return Ok(Code::Ok);
        }
        ThrottleCommand::Get(which) => client.get_throttle(which.of()?).await?,
        ThrottleCommand::Lift(which) => client.put_throttle(which.of()?, &Body::default()).await?,
        ThrottleCommand::List(page) => {
            let fetch = |size, cursor: Option<String>| async move {
                client.list_throttles(Some(size), cursor.as_deref()).await
            };
            paging::list(&page, output, &HEADINGS, fetch, row).await?;
            return Ok(Code::Ok);
        }
    };
    output.response(&answer, |throttle| {
        output.table(&HEADINGS, &[row(throttle)])
    });
    Ok(Code::Ok)
}

fn row(throttle: &Throttle) -> Vec<String> {
    let status = throttle.status.clone().unwrap_or_default();
    vec![
        status.scope,
        status.name,
        throttle
            .max_leased
            .map_or_else(|| "no limit".into(), |n| n.to_string()),
        shown_rate(throttle.rate.as_ref()),
        format_time(throttle.until),
        format_time(status.ramp_ends_at),
    ]
}
