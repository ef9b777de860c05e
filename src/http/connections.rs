//! Tracks the server's connections and the memory that their requests and responses use. At a limit, it disconnects the
//! clients that keep the node waiting, so idle or slow clients cannot lock out others.
//!
//! Invariants:
//! 1. A connection is never closed while the node is handling its request.
//! 2. A request or response counts against the memory limit from its first buffered byte until its last byte is freed.
//! 3. HTTP/2 streams are closed individually. Their connection is closed only when the node is handling none of them.

mod budget;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use punctual_api::access::LastToken;
use punctual_validate::problem::{Code, Error};

/// Maximum total bytes of requests and responses in memory.
const BUFFER_BYTES_MAX: usize = 256 << 20;
/// A transfer that takes longer than this may be aborted to free memory.
const SLOW_AFTER: Duration = Duration::from_secs(2);
/// Size of the chunks in which an HTTP/2 response is passed to hyper, which buffers this much for a client that does
/// not read.
pub(super) const CHUNK_BYTES: usize = 16 * 1024;
/// How long a request waits for free buffer space.
const BUFFER_WAIT: Duration = Duration::from_secs(5);
/// How often a request that waits for buffer space looks for slow transfers to abort.
const SCAN_INTERVAL: Duration = Duration::from_millis(100);
/// At the connection limit, each scan closes 1/`CLOSED_SHARE` of the idle connections, so that a flood of new
/// connections causes few scans.
const CLOSED_SHARE: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Connections {
    open: Mutex<ConnectionTable>,
    buffers: Arc<BufferUsage>,
}

/// The total memory used by requests and responses.
#[derive(Debug, Default)]
struct BufferUsage {
    held: AtomicUsize,
    /// Notified when memory is freed.
    freed: Notify,
}

#[derive(Debug, Default)]
struct ConnectionTable {
    count: u64,
    all: BTreeMap<u64, Arc<Connection>>,
    /// The time of the last scan for slow transfers.
    last_scan: Option<Instant>,
}

/// A client connection, or one stream of an HTTP/2 connection.
#[derive(Debug)]
pub(super) struct Connection {
    state: Mutex<ConnectionState>,
    /// For an HTTP/2 stream, the connection that it belongs to.
    carrier: Option<Arc<Connection>>,
    /// The unsent part of an HTTP/2 response. It is kept here so that closing the stream frees it.
    response: Mutex<Bytes>,
    /// Wakes the task that reads the connection, because hyper does not poll it again when a request ends.
    reader: AtomicWaker,
    cut: Notify,
    memory: Mutex<budget::ConnectionMemory>,
    buffers: Arc<BufferUsage>,
    last_token: LastToken,
}

#[derive(Clone, Copy, Debug)]
struct ConnectionState {
    /// The number of requests started.
    begun: u64,
    /// The number of responses completely sent.
    ended: u64,
    /// Set while the node is handling a request.
    work: Option<RequestMode>,
    /// The number of this connection's HTTP/2 streams whose requests the node is handling.
    streams: usize,
    /// Whether the latest response is still being sent.
    is_sending: bool,
    /// When the node started waiting for the client to send or read.
    since: Instant,
    held: usize,
    is_cut: bool,
}

/// How the node is handling a connection's current request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RequestMode {
    /// The node responds as soon as it can.
    Immediate,
    /// The request waits for jobs or a result.
    LongPoll,
}

impl Connections {
    /// Registers a new connection until the returned guard is dropped.
    pub(super) fn open(self: &Arc<Self>) -> ConnectionGuard {
        self.add(None)
    }

    /// Registers a new HTTP/2 stream on the connection `carrier`.
    pub(super) fn open_stream(self: &Arc<Self>, carrier: &Arc<Connection>) -> ConnectionGuard {
        self.add(Some(Arc::clone(carrier)))
    }

    fn add(self: &Arc<Self>, carrier: Option<Arc<Connection>>) -> ConnectionGuard {
        let connection = Arc::new(Connection {
            state: Mutex::new(ConnectionState {
                begun: 0,
                ended: 0,
                work: None,
                streams: 0,
                is_sending: false,
                since: Instant::now(),
                held: 0,
                is_cut: false,
            }),
            carrier,
            response: Mutex::default(),
            reader: AtomicWaker::new(),
            cut: Notify::new(),
            memory: Mutex::default(),
            buffers: Arc::clone(&self.buffers),
            last_token: LastToken::default(),
        });
        let mut open = self.open.lock();
        open.count += 1;
        let number = open.count;
        open.all.insert(number, Arc::clone(&connection));
        ConnectionGuard {
            number,
            connection,
            all: Arc::clone(self),
        }
    }

    /// Closes the connections that have kept the node waiting for longest.
    pub(super) fn close_quietest(&self) {
        let open = self.open.lock();
        let waiting = |c: &&Arc<Connection>| c.carrier.is_none() && c.state.lock().awaits_client();
        let mut quiet: Vec<_> = open.all.values().filter(waiting).collect();
        quiet.sort_by_cached_key(|connection| connection.state.lock().since);
        for connection in quiet.iter().take(quiet.len().div_ceil(CLOSED_SHARE)) {
            let _its_bytes = connection.cut(Duration::ZERO);
        }
    }

    /// Aborts slow transfers, largest first, until there is space for `more` bytes.
    fn free_memory(&self, more: usize) {
        let mut open = self.open.lock();
        if open
            .last_scan
            .is_some_and(|at| at.elapsed() < SCAN_INTERVAL / 2)
        {
            return;
        }
        open.last_scan = Some(Instant::now());
        let wanted = self
            .buffers
            .held
            .load(Ordering::Relaxed)
            .saturating_add(more);
        let mut excess = wanted.saturating_sub(BUFFER_BYTES_MAX);
        let held = |connection: &&Arc<Connection>| connection.state.lock().held;
        let mut holders: Vec<_> = open.all.values().filter(|c| held(c) > 0).collect();
        holders.sort_by_cached_key(|connection| std::cmp::Reverse(held(connection)));
        for connection in holders {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(connection.cut(SLOW_AFTER));
        }
    }
}

impl ConnectionState {
    /// Whether the node is waiting for the client.
    const fn awaits_client(&self) -> bool {
        self.work.is_none() && self.streams == 0 && !self.is_cut
    }
}

impl Connection {
    /// Closes the connection if the client has kept the node waiting for at least `patience`. Returns the number of
    /// bytes freed.
    fn cut(&self, patience: Duration) -> usize {
        let mut turn = self.state.lock();
        if !turn.awaits_client() || turn.since.elapsed() < patience {
            return 0;
        }
        turn.is_cut = true;
        self.cut.notify_one();
        let held = turn.held;
        drop(turn);
        if !std::mem::take(&mut *self.response.lock()).is_empty() {
            // Release the memory now, because a stream whose client does not read is never polled again.
            self.memory.lock().body = None;
            self.set_buffered(0);
        }
        held
    }

    /// Resolves when the connection must be closed to free capacity.
    pub(super) async fn until_cut(&self) {
        self.cut.notified().await;
    }

    /// Records that the client has sent the first byte of a request.
    pub(super) fn began_head(&self) {
        self.state.lock().since = Instant::now();
    }

    /// The number of requests started.
    pub(super) fn begun(&self) -> u64 {
        self.state.lock().begun
    }

    /// The number of responses completely sent.
    pub(super) fn ended(&self) -> u64 {
        self.state.lock().ended
    }

    /// Whether the current request is a long poll.
    pub(super) fn waits(&self) -> bool {
        self.state.lock().work == Some(RequestMode::LongPoll)
    }

    /// Registers the reading task, to be woken when the current response has been sent.
    pub(super) fn register_reader(&self, reader: &std::task::Waker) {
        self.reader.register(reader);
    }

    /// Records that hyper has flushed its output, which completes any pending response.
    pub(super) fn delivered(&self) {
        if !self.state.lock().is_sending {
            return;
        }
        self.memory.lock().body = None;
        self.set_buffered(0);
        self.change(|turn| {
            turn.is_sending = false;
            turn.ended += 1;
        });
        self.reader.wake();
    }

    /// How long the node has been waiting for the client without any progress.
    pub(super) fn quiet_for(&self) -> Duration {
        let turn = self.state.lock();
        match turn.awaits_client() {
            true => turn.since.elapsed(),
            false => Duration::ZERO,
        }
    }

    /// The next chunk of an HTTP/2 response. Returns `None` at the end, and an error if the stream was aborted.
    pub(super) fn next_chunk(&self) -> Option<std::io::Result<Bytes>> {
        let mut answer = self.response.lock();
        let length = answer.len().min(CHUNK_BYTES);
        // Copy the chunk, because a slice would keep the whole buffer alive.
        let piece = Bytes::copy_from_slice(&answer.split_to(length));
        let left = answer.len();
        drop(answer);
        // Check for an abort only after reading the buffer. An abort empties the buffer, which must not look like the
        // normal end of the response.
        if self.state.lock().is_cut {
            return Some(Err(std::io::Error::other(
                "the response was aborted to free memory for other requests",
            )));
        }
        self.set_buffered(left);
        (!piece.is_empty()).then_some(Ok(piece))
    }

    /// Applies `change` to this stream's connection, and resets that connection's idle time.
    fn update_carrier(&self, change: impl FnOnce(&mut ConnectionState)) {
        if let Some(carrier) = &self.carrier {
            carrier.change(change);
        }
    }

    /// Sets the number of bytes that this connection buffers. Returns `true` if that number grew, and all connections
    /// together now exceed the memory limit.
    fn set_buffered(&self, bytes: usize) -> bool {
        let before = std::mem::replace(&mut self.state.lock().held, bytes);
        self.update_carrier(|_| {});
        if bytes < before {
            self.buffers
                .held
                .fetch_sub(before - bytes, Ordering::Relaxed);
            self.buffers.freed.notify_waiters();
            return false;
        }
        let more = bytes - before;
        self.buffers.held.fetch_add(more, Ordering::Relaxed) + more > BUFFER_BYTES_MAX && more > 0
    }

    fn change(&self, change: impl FnOnce(&mut ConnectionState)) {
        let mut turn = self.state.lock();
        change(&mut turn);
        turn.since = Instant::now();
    }
}

/// Keeps a connection registered until dropped.
#[derive(Debug)]
pub(super) struct ConnectionGuard {
    number: u64,
    connection: Arc<Connection>,
    all: Arc<Connections>,
}

impl std::ops::Deref for ConnectionGuard {
    type Target = Arc<Connection>;

    fn deref(&self) -> &Arc<Connection> {
        &self.connection
    }
}

impl Drop for ConnectionGuard {
    fn drop(&mut self) {
        self.connection.set_buffered(0);
        self.all.open.lock().all.remove(&self.number);
    }
}

/// Tracks one request on a connection, from the arrival of its headers until its response is built.
#[derive(Debug)]
pub(super) struct ActiveRequest {
    connection: Arc<Connection>,
    all: Arc<Connections>,
}

impl ActiveRequest {
    pub(super) fn new(connection: Arc<Connection>, all: Arc<Connections>) -> Self {
        connection.change(|turn| turn.begun += 1);
        connection.update_carrier(|turn| turn.begun += 1);
        Self { connection, all }
    }

    /// The cached API token from the connection's previous request. All streams of an HTTP/2 connection share this
    /// cache.
    pub(super) fn last_token(&self) -> &LastToken {
        let carrier = self.connection.carrier.as_ref();
        &carrier.unwrap_or(&self.connection).last_token
    }

    /// Marks the request as being handled, which protects its connection from being closed.
    pub(super) fn work(&self, work: RequestMode) {
        self.connection.state.lock().work = Some(work);
        self.connection.update_carrier(|turn| turn.streams += 1);
        if work == RequestMode::LongPoll {
            // Check whether the client has already disconnected, which matters only for a long poll.
            self.connection.reader.wake();
        }
    }

    /// Sets the number of bytes that the request or its response buffers, without waiting. Aborts slow transfers if the
    /// total is over the limit.
    pub(super) fn set_buffered(&self, bytes: usize) {
        if self.connection.set_buffered(bytes) {
            self.all.free_memory(0);
        }
    }

    /// Buffers the response of an HTTP/2 stream until the client has read it.
    pub(super) fn set_response(&self, answer: Bytes) {
        let length = answer.len();
        *self.connection.response.lock() = answer;
        self.set_buffered(length);
    }

    /// Like [`ActiveRequest::set_buffered`], but first waits until there is enough free space.
    ///
    /// # Errors
    /// `too_many_requests` if there is no space within five seconds.
    pub(super) async fn reserve_buffer(&self, bytes: usize) -> Result<(), Error> {
        let more = bytes.saturating_sub(self.connection.state.lock().held);
        let buffers = &self.all.buffers;
        let began = Instant::now();
        loop {
            let freed = buffers.freed.notified();
            if buffers.held.load(Ordering::Relaxed).saturating_add(more) <= BUFFER_BYTES_MAX {
                self.set_buffered(bytes);
                return Ok(());
            }
            if began.elapsed() >= BUFFER_WAIT {
                return Err(Error::new(
                    Code::TooManyRequests,
                    "this node's buffers for requests and responses are full; try again shortly",
                ));
            }
            self.all.free_memory(more);
            let _looks_again = tokio::time::timeout(SCAN_INTERVAL, freed).await;
        }
    }
}

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let mut worked = false;
        self.connection.change(|turn| {
            worked = turn.work.take().is_some();
            turn.is_sending = true;
        });
        let ended = usize::from(worked);
        self.connection
            .update_carrier(|turn| turn.streams = turn.streams.saturating_sub(ended));
    }
}

#[cfg(test)]
mod tests;
