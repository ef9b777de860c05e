//! Implements `punctual key`, which limits and pauses concurrency keys. It also defines the shared flags for rate
//! limits, concurrency keys and worker labels.

use clap::{Args, Subcommand};

use crate::args::{PauseArgs, ResumeArgs, pair};
use crate::display::paging::{self, PageArgs};
use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::request_body::Body;
use crate::flags::settings::{self, SettingsUpdate};
use crate::output::Output;
use punctual_client::Client;
use punctual_wire::{KeyLimits, Rate};

/// The subcommands of `punctual key`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConcurrencyKeyCommand {
    /// Set a key's limits, which apply across the tenant's queues. Omitted limits are removed.
    Put {
        /// Concurrency key.
        key: String,
        /// Maximum number of executions running at once.
        #[arg(long, value_name = "N")]
        max_leased: Option<u32>,
        #[command(flatten)]
        rate: RateArgs,
        /// Show what would change without changing it.
        #[arg(long)]
        dry_run: bool,
    },
    /// Show a key's limits and usage.
    Get {
        /// Concurrency key.
        key: String,
    },
    /// List the keys that have limits or are paused.
    List(PageArgs),
    /// Stop starting executions with this key.
    Pause {
        /// Concurrency key.
        key: String,
        #[command(flatten)]
        pause: PauseArgs,
    },
    /// Resume a paused key.
    Resume {
        /// Concurrency key.
        key: String,
        #[command(flatten)]
        resume: ResumeArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct RateArgs {
    /// Maximum number of executions started per period, such as 10/1m.
    #[arg(long, value_name = "N/DURATION", value_parser = rate)]
    rate: Option<(u32, String)>,
    /// Number of executions that may start at the same moment under --rate (default: 1).
    #[arg(long, value_name = "N", requires = "rate")]
    burst: Option<u32>,
}

impl RateArgs {
    pub(crate) fn apply_to(&self, body: &mut Body) {
        let (count, per) = self.rate.clone().unzip();
        body.set_in("rate", "count", count);
        body.set_in("rate", "per", per);
        body.set_in("rate", "burst", self.burst);
    }
}

#[derive(Debug, Default, Args)]
pub(crate) struct PlacementArgs {
    /// Concurrency key. Executions with the same key share its limits.
    #[arg(long, value_name = "KEY")]
    concurrency_key: Option<String>,
    /// Number of the key's slots that one execution uses (default: 1).
    #[arg(long, value_name = "N")]
    key_slots: Option<u32>,
    /// Run only on workers with this label. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    requires: Vec<(String, String)>,
    /// Prefer workers with this label. Repeatable.
    #[arg(long, value_name = "NAME=VALUE", value_parser = pair)]
    prefers: Vec<(String, String)>,
    /// How long to wait for a preferred worker (default: 10s).
    #[arg(long, value_name = "DURATION")]
    prefers_wait: Option<String>,
}

impl PlacementArgs {
    pub(crate) fn apply_to(&self, body: &mut Body) {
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
pub(crate) fn rate(text: &str) -> Result<(u32, String), String> {
    let parts = text.split_once('/');
    let read = parts.and_then(|(count, per)| Some((count.parse().ok()?, per.to_owned())));
    read.ok_or_else(|| "write a count and a duration, such as 10/1m".into())
}

pub(crate) async fn run(
    verb: ConcurrencyKeyCommand,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    let answer = match verb {
        ConcurrencyKeyCommand::Put {
            key,
            max_leased,
            rate,
            dry_run,
        } => {
            let mut body = Body::default();
            body.set("max_leased", max_leased);
            rate.apply_to(&mut body);
            let write = SettingsUpdate {
                path: settings::key_path(client, &key),
                name: &key,
                if_revision: None,
                dry_run,
            };
            write.put::<KeyLimits>(&body, client, output).await?;
            return Ok(Code::Ok);
        }
        ConcurrencyKeyCommand::Get { key } => {
            output.response(&client.get_key(&key).await?, |key| {
                output.record(&fields(key));
                if key.rate.is_none() || key.max_leased.is_none() {
                    output.note("where the key has no limit of its own, a queue's rate_per_key or max_leased_per_key may apply");
                }
            });
            return Ok(Code::Ok);
        }
        ConcurrencyKeyCommand::Pause { key, pause } => {
            client.pause_key(&key, true, &pause.body()).await?
        }
        ConcurrencyKeyCommand::Resume { key, resume } => {
            client.pause_key(&key, false, &resume.body()).await?
        }
        ConcurrencyKeyCommand::List(page) => {
            let fetch = |size, cursor: Option<String>| async move {
                client.list_keys(Some(size), cursor.as_deref()).await
            };
            let headings = ["KEY", "MAX LEASED", "RATE", "LEASED", "PARKED", "PAUSED"];
            let row = |key: &KeyLimits| Vec::from(fields(key).map(|(_, value)| value));
            paging::list(&page, output, &headings, fetch, row).await?;
            return Ok(Code::Ok);
        }
    };
    output.response(&answer, |key| output.record(&fields(key)));
    Ok(Code::Ok)
}

pub(crate) fn shown_rate(rate: Option<&Rate>) -> String {
    rate.map_or_else(
        || "no limit".into(),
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
                .map_or_else(|| "no limit".into(), |n| n.to_string()),
        ),
        ("rate", shown_rate(key.rate.as_ref())),
        ("leased", number(key.leased)),
        ("parked", number(key.parked)),
        ("paused", paused.unwrap_or_default()),
    ]
}
