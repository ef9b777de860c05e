//! Implements `punctual preview`, which shows when a rule would fire without saving it.

use clap::Args;

use crate::everyday::compare::{self, CronLibrary};
use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::request_body::Body;
use crate::flags::rules_and_times::{RuleArgs, format_time};
use crate::output::Output;
use punctual_client::Client;

/// The arguments of `punctual preview`.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("wanted").required(true).args(["cron", "every", "at", "after_end", "file"]))]
pub(crate) struct PreviewArgs {
    #[command(flatten)]
    rule: RuleArgs,
    /// Read the request, {"rule": {…}}, from a JSON file. `-` is standard input. Flags override the file.
    #[arg(long, short, value_name = "FILE")]
    file: Option<std::path::PathBuf>,
    /// Show the runs after this timestamp (default: now).
    #[arg(long, value_name = "TIME")]
    after: Option<String>,
    /// Number of runs to show.
    #[arg(long, value_name = "N", default_value_t = 10)]
    count: u32,
    /// Only list the times at which a program using this cron library would fire differently.
    #[arg(long, value_enum, value_name = "LIBRARY", conflicts_with_all = ["file", "dialect", "start_at", "end_at", "jitter", "calendars", "roll"])]
    compare: Option<CronLibrary>,
}

pub(crate) async fn run(
    args: PreviewArgs,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    if let Some(CronLibrary::RustCron) = args.compare {
        let Some((cron, time_zone)) = args.rule.cron() else {
            return Err(Failure::usage("--compare works only with --cron"));
        };
        return compare::rule(cron, time_zone, args.after.as_deref(), args.count, output);
    }
    let mut body = Body::from_file(args.file.as_deref())?;
    args.rule.apply_to(&mut body);
    body.set("tenant", args.rule.has_calendars().then(|| client.tenant()));
    body.set("after", args.after);
    body.set("count", Some(args.count));
    let answer = client.preview(&body).await?;
    output.response(&answer, |p| {
        if !p.description.is_empty() {
            output.line(&p.description);
        }
        let rows: Vec<_> = p
            .occurrences
            .iter()
            .map(|o| {
                vec![
                    format_time(Some(o.nominal_at)),
                    o.local.clone(),
                    o.reason.clone(),
                ]
            })
            .collect();
        output.table(&["NOMINAL", "LOCAL", "NOTE"], &rows);
        if p.exhausted {
            output.note("the rule has no further runs");
        }
        for warning in &p.warnings {
            output.note(&format!("warning: {}", warning.detail));
        }
    });
    Ok(Code::Ok)
}
