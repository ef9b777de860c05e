//! Runs each lasting fault on each role and cluster size, and prints the measured times as a Markdown table.

use clap::{Args, ValueEnum};
use serde_json::Value;

use super::{LastingFault, Role, site};
use crate::chaos::check::{Verdict, in_seconds};
use crate::chaos::nemesis::name;
use crate::chaos::run::fresh_dir;
use crate::chaos::{ChaosResult, JsonFields, soak};

/// The measurements in a run's summary, with their headings.
const COLUMNS: [(&str, &str); 6] = [
    ("list", "Server list"),
    ("name", "One name"),
    ("haproxy", "HAProxy"),
    ("nginx", "nginx"),
    ("readyz", "`/readyz`"),
    ("status", "`status`"),
];

#[derive(Debug, Args)]
pub struct MatrixOptions {
    /// The faults, separated by commas [default: all]
    #[arg(long, value_delimiter = ',', value_name = "FAULT")]
    lasting: Vec<LastingFault>,
    /// The roles that they hit
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "leader,follower",
        value_name = "ROLE"
    )]
    on: Vec<Role>,
    /// The cluster sizes
    #[arg(long, value_delimiter = ',', default_value = "3,5", value_parser = clap::value_parser!(u8).range(3..=5))]
    nodes: Vec<u8>,
    /// Require the promised times, instead of progress within a minute; needs an idle machine
    #[arg(long)]
    timing: bool,
    /// Let the nodes serve HTTP instead of HTTPS
    #[arg(long)]
    plain: bool,
}

fn cells(summary: &Value) -> String {
    let measured = &summary["measured"];
    let times = COLUMNS.map(|(field, _)| {
        measured[field]
            .as_i64()
            .map_or_else(|| "–".to_owned(), in_seconds)
    });
    format!(
        "{} | {} | {}",
        times.join(" | "),
        measured.int("repeated"),
        summary.text("verdict")
    )
}

/// Performs the selected runs one after another. Returns `None` if this machine cannot, after it has said why.
///
/// # Errors
/// Fails if a run cannot be started.
pub async fn matrix(options: &MatrixOptions) -> ChaosResult<Option<(Verdict, String)>> {
    if let Some(why) = site::missing_support() {
        crate::skip::skip(why);
        return Ok(None);
    }
    site::programs()?;
    let faults = match &options.lasting[..] {
        [] => LastingFault::value_variants(),
        named => named,
    };
    let flags = [(options.timing, " --timing"), (options.plain, " --plain")];
    let flags = String::from_iter(
        flags
            .iter()
            .filter_map(|(is_set, flag)| is_set.then_some(*flag)),
    );
    let headings = COLUMNS.map(|(_, heading)| heading).join(" | ");
    let mut table = format!(
        "| Fault | On | Nodes | {headings} | Jobs killed or repeated | Verdict |\n{}|\n",
        "|---".repeat(COLUMNS.len() + 5)
    );
    let dir = fresh_dir();
    let mut summaries = Vec::new();
    for fault in faults.iter().map(name) {
        for role in options.on.iter().map(name) {
            for size in &options.nodes {
                let words = format!("--lasting {fault} --on {role} --nodes {size}{flags}");
                let summary =
                    soak::launch(words, dir.join(format!("{fault}-{role}-{size}"))).await?;
                table += &format!("| `{fault}` | {role} | {size} | {} |\n", cells(&summary));
                summaries.push(summary);
            }
        }
    }
    let (verdict, totals) = soak::totals(&summaries);
    Ok(Some((
        verdict,
        format!("{table}\n{totals}\nreports: {}", dir.display()),
    )))
}
