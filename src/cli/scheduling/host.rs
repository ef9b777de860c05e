//! Implements `punctual host`, which lists and retires the machines that workers run on.

use clap::Subcommand;

use crate::display::paging::{self, PageArgs};
use crate::exit::Code;
use crate::failure::Failure;
use crate::flags::rules_and_times::format_time;
use crate::output::Output;
use punctual_base::rt::SystemClock;
use punctual_base::time::{Clock, Millis};
use punctual_client::Client;
use punctual_client::worker::HOST_LABEL;
use punctual_wire::Host;

/// A live host's record is updated about once a minute.
const OFFLINE_AFTER: Millis = Millis::minutes(3);

/// The subcommands of `punctual host`.
#[derive(Debug, Subcommand)]
pub(crate) enum HostCommand {
    /// List the known hosts. A host becomes known when a worker connects with the label `host`.
    List(PageArgs),
    /// Forget a host that is gone, so that later runs do not report it as missed. Stop its workers first, or it comes back.
    Retire {
        /// Host name, as shown by `host list`.
        host: String,
        /// Reason, recorded in the audit log.
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
    },
}

pub(crate) async fn run(
    verb: HostCommand,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    match verb {
        HostCommand::List(page) => {
            let fetch = |size, cursor: Option<String>| async move {
                client.list_hosts(Some(size), cursor.as_deref()).await
            };
            let headings = [
                "HOST",
                "QUEUES",
                "LABELS",
                "LAST SEEN",
                "FORGOTTEN AT",
                "STATE",
                "VERSION",
            ];
            paging::list(&page, output, &headings, fetch, row).await?;
        }
        HostCommand::Retire { host, reason } => {
            let answer = client.retire_host(&host, reason.as_deref()).await?;
            output.response(&answer, |_| output.line(&format!("retired host {host}")));
        }
    }
    Ok(Code::Ok)
}

fn row(host: &Host) -> Vec<String> {
    let labels = host.labels.iter().filter(|(name, _)| *name != HOST_LABEL);
    let labels: Vec<_> = labels.map(|(k, v)| format!("{k}={v}")).collect();
    let state = match host.last_seen_at {
        None => "joined",
        Some(at) if SystemClock.wall().since(at.0) < OFFLINE_AFTER => "online",
        Some(_) => "offline",
    };
    vec![
        host.host.clone(),
        host.queues.join(","),
        labels.join(" "),
        format_time(host.last_seen_at),
        format_time(host.forget_at),
        state.to_owned(),
        host.version.clone().unwrap_or_else(|| "-".to_owned()),
    ]
}
