//! Implements `punctual batch add`, which adds one job from flags, or one job for each line of a file.
//!
//! Invariant: nothing is sent unless every line is valid JSON, and a run that stops early says how far it got.

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use crate::display::progress::Progress;
use crate::everyday::execution::JobArgs;
use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::request_body::{Body, read_long_text};
use crate::output::Output;
use punctual_client::{Client, Error};
use punctual_wire::Json;
use punctual_wire::v1::SubmitResult;

const REQUEST_ITEMS: usize = 1_000;
/// Size at which a request is full. It is far below the server's limit for a request body.
const REQUEST_BYTES: usize = 2 << 20;
const REJECTIONS_SHOWN: usize = 20;

#[derive(Debug, Args)]
#[command(group = clap::ArgGroup::new("what").required(true).multiple(true).args(["kind", "command", "argv", "file", "post", "get", "call", "lines"]))]
#[command(after_help = "\
Examples:
  punctual batch add $batch --kind resize --payload '{\"image\": \"cat.png\"}'
  punctual batch add $batch --kind resize --payload-lines images.jsonl
  punctual batch add \"$PUNCTUAL_BATCH_ID\" --lines more-jobs.jsonl    # inside one of the batch's jobs")]
pub(crate) struct AddJobsArgs {
    /// Batch id.
    batch: String,
    /// Add one job for each line of this file. Each line is a payload in JSON. `-` is standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["lines", "payload", "payload_file", "id", "post", "get", "call"])]
    payload_lines: Option<PathBuf>,
    /// Add one job for each line of this file. Each line is a job in JSON, such as {"kind": "resize", "payload": 7}, and
    /// flags supply the fields that it omits. `-` is standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "id")]
    lines: Option<PathBuf>,
    /// Execution id of the running job that is adding to its own batch. Needed after `batch seal`. `punctual worker`
    /// sets it.
    #[arg(long, env = "PUNCTUAL_EXECUTION_ID", value_name = "EXECUTION")]
    added_by: Option<String>,
    #[command(flatten)]
    job: JobArgs,
}

/// Counts the jobs that were added, already existed or were rejected.
#[derive(Default, Serialize)]
struct AddJobsSummary {
    added: usize,
    /// Jobs whose id or unique key belongs to an execution that already exists. They do not join the batch.
    existing: usize,
    rejected: Vec<Rejection>,
}

#[derive(Serialize)]
struct Rejection {
    line: Option<usize>,
    code: String,
    detail: String,
}

/// A job, with its line number if it comes from a file.
type NumberedJob = (Option<usize>, Json);

pub(super) async fn run(
    add: AddJobsArgs,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    let defaults = add.job.body()?;
    let items = match add.lines.as_ref().or(add.payload_lines.as_ref()) {
        None => vec![(None, to_json(&defaults)?)],
        Some(path) => {
            let name = path.display().to_string();
            from_lines(
                &name,
                &read_long_text(path)?,
                &defaults,
                add.lines.is_none(),
            )?
        }
    };
    if items.is_empty() {
        output.note("warning: the file has no lines, so there is nothing to add");
    }
    let added_by = add.added_by.as_deref().filter(|id| !id.is_empty());
    let (mut tally, mut progress) = (AddJobsSummary::default(), Progress::new(output));
    let mut sent = 0;
    while let Some(rest) = items.get(sent..).filter(|rest| !rest.is_empty()) {
        let jobs = next_request(rest);
        let results = match client.v1().add_to_batch(&add.batch, &jobs, added_by).await {
            Ok(answer) => answer.value.items,
            Err(error) => {
                drop(progress);
                if let Some((Some(line), _)) = rest.first().filter(|_| sent > 0) {
                    tally.show(&add.batch, output);
                    output.note(&format!(
                        "stopped; the jobs from line {line} on may not have been added"
                    ));
                }
                return Err(with_lines(error, rest).into());
            }
        };
        for ((line, _), result) in rest.iter().zip(results) {
            tally.count(*line, result);
        }
        sent += jobs.len();
        let share = (sent as u64, items.len() as u64);
        progress.show(Some(share), &format!("sent {sent} of {} jobs", items.len()));
    }
    drop(progress);
    tally.show(&add.batch, output);
    Ok(match tally.rejected.is_empty() {
        true => Code::Ok,
        false => Code::Failed,
    })
}

/// Replaces the item indexes in an error with line numbers. The failed request started at the first of `items`.
fn with_lines(mut error: Error, items: &[NumberedJob]) -> Error {
    let locate = |pointer: &str| {
        let (index, field) = pointer.strip_prefix("/items/")?.split_once('/')?;
        Some(match items.get(index.parse::<usize>().ok()?)?.0 {
            Some(line) => format!("line {line}, /{field}"),
            None => format!("/{field}"),
        })
    };
    if let Error::Problem(problem) = &mut error {
        let problem = &mut **problem;
        for place in &mut problem.errors {
            if let Some(located) = locate(&place.pointer) {
                problem.detail = problem.detail.replace(&place.pointer, &located);
                place.pointer = located;
            }
        }
    }
    error
}

fn to_json(job: &Body) -> Result<Json, Failure> {
    Json::from_value(job).map_err(|why| Failure::other(format!("cannot encode the job: {why}")))
}

/// Builds a job from each non-blank line. A line holds only the payload if `are_payloads`, and otherwise a whole job.
fn from_lines(
    file: &str,
    text: &str,
    defaults: &Body,
    are_payloads: bool,
) -> Result<Vec<NumberedJob>, Failure> {
    let lines = (1..).zip(text.lines().map(punctual_base::text::trim));
    let job = |(number, line): (usize, &str)| {
        let invalid = |why: serde_json::Error| {
            let wanted = if are_payloads { "value" } else { "object" };
            let why = why.to_string().replace("at line 1 column", "at column");
            Failure::usage(format!(
                "{file}, line {number}: {why}; each line must be one JSON {wanted}. Nothing was added"
            ))
        };
        let mut job = defaults.clone();
        match are_payloads {
            true => job.set_json(
                "payload",
                Some(serde_json::from_str(line).map_err(invalid)?),
            ),
            false => job.extend(serde_json::from_str(line).map_err(invalid)?),
        }
        Ok((Some(number), to_json(&job)?))
    };
    lines
        .filter(|(_, line)| !line.is_empty())
        .map(job)
        .collect()
}

/// Returns as many leading items as fit into one request, but at least one.
fn next_request(items: &[NumberedJob]) -> Vec<&Json> {
    let mut bytes = 0;
    let jobs = items.iter().take(REQUEST_ITEMS).map(|(_, job)| job);
    jobs.take_while(|job| {
        let has_space = bytes < REQUEST_BYTES;
        bytes += job.text().len();
        has_space
    })
    .collect()
}

impl AddJobsSummary {
    fn count(&mut self, line: Option<usize>, item: SubmitResult) {
        match item.result.problem {
            Some(problem) => self.rejected.push(Rejection {
                line,
                code: problem.code,
                detail: problem.detail,
            }),
            None if item.outcome.as_deref() == Some("existing") => self.existing += 1,
            None => self.added += 1,
        }
    }

    fn show(&self, batch: &str, output: &Output) {
        if output.is_json() {
            return output.json(self);
        }
        for Rejection { line, code, detail } in self.rejected.iter().take(REJECTIONS_SHOWN) {
            let place = line
                .map(|line| format!("line {line}: "))
                .unwrap_or_default();
            output.note(&format!("{place}rejected: {detail} ({code})"));
        }
        if self.rejected.len() > REJECTIONS_SHOWN {
            let more = self.rejected.len() - REJECTIONS_SHOWN;
            output.note(&format!("and {more} more rejected lines"));
        }
        let jobs = if self.added == 1 { "job" } else { "jobs" };
        let mut summary = format!("added {} {jobs} to batch {batch}", self.added);
        if self.existing > 0 {
            summary += &format!(
                "; {} already existed and did not join the batch",
                self.existing
            );
        }
        if !self.rejected.is_empty() {
            summary += &format!("; {} rejected", self.rejected.len());
        }
        output.line(&summary);
    }
}
