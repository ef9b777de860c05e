//! Implements `punctual forecast`, which shows how many scheduled runs are coming up.

use clap::Args;

use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::rules_and_times::format_time;
use crate::output::Output;
use punctual_base::time::Millis;
use punctual_client::Client;
use punctual_wire::Instant;

/// Number of busiest schedules to show in the table.
const SHOWN: usize = 10;

/// The arguments of `punctual forecast`.
#[derive(Debug, Args)]
pub(crate) struct ForecastArgs {
    /// Start of the forecast: a local time of day (02:00), a duration from now (2h) or a timestamp (default: now).
    #[arg(long, value_name = "TIME", value_parser = crate::args::future)]
    start: Option<Instant>,
    /// Length of the forecast in minutes (default: one day). More than 60 are grouped by hour.
    #[arg(long, value_name = "N")]
    minutes: Option<u32>,
    /// Filter by queue.
    #[arg(long)]
    queue: Option<String>,
    /// Include all tenants.
    #[arg(long)]
    all_tenants: bool,
}

pub(crate) async fn run(
    args: ForecastArgs,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    let tenant = (!args.all_tenants).then(|| client.tenant());
    let answer = client
        .forecast(args.start, args.minutes, tenant, args.queue.as_deref())
        .await?;
    output.response(&answer, |it| {
        let time = |minute| format_time(Some(it.start.0.plus(Millis::minutes(minute)).into()));
        let step = if it.minutes.len() > 60 { 60 } else { 1 };
        let rows = (0..)
            .step_by(step)
            .zip(it.minutes.chunks(step))
            .map(|(first, counts)| {
                let most = counts.iter().max().unwrap_or(&0);
                vec![
                    time(first),
                    counts.iter().sum::<u64>().to_string(),
                    most.to_string(),
                ]
            });
        output.table(
            &["FROM", "OCCURRENCES", "PEAK PER MINUTE"],
            &rows.collect::<Vec<_>>(),
        );
        let rows = it.busiest.iter().take(SHOWN).cloned();
        let rows = rows.map(|s| vec![s.tenant, s.schedule_id, s.queue, s.occurrences.to_string()]);
        output.line("");
        output.table(
            &["TENANT", "SCHEDULE", "QUEUE", "OCCURRENCES"],
            &rows.collect::<Vec<_>>(),
        );
        if it.sampled {
            output.note(&format!(
                "this forecast is an estimate, based on {} of the {} schedules",
                it.examined, it.schedules
            ));
        }
    });
    Ok(Code::Ok)
}
