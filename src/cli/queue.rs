//! `punctual queue …`

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::args::{PauseArgs, ResumeArgs, pair};
use super::body::Body;
use super::exit::Code;
use super::explain;
use super::failure::Failure;
use super::key::RateArgs;
use super::occurrence::{millis, shown};
use super::output::Output;
use super::paging::{self, PageArgs};
use super::settings::{self, Write};
use punctual_client::Client;
use punctual_wire::{Backlog, Queue};

/// Verbs of `queue`.
#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Create a queue, or replace all of its settings. Omitted settings return to their defaults.
    Put(Put),
    /// Change some settings of a queue and keep the others.
    Set {
        #[command(flatten)]
        settings: Put,
        /// Reset a setting to its default, such as rate, allowed_tenants or weights.billing. Repeatable.
        #[arg(long, value_name = "FIELD")]
        unset: Vec<String>,
    },
    /// Show one.
    Get {
        /// Its name.
        queue: String,
    },
    /// Show all.
    List(PageArgs),
    /// Grant nothing from it until resumed.
    Pause {
        /// Its name.
        queue: String,
        #[command(flatten)]
        pause: PauseArgs,
    },
    /// Grant from it again.
    Resume {
        /// Its name.
        queue: String,
        #[command(flatten)]
        resume: ResumeArgs,
    },
    /// What its ready work waits for.
    Explain {
        /// Its name.
        queue: String,
    },
    /// Depth, oldest due execution, shares of tenants.
    Stats {
        /// Its name.
        queue: String,
    },
}

/// Arguments of `queue put` and `queue set`.
#[derive(Debug, Args)]
pub(super) struct Put {
    /// Its name.
    queue: String,
    /// The queue as JSON; `-` is standard input. Flags override it.
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Most executions waiting or ready.
    #[arg(long, value_name = "N")]
    max_pending: Option<u64>,
    /// Most live leases.
    #[arg(long, value_name = "N")]
    max_leased: Option<u64>,
    /// Most live leases of each concurrency key that has no limit of its own.
    #[arg(long, value_name = "N")]
    max_leased_per_key: Option<u32>,
    #[command(flatten)]
    rate: RateArgs,
    /// Count this much waiting as one priority more.
    #[arg(long, value_name = "DURATION")]
    ageing: Option<String>,
    /// Only these tenants may use it.
    #[arg(long, value_name = "TENANT,…", value_delimiter = ',')]
    allowed_tenants: Option<Vec<String>>,
    /// fair_first or priority_first.
    #[arg(long)]
    order: Option<String>,
    /// Weight of a tenant here, TENANT=N; may be given several times.
    #[arg(long = "weight", value_name = "TENANT=N", value_parser = pair)]
    weights: Vec<(String, String)>,
    /// Only if it still has this revision.
    #[arg(long, value_name = "REVISION")]
    if_revision: Option<String>,
    /// Show what would happen; change nothing.
    #[arg(long)]
    dry_run: bool,
}

pub(super) async fn run(verb: Verb, client: &Client, output: &Output) -> Result<Code, Failure> {
    match verb {
        Verb::Put(put) => {
            let body = put.body()?;
            put.write().put::<Queue>(&body, client, output).await?;
        }
        Verb::Set { settings, unset } => {
            let mut patch = settings.body()?;
            settings::unset(&mut patch, &unset);
            settings.write().set(&patch, client, output).await?;
        }
        Verb::Get { queue } => {
            let answer = client.get_queue(&queue).await?;
            output.answer(&answer, |q| show(q, output));
        }
        Verb::List(page) => list(&page, client, output).await?,
        Verb::Pause { queue, pause } => {
            let answer = client.pause_queue(&queue, &pause.body()).await?;
            output.answer(&answer, |_| output.line(&format!("paused {queue}")));
        }
        Verb::Resume { queue, resume } => {
            let answer = client.resume_queue(&queue, &resume.body()).await?;
            output.answer(&answer, |_| output.line(&format!("resumed {queue}")));
        }
        Verb::Explain { queue } => {
            let answer = client.explain_queue(&queue).await?;
            output.answer(&answer, |e| explain::show(e, output));
        }
        Verb::Stats { queue } => stats(&queue, client, output).await?,
    }
    Ok(Code::Ok)
}

impl Put {
    fn body(&self) -> Result<Body, Failure> {
        let mut body = Body::from_file(self.file.as_deref())?;
        body.set("max_pending", self.max_pending);
        body.set("max_leased", self.max_leased);
        body.set("max_leased_per_key", self.max_leased_per_key);
        self.rate.lay_over(&mut body);
        body.set("ageing", self.ageing.clone());
        body.set("allowed_tenants", self.allowed_tenants.clone());
        body.set("order", self.order.clone());
        for (tenant, weight) in &self.weights {
            let weight: u32 = weight.parse().map_err(|_| {
                Failure::usage(format!(
                    "--weight {tenant}={weight}: the weight is not a whole number"
                ))
            })?;
            body.set_in("weights", tenant, Some(weight));
        }
        Ok(body)
    }

    fn write(&self) -> Write<'_> {
        Write {
            path: settings::path("/v1/queues", &self.queue),
            name: &self.queue,
            if_revision: self.if_revision.as_deref(),
            dry_run: self.dry_run,
        }
    }
}

async fn list(page: &PageArgs, client: &Client, output: &Output) -> Result<(), Failure> {
    let fetch = |size, cursor: Option<String>| async move {
        client.list_queues(Some(size), cursor.as_deref()).await
    };
    let headings = [
        "QUEUE",
        "STATE",
        "WAITING",
        "READY",
        "LEASED",
        "BACKING OFF",
    ];
    paging::list(page, output, &headings, fetch, |q: &Queue| {
        let status = q.status.clone().unwrap_or_default();
        let b = status.backlog;
        let state = if status.paused.is_some() {
            "paused"
        } else {
            "active"
        };
        vec![
            q.queue.clone().unwrap_or_default(),
            state.to_owned(),
            b.waiting.to_string(),
            b.ready.to_string(),
            b.leased.to_string(),
            b.backing_off.to_string(),
        ]
    })
    .await
}

fn show(queue: &Queue, output: &Output) {
    let status = queue.status.clone().unwrap_or_default();
    let bound = |n: Option<u64>| n.map_or_else(|| "no bound".into(), |n| n.to_string());
    let rate = queue
        .rate
        .as_ref()
        .map(|r| serde_json::to_string(r).unwrap_or_default());
    let allowed = queue
        .allowed_tenants
        .as_ref()
        .map(|names| match names.is_empty() {
            true => "none".to_owned(),
            false => names.join(", "),
        });
    let paused = status
        .paused
        .as_ref()
        .map(|p| serde_json::to_string(p).unwrap_or_default());
    output.record(&[
        ("queue", queue.queue.clone().unwrap_or_default()),
        ("paused", paused.unwrap_or_default()),
        ("max pending", bound(queue.max_pending)),
        ("max leased", bound(queue.max_leased)),
        (
            "per key",
            queue
                .max_leased_per_key
                .map(|n| n.to_string())
                .unwrap_or_default(),
        ),
        (
            "ageing",
            queue
                .ageing
                .map(|span| span.to_string())
                .unwrap_or_default(),
        ),
        ("rate", rate.unwrap_or_default()),
        ("allowed tenants", allowed.unwrap_or_default()),
        ("open", backlog(&status.backlog)),
        ("revision", queue.revision.clone().unwrap_or_default()),
    ]);
}

fn backlog(b: &Backlog) -> String {
    format!(
        "{} waiting, {} ready, {} parked, {} leased, {} backing_off",
        b.waiting, b.ready, b.parked, b.leased, b.backing_off
    )
}

async fn stats(queue: &str, client: &Client, output: &Output) -> Result<(), Failure> {
    let answer = client.queue_stats(queue).await?;
    output.answer(&answer, |s| {
        output.record(&[
            ("queue", s.queue.clone()),
            ("open", backlog(&s.backlog)),
            ("oldest due", shown(s.oldest_due_at)),
            ("waited", s.oldest_wait_ms.map(millis).unwrap_or_default()),
        ]);
        let rows: Vec<_> = s
            .tenants
            .iter()
            .map(|t| vec![t.tenant.clone(), t.weight.to_string(), backlog(&t.backlog)])
            .collect();
        if !rows.is_empty() {
            output.table(&["TENANT", "WEIGHT", "OPEN"], &rows);
        }
    });
    Ok(())
}
