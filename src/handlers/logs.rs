//! Handles the endpoints that append, read, stream and download job logs, and that set a queue's log size limit.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::mpsc::{Sender, channel};

use punctual_api::access::Permission;
use punctual_api::actions::{self, unexpected};
use punctual_api::logs::read::LogReader;
use punctual_api::logs::write::{self, append_logs};
use punctual_api::offload::Caller;
use punctual_api::reply::{Reply, StreamedBody};
use punctual_api::request::Call;
use punctual_api::routes::{LongPoll, RepeatWith, Route, handler};
use punctual_api::{Api, leases as lease};
use punctual_model::command::admin::AdminCommand;
use punctual_model::command::outcome::{Outcome, Refusal};
use punctual_model::log::PutLogLimit;
use punctual_validate::field_errors::{FieldPath, ValidationErrors};
use punctual_validate::problem::{Code, Error, serialisation_error};
use punctual_wire::{self as wire, limits};

const STREAM: &str = "text/event-stream";
const BYTES: &str = "application/octet-stream";
const LIMIT: &str = "/v1/queues/{queue}/log-limit";
/// Maximum time between two messages of a stream. It is well below the read timeouts of proxies.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// How long a response waits for a client that reads nothing.
const SEND_TIMEOUT: Duration = Duration::from_secs(30);

type BodySender = Sender<io::Result<Bytes>>;

pub(super) fn routes() -> Vec<Route> {
    let mut rows = reads();
    rows.extend([
        Route::new("POST", "/v1/leases:log", "appendLogs", handler!(append, Small))
            .summary(
                "leases",
                "Appends output to the logs of running jobs. It does not renew their leases.",
            )
            .asks_leader()
            .scoped()
            .needs(Permission::Work)
            .repeated_with(RepeatWith::Nothing)
            .request::<wire::AppendLogs>()
            .response::<wire::AppendLogsResult>(200, "A result for each item, in order."),
        Route::new("GET", LIMIT, "getLogLimit", handler!(get_limit, Small))
            .summary(
                "queues",
                "Reads how much of each attempt's log a queue keeps.",
            )
            .reads()
            .scoped()
            .response::<wire::LogLimit>(200, "The limit.")
            .errors(&[Code::QueueNotFound]),
        Route::new("PUT", LIMIT, "putLogLimit", handler!(put_limit, Small))
            .summary(
                "queues",
                "Sets how much of each attempt's log a queue keeps; `{}` restores the default.",
            )
            .writes()
            .needs(Permission::Operate)
            .takes_force()
            .request::<wire::LogLimit>()
            .response::<wire::LogLimit>(200, "The object was updated, or already had this content. The `X-Outcome` header says which.")
            .errors(&[Code::QueueNotFound]),
    ]);
    rows
}

fn reads() -> Vec<Route> {
    const ATTEMPT: &str = "An attempt number, or `all`. By default the log starts at the latest attempt and continues with later ones.";
    let read = |pattern, id, handler, summary| {
        Route::new("GET", pattern, id, handler)
            .summary("executions", summary)
            .reads()
            .param("attempt", "string", ATTEMPT)
            .param(
                "cursor",
                "string",
                "The `next_cursor` of the previous page. Send the same `attempt` as before.",
            )
            .param(
                "tail_bytes",
                "integer",
                "Without a cursor: start this many bytes before the end.",
            )
            .errors(&[Code::TenantNotFound, Code::ExecutionNotFound])
    };
    let pages = read(
        "/v1/tenants/{tenant}/executions/{execution}/logs",
        "getExecutionLogs",
        handler!(page, Small),
        "Reads a page of an execution's log, or waits for more. The token must be able to see payloads.",
    )
    .param("wait_ms", "integer", "How long to wait for output.")
    .param("carriage_returns", "boolean", "Keep the carriage returns that redraw a line. By default they become newlines.")
    .response::<wire::LogPage>(200, "The output, if any, and the cursor for the next request.");
    vec![
        Route { waits: LongPoll::IfAsked, ..pages },
        read(
            "/v1/tenants/{tenant}/executions/{execution}/logs:stream",
            "streamExecutionLogs",
            handler!(stream, Small),
            "Streams an execution's log as server-sent events until it is finished. `Last-Event-ID` overrides `cursor`.",
        )
        .raw_response(200, "The `data` of each message is a `LogPage`.", STREAM),
        read(
            "/v1/tenants/{tenant}/executions/{execution}/logs:download",
            "downloadExecutionLogs",
            handler!(download, Small),
            "Downloads an execution's log so far.",
        )
        .raw_response(200, "The bytes that the job wrote, unfiltered, with a marker line for each gap.", BYTES),
    ]
}

async fn append(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::AppendLogs = call.body()?;
    let mut issues = ValidationErrors::default();
    let worker = lease::required_worker(&mut issues, &body.worker_id);
    issues.length(
        &FieldPath::Root.key("logs"),
        body.logs.len(),
        &limits::BATCH_ITEMS,
    );
    let outputs = write::outputs(&mut issues, body.logs);
    let worker = issues.finish_with(worker)?;
    Reply::json(200, &append_logs(&api, &call, &worker, &outputs).await?)
}

async fn get_limit(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (queue, state) = (call.queue()?, api.state(&call));
    let row = state
        .queue_numbers
        .get(&queue)
        .and_then(|no| state.queues.get(no));
    let mut limit = wire::LogLimit::default();
    limit.max_bytes = row.ok_or(Refusal::QueueNotFound)?.log_max_bytes;
    Reply::json(200, &limit)
}

async fn put_limit(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let body: wire::LogLimit = call.body()?;
    let queue = call.queue()?;
    let (mut issues, root) = (ValidationErrors::default(), FieldPath::Root);
    let max_bytes = body
        .max_bytes
        .map(|max| issues.number(&root.key("max_bytes"), max, &limits::LOG_BYTES));
    issues.finish()?;
    let purpose = api.write_context(&call, None)?;
    let object = format!("queue {queue}");
    let command = AdminCommand::PutLogLimit(PutLogLimit { queue, max_bytes });
    let done = actions::admin::administer(&api, &call, object, &purpose, command).await?;
    let Outcome::Written { written, .. } = done.outcome else {
        return Err(unexpected(&done.outcome));
    };
    Ok(Reply::json(200, &body)?
        .at_index(done.index)
        .outcome(written)
        .replayed(done.is_replayed))
}

async fn page(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let wait = call.wait()?.to_duration();
    let mut _slot = None;
    if !wait.is_zero() {
        _slot = Some(api.logs.readers.try_take(call.rights.share.as_ref())?);
        // Make sure that this node's state is up to date. The dispatcher does that for ordinary reads, but not for long
        // polls.
        api.consensus.read_barrier().await?;
    }
    let page = LogReader::open(api, call)?.page(wait).await?;
    Ok(Reply::json(200, &page)?.with("cache-control", "no-store"))
}

/// Builds a streamed response. A separate task runs `send` to write its body.
fn streamed<F>(
    api: &Arc<Api>,
    call: Call,
    media: &'static str,
    send: impl FnOnce(LogReader, BodySender) -> F,
) -> Result<Reply, Error>
where
    F: Future<Output = ()> + Send + 'static,
{
    let is_head = call.request.method == "HEAD";
    let slot = api.logs.readers.try_take(call.rights.share.as_ref())?;
    let reader = LogReader::open(Arc::clone(api), call)?;
    if is_head {
        return Ok(Reply::raw(200, media, Bytes::new()));
    }
    let (sink, source) = channel(1);
    let (node, sending) = (Arc::clone(api), send(reader, sink.clone()));
    let task = async move {
        let _until_done = slot;
        tokio::select! {
            biased;
            () = sink.closed() => {}
            // End with an error, so that a truncated download does not look complete.
            () = node.stop_begun() => abort(&sink, "the node is stopping").await,
            () = sending => {}
        }
    };
    let _ends_by_itself = api
        .runtime
        .spawn("log", Box::pin(Caller::current().charge(task)));
    Ok(Reply::stream(media, StreamedBody::new(None, source))
        .with("cache-control", "no-store")
        .with("x-accel-buffering", "no"))
}

async fn abort(sink: &BodySender, reason: &str) {
    let _unread = sink
        .send_timeout(Err(io::Error::other(reason.to_owned())), SEND_TIMEOUT)
        .await;
}

async fn stream(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    let (node, request_id) = (Arc::clone(&api), call.request.request_id.clone());
    streamed(&api, call, STREAM, |reader, sink| async move {
        if let Err(error) = send_events(&node, reader, &sink).await {
            let problem = serde_json::to_string(&error.to_wire(&request_id)).unwrap_or_default();
            let last = format!("event: problem\ndata: {problem}\n\n");
            let _unread = sink.send_timeout(Ok(last.into()), SEND_TIMEOUT).await;
        }
    })
}

async fn send_events(api: &Api, mut reader: LogReader, sink: &BodySender) -> Result<(), Error> {
    let (mut wait, mut was_cut_off) = (Duration::ZERO, false);
    loop {
        let page = reader.page(wait).await?;
        let is_quiet = page.entries.is_empty() && !page.finished;
        let mut text = format!("id: {}\n", page.next_cursor);
        if !is_quiet {
            let data = serde_json::to_string(&page).map_err(|error| serialisation_error(&error))?;
            text += &format!("data: {data}\n");
        }
        text.push('\n');
        if sink
            .send_timeout(Ok(text.into()), SEND_TIMEOUT)
            .await
            .is_err()
            || page.finished
        {
            return Ok(());
        }
        // Check that this node is not partitioned, which would look like a silent job. Tolerate one failure, which may
        // be an election.
        was_cut_off = match is_quiet {
            true => match api.consensus.read_barrier().await {
                Err(error) if was_cut_off => return Err(error.into()),
                barrier => barrier.is_err(),
            },
            false => false,
        };
        wait = HEARTBEAT;
    }
}

async fn download(api: Arc<Api>, call: Call) -> Result<Reply, Error> {
    // The execution id is safe to put in this header, because the header is sent only after `LogReader` has validated
    // the id.
    let disposition = format!("attachment; filename=\"{}.log\"", call.part("execution"));
    let reply = streamed(&api, call, BYTES, |reader, sink| async move {
        if let Err(error) = send_bytes(reader, &sink).await {
            abort(&sink, &error.detail).await;
        }
    })?;
    Ok(reply.with("content-disposition", disposition))
}

async fn send_bytes(mut reader: LogReader, sink: &BodySender) -> Result<(), Error> {
    let (mut attempt, mut is_line_open) = (None, false);
    while let Some(part) = reader.raw().await? {
        let mut bytes = Vec::new();
        for (span, segment) in part.segments {
            let is_new = attempt
                .replace(span.attempt)
                .is_some_and(|last| last != span.attempt);
            let heading = is_new.then(|| format!("[punctual: attempt {}]", span.attempt));
            let marker = (segment.dropped > 0).then(|| wire::LogEntry::marker_for(segment.dropped));
            for line in heading.into_iter().chain(marker) {
                bytes.extend(std::mem::take(&mut is_line_open).then_some(b'\n'));
                bytes.extend_from_slice(line.as_bytes());
                bytes.push(b'\n');
            }
            is_line_open = segment.bytes.last().is_some_and(|last| *last != b'\n');
            bytes.extend(segment.bytes);
        }
        if sink
            .send_timeout(Ok(bytes.into()), SEND_TIMEOUT)
            .await
            .is_err()
        {
            return Err(Error::new(Code::Internal, "the client stopped reading"));
        }
    }
    Ok(())
}
