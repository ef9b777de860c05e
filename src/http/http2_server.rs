//! Serves HTTP/2 connections, with the same limits and timeouts as HTTP/1.1. Clients select HTTP/2 in the TLS
//! handshake.
//!
//! Invariants:
//! 1. Each stream is tracked and aborted separately, so an unread response does not affect other streams.
//! 2. A connection with no traffic and no request in progress is closed after the same timeouts as in HTTP/1.1. It is
//!    closed earlier if the client ignores pings.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{Method, Request};
use axum::response::Response;
use futures::FutureExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::graceful::Watcher;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;

use super::connections::{ActiveRequest, CHUNK_BYTES, Connection};
use super::self_wake::next_frame;
use super::timeouts::LINGER_BYTES;
use super::{HEAD_BYTES, ServerConfig, ServerState, reply, streamed_body, to_response};
use punctual_api::reply::Reply;
use punctual_validate::problem::{Code, Error};

/// Maximum number of concurrent requests on one connection. Clients queue any further requests.
const STREAMS_MAX: u32 = 128;
/// Flow control windows: the unread bytes that a client may send per stream, and per connection.
const STREAM_WINDOW: u32 = 64 * 1024;
const CONNECTION_WINDOW: u32 = 256 * 1024;

/// What the streams of one connection share.
struct StreamContext {
    shared: Arc<ServerState>,
    carrier: Arc<Connection>,
    go_away: Arc<Notify>,
}

/// Serves a connection until it ends.
pub(super) async fn serve<S>(
    shared: &Arc<ServerState>,
    stream: S,
    carrier: &Arc<Connection>,
    watcher: Watcher,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let go_away = Arc::new(Notify::new());
    let config = shared.config;
    let mut builder = http2::Builder::new(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .keep_alive_interval(config.write)
        .keep_alive_timeout(config.write)
        .max_concurrent_streams(STREAMS_MAX)
        .max_header_list_size(HEAD_BYTES)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_send_buf_size(CHUNK_BYTES);
    let context = Arc::new(StreamContext {
        shared: Arc::clone(shared),
        carrier: Arc::clone(carrier),
        go_away: Arc::clone(&go_away),
    });
    let service = service_fn(move |request: Request<Incoming>| {
        respond(Arc::clone(&context), request).boxed()
    });
    let mut connection = std::pin::pin!(builder.serve_connection(TokioIo::new(stream), service));
    let serving = async {
        let _shutdown_waits_for_it = watcher;
        tokio::select! {
            biased;
            () = go_away.notified() => {}
            () = shared.api.stop_begun() => {}
            served = connection.as_mut() => return served,
        }
        connection.as_mut().graceful_shutdown();
        connection.await
    };
    tokio::select! {
        biased;
        () = idle_timeout(carrier, &config) => tracing::debug!("the connection has stalled"),
        served = serving => {
            if let Err(error) = served {
                tracing::debug!(%error, "an API connection ended with an error");
            }
        }
    }
}

/// Resolves when a connection has been idle for longer than its timeout.
async fn idle_timeout(carrier: &Connection, config: &ServerConfig) {
    loop {
        let allowed = match carrier.begun() {
            0 => config.first_byte,
            _ => config.idle,
        };
        let left = allowed.saturating_sub(carrier.quiet_for());
        if left == Duration::ZERO {
            return;
        }
        tokio::time::sleep(left).await;
    }
}

/// Reads and discards the rest of a rejected request for a while. Some clients, such as httpx, read the response only
/// after they have sent the whole body, and hang if its stream is reset.
async fn discard(shared: Arc<ServerState>, mut body: Incoming) {
    let reading = async {
        let mut left = LINGER_BYTES;
        while left > 0
            && let Some(Ok(frame)) = next_frame(&mut body).await
        {
            left = left.saturating_sub(frame.data_ref().map_or(0, |data| data.len()));
        }
    };
    tokio::select! {
        biased;
        () = shared.api.stop_begun() => {}
        () = tokio::time::sleep(shared.config.linger) => {}
        () = reading => {}
    }
}

async fn respond(
    context: Arc<StreamContext>,
    request: Request<Incoming>,
) -> Result<Response, Infallible> {
    let (head, mut body) = request.into_parts();
    let (shared, is_head) = (&context.shared, head.method == Method::HEAD);
    let stream = shared.connections.open_stream(&context.carrier);
    let exchange = ActiveRequest::new(Arc::clone(&stream), Arc::clone(&shared.connections));
    let mut reply = tokio::select! {
        biased;
        () = stream.until_cut() => {
            let detail = "the request arrived too slowly while other requests were waiting; try again";
            Reply::problem(&Error::new(Code::TooManyRequests, detail), "")
        }
        reply = reply(shared, &exchange, &head, &mut body) => reply,
    };
    if reply.status >= 400 && !body.is_end_stream() {
        let task = discard(Arc::clone(shared), body).boxed();
        let _detached = shared.api.runtime.spawn("http discard", task);
    }
    // The `Connection` header is valid only in HTTP/1.1. GOAWAY sends the client of an unavailable node elsewhere.
    if reply.status == 503 && reply.header("connection").is_some() {
        context.go_away.notify_one();
    }
    reply.headers.retain(|(name, _)| name != "connection");
    if is_head {
        return Ok(to_response(reply, Body::empty()));
    }
    if let Some(pieces) = reply.stream.take() {
        return Ok(to_response(
            reply,
            streamed_body(&pieces, (exchange, stream)),
        ));
    }
    exchange.set_response(std::mem::take(&mut reply.body));
    drop(exchange);
    let mut response = to_response(reply, Body::empty());
    let pieces = futures::stream::unfold(stream, |stream| async move {
        let piece = stream.next_chunk()?;
        Some((piece, stream))
    });
    *response.body_mut() = Body::from_stream(pieces);
    Ok(response)
}
