//! Handles the endpoints of the change feed: its settings, a stream of server-sent events, and a long poll.

mod consumer;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::{Sender, channel};

use self::consumer::FeedConsumer;
use punctual_api::Api;
use punctual_api::actions::{self, unexpected};
use punctual_api::reply::{Reply, StreamedBody};
use punctual_api::request::Call;
use punctual_api::routes::{LongPoll, Route, handler};
use punctual_model::command::admin::{AdminCommand, PutFeed};
use punctual_model::command::outcome::Outcome;
use punctual_validate::defaults;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error};
use punctual_wire::{self as wire, limits};

const STREAM: &str = "text/event-stream";
/// Maximum time between two messages of a stream.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// How long a stream waits for a client that has stopped reading.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn routes() -> Vec<Route> {
    const AFTER: &str = "Where to start: after a log index, an `event_id` or a `next` value; `oldest`; or `now` (default).";
    const ACTION: &str = "Only events with this action (`execution.succeeded`) or object type (`schedule`). Separate several values with commas.";
    const STREAMS: &str =
        "Streams changes as server-sent events, in order. `Last-Event-ID` overrides `after`.";
    let events = |pattern, id, handler, summary| {
        Route::new("GET", pattern, id, handler)
            .summary("feed", summary)
            .reads()
            .scoped()
            .param("after", "string", AFTER)
            .param("tenant", "string", "Only events of this tenant.")
            .param("action", "string", ACTION)
            .param(
                "queue",
                "string",
                "Only events about executions in this queue.",
            )
            .param(
                "kind",
                "string",
                "Only events about executions of this kind.",
            )
            .errors(&[Code::EventsGone, Code::FeedDisabled, Code::TenantNotFound])
    };
    let polls = events(
        "/v1/events:poll",
        "pollEvents",
        handler!(poll, Small),
        "Reads the next changes, in order, or waits for one.",
    )
    .param("page_size", "integer", "Most events.")
    .param("wait_ms", "integer", "How long to wait for an event.")
    .response::<wire::FeedEvents>(
        200,
        "The events, if any, and the position for the next request.",
    );
    vec![
        events(
            "/v1/events",
            "streamEvents",
            handler!(stream, Small),
            STREAMS,
        )
        .raw_response(200, "The `data` of each message is a `FeedEvent`.", STREAM),
        Route {
            waits: LongPoll::IfAsked,
            ..polls
        },
        Route::new("GET", "/v1/feed", "getFeed", handler!(get, Small))
            .summary("feed", "Whether the change feed is on, and its retention.")
            .reads()
            .scoped()
            .response::<wire::Feed>(200, "The settings."),
        Route::new("PUT", "/v1/feed", "putFeed", handler!(put, Small))
            .summary(
                "feed",
                "Turns the change feed on or off, or sets its retention.",
            )
            .writes()
            .request::<wire::Feed>()
            .response::<wire::Feed>(200, "The settings."),
    ]
}

async fn get(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let retention = api.state(&call).feed.retention.map(Into::into);
    let enabled = Some(retention.is_some());
    Reply::json(200, &wire::Feed { enabled, retention })
}

async fn put(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::Feed = call.body()?;
    let mut issues = ValidationErrors::default();
    let keep = body.retention.unwrap_or(defaults::FEED_RETENTION.into());
    let keep = issues.span(
        &FieldPath::Root.key("retention"),
        keep,
        &limits::RETENTION_MS,
    );
    issues.finish()?;
    let retention = (body.enabled != Some(false)).then_some(keep);
    let command = AdminCommand::PutFeed(PutFeed { retention });
    let purpose = api.write_context(&call, None)?;
    let done =
        actions::admin::administer(&api, &call, "feed".to_owned(), &purpose, command).await?;
    let Outcome::Written { written, .. } = done.outcome else {
        return Err(unexpected(&done.outcome));
    };
    Ok(get(api, call)
        .await?
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

async fn poll(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let wait = call.wait()?.to_duration();
    if !wait.is_zero() {
        // Make sure that this node's state is up to date. The dispatcher does that for ordinary reads, but not for long
        // polls.
        api.consensus.read_barrier().await?;
    }
    let size = call.number("page_size", &limits::PAGE_SIZE)?;
    let mut consumer = FeedConsumer::new(api, call, size.unwrap_or(defaults::PAGE_SIZE))?;
    Reply::json(200, &consumer.next(wait).await?)
}

async fn stream(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let is_head = call.request.method == "HEAD";
    let request_id = call.request.request_id.clone();
    let mut consumer = FeedConsumer::new(Arc::clone(&api), call, defaults::PAGE_SIZE)?;
    // Read the first page before sending the HTTP status, so that a client whose start position has expired gets a 410.
    let first = consumer.next(Duration::ZERO).await?;
    if is_head {
        return Ok(Reply::raw(200, STREAM, Bytes::new()));
    }
    let (sender, source) = channel(1);
    let node = Arc::clone(&api);
    let task = async move {
        let ended = tokio::select! {
            biased;
            () = sender.closed() => return,
            () = node.stop_begun() => return,
            ended = send(&node, &mut consumer, first, &sender) => ended,
        };
        if let Err(error) = ended {
            let problem = serde_json::to_string(&error.to_wire(&request_id)).unwrap_or_default();
            let last = format!("event: problem\ndata: {problem}\n\n");
            let _unread = sender.send_timeout(Ok(last.into()), SEND_TIMEOUT).await;
        }
    };
    let task = punctual_api::offload::Caller::current().charge(task);
    let _ends_by_itself = api.runtime.spawn("events", Box::pin(task));
    Ok(Reply::stream(STREAM, StreamedBody::new(None, source))
        .with("cache-control", "no-store")
        .with("x-accel-buffering", "no"))
}

/// Sends pages of events until the client disconnects or stops reading.
async fn send(
    api: &Api,
    consumer: &mut FeedConsumer,
    mut page: wire::FeedEvents,
    sender: &Sender<io::Result<Bytes>>,
) -> Result<(), Error> {
    loop {
        let mut text = String::new();
        for event in &page.events {
            let data = serde_json::to_string(event)
                .map_err(|error| punctual_validate::problem::serialisation_error(&error))?;
            text += &format!("id: {}\ndata: {data}\n\n", event.event_id);
        }
        if page.events.is_empty() {
            // Send the position even without events. Otherwise a client with a narrow filter would keep an old position
            // until it expired.
            text = format!("id: {}\n\n", page.next);
        }
        if sender
            .send_timeout(Ok(text.into()), SEND_TIMEOUT)
            .await
            .is_err()
        {
            return Ok(());
        }
        page = consumer.next(HEARTBEAT).await?;
        if page.events.is_empty() && !page.more {
            // Check that this node is not partitioned, which would look like an idle cluster.
            api.consensus.read_barrier().await?;
        }
    }
}
