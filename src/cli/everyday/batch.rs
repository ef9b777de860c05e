//! Implements `punctual batch`, which creates and manages batches of jobs.

mod add;
mod show;

use clap::{Args, Subcommand};

use crate::args::pair;
use crate::display::paging::PageArgs;
use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::request_body::Body;
use crate::output::Output;
use crate::suggestion;
use punctual_client::Client;
use punctual_wire::{Cancel, CancelMode, Json};

/// The subcommands of `punctual batch`.
#[derive(Debug, Subcommand)]
pub(crate) enum BatchCommand {
    /// Create an empty batch and print its id. Add jobs with `batch add`, then close it with `batch seal`.
    Create(Box<CreateBatchArgs>),
    /// Submit one or many jobs as members of a batch.
    Add(Box<add::AddJobsArgs>),
    /// Declare that all jobs have been added, so that the batch ends when its last job does. Afterwards only its own
    /// jobs can add to it.
    #[command(after_help = WATCH)]
    Seal(WatchBatchArgs),
    /// Show a batch's progress, and the follow-up jobs that run when it ends.
    #[command(after_help = WATCH)]
    Get(WatchBatchArgs),
    /// List batches, newest first.
    List(ListBatchesArgs),
    /// List a batch's jobs, or the hosts of a schedule's run with --each host.
    Members {
        /// Batch id.
        batch: String,
        /// Filter by state: open, succeeded, failed or cancelled, and for hosts also pending, missed or not_run. Separate
        /// several with commas.
        #[arg(long)]
        state: Option<String>,
        #[command(flatten)]
        page: PageArgs,
    },
    /// Cancel a batch's unfinished jobs. Its follow-ups do not run.
    Cancel {
        /// Batch id.
        batch: String,
        /// Revoke the leases of running jobs immediately instead of asking their workers to stop.
        #[arg(long)]
        now: bool,
        /// Reason, recorded in the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
    /// Run a batch's failed jobs again. A follow-up that has already run is repeated only if a job fails again.
    Retry {
        /// Batch id.
        batch: String,
        /// Reason, recorded in the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
}

const WATCH: &str = "With --watch, it shows a progress bar until the batch ends, and exits with 0 only if the batch succeeded.";

impl BatchCommand {
    /// Whether `--watch` follows the batch to its end, instead of repeating the command.
    pub(crate) const fn has_own_watch_loop(&self) -> bool {
        matches!(self, Self::Get(_) | Self::Seal(_))
    }
}

#[derive(Debug, Args)]
pub(crate) struct WatchBatchArgs {
    /// Batch id.
    batch: String,
    #[arg(from_global)]
    watch: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
A follow-up is a job kind, or a whole job as JSON. It is submitted once, and again if a retried job fails.

Examples:
  batch=$(punctual batch create --queue images --on-success publish --on-failure '{\"kind\": \"alert\", \"queue\": \"ops\"}')
  punctual batch add $batch --kind resize --payload-lines images.jsonl
  punctual batch seal $batch --watch")]
pub(crate) struct CreateBatchArgs {
    /// Default queue of the batch's jobs and follow-ups.
    #[arg(long)]
    queue: Option<String>,
    /// Follow-up job to run when all jobs have succeeded.
    #[arg(long, value_name = "JOB", value_parser = follow_up)]
    on_success: Option<Json>,
    /// Follow-up job to run when all jobs have ended and some did not succeed, or the batch expired.
    #[arg(long, value_name = "JOB", value_parser = follow_up)]
    on_failure: Option<Json>,
    /// Follow-up job to run when the batch ends, unless it was cancelled.
    #[arg(long, value_name = "JOB", value_parser = follow_up)]
    on_end: Option<Json>,
    /// The batch expires unless you run `batch seal` within this time (default: 1d).
    #[arg(long, value_name = "DURATION")]
    expires_after: Option<String>,
    /// Free-text description.
    #[arg(long, value_name = "TEXT")]
    description: Option<String>,
    /// Add a label. Repeatable.
    #[arg(long = "label", value_name = "NAME=VALUE", value_parser = pair)]
    labels: Vec<(String, String)>,
}

#[derive(Debug, Args)]
pub(crate) struct ListBatchesArgs {
    /// Filter by state: open (not sealed yet), running, succeeded, failed, cancelled or expired. Separate several with commas.
    #[arg(long)]
    state: Option<String>,
    /// Only the batches that this schedule created with --each host.
    #[arg(long)]
    schedule: Option<String>,
    /// Filter by label.
    #[arg(long, value_name = "NAME=VALUE")]
    label: Option<String>,
    #[command(flatten)]
    page: PageArgs,
}

/// Parses the value of `--on-success`, `--on-failure` or `--on-end`: either a job kind, or a whole job in JSON.
fn follow_up(text: &str) -> Result<Json, String> {
    let json = match text.trim_start().starts_with('{') {
        true => text.to_owned(),
        false => serde_json::json!({ "kind": text }).to_string(),
    };
    Json::from_text(json).map_err(|why| format!("not valid JSON: {why}"))
}

pub(crate) async fn run(
    verb: BatchCommand,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    match verb {
        BatchCommand::Create(create) => self::create(*create, client, output).await?,
        BatchCommand::Add(add) => return add::run(*add, client, output).await,
        BatchCommand::Seal(WatchBatchArgs { batch, watch }) => {
            let answer = client.seal_batch(&batch).await?;
            if watch {
                return show::watch(answer, client, output).await;
            }
            output.response(&answer, |it| {
                output.line(&format!("sealed {batch}; {}", show::progress(&it.counts)));
            });
        }
        BatchCommand::Get(WatchBatchArgs { batch, watch }) => {
            let answer = client.get_batch(&batch).await?;
            if watch {
                return show::watch(answer, client, output).await;
            }
            output.response(&answer, |it| show::one(it, client.tenant(), output));
        }
        BatchCommand::List(list) => show::list(&list, client, output).await?,
        BatchCommand::Members { batch, state, page } => {
            show::members(&batch, state.as_deref(), &page, client, output).await?;
        }
        BatchCommand::Cancel { batch, now, reason } => {
            let mode = now.then_some(CancelMode::Now);
            let body = Cancel { mode, reason };
            let answer = client.cancel_batch(&batch, &body).await?;
            output.response(&answer, |it| match it.ended_at {
                Some(_) => output.line(&format!("batch {batch} is cancelled")),
                None => started("cancelling the unfinished jobs of", &batch, client, output),
            });
        }
        BatchCommand::Retry { batch, reason } => {
            let answer = client.retry_batch(&batch, reason.as_deref()).await?;
            output.response(&answer, |it| match answer.outcome.as_deref() {
                Some("unchanged") => output.line(&format!("batch {batch} has no failed jobs")),
                Some("existing") => started(
                    "this run was already retried as",
                    &it.batch_id,
                    client,
                    output,
                ),
                _ if it.batch_id != batch => {
                    started(
                        "retrying the hosts that did not succeed as",
                        &it.batch_id,
                        client,
                        output,
                    );
                }
                _ => started("retrying the failed jobs of", &batch, client, output),
            });
        }
    }
    Ok(Code::Ok)
}

fn started(what: &str, batch: &str, client: &Client, output: &Output) {
    output.line(&format!("{what} batch {batch}"));
    let watch = suggestion::in_tenant(&format!("batch get {batch} --watch"), client.tenant());
    output.note(&format!("to see its progress: {watch}"));
}

async fn create(create: CreateBatchArgs, client: &Client, output: &Output) -> Result<(), Failure> {
    let mut body = Body::default();
    body.set("queue", create.queue);
    body.set("description", create.description);
    body.set("expires_after", create.expires_after);
    body.set_json("on_success", create.on_success);
    body.set_json("on_failure", create.on_failure);
    body.set_json("on_end", create.on_end);
    body.add_pairs("labels", &create.labels);
    let answer = client.create_batch(&body).await?;
    // Only the id goes to standard output, so that a script can capture it.
    output.response(&answer, |batch| output.line(&batch.batch_id));
    Ok(())
}
