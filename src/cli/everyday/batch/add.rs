//! Implements `punctual batch add`, which adds one job from flags, or one job for each line of a file.

use clap::Args;

use crate::everyday::execution::JobArgs;
use crate::everyday::job_lines::{LinesArgs, Target};
use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use punctual_client::Client;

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
    #[command(flatten)]
    input: LinesArgs,
    /// Execution id of the running job that is adding to its own batch. Needed after `batch seal`. `punctual worker`
    /// sets it.
    #[arg(long, env = "PUNCTUAL_EXECUTION_ID", value_name = "EXECUTION")]
    added_by: Option<String>,
    #[command(flatten)]
    job: JobArgs,
    /// Show what would change without changing it.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(
    add: AddJobsArgs,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    let has_file = add.job.has_file();
    let jobs = add.input.jobs(&add.job.body()?, has_file, output)?;
    let target = Target {
        batch: Some(&add.batch),
        added_by: add.added_by.as_deref().filter(|id| !id.is_empty()),
        dry_run: add.dry_run,
    };
    jobs.send(target, client, output).await
}
