//! Implements `punctual preview`, which shows when a rule would fire without saving it.

use clap::Args;

use super::body::Body;
use super::compare::{self, Library};
use super::exit::Code;
use super::failure::Failure;
use super::occurrence::{RuleArgs, shown};
use super::output::Output;
use punctual_client::Client;

/// What `preview` is given.
#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("wanted").required(true).args(["cron", "every", "at", "after_end", "file"]))]
pub(super) struct Preview {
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
    #[arg(long, value_enum, value_name = "LIBRARY", conflicts_with_all = ["file", "start_at", "end_at", "jitter", "calendars", "roll"])]
    compare: Option<Library>,
}

pub(super) async fn run(args: Preview, client: &Client, output: &Output) -> Result<Code, Failure> {
    if let Some(Library::RustCron) = args.compare {
        let Some(rule) = args.rule.cron() else {
            return Err(Failure::usage("--compare works only with --cron"));
        };
        return compare::rule(rule, args.after.as_deref(), args.count, output);
    }
    let mut body = Body::from_file(args.file.as_deref())?;
    args.rule.lay_over(&mut body);
    body.set("tenant", args.rule.has_calendars().then(|| client.tenant()));
    body.set("after", args.after);
    body.set("count", Some(args.count));
    let answer = client.preview(&body).await?;
    output.answer(&answer, |p| {
        if !p.description.is_empty() {
            output.line(&p.description);
        }
        let rows: Vec<_> = p
            .occurrences
            .iter()
            .map(|o| vec![shown(Some(o.nominal_at)), o.local.clone(), o.reason.clone()])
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
