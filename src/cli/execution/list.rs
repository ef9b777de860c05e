//! `punctual execution list`.

use clap::Args;

use crate::cli::args::past;
use crate::cli::failure::Failure;
use crate::cli::occurrence::{age, millis, shown};
use crate::cli::output::Output;
use crate::cli::paging::{self, ListArgs};
use punctual_client::{Client, ExecutionFilter};
use punctual_wire::{Execution, Instant};

/// Filters of `execution list`.
#[derive(Debug, Args)]
pub(in crate::cli) struct List {
    /// Only of this schedule.
    #[arg(long)]
    schedule: Option<String>,
    /// Only dead letters of this group of `dead-letters`.
    #[arg(long)]
    group: Option<String>,
    /// Only those that this operation made.
    #[arg(long, value_name = "OPERATION")]
    made_by: Option<String>,
    /// Only what was due since: 12h (ago), 18:00, or an instant.
    #[arg(long, value_name = "TIME", value_parser = past)]
    since: Option<Instant>,
    /// Only what was due before: written as --since.
    #[arg(long, value_name = "TIME", value_parser = past)]
    until: Option<Instant>,
    /// Only what ended since: written as --since.
    #[arg(long, value_name = "TIME", value_parser = past)]
    finished_from: Option<Instant>,
    /// Only what ended before: written as --since.
    #[arg(long, value_name = "TIME", value_parser = past)]
    finished_to: Option<Instant>,
    /// Only ids that begin with this.
    #[arg(long, value_name = "TEXT")]
    prefix: Option<String>,
    #[command(flatten)]
    list: ListArgs,
}

pub(super) async fn run(list: List, client: &Client, output: &Output) -> Result<(), Failure> {
    let fetch = |size, cursor| {
        let filter = ExecutionFilter {
            schedule: list.schedule.clone(),
            group: list.group.clone(),
            operation: list.made_by.clone(),
            due_from: list.since,
            due_to: list.until,
            finished_from: list.finished_from,
            finished_to: list.finished_to,
            prefix: list.prefix.clone(),
            list: list.list.filter(size, cursor),
        };
        async move { client.list_executions(&filter).await }
    };
    let headings = [
        "EXECUTION",
        "STATE",
        "AGE",
        "SCHEDULE",
        "KIND",
        "QUEUE",
        "DUE",
        "ATTEMPTS",
        "LATE",
        "WAITING FOR",
    ];
    paging::list(
        &list.list.page,
        output,
        &headings,
        fetch,
        |e: &Execution| {
            vec![
                e.execution_id.clone(),
                e.state.as_str().to_owned(),
                age(e.created_at),
                e.schedule_id.clone().unwrap_or_default(),
                e.kind.clone(),
                e.queue.clone(),
                shown(e.due_at),
                e.attempts_started.to_string(),
                e.lateness_ms.map(millis).unwrap_or_default(),
                e.waiting_for.clone().unwrap_or_default(),
            ]
        },
    )
    .await
}
