//! Implements `punctual kind`, which pauses and resumes all jobs of a kind.

use clap::Subcommand;

use crate::args::{PauseArgs, ResumeArgs};
use crate::display::paging::{self, PageArgs};
use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::rules_and_times::format_time;
use crate::output::Output;
use punctual_client::Client;
use punctual_wire::KindPause;

/// The subcommands of `punctual kind`.
#[derive(Debug, Subcommand)]
pub(crate) enum JobKindCommand {
    /// List paused kinds.
    List(PageArgs),
    /// Stop starting executions of this kind, in all queues and tenants.
    Pause {
        /// Job kind.
        kind: String,
        #[command(flatten)]
        pause: PauseArgs,
    },
    /// Resume a paused kind.
    Resume {
        /// Job kind.
        kind: String,
        #[command(flatten)]
        resume: ResumeArgs,
    },
}

pub(crate) async fn run(
    verb: JobKindCommand,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    match verb {
        JobKindCommand::List(page) => {
            let fetch = |size, cursor: Option<String>| async move {
                client.list_kinds(Some(size), cursor.as_deref()).await
            };
            let headings = ["KIND", "PAUSED BY", "SINCE", "UNTIL", "WHY"];
            paging::list(&page, output, &headings, fetch, row_of_kind).await?;
        }
        JobKindCommand::Pause { kind, pause } => {
            let answer = client.pause_kind(&kind, true, &pause.body()).await?;
            output.response(&answer, |_| output.line(&format!("paused {kind}")));
        }
        JobKindCommand::Resume { kind, resume } => {
            let answer = client.pause_kind(&kind, false, &resume.body()).await?;
            output.response(&answer, |_| output.line(&format!("resumed {kind}")));
        }
    }
    Ok(Code::Ok)
}

fn row_of_kind(kind: &KindPause) -> Vec<String> {
    let pause = kind.paused.as_ref();
    let text = |text: Option<&String>| text.cloned().unwrap_or_default();
    vec![
        kind.kind.clone(),
        text(pause.map(|pause| &pause.by)),
        format_time(pause.map(|pause| pause.since)),
        format_time(pause.and_then(|pause| pause.until)),
        text(pause.and_then(|pause| pause.reason.as_ref())),
    ]
}
