//! `punctual worker test`: plays the hard cases of the lease protocol against a worker program of somebody's own.
//!
//! Callers: `cli::worker`. Each case has a worker process and two nodes for itself. `cases` is the table, `server` takes requests,
//! `play` answers them. Nothing of the real server is in it: what is tested is what docs/reference/workers.md tells workers to do.

use clap::Args;
use clap::builder::PossibleValuesParser;
use futures::{StreamExt as _, stream};

use super::exit::Code;
use super::failure::Failure;
use super::output::Output;
use cases::CASES;

mod cases;
mod messages;
mod play;
pub(super) mod provider;
mod server;

/// Cases at a time: they wait more than they work.
const AT_A_TIME: usize = 4;

/// What `worker test` is given.
#[derive(Debug, Args)]
#[command(after_help = "\
Your program is started once for each case, with PUNCTUAL_SERVER in its environment: two URLs separated by a comma. It must take jobs
from any queue, one at a time. For each job, it must sleep for the payload's work_ms milliseconds, or until it is told to
stop. It must then fail the job if the payload's fail is true.")]
pub(super) struct Test {
    /// Run only this test case and show the worker's output. Repeatable.
    #[arg(long = "case", value_name = "NAME", value_parser = PossibleValuesParser::new(CASES.iter().map(|c| c.name)))]
    cases: Vec<String>,
    /// The worker program and its arguments.
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<String>,
}

pub(super) async fn run(args: Test, output: &Output) -> Result<Code, Failure> {
    let is_chosen = |name: &str| args.cases.is_empty() || args.cases.iter().any(|c| c == name);
    let chosen: Vec<_> = CASES.iter().filter(|case| is_chosen(case.name)).collect();
    let pass_output = !args.cases.is_empty();
    let mut results = stream::iter(&chosen)
        .map(|case| play::play(case, &args.command, pass_output))
        .buffered(AT_A_TIME);
    let mut failed = 0;
    for case in &chosen {
        let Some(result) = results.next().await else {
            break;
        };
        failed += usize::from(result.is_err());
        tell(case.name, case.expected, &result, output);
    }
    if failed == 0 {
        output.note(&format!("all {} cases passed", chosen.len()));
        return Ok(Code::Ok);
    }
    output.note(&format!(
        "{failed} of {} cases failed; run one with --case NAME to see the worker's output",
        chosen.len()
    ));
    Ok(Code::Failed)
}

fn tell(case: &str, expected: &str, result: &Result<(), String>, output: &Output) {
    if output.is_json() {
        return output.json(&serde_json::json!({
            "case": case, "passed": result.is_ok(), "expected": expected, "found": result.as_ref().err(),
        }));
    }
    let verdict = if result.is_ok() { "passed" } else { "FAILED" };
    output.line(&format!("{verdict}  {case:<14}  {expected}"));
    if let Err(found) = result {
        output.block(&format!("Reason: {found}."));
    }
}
