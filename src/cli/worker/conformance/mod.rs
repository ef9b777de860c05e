//! Implements `punctual worker test`, which checks a user's worker program against the difficult cases of the lease
//! protocol.
//!
//! Each case gets its own worker process and two fake nodes. `cases` lists the cases, `server` receives requests, and
//! `runner` responds to them. No real server code is used: the cases test what docs/reference/workers.md requires of
//! workers.

use clap::Args;
use clap::builder::PossibleValuesParser;
use futures::StreamExt as _;
use futures::stream::FuturesOrdered;
use tokio::sync::Semaphore;

use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use cases::{CASES, TestCase};

mod cases;
mod environment;
mod messages;
pub(crate) mod provider;
mod runner;
mod server;
mod strict;

/// Number of cases that run concurrently. They spend most of their time waiting.
const AT_A_TIME: usize = 4;

/// The arguments of `punctual worker test`.
#[derive(Debug, Args)]
#[command(after_help = "\
Your program is started once for each case, with PUNCTUAL_SERVER in its environment: two URLs separated by a comma. It must take jobs
from any queue, one at a time. For each job, it must sleep for the payload's work_ms milliseconds, or until it is told to
stop. It must then fail the job if the payload's fail is true.

The cases that only warn without --strict need more. Your program must run PUNCTUAL_SLOTS jobs at a time if that is set. It must
first set the job's progress to the payload's progress, if there is one. If block is true, it must sleep without yielding. If
give_back is true, it must release the job afterwards.")]
pub(crate) struct WorkerTestArgs {
    /// Run only this test case, require it to pass, and show the worker's output. Repeatable.
    #[arg(long = "case", value_name = "NAME", value_parser = PossibleValuesParser::new(all_cases().map(|c| c.name)))]
    cases: Vec<String>,
    /// Require all cases to pass. By default, some cases only print a warning when they fail.
    #[arg(long)]
    strict: bool,
    /// The worker program and its arguments.
    #[arg(last = true, required = true, value_name = "CMD")]
    command: Vec<String>,
}

fn all_cases() -> impl Iterator<Item = &'static TestCase> {
    CASES.iter().chain(strict::CASES)
}

pub(crate) async fn run(args: WorkerTestArgs, output: &Output) -> Result<Code, Failure> {
    let is_named = !args.cases.is_empty();
    let is_chosen = |case: &&TestCase| !is_named || args.cases.iter().any(|name| name == case.name);
    let chosen: Vec<_> = all_cases().filter(is_chosen).collect();
    // Results are printed in order, but a slow case does not keep later ones from starting.
    let (turns, command) = (&Semaphore::new(AT_A_TIME), &args.command);
    let played = chosen.iter().map(|&case| async move {
        let _turn = turns.acquire().await;
        (case, runner::run_case(case, command, is_named).await)
    });
    let mut results: FuturesOrdered<_> = played.collect();
    let (mut failed, mut warned) = (0, 0);
    while let Some((case, result)) = results.next().await {
        let is_required = args.strict || is_named || CASES.iter().any(|it| it.name == case.name);
        failed += usize::from(result.is_err() && is_required);
        warned += usize::from(result.is_err() && !is_required);
        print_result(case.name, case.expected, is_required, &result, output);
    }
    let all = chosen.len();
    output.note(&match (failed, warned) {
        (0, 0) => format!("all {all} cases passed"),
        (0, _) => format!("all required cases passed; {warned} of {all} cases gave a warning, and would fail with --strict"),
        _ => format!("{failed} of {all} cases failed; run one with --case NAME to see the worker's output"),
    });
    Ok(if failed == 0 { Code::Ok } else { Code::Failed })
}

fn print_result(
    name: &str,
    expected: &str,
    is_required: bool,
    result: &Result<(), String>,
    output: &Output,
) {
    if output.is_json() {
        // Scripts treat any line with `"passed": false` as a failure, so a warning goes to standard error.
        if let (Err(found), false) = (result, is_required) {
            return output.note(&format!("warning: case {name}: {found}"));
        }
        return output.json(&serde_json::json!({
            "case": name, "passed": result.is_ok(), "required": is_required, "expected": expected, "found": result.as_ref().err(),
        }));
    }
    let verdict = match result {
        Ok(()) => "passed",
        Err(_) if is_required => "FAILED",
        Err(_) => "warned",
    };
    output.line(&format!("{verdict}  {name:<14}  {expected}"));
    if let Err(found) = result {
        output.block(&format!("Reason: {found}."));
    }
}
