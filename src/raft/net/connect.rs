//! Sends requests to other nodes over TCP. It keeps one connection per node and connection kind, opened on first use
//! and reopened after a failure.

mod keepalive;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::super::NodeAddress;
use super::super::transport::{ConnectionKind, PeerError, PeerTransport};
use super::frame::{Frame, FrameHeader, FrameKind, IDLE, WRITES_MAX, body_max, write_all};
use super::peer_identity::LocalPeer;
use super::stream::{BoxedReader, Stream, plain, tls_failed};
use punctual_base::rt::{AbortOnDrop, Runtime};

/// Connection timeout. An attempt may outlast the request that started it, because a handshake takes two or three round
/// trips and a heartbeat allows only one.
const CONNECT: Duration = Duration::from_secs(1);
/// Delays in milliseconds between probes of a node whose connection closed. An exiting process may still accept a few
/// connections.
const PROBES: [u64; 7] = [1, 2, 4, 8, 16, 32, 64];
/// Initial and maximum backoff after a failed connection attempt. Requests fail immediately during the backoff.
const PAUSE_MIN: Duration = Duration::from_millis(20);
pub(crate) const PAUSE_MAX: Duration = Duration::from_millis(500);

/// A [`PeerTransport`] over TCP. Clones share the connections.
#[derive(Clone)]
pub struct TcpTransport {
    shared: Arc<TransportState>,
}

struct TransportState {
    local: LocalPeer,
    rt: Arc<dyn Runtime>,
    forward_rt: Arc<dyn Runtime>,
    links: Mutex<BTreeMap<(u64, ConnectionKind, String), Arc<PeerLink>>>,
    /// The nodes for which [`PeerTransport::is_unreachable`] holds.
    unreachable: Mutex<BTreeSet<u64>>,
}

/// The connection and reconnect state for one node and connection kind.
#[derive(Default)]
struct PeerLink {
    /// Locked while connecting, so that concurrent requests share one attempt.
    state: Arc<tokio::sync::Mutex<LinkState>>,
    /// Whether a connection ever succeeded. If not, a refused connection does not prove that the node is down.
    was_open: AtomicBool,
}

#[derive(Default)]
struct LinkState {
    connection: Option<Arc<Connection>>,
    failures: u32,
    not_before: Option<Instant>,
}

/// An unanswered request, with its size and deadline.
type PendingRequest = (oneshot::Sender<Bytes>, usize, Instant);

struct Connection {
    queue: mpsc::Sender<Frame>,
    pending: Mutex<BTreeMap<u64, PendingRequest>>,
    next: AtomicU64,
    /// When the last frame arrived. If none arrives before a request times out, the connection is closed.
    heard: Mutex<Instant>,
    /// Size of the frame that is being read.
    receiving_bytes: AtomicUsize,
    /// When the last request was sent, not counting pings.
    used: Mutex<Instant>,
    /// Wakes [`keepalive`] after such a request.
    requested: Arc<Notify>,
    broken: AtomicBool,
    tasks: Mutex<Vec<AbortOnDrop>>,
}

impl TcpTransport {
    /// Creates a transport for the given local node, with its tasks on `rt`.
    #[must_use]
    pub fn new(presence: LocalPeer, rt: Arc<dyn Runtime>) -> Self {
        Self::forwarding_on(presence, Arc::clone(&rt), rt)
    }

    /// Like [`Self::new`], but runs forwarding connections on `forward_rt`, so that forwarded requests stay on the
    /// API's threads.
    #[must_use]
    pub fn forwarding_on(
        presence: LocalPeer,
        rt: Arc<dyn Runtime>,
        forward_rt: Arc<dyn Runtime>,
    ) -> Self {
        let shared = TransportState {
            local: presence,
            rt,
            forward_rt,
            links: Mutex::default(),
            unreachable: Mutex::default(),
        };
        Self {
            shared: Arc::new(shared),
        }
    }
}

impl PeerTransport for TcpTransport {
    fn call(
        &self,
        to: u64,
        address: &NodeAddress,
        priority: ConnectionKind,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let shared = Arc::clone(&self.shared);
        let address = address.peer.clone();
        let until = Instant::now() + deadline;
        Box::pin(async move {
            if request.len() > body_max(priority) {
                let len = request.len();
                return Err(PeerError::Unreachable(format!(
                    "the message is too large ({len} bytes)"
                )));
            }
            let link = shared.link(to, priority, &address);
            let connection = shared
                .connection(&link, to, priority, &address, until)
                .await?;
            let response = connection.call(request, until).await?;
            shared.unreachable.lock().remove(&to);
            Ok(response)
        })
    }

    fn is_unreachable(&self, node: u64) -> bool {
        self.shared.unreachable.lock().contains(&node)
    }

    fn check_peer(
        &self,
        to: u64,
        address: &NodeAddress,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<(), PeerError>> {
        let shared = Arc::clone(&self.shared);
        let address = address.peer.clone();
        let until = Instant::now() + deadline;
        Box::pin(async move {
            let greeting = async {
                let socket = TcpStream::connect(&address).await;
                shared
                    .greet(socket, to, ConnectionKind::Control, &address)
                    .await
            };
            let greeted = timeout_at(until, greeting).await;
            let greeted =
                greeted.unwrap_or_else(|_| Err("the request to the other node timed out".into()));
            greeted
                .map(drop)
                .map_err(|why| PeerError::Unreachable(format!("{address}: {why}")))
        })
    }

    fn wait_for_exit(&self, to: u64, address: &NodeAddress) -> BoxFuture<'static, ()> {
        let shared = Arc::clone(&self.shared);
        let address = address.peer.clone();
        Box::pin(async move {
            let (priority, link) = (
                ConnectionKind::Control,
                shared.link(to, ConnectionKind::Control, &address),
            );
            loop {
                let until = Instant::now() + CONNECT;
                let made = shared
                    .connection(&link, to, priority, &address, until)
                    .await;
                if let Ok(connection) = made {
                    // The write queue closes when the connection breaks or is replaced.
                    let queue = connection.queue.clone();
                    let was_broken = connection.is_broken();
                    drop(connection);
                    if !was_broken {
                        queue.closed().await;
                    }
                }
                if link.was_open.load(Ordering::Relaxed) && is_refused(&address).await {
                    return;
                }
                sleep(PAUSE_MAX).await;
            }
        })
    }
}

/// Whether connections to `address` are actively refused. A timeout does not count.
async fn is_refused(address: &str) -> bool {
    for pause in PROBES {
        match timeout(CONNECT, TcpStream::connect(address)).await {
            Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => return true,
            // A listener that is closing may still accept or reset a connection, so try again.
            Ok(_) => sleep(Duration::from_millis(pause)).await,
            Err(_) => return false,
        }
    }
    false
}

impl TransportState {
    fn runtime(&self, priority: ConnectionKind) -> &dyn Runtime {
        match priority {
            ConnectionKind::Forward => self.forward_rt.as_ref(),
            _ => self.rt.as_ref(),
        }
    }

    fn link(&self, to: u64, priority: ConnectionKind, address: &str) -> Arc<PeerLink> {
        let mut links = self.links.lock();
        // If the node's address has changed, drop the link to its old address.
        links.retain(|(id, l, a), _| !(*id == to && *l == priority && a != address));
        Arc::clone(links.entry((to, priority, address.to_owned())).or_default())
    }

    async fn connection(
        self: &Arc<Self>,
        link: &Arc<PeerLink>,
        to: u64,
        priority: ConnectionKind,
        address: &str,
        until: Instant,
    ) -> Result<Arc<Connection>, PeerError> {
        let busy = |_| PeerError::Unreachable("still connecting".into());
        let locking = Arc::clone(&link.state).lock_owned();
        let mut state = timeout_at(until, locking).await.map_err(busy)?;
        if let Some(open) = state.connection.as_ref().filter(|c| c.is_usable()) {
            return Ok(Arc::clone(open));
        }
        state.connection = None;
        if state.not_before.is_some_and(|at| Instant::now() < at) {
            return Err(PeerError::Unreachable(
                "the last connection to the other node failed a moment ago; waiting before the next attempt".into(),
            ));
        }
        let (shared, link, address) = (Arc::clone(self), Arc::clone(link), address.to_owned());
        let (tell, told) = oneshot::channel();
        let connecting = async move {
            let made = shared
                .connect(&link, &mut state, to, priority, &address)
                .await;
            let _kept_for_the_next_call = tell.send(made);
        };
        let _ends_in_time = self
            .runtime(priority)
            .spawn("peer handshake", Box::pin(connecting));
        let made = timeout_at(until, told).await.map_err(busy)?;
        made.unwrap_or_else(|_| Err(PeerError::Unreachable("this node is stopping".into())))
    }

    async fn connect(
        self: &Arc<Self>,
        link: &PeerLink,
        state: &mut LinkState,
        to: u64,
        priority: ConnectionKind,
        address: &str,
    ) -> Result<Arc<Connection>, PeerError> {
        let until = Instant::now() + CONNECT;
        let socket = self.dial(to, address).await;
        let made = timeout_at(until, self.greet(socket, to, priority, address)).await;
        let made =
            made.unwrap_or_else(|_| Err("the handshake with the other node timed out".into()));
        match made {
            Ok(stream) => {
                let connection = Connection::start(stream, priority, self.runtime(priority));
                if matches!(priority, ConnectionKind::Forward | ConnectionKind::Log) {
                    let watch = keepalive::watch(
                        Arc::downgrade(&connection),
                        Arc::downgrade(self),
                        to,
                        priority,
                        address.to_owned(),
                    );
                    let task = self
                        .runtime(priority)
                        .spawn("peer keepalive", Box::pin(watch));
                    connection.tasks.lock().push(task.into());
                }
                link.was_open.store(true, Ordering::Relaxed);
                state.failures = 0;
                state.not_before = None;
                state.connection = Some(Arc::clone(&connection));
                Ok(connection)
            }
            Err(why) => {
                let pause = PAUSE_MIN
                    .saturating_mul(1 << state.failures.min(8))
                    .min(PAUSE_MAX);
                state.failures = state.failures.saturating_add(1);
                state.not_before = Some(Instant::now() + pause);
                Err(PeerError::Unreachable(format!("{address}: {why}")))
            }
        }
    }
}

impl TransportState {
    /// Opens a socket, and notes whether the node's machine responded. Its kernel does so however busy the node is.
    async fn dial(&self, to: u64, address: &str) -> io::Result<TcpStream> {
        let socket = timeout(CONNECT, TcpStream::connect(address)).await;
        match socket {
            Ok(_) => self.unreachable.lock().remove(&to),
            Err(_) => self.unreachable.lock().insert(to),
        };
        socket?
    }

    /// Completes the handshake on a new socket.
    async fn greet(
        &self,
        socket: io::Result<TcpStream>,
        to: u64,
        priority: ConnectionKind,
        address: &str,
    ) -> Result<Stream, String> {
        let own = &self.local;
        let mut stream = socket.and_then(plain).map_err(|e| e.to_string())?;
        if let Some(tls) = &own.tls {
            let secured = tls.connect(address, stream).await;
            stream = secured.map_err(|error| tls_failed(&error))?;
        }
        own.initiate_handshake(&mut stream, to, priority, self.rt.as_ref())
            .await?;
        Ok(stream)
    }
}

impl Connection {
    fn start(stream: Stream, priority: ConnectionKind, rt: &dyn Runtime) -> Arc<Self> {
        let (reader, writer) = stream.into_inner();
        let (queue, frames) = mpsc::channel(WRITES_MAX);
        let connection = Arc::new(Self {
            queue,
            pending: Mutex::default(),
            next: AtomicU64::new(1),
            heard: Mutex::new(Instant::now()),
            receiving_bytes: AtomicUsize::new(0),
            used: Mutex::new(Instant::now()),
            requested: Arc::default(),
            broken: AtomicBool::new(false),
            tasks: Mutex::default(),
        });
        let weak = Arc::downgrade(&connection);
        let reading = rt.spawn(
            "peer answers",
            Box::pin(read_responses(reader, priority, weak)),
        );
        let weak = Arc::downgrade(&connection);
        let writing = rt.spawn(
            "peer requests",
            Box::pin(async move {
                write_all(writer, frames, priority).await;
                if let Some(connection) = weak.upgrade() {
                    connection.give_up();
                }
            }),
        );
        connection
            .tasks
            .lock()
            .extend([reading.into(), writing.into()]);
        connection
    }

    /// Whether the connection can carry a new request. After a long idle time, the other side may be about to close it.
    fn is_usable(&self) -> bool {
        let idle = self.pending.lock().is_empty() && self.used.lock().elapsed() > IDLE / 2;
        !idle && !self.is_broken()
    }

    fn is_broken(&self) -> bool {
        self.broken.load(Ordering::Acquire)
    }

    /// Marks the connection as broken and fails all pending requests.
    fn give_up(&self) {
        self.broken.store(true, Ordering::Release);
        self.pending.lock().clear();
        self.tasks.lock().clear();
    }

    async fn call(self: Arc<Self>, body: Bytes, until: Instant) -> Result<Bytes, PeerError> {
        let call = self.next.fetch_add(1, Ordering::Relaxed);
        let (answer, answered) = oneshot::channel();
        let heard = *self.heard.lock();
        self.pending
            .lock()
            .insert(call, (answer, body.len(), until));
        let is_ping = body.is_empty();
        if !is_ping {
            *self.used.lock() = Instant::now();
            self.requested.notify_one();
        }
        let mut guard = RequestGuard {
            connection: &self,
            call,
            sent: false,
        };
        let frame = Frame {
            kind: FrameKind::Request,
            request_id: call,
            body,
        };
        match timeout_at(until, self.queue.send(frame)).await {
            Ok(Ok(())) => guard.sent = true,
            Ok(Err(_)) => {
                return Err(PeerError::Unreachable(
                    "the connection to the other node was lost".into(),
                ));
            }
            Err(_) => {
                return Err(PeerError::Unreachable(
                    "too many messages are waiting to be sent to the other node".into(),
                ));
            }
        }
        // If the connection broke just before this request was registered, nothing else would fail the request.
        if self.is_broken() {
            return Err(PeerError::Lost(
                "the connection to the other node was lost".into(),
            ));
        }
        match timeout_at(until, answered).await {
            Ok(Ok(body)) => {
                guard.sent = false;
                Ok(body)
            }
            Ok(Err(_)) => Err(PeerError::Lost(
                "the connection to the other node was lost".into(),
            )),
            Err(_) => {
                if *self.heard.lock() == heard {
                    self.give_up();
                }
                Err(PeerError::Lost(
                    "the other node did not respond before the request's deadline".into(),
                ))
            }
        }
    }
}

/// On drop, unregisters a request, and cancels it on the other node if it is still pending.
struct RequestGuard<'a> {
    connection: &'a Connection,
    call: u64,
    sent: bool,
}

impl Drop for RequestGuard<'_> {
    fn drop(&mut self) {
        self.connection.pending.lock().remove(&self.call);
        if self.sent && !self.connection.is_broken() {
            let cancel = Frame {
                kind: FrameKind::Cancel,
                request_id: self.call,
                body: Bytes::new(),
            };
            let _a_full_queue_only_costs_the_other_side_work =
                self.connection.queue.try_send(cancel);
        }
    }
}

async fn read_responses(
    reader: BoxedReader,
    priority: ConnectionKind,
    connection: std::sync::Weak<Connection>,
) {
    let mut reader = BufReader::with_capacity(64 * 1024, reader);
    loop {
        let frame = async {
            let header = FrameHeader::read(&mut reader, body_max(priority)).await?;
            if let Some(connection) = connection.upgrade() {
                connection
                    .receiving_bytes
                    .store(header.len, Ordering::Relaxed);
            }
            header.with_body(&mut reader).await
        };
        let frame = frame.await;
        let Some(connection) = connection.upgrade() else {
            return;
        };
        match frame {
            Ok(frame) if frame.kind == FrameKind::Response => {
                *connection.heard.lock() = Instant::now();
                connection.receiving_bytes.store(0, Ordering::Relaxed);
                let waiting = connection.pending.lock().remove(&frame.request_id);
                if let Some((waiting, ..)) = waiting {
                    let _caller_gone = waiting.send(frame.body);
                }
            }
            Ok(_) | Err(_) => {
                connection.give_up();
                return;
            }
        }
    }
}

/// Awaits `future`, or returns `None` after `limit`.
#[cfg(test)]
pub(super) async fn within<T>(limit: Duration, future: impl Future<Output = T>) -> Option<T> {
    tokio::time::timeout(limit, future).await.ok()
}
