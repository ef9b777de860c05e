//! `punctual tenant …`

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::args::{PauseArgs, ResumeArgs};
use super::body::Body;
use super::exit::Code;
use super::failure::Failure;
use super::key::RateArgs;
use super::output::Output;
use super::paging::{self, PageArgs};
use super::settings::{self, Write};
use punctual_client::Client;
use punctual_wire::{Span, Tenant};

/// Verbs of `tenant`. The option --tenant of other commands names the one that they work in.
#[derive(Debug, Subcommand)]
pub(super) enum Verb {
    /// Create a tenant, or replace all of its settings. Omitted settings return to their defaults.
    Put(Put),
    /// Change some settings of a tenant and keep the others.
    Set {
        #[command(flatten)]
        settings: Put,
        /// Reset a setting to its default, such as max_leased or retention.succeeded. Repeatable.
        #[arg(long, value_name = "FIELD")]
        unset: Vec<String>,
    },
    /// Show one.
    Get {
        /// Its name.
        name: String,
    },
    /// Show all.
    List(PageArgs),
    /// Close a tenant now, and remove all that it has after a hold.
    Delete(Delete),
    /// Fire and grant nothing of it until resumed.
    Pause {
        /// Its name.
        name: String,
        #[command(flatten)]
        pause: PauseArgs,
    },
    /// Fire and grant again.
    Resume {
        /// Its name.
        name: String,
        #[command(flatten)]
        resume: ResumeArgs,
    },
}

/// What `tenant delete` is given.
#[derive(Debug, Args)]
pub(super) struct Delete {
    /// Its name.
    name: String,
    /// How long nothing is removed, so that an abort loses nothing; a day by default.
    #[arg(long, value_name = "DURATION")]
    hold: Option<Span>,
    /// Why.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
    /// Say what would be removed; change nothing.
    #[arg(long)]
    dry_run: bool,
}

/// Arguments of `tenant put` and `tenant set`.
#[derive(Debug, Args)]
pub(super) struct Put {
    /// Its name.
    name: String,
    /// The tenant as JSON; `-` is standard input. Flags override it.
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Its share of the leases in a queue, against the weights of others.
    #[arg(long, value_name = "N")]
    weight: Option<u32>,
    /// Most live leases.
    #[arg(long, value_name = "N")]
    max_leased: Option<u64>,
    #[command(flatten)]
    rate: RateArgs,
    /// Most schedules.
    #[arg(long, value_name = "N")]
    schedules_max: Option<u64>,
    /// Most open executions.
    #[arg(long, value_name = "N")]
    open_executions_max: Option<u64>,
    /// How long executions that succeeded are kept, unless their queue says.
    #[arg(long, value_name = "DURATION")]
    keep_succeeded: Option<String>,
    /// The same for dead letters.
    #[arg(long, value_name = "DURATION")]
    keep_dead_lettered: Option<String>,
    /// The same for cancelled and expired ones.
    #[arg(long, value_name = "DURATION")]
    keep_other: Option<String>,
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
            put.write().put::<Tenant>(&body, client, output).await?;
        }
        Verb::Set { settings, unset } => {
            let mut patch = settings.body()?;
            settings::unset(&mut patch, &unset);
            settings.write().set(&patch, client, output).await?;
        }
        Verb::Delete(delete) => self::delete(&delete, client, output).await?,
        Verb::Get { name } => {
            let answer = client.get_tenant(&name).await?;
            output.answer(&answer, |tenant| show(tenant, output));
        }
        Verb::List(page) => {
            let fetch = |size, cursor: Option<String>| async move {
                client.list_tenants(Some(size), cursor.as_deref()).await
            };
            let headings = ["TENANT", "STATE", "WEIGHT"];
            paging::list(&page, output, &headings, fetch, row).await?;
        }
        Verb::Pause { name, pause } => {
            let answer = client.pause_tenant(&name, true, &pause.body()).await?;
            output.answer(&answer, |_| output.line(&format!("paused {name}")));
        }
        Verb::Resume { name, resume } => {
            let answer = client.pause_tenant(&name, false, &resume.body()).await?;
            output.answer(&answer, |_| output.line(&format!("resumed {name}")));
        }
    }
    Ok(Code::Ok)
}

impl Put {
    fn body(&self) -> Result<Body, Failure> {
        let mut body = Body::from_file(self.file.as_deref())?;
        body.set("weight", self.weight);
        body.set("max_leased", self.max_leased);
        self.rate.lay_over(&mut body);
        body.set("schedules_max", self.schedules_max);
        body.set("open_executions_max", self.open_executions_max);
        body.set_in("retention", "succeeded", self.keep_succeeded.clone());
        body.set_in(
            "retention",
            "dead_lettered",
            self.keep_dead_lettered.clone(),
        );
        body.set_in("retention", "other", self.keep_other.clone());
        Ok(body)
    }

    fn write(&self) -> Write<'_> {
        Write {
            path: settings::path("/v1/tenants", &self.name),
            name: &self.name,
            if_revision: self.if_revision.as_deref(),
            dry_run: self.dry_run,
        }
    }
}

async fn delete(delete: &Delete, client: &Client, output: &Output) -> Result<(), Failure> {
    let (name, reason) = (&delete.name, delete.reason.as_deref());
    let answer = client
        .delete_tenant(name, delete.hold, reason, delete.dry_run)
        .await?;
    output.answer(&answer, |it| {
        let what = format!(
            "{} schedules and open executions, and all history",
            it.matched
        );
        let from = super::occurrence::shown(it.hold_until);
        let Some(id) = &it.operation else {
            return output.line(&format!("{name} would be removed from {from} on: {what}"));
        };
        output.line(&format!(
            "{name} is closed, and will be removed from {from} on: {what}"
        ));
        output.note(&format!("to keep it: punctual operation abort {id}"));
    });
    Ok(())
}

fn state(tenant: &Tenant) -> &'static str {
    let status = tenant.status.as_ref();
    match status.is_some_and(|status| status.paused.is_some()) {
        _ if status.is_some_and(|status| status.deletion.is_some()) => "deleting",
        true => "paused",
        false => "active",
    }
}

fn row(tenant: &Tenant) -> Vec<String> {
    let name = tenant.tenant.clone().unwrap_or_default();
    let weight = tenant.weight.map(|n| n.to_string()).unwrap_or_default();
    vec![name, state(tenant).to_owned(), weight]
}

fn show(tenant: &Tenant, output: &Output) {
    let bound = |n: Option<u64>| n.map_or_else(|| "no bound".into(), |n| n.to_string());
    let weight = tenant.weight.map(|n| n.to_string()).unwrap_or_default();
    let kept = tenant.retention.clone().unwrap_or_default();
    let span = |span: Option<Span>| span.map(|span| span.to_string()).unwrap_or_default();
    output.record(&[
        ("tenant", tenant.tenant.clone().unwrap_or_default()),
        ("state", state(tenant).to_owned()),
        ("weight", weight),
        ("max leased", bound(tenant.max_leased)),
        ("schedules", bound(tenant.schedules_max)),
        ("open executions", bound(tenant.open_executions_max)),
        ("keeps succeeded", span(kept.succeeded)),
        ("keeps dead letters", span(kept.dead_lettered)),
        ("keeps others", span(kept.other)),
        ("revision", tenant.revision.clone().unwrap_or_default()),
    ]);
}
