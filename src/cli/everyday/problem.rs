//! Implements `punctual problem`, which lists and acknowledges the problems that need attention.

use clap::Subcommand;

use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use punctual_client::Client;
use punctual_wire::v1::OpenProblems;

/// The subcommands of `punctual problem`.
#[derive(Debug, Subcommand)]
pub(crate) enum ProblemCommand {
    /// List the problems of all your tenants, with their causes and next steps.
    List {
        /// Include acknowledged problems.
        #[arg(long)]
        acknowledged: bool,
        /// Maximum number of problems, up to 1000.
        #[arg(long, value_name = "N", default_value_t = 100)]
        limit: u32,
    },
    /// Hide a problem until another run fails, its cause changes, or runs are still missed a day later.
    #[command(alias = "ack")]
    Acknowledge {
        /// Problem id, as shown by `status` or `problem list`.
        problem: String,
        /// Reason, recorded in the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
}

pub(crate) async fn run(
    verb: ProblemCommand,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    match verb {
        ProblemCommand::List {
            acknowledged,
            limit,
        } => {
            let answer = client.list_problems(limit, acknowledged).await?;
            output.response(&answer, |list| print(list, client, output));
        }
        ProblemCommand::Acknowledge { problem, reason } => {
            let answer = client
                .acknowledge_problem(&problem, reason.as_deref())
                .await?;
            output.response(&answer, |_| {
                output.line(&format!("acknowledged problem {problem}"))
            });
        }
    }
    Ok(Code::Ok)
}

pub(crate) fn print(list: &OpenProblems, client: &Client, output: &Output) {
    if list.items.is_empty() {
        output.line("nothing needs attention");
    }
    for it in &list.items {
        let notes = [
            it.tenant
                .as_ref()
                .filter(|name| *name != client.tenant())
                .map(|name| format!(" [tenant {name}]")),
            it.can_acknowledge.then(|| format!(" [problem {}]", it.id)),
            it.acknowledged_by
                .as_ref()
                .map(|by| format!(" [acknowledged by {by}]")),
        ];
        output.line(&format!("{:6}  {}", it.cause, it.detail));
        output.line(&format!(
            "        {}{}",
            it.next_step,
            String::from_iter(notes.into_iter().flatten())
        ));
    }
    if list.more > 0 {
        output.line(&format!(
            "and {} more; see `punctual problem list --limit 1000`",
            list.more
        ));
    }
    if list.acknowledged > 0 && list.items.iter().all(|it| it.acknowledged_by.is_none()) {
        output.line(&format!(
            "acknowledged problems that are still open: {}; see `punctual problem list --acknowledged`",
            list.acknowledged
        ));
    }
}
