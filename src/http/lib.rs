//! Implements a node's HTTP server: connections, TLS, timeouts and limits. It passes complete requests to the API.
//!
//! Invariants:
//! 1. Every wait has a timeout: the first byte, the headers, the body, an idle connection, and a client that does not
//!    read.
//! 2. Connections, requests in progress, waiting requests and buffered bytes have limits. At a limit, a client that
//!    keeps the node waiting is disconnected; if there is none, the new request is told when to retry.
//! 3. When a client disconnects, the future of its request is dropped, even if it sent more data after the request.
//! 4. A request counts as in progress only once all of it has arrived.

#![cfg_attr(
    test,
    allow(
        clippy::cast_possible_truncation,
        clippy::cast_possible_wrap,
        clippy::cast_sign_loss,
        clippy::needless_pass_by_value,
        reason = "test data is small, and test doubles take what their traits give"
    )
)]

mod connections;
mod damaged;
mod framing;
mod http2_server;
mod known_headers;
mod request_reader;
mod self_wake;
mod standby;
mod timeouts;
pub mod tls;

#[cfg(test)]
mod tests;

pub use damaged::serve_damaged;
pub use standby::StandbyServer;

use std::convert::Infallible;
use std::future::Future;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Request, Version, header};
use axum::response::Response;
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper_util::rt::TokioIo;
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::tls::Tls;
use connections::{ActiveRequest, Connection, Connections, RequestMode};
use known_headers::KnownHeaders;
use punctual_api::Api;
use punctual_api::dispatch::RequestOrigin;
use punctual_api::reply::{JSON, Reply, StreamedBody};
use punctual_api::tenant_shares::RequestLimit;
use punctual_base::rt;
use punctual_budget::{Part, Permit, thresholds::SMALL_BODY};
use punctual_validate::problem::{Code, Error};
use punctual_wire::limits;
use request_reader::RequestClass;
use timeouts::TimeoutStream;

/// Size of the socket's send buffer. With a larger one, it could take minutes to see whether a slow client is still
/// reading.
const SEND_BUFFER: u32 = 256 * 1024;
/// Maximum size of the request line and headers.
const HEAD_BYTES: u32 = 64 * 1024;
/// Extra request slots for health checks and lease reports, used when the normal slots are full.
const RESERVED: usize = 256;
/// Memory reserved for a list request, which holds its page both as rows and as JSON.
const LIST_BYTES: usize = punctual_api::memory::PAGE_MEMORY;

/// The first byte of a TLS handshake.
const HANDSHAKE: u8 = 22;

/// The server's timeouts and limits.
#[derive(Clone, Copy, Debug)]
pub struct ServerConfig {
    /// Maximum number of open connections. A further connection replaces the one that has been idle for longest.
    pub connections_max: usize,
    /// Timeout from accepting a connection to its first request byte. A TLS handshake gets the same time in addition.
    pub first_byte: Duration,
    /// Timeout from the first byte of a request to the end of its headers.
    pub head: Duration,
    /// Timeout for each megabyte of a request body.
    pub body: Duration,
    /// Timeout from the end of a response to the next request.
    pub idle: Duration,
    /// Timeout for a response whose sending makes no progress.
    pub write: Duration,
    /// How long the rest of a rejected request is read and discarded, so that the client receives the error.
    pub linger: Duration,
    /// How long requests in progress may take to finish during shutdown.
    pub drain: Duration,
}

impl Default for ServerConfig {
    fn default() -> Self {
        Self {
            connections_max: 20_000,
            first_byte: Duration::from_secs(10),
            head: Duration::from_secs(10),
            body: Duration::from_secs(30),
            idle: Duration::from_secs(90),
            write: Duration::from_secs(30),
            linger: Duration::from_secs(10),
            drain: Duration::from_secs(10),
        }
    }
}

/// The state that all connections of a server share.
struct ServerState {
    api: Arc<Api>,
    tls: Option<Arc<Tls>>,
    config: ServerConfig,
    connections: Arc<Connections>,
    in_flight: RequestLimit,
    waiting: RequestLimit,
    reserved: RequestLimit,
    /// Limits each tenant's connections that have a request in progress, because those cannot be closed to make room
    /// for new ones.
    busy: RequestLimit,
    buffers: RequestLimit,
}

impl ServerState {
    fn new(api: Arc<Api>, tls: Option<Arc<Tls>>, config: ServerConfig) -> Arc<Self> {
        Arc::new(Self {
            in_flight: RequestLimit::shared("requests in progress", api.config.in_flight_max),
            waiting: RequestLimit::shared("waiting requests", api.config.waiting_max),
            reserved: RequestLimit::shared("extra health checks and lease reports", RESERVED),
            busy: RequestLimit::shared("connections", config.connections_max),
            buffers: RequestLimit::per_caller(
                "large bodies and lists",
                &limits::TENANT_BUFFER_BYTES,
            ),
            connections: Arc::default(),
            config,
            tls,
            api,
        })
    }

    /// Takes a concurrency slot for a request that has completely arrived.
    fn take_slot(&self, manner: RequestClass, share: Option<&Arc<str>>) -> Result<Permit, Error> {
        let places = match manner.waits {
            true => &self.waiting,
            false => &self.in_flight,
        };
        places
            .try_take(share)
            .or_else(|full| match manner.is_vital {
                true => self.reserved.try_take(share),
                false => Err(full),
            })
    }

    /// Counts `bytes` against the memory limit of the tenant that `share` names, so that its large bodies and lists
    /// leave memory for other tenants.
    async fn buffer(
        &self,
        share: Option<&Arc<str>>,
        bytes: usize,
    ) -> Result<Option<Permit>, Error> {
        match share.filter(|_| bytes > SMALL_BODY) {
            Some(share) => Box::pin(self.buffers.take(share, bytes)).await.map(Some),
            None => Ok(None),
        }
    }
}

/// Listens for clients.
///
/// # Errors
/// The operating system's error if the address cannot be bound.
pub fn listen(address: SocketAddr) -> std::io::Result<TcpListener> {
    rt::listen(address, Some(SEND_BUFFER))
}

/// Serves until `stop` resolves, then finishes the requests in progress and returns. With `tls`, it accepts only HTTPS.
pub async fn serve(
    api: Arc<Api>,
    listener: TcpListener,
    tls: Option<Arc<Tls>>,
    config: ServerConfig,
    stop: impl Future<Output = ()> + Send,
) {
    let shared = ServerState::new(api, tls, config);
    let _enforcing = enforce_budget(&shared);
    let places = Arc::new(Semaphore::new(config.connections_max));
    let graceful = GracefulShutdown::new();
    let mut stop = std::pin::pin!(stop);
    loop {
        let next = async {
            let pool = shared.api.budget().pool(Part::Connections);
            if pool.used() > pool.size() / 2 * 3 {
                // Accept connections no faster than idle ones are closed.
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            let stream = accept(&listener).await;
            (stream, take_slot(&shared.connections, &places).await)
        };
        let (stream, permit) = tokio::select! {
            biased;
            () = &mut stop => break,
            accepted = next => accepted,
        };
        let task = connection(Arc::clone(&shared), stream, permit, &graceful);
        let _detached = shared.api.runtime.spawn("http connection", Box::pin(task));
    }
    drop(listener);
    shared.api.begin_stop();
    if tokio::time::timeout(config.drain, graceful.shutdown())
        .await
        .is_err()
    {
        tracing::info!(
            "some requests did not finish before the shutdown timeout; closing their connections"
        );
    }
}

fn enforce_budget(shared: &Arc<ServerState>) -> rt::AbortOnDrop {
    let state = Arc::clone(shared);
    let task = Box::pin(async move { state.connections.enforce(state.api.budget()).await });
    shared.api.runtime.spawn("http memory", task).into()
}

async fn accept(listener: &TcpListener) -> TcpStream {
    let mut said = false;
    loop {
        match listener.accept().await {
            Ok((stream, _)) => return stream,
            Err(error) => {
                // Either there are too many open files, or the client has already left. The former may persist, so log
                // it once.
                if !std::mem::replace(&mut said, true) {
                    tracing::warn!(%error, "cannot accept connections; retrying");
                }
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
    }
}

/// Takes a slot for a new connection. If there is none, closes idle connections to free one.
async fn take_slot(
    connections: &Connections,
    places: &Arc<Semaphore>,
) -> Option<OwnedSemaphorePermit> {
    loop {
        if let Ok(place) = Arc::clone(places).try_acquire_owned() {
            return Some(place);
        }
        connections.close_quietest();
        // Retry after a timeout, because every connection may have a request in progress.
        let freed = Arc::clone(places).acquire_owned();
        if let Ok(place) = tokio::time::timeout(Duration::from_millis(50), freed).await {
            // This never fails, because the semaphore is never closed.
            return place.ok();
        }
    }
}

fn connection(
    shared: Arc<ServerState>,
    stream: TcpStream,
    place: Option<OwnedSemaphorePermit>,
    graceful: &GracefulShutdown,
) -> impl Future<Output = ()> + Send + use<> {
    if let Err(error) = stream.set_nodelay(true) {
        tracing::debug!(%error, "TCP_NODELAY");
    }
    let opened = shared.connections.open();
    opened.charge(shared.api.budget(), shared.tls.is_some());
    let watcher = graceful.watcher();
    async move {
        let _until_the_end = place;
        let serving = async {
            match &shared.tls {
                None => serve_http1(&shared, stream, &opened, watcher).await,
                // Boxed, because the TLS future is much larger and would otherwise enlarge every connection's task.
                Some(tls) => Box::pin(serve_tls(&shared, tls, stream, &opened, watcher)).await,
            }
        };
        tokio::select! {
            biased;
            () = opened.until_cut() => tracing::debug!("the connection limit is reached; closed a connection so that new ones can be accepted"),
            () = serving => {}
        }
    }
}

/// Performs the TLS handshake, then serves the connection with HTTP/1.1 or HTTP/2.
async fn serve_tls(
    shared: &Arc<ServerState>,
    tls: &Tls,
    mut stream: TcpStream,
    opened: &Arc<Connection>,
    watcher: Watcher,
) {
    let shaking = async {
        let mut first = [0];
        if stream.peek(&mut first).await? == 1 && first.first() != Some(&HANDSHAKE) {
            // Read the request first. Closing with unread bytes would reset the connection and lose the response.
            let _its_head = stream.read(&mut vec![0; 16_384]).await?;
            stream
                .write_all(&request_reader::https_required_response())
                .await?;
            stream.shutdown().await?;
            return Err(std::io::Error::other("the client does not use TLS"));
        }
        tls.accept(stream).await
    };
    let shaken = tokio::select! {
        biased;
        () = shared.api.stop_begun() => return,
        shaken = tokio::time::timeout(shared.config.first_byte, shaking) => shaken,
    };
    match shaken {
        Ok(Ok((stream, true))) => {
            Box::pin(http2_server::serve(shared, stream, opened, watcher)).await
        }
        Ok(Ok((stream, false))) => serve_http1(shared, stream, opened, watcher).await,
        Ok(Err(error)) => tracing::debug!(%error, "a TLS handshake failed"),
        Err(_) => tracing::debug!("a TLS handshake took too long"),
    }
}

/// Serves an HTTP/1.1 connection, one request at a time.
async fn serve_http1<S>(
    shared: &Arc<ServerState>,
    stream: S,
    opened: &Arc<Connection>,
    watcher: Watcher,
) where
    S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
{
    let io = TokioIo::new(TimeoutStream::new(
        stream,
        Arc::clone(opened),
        shared.config,
    ));
    // The API does its own routing. An axum router here would add a box and a clone to every request.
    let service = hyper::service::service_fn(|request: Request<Incoming>| {
        respond(Arc::clone(shared), Arc::clone(opened), request)
    });
    let mut builder = hyper::server::conn::http1::Builder::new();
    // Disable hyper's timeout in favour of `TimeoutStream`, which distinguishes idle connections from slow headers.
    builder
        .header_read_timeout(None)
        .max_buf_size(punctual_base::width::to_usize(HEAD_BYTES.into()));
    let serving = std::pin::pin!(watcher.watch(builder.serve_connection(io, service)));
    if let Err(error) = self_wake::filtered(serving).await {
        tracing::debug!(%error, "an API connection ended with an error");
    }
}

async fn respond(
    shared: Arc<ServerState>,
    connection: Arc<Connection>,
    request: Request<Incoming>,
) -> Result<Response, Infallible> {
    let exchange = ActiveRequest::new(connection, Arc::clone(&shared.connections));
    let (head, mut body) = request.into_parts();
    let mut reply = reply(&shared, &exchange, &head, &mut body).await;
    exchange.set_buffered(reply.body.len());
    let pool = shared.api.budget().pool(Part::Connections);
    if pool.used() > pool.size() && reply.header("connection").is_none() {
        reply = reply.with("connection", "close");
    }
    let body = match reply.stream.take() {
        Some(pieces) => streamed_body(&pieces, exchange),
        None => Body::from(std::mem::take(&mut reply.body)),
    };
    Ok(to_response(reply, body))
}

async fn reply(
    shared: &ServerState,
    exchange: &ActiveRequest,
    head: &Parts,
    body: &mut Incoming,
) -> Reply {
    let known = KnownHeaders::of(&head.headers);
    let mut space = [0; 32];
    let id = request_reader::request_id(&shared.api, &known, &mut space);
    let handled = handle_request(shared, exchange, head, &known, body, id).await;
    let budget = shared.api.budget();
    match handled.and_then(|reply| exchange.charge_response(budget, &reply).map(|()| reply)) {
        Ok(reply) => reply,
        Err(error) => {
            shared.api.metrics.count_rejection(error.code);
            let reply = Reply::problem(&error, id).with("x-request-id", id);
            match error.code {
                // Close the connection, because a proxy may disagree about where a malformed request ends.
                Code::MalformedRequest | Code::NotImplemented => reply.with("connection", "close"),
                // Let the client find another node.
                Code::Stopping | Code::OutcomeUnknown => reply.with("connection", "close"),
                _ => reply,
            }
        }
    }
}

/// Builds a streamed body. It keeps the guards in `lasts` alive, so that the request counts as in progress until the
/// body ends.
fn streamed_body(pieces: &StreamedBody, lasts: impl Send + 'static) -> Body {
    let Some(mut source) = pieces.take() else {
        return Body::empty();
    };
    Body::from_stream(futures::stream::poll_fn(move |context| {
        let _held = &lasts;
        source.poll_recv(context)
    }))
}

async fn handle_request(
    shared: &ServerState,
    exchange: &ActiveRequest,
    head: &Parts,
    known: &KnownHeaders<'_>,
    body: &mut Incoming,
    id: &str,
) -> Result<Reply, Error> {
    let began = shared.api.runtime.clock().wall();
    let route = shared
        .api
        .routes
        .route(head.method.as_str(), head.uri.path());
    let credential = request_reader::check(&shared.api, head, known, route, exchange.last_token())?;
    let manner = request_reader::classify(&shared.api, head, route);
    let caller = shared.api.share_of(credential);
    let share = caller.as_ref();
    let budget = shared.api.budget();
    let bytes = match manner.lists {
        true => LIST_BYTES,
        false => request_reader::length(body),
    };
    // With a memory limit, the part `bodies` already gives each tenant a share.
    let buffered = share.filter(|_| !budget.is_limited() || manner.lists);
    let _buffer = shared.buffer(buffered, bytes).await?;
    let body = request_reader::body(exchange, body, shared.config.body, budget, &caller).await?;
    let request = request_reader::request(head, credential, body, id, began)?;
    exchange.work(match manner.waits {
        true => RequestMode::LongPoll,
        false => RequestMode::Immediate,
    });
    let _place = shared.take_slot(manner, share)?;
    // HTTP/2 requests do not count against the tenant's limit on busy connections, because they share a connection.
    let _connection = shared
        .busy
        .take_share(share.filter(|_| head.version < Version::HTTP_2))?;
    if manner.lists {
        if let Some(index) = manner.min_index {
            Box::pin(shared.api.wait_for_index(index)).await?;
        }
        if !budget.is_limited() {
            Box::pin(exchange.reserve_buffer(LIST_BYTES)).await?;
        }
    }
    if let Some(pages) = shared.api.pages_at(&request.path) {
        let visit = request_reader::page_request(request, head);
        return Ok(pages.respond(Arc::clone(&shared.api), visit).await);
    }
    // Boxed, because hyper copies the whole future of a request when it begins and again when it ends.
    let answered = Box::pin(shared.api.respond_on(route, request, RequestOrigin::Client));
    if !manner.waits {
        return Ok(answered.await);
    }
    Box::pin(long_poll(shared, answered)).await
}

/// Waits for a response for as long as this node can serve.
async fn long_poll(
    shared: &ServerState,
    answered: impl Future<Output = Reply>,
) -> Result<Reply, Error> {
    tokio::select! {
        biased;
        reply = answered => Ok(reply),
        // This drops the long poll. A lease that was just being granted to it is undone, without costing the job an
        // attempt.
        () = shared.api.stop_begun() => {
            Err(Error::new(Code::Stopping, "the node is stopping; use another node"))
        }
        () = shared.api.disk_stall.begun() => {
            Err(Error::disk_stalled(Code::OutcomeUnknown, "use another node"))
        }
    }
}

/// Converts a header name, without parsing or allocating for the most common ones.
fn header_name(name: &str) -> Result<HeaderName, header::InvalidHeaderName> {
    Ok(match name {
        "etag" => header::ETAG,
        "location" => header::LOCATION,
        "x-request-id" => const { HeaderName::from_static("x-request-id") },
        "x-log-index" => const { HeaderName::from_static("x-log-index") },
        "x-outcome" => const { HeaderName::from_static("x-outcome") },
        other => other.try_into()?,
    })
}

fn to_response(reply: Reply, body: Body) -> Response {
    let made = || -> Result<_, axum::http::Error> {
        let mut headers = HeaderMap::with_capacity(reply.headers.len() + 2);
        if !reply.content_type.is_empty() {
            let media = match &*reply.content_type {
                JSON => const { HeaderValue::from_static(JSON) },
                other => other.try_into()?,
            };
            headers.append(header::CONTENT_TYPE, media);
        }
        for (name, value) in reply.headers {
            headers.append(header_name(&name)?, value.try_into()?);
        }
        headers.append(
            header::X_CONTENT_TYPE_OPTIONS,
            const { HeaderValue::from_static("nosniff") },
        );
        let mut response = Response::new(body);
        *response.status_mut() = reply.status.try_into()?;
        *response.headers_mut() = headers;
        Ok(response)
    };
    made().unwrap_or_else(|error| {
        tracing::error!(%error, "a response has an invalid header");
        let mut plain = Response::new(Body::empty());
        *plain.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
        plain
    })
}
