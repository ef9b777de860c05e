//! `punctual key …`, and the flags by which other commands name rates, keys and workers.

use clap::{Args, Subcommand};

use super::args::{PauseArgs, ResumeArgs, pair};
use super::body::Body;
use super::exit::Code;
use super::failure::Failure;
use super::output::Output;
use super::paging::{self, PageArgs};
use super::settings::{self, Write};
use punctual_client::Client;
use punctual_wire::{KeyLimits, Rate};

/// Verbs of `key`.
#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Set its limits, over all queues of the tenant; what is not named has no bound.
    Put {
        /// The key, as schedules and executions name it.
        key: String,
        /// Most live leases.
        #[arg(long, value_name = "N")]
        max_leased: Option<u32>,
        #[command(flatten)]
        rate: RateArgs,
        /// Show what would happen; change nothing.
        #[arg(long)]
        dry_run: bool,
    },
    /// Show its limits, and what it holds back.
    Get {
        /// As schedules and executions name it.
        key: String,
    },
    /// Show those that have limits or are paused.
    List(PageArgs),
    /// Grant nothing of it until resumed.
    Pause {
        /// As schedules and executions name it.
        key: String,
        #[command(flatten)]
        pause: PauseArgs,
    },
    /// Grant it again.
    Resume {
        /// As schedules and executions name it.
        key: String,
        #[command(flatten)]
        resume: ResumeArgs,
    },
}

#[derive(Debug, Args)]
pub(super) struct RateArgs {
    /// Most leases in a span of time, such as 10/1m.
    #[arg(long, value_name = "N/DURATION", value_parser = rate)]
    rate: Option<(u32, String)>,
    /// How many of them may go at once (default: 1).
    #[arg(long, value_name = "N", requires = "rate")]
    burst: Option<u32>,
}

impl RateArgs {
    pub(super) fn lay_over(&self, body: &mut Body) {
        let (count, per) = self.rate.clone().unzip();
        body.set_in("rate", "count", count);
        body.set_in("rate", "per", per);
        body.set_in("rate", "burst", self.burst);
    }
}

#[derive(Debug, Default, Args)]
pub(super) struct PlacementArgs {
    /// Share the limits of this key with other work.
    #[arg(long, value_name = "KEY")]
    concurrency_key: Option<String>,
    /// Slots of that key that it takes (default: 1).
    #[arg(long, value_name = "N")]
    key_slots: Option<u32>,
    /// A label that its worker must show; may be given several times.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    requires: Vec<(String, String)>,
    /// A label of the workers that get it first; may be given several times.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    prefers: Vec<(String, String)>,
    /// How long it waits for one of them (default: 10s).
    #[arg(long, value_name = "DURATION")]
    prefers_wait: Option<String>,
}

impl PlacementArgs {
    pub(super) fn lay_over(&self, body: &mut Body) {
        body.set("concurrency_key", self.concurrency_key.clone());
        body.set("key_slots", self.key_slots);
        body.add_pairs("requires", &self.requires);
        let labels: serde_json::Value = self.prefers.iter().cloned().collect();
        body.set_in(
            "prefers",
            "labels",
            (!self.prefers.is_empty()).then_some(labels),
        );
        body.set_in("prefers", "wait", self.prefers_wait.clone());
    }
}

/// Reads `10/1m` for clap.
fn rate(text: &str) -> Result<(u32, String), String> {
    let parts = text.split_once('/');
    let read = parts.and_then(|(count, per)| Some((count.parse().ok()?, per.to_owned())));
    read.ok_or_else(|| "write a number and a span of time, such as 10/1m".into())
}

pub(super) async fn run(verb: Verb, client: &Client, output: &Output) -> Result<Code, Failure> {
    let answer = match verb {
        Verb::Put {
            key,
            max_leased,
            rate,
            dry_run,
        } => {
            let mut body = Body::default();
            body.set("max_leased", max_leased);
            rate.lay_over(&mut body);
            let write = Write {
                path: settings::key_path(client, &key),
                name: &key,
                if_revision: None,
                dry_run,
            };
            write.put::<KeyLimits>(&body, client, output).await?;
            return Ok(Code::Ok);
        }
        Verb::Get { key } => client.get_key(&key).await?,
        Verb::Pause { key, pause } => client.pause_key(&key, true, &pause.body()).await?,
        Verb::Resume { key, resume } => client.pause_key(&key, false, &resume.body()).await?,
        Verb::List(page) => {
            let fetch = |size, cursor: Option<String>| async move {
                client.list_keys(Some(size), cursor.as_deref()).await
            };
            let headings = ["KEY", "MAX LEASED", "RATE", "LEASED", "PARKED", "PAUSED"];
            let row = |key: &KeyLimits| Vec::from(fields(key).map(|(_, value)| value));
            paging::list(&page, output, &headings, fetch, row).await?;
            return Ok(Code::Ok);
        }
    };
    output.answer(&answer, |key| output.record(&fields(key)));
    Ok(Code::Ok)
}

pub(super) fn shown_rate(rate: Option<&Rate>) -> String {
    rate.map_or_else(
        || "no bound".into(),
        |rate| format!("{} in {}", rate.count, rate.per),
    )
}

fn fields(key: &KeyLimits) -> [(&'static str, String); 6] {
    let number = |n: Option<u64>| n.unwrap_or_default().to_string();
    let paused = key
        .paused
        .as_ref()
        .map(|pause| format!("by {} since {}", pause.by, pause.since));
    [
        ("key", key.key.clone().unwrap_or_default()),
        (
            "max leased",
            key.max_leased
                .map_or_else(|| "no bound".into(), |n| n.to_string()),
        ),
        ("rate", shown_rate(key.rate.as_ref())),
        ("leased", number(key.leased)),
        ("parked", number(key.parked)),
        ("paused", paused.unwrap_or_default()),
    ]
}
