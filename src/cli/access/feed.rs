//! Implements `punctual feed`, which enables, disables and reads the change feed.

use std::time::Duration;

use clap::{Args, Subcommand};

use crate::exit::Code;
use crate::failure::Failure;
use crate::output::Output;
use punctual_client::{Client, EventFilter};
use punctual_wire::{Feed, FeedEvent, Span};

/// How long one long poll waits for new events.
const POLL: Duration = Duration::from_secs(20);

/// The subcommands of `punctual feed`.
#[derive(Debug, Subcommand)]
pub(crate) enum FeedCommand {
    /// Start recording events, or change how long they are kept.
    Enable {
        /// How long to keep events (default: 1d).
        #[arg(long, value_name = "DURATION")]
        retention: Option<Span>,
    },
    /// Stop recording events. Consumers must start over if the feed is enabled again.
    Disable,
    /// Show whether the feed is enabled.
    Status,
    /// Print events, oldest first, one per line.
    Read(ReadFeedArgs),
}

/// The arguments of `punctual feed read`.
#[derive(Debug, Args)]
pub(crate) struct ReadFeedArgs {
    /// Start after this event id or log index. Also accepts `oldest` and `now`.
    #[arg(long, value_name = "POSITION", default_value = "oldest")]
    after: String,
    /// Keep waiting for new events, until Ctrl-C.
    #[arg(long, short)]
    follow: bool,
    /// Filter by tenant. This command ignores --tenant.
    #[arg(long, value_name = "NAME")]
    of_tenant: Option<String>,
    /// Filter by action (execution.succeeded) or object type (schedule). Separate several with commas.
    #[arg(long)]
    action: Option<String>,
    /// Filter by queue.
    #[arg(long)]
    queue: Option<String>,
    /// Filter by job kind.
    #[arg(long)]
    kind: Option<String>,
}

pub(crate) async fn run(
    verb: FeedCommand,
    client: &Client,
    output: &Output,
) -> Result<Code, Failure> {
    let feed = |enabled, retention| Feed {
        enabled: Some(enabled),
        retention,
    };
    let answer = match verb {
        FeedCommand::Enable { retention } => client.put_feed(&feed(true, retention)).await?,
        FeedCommand::Disable => client.put_feed(&feed(false, None)).await?,
        FeedCommand::Status => client.get_feed().await?,
        FeedCommand::Read(read) => return self::read(read, client, output).await,
    };
    output.response(&answer, |feed| match feed.retention {
        Some(span) => output.line(&format!("the feed is on; events are kept for {span}")),
        None => output.line("the feed is off"),
    });
    Ok(Code::Ok)
}

async fn read(read: ReadFeedArgs, client: &Client, output: &Output) -> Result<Code, Failure> {
    let filter = EventFilter {
        tenant: read.of_tenant,
        action: read.action,
        queue: read.queue,
        kind: read.kind,
    };
    // The first request does not long-poll, because a retry with `now` would start later and could miss events.
    let (mut after, mut wait) = (read.after, Duration::ZERO);
    loop {
        let page = client.poll_events(&filter, &after, wait).await?.value;
        for event in &page.events {
            match output.is_json() {
                true => output.json(event),
                false => output.line(line(event).trim_end()),
            }
        }
        if output.is_closed() || !(page.more || read.follow) {
            return Ok(Code::Ok);
        }
        after = page.next;
        wait = if page.more { Duration::ZERO } else { POLL };
    }
}

fn line(event: &FeedEvent) -> String {
    let FeedEvent {
        event_id,
        at,
        action,
        id,
        ..
    } = event;
    let tenant = event.tenant.as_deref().unwrap_or("-");
    let why = event.cause.as_deref().or(event.reason.as_deref());
    format!(
        "{event_id}  {at}  {action}  {tenant}  {id}  {}",
        why.unwrap_or_default()
    )
}
