//! Submits one job for each line of a file, for `execution submit` and `batch add`.
//!
//! Invariants:
//! 1. Nothing is sent unless every line is valid JSON, and a run that stops early says how far it got.
//! 2. Lines are submitted in order. After a rejected line, no later line of its sequence is submitted.

use std::collections::BTreeSet;
use std::path::PathBuf;

use clap::Args;
use serde::{Deserialize, Serialize};

use crate::display::progress::Progress;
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
pub(crate) struct LinesArgs {
    /// Add one job for each line of this file. Each line is a payload in JSON. `-` is standard input.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["lines", "payload", "payload_file", "id", "post", "get", "call"])]
    payload_lines: Option<PathBuf>,
    /// Add one job for each line of this file. Each line is a job in JSON, such as {"kind": "resize", "payload": 7}, and
    /// flags supply the fields that it omits. `-` is standard input.
    #[arg(long, value_name = "FILE", conflicts_with = "id")]
    lines: Option<PathBuf>,
}

impl LinesArgs {
    pub(crate) const fn is_given(&self) -> bool {
        self.lines.is_some() || self.payload_lines.is_some()
    }

    /// The jobs of the file, or else `defaults` as the only job.
    pub(crate) fn jobs(&self, defaults: &Body) -> Result<Vec<NumberedJob>, Failure> {
        let Some(path) = self.lines.as_ref().or(self.payload_lines.as_ref()) else {
            return Ok(vec![(None, to_json(defaults)?)]);
        };
        let (name, text) = (path.display().to_string(), read_long_text(path)?);
        from_lines(&name, &text, defaults, self.lines.is_none())
    }
}

/// Counts the jobs that were added, already existed or were rejected.
#[derive(Default, Serialize)]
struct AddJobsSummary {
    added: usize,
    /// Jobs whose id or unique key belongs to an execution that already exists. They do not join a batch.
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
pub(crate) type NumberedJob = (Option<usize>, Json);

/// Submits the jobs, as members of `batch` if there is one, and prints a summary.
pub(crate) async fn send(
    items: &[NumberedJob],
    batch: Option<&str>,
    added_by: Option<&str>,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    if items.is_empty() {
        output.note("warning: the file has no lines, so there is nothing to add");
    }
    let (mut tally, mut progress) = (AddJobsSummary::default(), Progress::new(output));
    // The server stops a sequence at a rejected job only within one request.
    let mut stopped = BTreeSet::<String>::new();
    let mut sent = 0;
    while let Some(rest) = items.get(sent..).filter(|rest| !rest.is_empty()) {
        let (skipped, request): (Vec<&NumberedJob>, Vec<&NumberedJob>) = next_request(rest)
            .partition(|(_, job)| {
                !stopped.is_empty() && sequence_of(job).is_some_and(|key| stopped.contains(&key))
            });
        let jobs: Vec<&Json> = request.iter().map(|(_, job)| job).collect();
        let answer = match batch {
            _ if jobs.is_empty() => None,
            Some(batch) => Some(client.v1().add_to_batch(batch, &jobs, added_by).await),
            None => Some(client.v1().submit_executions(&jobs).await),
        };
        let results = match answer.transpose() {
            Ok(answer) => answer.map(|it| it.value.items).unwrap_or_default(),
            Err(error) => {
                drop(progress);
                if let Some((Some(line), _)) = rest.first().filter(|_| sent > 0) {
                    tally.show(batch, output);
                    output.note(&format!(
                        "stopped; the jobs from line {line} on may not have been added"
                    ));
                }
                return Err(with_lines(error, &request).into());
            }
        };
        let earlier = tally.rejected.len();
        for ((line, job), result) in request.iter().zip(results) {
            if result.result.problem.is_some() {
                stopped.extend(sequence_of(job));
            }
            tally.count(*line, result);
        }
        tally.rejected.extend(skipped.iter().map(|(line, _)| {
            Rejection {
                line: *line,
                code: "sequence_gap".to_owned(),
                detail: "an earlier line of the same sequence was rejected; submit that line first"
                    .to_owned(),
            }
        }));
        tally.rejected[earlier..].sort_by_key(|it| it.line);
        sent += request.len() + skipped.len();
        let share = (sent as u64, items.len() as u64);
        progress.show(Some(share), &format!("sent {sent} of {} jobs", items.len()));
    }
    drop(progress);
    tally.show(batch, output);
    Ok(match tally.rejected.is_empty() {
        true => Code::Ok,
        false => Code::Failed,
    })
}

fn sequence_of(job: &Json) -> Option<String> {
    #[derive(Deserialize)]
    struct Member {
        sequence: punctual_wire::Sequence,
    }
    Some(job.parse::<Member>().ok()?.sequence.key)
}

/// Replaces the item indexes in an error with line numbers. The failed request had these `items`.
fn with_lines(mut error: Error, items: &[&NumberedJob]) -> Error {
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
fn next_request(items: &[NumberedJob]) -> impl Iterator<Item = &NumberedJob> {
    let mut bytes = 0;
    items
        .iter()
        .take(REQUEST_ITEMS)
        .take_while(move |(_, job)| {
            let has_space = bytes < REQUEST_BYTES;
            bytes += job.text().len();
            has_space
        })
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

    fn show(&self, batch: Option<&str>, output: &Output) {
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
        let mut summary = match batch {
            Some(batch) => format!("added {} {jobs} to batch {batch}", self.added),
            None => format!("submitted {} {jobs}", self.added),
        };
        if self.existing > 0 {
            summary += &format!("; {} already existed", self.existing);
            if batch.is_some() {
                summary += " and did not join the batch";
            }
        }
        if !self.rejected.is_empty() {
            summary += &format!("; {} rejected", self.rejected.len());
        }
        output.line(&summary);
    }
}
