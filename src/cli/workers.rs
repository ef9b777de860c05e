//! `punctual worker …`

use clap::{Args, Subcommand};

use super::args::Connection;
use super::exit::Code;
use super::failure::Failure;
use super::occurrence::shown;
use super::output::Output;
use super::paging::{self, PageArgs};
use super::{conformance, worker};
use punctual_wire::Worker;

/// What `worker` is given: a verb, or what `worker run` takes.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true, args_conflicts_with_subcommands = true)]
pub(super) struct Words {
    #[command(subcommand)]
    verb: Option<Verb>,
    #[command(flatten)]
    run: worker::Run,
}

#[derive(Debug, Subcommand)]
enum Verb {
    /// Run a command for every execution of a queue. The word "run" may be left out.
    Run(Box<worker::Run>),
    /// Play the hard cases of the lease protocol against a worker program of yours.
    Test(conformance::Test),
    /// Show the workers that the leader has seen, and what they hold.
    List(PageArgs),
    /// Tell one to claim no more and to end when it has finished.
    Drain {
        /// Its id.
        worker: String,
    },
    /// Sign one off: its leases are given back, no attempt is spent. For workers that are gone.
    Remove {
        /// Its id.
        worker: String,
    },
}

pub(super) async fn run(
    words: Words,
    connection: &Connection,
    output: &Output,
) -> Result<Code, Failure> {
    let client = &connection.client()?;
    match words.verb.unwrap_or_else(|| Verb::Run(Box::new(words.run))) {
        Verb::Run(run) => return worker::run(*run, connection, output).await,
        Verb::Test(test) => return conformance::run(test, output).await,
        Verb::List(page) => {
            let fetch = |_, cursor: Option<String>| async move {
                client.list_workers(cursor.as_deref()).await
            };
            let headings = [
                "WORKER", "STATE", "QUEUES", "TAKES", "LEASED", "POLLING", "SEEN",
            ];
            paging::list(&page, output, &headings, fetch, |w: &Worker| {
                let state = if w.draining { "draining" } else { "active" };
                vec![
                    w.worker_id.clone(),
                    state.to_owned(),
                    w.queues.join(","),
                    takes(w),
                    w.leased.to_string(),
                    w.polling.to_string(),
                    shown(w.last_seen_at),
                ]
            })
            .await?;
        }
        Verb::Drain { worker } => {
            let answer = client.drain_worker(&worker).await?;
            output.answer(&answer, |_| {
                output.line(&format!("{worker} will claim no more"))
            });
        }
        Verb::Remove { worker } => {
            let answer = client.remove_worker(&worker).await?;
            output.answer(&answer, |off| {
                let released = off.as_ref().map_or(0, |o| o.released);
                output.line(&format!(
                    "signed {worker} off; {released} leases given back"
                ));
            });
        }
    }
    Ok(Code::Ok)
}

/// Kinds that a worker takes, and the labels that it shows.
fn takes(w: &Worker) -> String {
    let kinds = w.kinds.as_ref();
    let kinds = kinds.map_or_else(|| "all kinds".to_owned(), |kinds| kinds.join(","));
    let labels = w
        .labels
        .iter()
        .map(|(name, value)| format!(" {name}={value}"));
    kinds + &labels.collect::<String>()
}
