//! `punctual key …`

use clap::Subcommand;

use super::body::Body;
use super::exit::Code;
use super::failure::Failure;
use super::output::Output;
use punctual_client::Client;
use punctual_wire::KeyLimits;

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
        /// Most leases in a span of time, such as 10/1m.
        #[arg(long, value_name = "N/DURATION", value_parser = rate)]
        rate: Option<(u32, String)>,
    },
    /// Show its limits, and what it holds back.
    Get {
        /// As schedules and executions name it.
        key: String,
    },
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
        } => {
            let mut body = Body::default();
            body.set("max_leased", max_leased);
            if let Some((count, per)) = rate {
                body.set_in("rate", "count", Some(count));
                body.set_in("rate", "per", Some(per));
            }
            client.put_key(&key, &body).await?
        }
        Verb::Get { key } => client.get_key(&key).await?,
    };
    output.answer(&answer, |key| show_key(key, output));
    Ok(Code::Ok)
}

fn show_key(key: &KeyLimits, output: &Output) {
    let number = |n: Option<u64>| n.unwrap_or_default().to_string();
    let bound = key.max_leased.map(|n| n.to_string());
    let rate = key.rate.as_ref();
    let rate = rate.map(|rate| format!("{} in {}", rate.count, rate.per));
    output.record(&[
        ("key", key.key.clone().unwrap_or_default()),
        ("max leased", bound.unwrap_or_else(|| "no bound".into())),
        ("rate", rate.unwrap_or_else(|| "no bound".into())),
        ("leased", number(key.leased)),
        ("held back", number(key.parked)),
    ]);
}
