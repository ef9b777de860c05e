//! Implements `punctual schedule stop`, which cancels a schedule's runs without the user looking up their ids.

use clap::Args;

use crate::failure::Failure;
use crate::output::Output;
use punctual_client::{Client, ExecutionFilter};
use punctual_wire::{Cancel, CancelMode, Cancelled, Page};

#[derive(Debug, Args)]
pub(super) struct StopArgs {
    /// Also cancel the schedule's runs that have not started yet.
    #[arg(long)]
    all: bool,
    /// Revoke the lease immediately instead of asking the worker to stop.
    #[arg(long)]
    now: bool,
    /// Reason, recorded in the audit log.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

/// Cancels the runs that have started, including those that wait for a retry.
pub(super) async fn schedule(
    name: &str,
    args: StopArgs,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    let (mut started, mut waiting) = (Vec::new(), Vec::new());
    let mut filter = ExecutionFilter {
        schedule: Some(name.to_owned()),
        ..ExecutionFilter::default()
    };
    filter.list.state = Some("waiting,ready,leased,backing_off".to_owned());
    loop {
        let page = client.v1().list_executions(&filter).await?.value;
        for run in page.items {
            match run.started_at {
                Some(_) => started.push(run.execution_id),
                None => waiting.push(run.execution_id),
            }
        }
        filter.list.cursor = page.next_cursor;
        if filter.list.cursor.is_none() {
            break;
        }
    }
    if started.is_empty() && waiting.is_empty() {
        // Fails for an unknown name. It comes last because a deleted schedule can still have runs.
        client.v1().get_schedule(name).await?;
    }
    // Waiting runs go first, or they would start in place of the stopped ones.
    let mut ids = if args.all {
        std::mem::take(&mut waiting)
    } else {
        Vec::new()
    };
    ids.extend(started);
    executions(&ids, args, client, output).await?;
    if ids.is_empty() {
        output.note(&format!("schedule {name} has no running job"));
    }
    if !waiting.is_empty() {
        output.note(&format!(
            "runs that have not started: {}; to cancel them too, add --all",
            waiting.len()
        ));
    }
    output.note(&format!(
        "to prevent future runs: punctual schedule pause {name}"
    ));
    Ok(())
}

pub(super) async fn executions(
    ids: &[String],
    args: StopArgs,
    client: &Client,
    output: &Output,
) -> Result<(), Failure> {
    let body = Cancel {
        mode: args.now.then_some(CancelMode::Now),
        reason: args.reason,
    };
    let mut items = Vec::new();
    for id in ids {
        let result = client.cancel_execution(id, &body).await?.value;
        if !output.is_json() {
            output.line(&match result.outcome {
                Cancelled::Cancelled => format!("{id} is cancelled"),
                Cancelled::Requested => {
                    format!("{id} is running; its worker will be asked to stop")
                }
                Cancelled::AlreadyFinal => format!("{id} had already finished"),
            });
        }
        items.push(result);
    }
    if output.is_json() {
        output.json(&Page {
            items,
            next_cursor: None,
        });
    }
    Ok(())
}
