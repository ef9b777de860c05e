//! Tracks the server's connections and the memory that their requests and responses use. At a limit, it disconnects the
//! clients that keep the node waiting, so idle or slow clients cannot lock out others.
//!
//! Invariants:
//! 1. A connection is never closed while the node is handling its request.
//! 2. A request or response counts against the memory limit from its first buffered byte until its last byte is freed.
//! 3. HTTP/2 streams are closed individually. Their connection is closed only when the node is handling none of them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::task::AtomicWaker;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

use punctual_validate::problem::{Code, Error};

/// Maximum total bytes of requests and responses in memory.
const ROOM_BYTES: usize = 256 << 20;
/// A transfer that takes longer than this may be aborted to free memory.
const PATIENCE: Duration = Duration::from_secs(2);
/// Size of the chunks in which an HTTP/2 response is passed to hyper, which buffers this much for a client that does
/// not read.
pub(super) const PIECE: usize = 16 * 1024;
/// How long a request waits for free buffer space.
const ROOM_WAIT: Duration = Duration::from_secs(5);
/// How often a request that waits for buffer space looks for slow transfers to abort.
const ROOM_LOOK: Duration = Duration::from_millis(100);
/// At the connection limit, one in this many idle connections is closed at a time, so that a flood of new connections
/// causes few scans.
const CLOSED_SHARE: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Connections {
    open: Mutex<Open>,
    room: Arc<Room>,
}

/// The total memory used by requests and responses.
#[derive(Debug, Default)]
struct Room {
    held: AtomicUsize,
    /// Notified when memory is freed.
    freed: Notify,
}

#[derive(Debug, Default)]
struct Open {
    count: u64,
    all: BTreeMap<u64, Arc<Connection>>,
    /// The time of the last scan for slow transfers.
    looked: Option<Instant>,
}

/// A client connection, or one stream of an HTTP/2 connection.
#[derive(Debug)]
pub(super) struct Connection {
    turn: Mutex<Turn>,
    /// For an HTTP/2 stream, the connection that it belongs to.
    carrier: Option<Arc<Connection>>,
    /// The unsent part of an HTTP/2 response. It is kept here so that closing the stream frees it.
    answer: Mutex<Bytes>,
    /// Wakes the task that reads the connection, because hyper does not poll it again when a request ends.
    reader: AtomicWaker,
    cut: Notify,
    room: Arc<Room>,
}

#[derive(Clone, Copy, Debug)]
struct Turn {
    /// The number of requests started.
    begun: u64,
    /// The number of responses completely sent.
    ended: u64,
    /// Set while the node is handling a request.
    work: Option<Work>,
    /// The number of this connection's HTTP/2 streams whose requests the node is handling.
    streams: usize,
    /// Whether the latest response is still being sent.
    is_leaving: bool,
    /// When the node started waiting for the client to send or read.
    since: Instant,
    held: usize,
    is_cut: bool,
}

/// How the node is handling a connection's current request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// The node responds as soon as it can.
    Answers,
    /// The request waits for jobs or a result.
    Waits,
}

impl Connections {
    /// Registers a new connection until the returned guard is dropped.
    pub(super) fn open(self: &Arc<Self>) -> Opened {
        self.add(None)
    }

    /// Registers a new HTTP/2 stream on the connection `carrier`.
    pub(super) fn open_stream(self: &Arc<Self>, carrier: &Arc<Connection>) -> Opened {
        self.add(Some(Arc::clone(carrier)))
    }

    fn add(self: &Arc<Self>, carrier: Option<Arc<Connection>>) -> Opened {
        let connection = Arc::new(Connection {
            turn: Mutex::new(Turn {
                begun: 0,
                ended: 0,
                work: None,
                streams: 0,
                is_leaving: false,
                since: Instant::now(),
                held: 0,
                is_cut: false,
            }),
            carrier,
            answer: Mutex::default(),
            reader: AtomicWaker::new(),
            cut: Notify::new(),
            room: Arc::clone(&self.room),
        });
        let mut open = self.open.lock();
        open.count += 1;
        let number = open.count;
        open.all.insert(number, Arc::clone(&connection));
        Opened {
            number,
            connection,
            all: Arc::clone(self),
        }
    }

    /// Closes the connections that have kept the node waiting for longest.
    pub(super) fn close_quietest(&self) {
        let open = self.open.lock();
        let waiting = |c: &&Arc<Connection>| c.carrier.is_none() && c.turn.lock().is_peers();
        let mut quiet: Vec<_> = open.all.values().filter(waiting).collect();
        quiet.sort_by_cached_key(|connection| connection.turn.lock().since);
        for connection in quiet.iter().take(quiet.len().div_ceil(CLOSED_SHARE)) {
            let _its_bytes = connection.cut(Duration::ZERO);
        }
    }

    /// Aborts slow transfers, largest first, until there is space for `more` bytes.
    fn make_room(&self, more: usize) {
        let mut open = self.open.lock();
        if open.looked.is_some_and(|at| at.elapsed() < ROOM_LOOK / 2) {
            return;
        }
        open.looked = Some(Instant::now());
        let wanted = self.room.held.load(Ordering::Relaxed).saturating_add(more);
        let mut excess = wanted.saturating_sub(ROOM_BYTES);
        let held = |connection: &&Arc<Connection>| connection.turn.lock().held;
        let mut holders: Vec<_> = open.all.values().filter(|c| held(c) > 0).collect();
        holders.sort_by_cached_key(|connection| std::cmp::Reverse(held(connection)));
        for connection in holders {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(connection.cut(PATIENCE));
        }
    }
}

impl Turn {
    /// Whether the node is waiting for the client.
    const fn is_peers(&self) -> bool {
        self.work.is_none() && self.streams == 0 && !self.is_cut
    }
}

impl Connection {
    /// Closes the connection if the client has kept the node waiting for at least `patience`. Returns the number of
    /// bytes freed.
    fn cut(&self, patience: Duration) -> usize {
        let mut turn = self.turn.lock();
        if !turn.is_peers() || turn.since.elapsed() < patience {
            return 0;
        }
        turn.is_cut = true;
        self.cut.notify_one();
        let held = turn.held;
        drop(turn);
        if !std::mem::take(&mut *self.answer.lock()).is_empty() {
            // Release the memory now, because a stream whose client does not read is never polled again.
            self.holds(0);
        }
        held
    }

    /// Resolves when the connection must be closed to free capacity.
    pub(super) async fn until_cut(&self) {
        self.cut.notified().await;
    }

    /// Records that the client has sent the first byte of a request.
    pub(super) fn began_head(&self) {
        self.turn.lock().since = Instant::now();
    }

    /// The number of requests started.
    pub(super) fn begun(&self) -> u64 {
        self.turn.lock().begun
    }

    /// The number of responses completely sent.
    pub(super) fn ended(&self) -> u64 {
        self.turn.lock().ended
    }

    /// Whether the current request is a long poll.
    pub(super) fn waits(&self) -> bool {
        self.turn.lock().work == Some(Work::Waits)
    }

    /// Registers the reading task, to be woken when the current response has been sent.
    pub(super) fn reads(&self, reader: &std::task::Waker) {
        self.reader.register(reader);
    }

    /// Records that hyper has flushed its output, which completes any pending response.
    pub(super) fn delivered(&self) {
        if !self.turn.lock().is_leaving {
            return;
        }
        self.holds(0);
        self.change(|turn| {
            turn.is_leaving = false;
            turn.ended += 1;
        });
        self.reader.wake();
    }

    /// How long the node has been waiting for the client without any progress.
    pub(super) fn quiet_for(&self) -> Duration {
        let turn = self.turn.lock();
        match turn.is_peers() {
            true => turn.since.elapsed(),
            false => Duration::ZERO,
        }
    }

    /// The next chunk of an HTTP/2 response. Returns `None` at the end, and an error if the stream was aborted.
    pub(super) fn piece(&self) -> Option<std::io::Result<Bytes>> {
        let mut answer = self.answer.lock();
        let length = answer.len().min(PIECE);
        // Copy the chunk, because a slice would keep the whole buffer alive.
        let piece = Bytes::copy_from_slice(&answer.split_to(length));
        let left = answer.len();
        drop(answer);
        // Check this after reading the buffer: an abort empties it, which must not look like a normal end.
        if self.turn.lock().is_cut {
            return Some(Err(std::io::Error::other(
                "the response was aborted to free memory for other requests",
            )));
        }
        self.holds(left);
        (!piece.is_empty()).then_some(Ok(piece))
    }

    /// Applies `change` to this stream's connection, and resets that connection's idle time.
    fn moves_carrier(&self, change: impl FnOnce(&mut Turn)) {
        if let Some(carrier) = &self.carrier {
            carrier.change(change);
        }
    }

    /// Sets the number of bytes that this connection buffers. Returns `true` if it grew, and the total is now over the
    /// limit.
    fn holds(&self, bytes: usize) -> bool {
        let before = std::mem::replace(&mut self.turn.lock().held, bytes);
        self.moves_carrier(|_| {});
        if bytes < before {
            self.room.held.fetch_sub(before - bytes, Ordering::Relaxed);
            self.room.freed.notify_waiters();
            return false;
        }
        let more = bytes - before;
        self.room.held.fetch_add(more, Ordering::Relaxed) + more > ROOM_BYTES && more > 0
    }

    fn change(&self, change: impl FnOnce(&mut Turn)) {
        let mut turn = self.turn.lock();
        change(&mut turn);
        turn.since = Instant::now();
    }
}

/// Keeps a connection registered until dropped.
#[derive(Debug)]
pub(super) struct Opened {
    number: u64,
    connection: Arc<Connection>,
    all: Arc<Connections>,
}

impl std::ops::Deref for Opened {
    type Target = Arc<Connection>;

    fn deref(&self) -> &Arc<Connection> {
        &self.connection
    }
}

impl Drop for Opened {
    fn drop(&mut self) {
        self.connection.holds(0);
        self.all.open.lock().all.remove(&self.number);
    }
}

/// Tracks one request on a connection, from the arrival of its headers until its response is built.
#[derive(Debug)]
pub(super) struct Exchange {
    connection: Arc<Connection>,
    all: Arc<Connections>,
}

impl Exchange {
    pub(super) fn new(connection: Arc<Connection>, all: Arc<Connections>) -> Self {
        connection.change(|turn| turn.begun += 1);
        connection.moves_carrier(|turn| turn.begun += 1);
        Self { connection, all }
    }

    /// Marks the request as being handled, which protects its connection from being closed.
    pub(super) fn work(&self, work: Work) {
        self.connection.change(|turn| turn.work = Some(work));
        self.connection.moves_carrier(|turn| turn.streams += 1);
        if work == Work::Waits {
            // Check whether the client has already disconnected, which matters only for a long poll.
            self.connection.reader.wake();
        }
    }

    /// Sets the number of bytes that the request or its response buffers, without waiting. Aborts slow transfers if the
    /// total is over the limit.
    pub(super) fn holds(&self, bytes: usize) {
        if self.connection.holds(bytes) {
            self.all.make_room(0);
        }
    }

    /// Buffers the response of an HTTP/2 stream until the client has read it.
    pub(super) fn answers(&self, answer: Bytes) {
        let length = answer.len();
        *self.connection.answer.lock() = answer;
        self.holds(length);
    }

    /// Like [`ActiveRequest::set_buffered`], but first waits until there is enough free space.
    ///
    /// # Errors
    /// `too_many_requests` if there is no space within five seconds.
    pub(super) async fn waits_to_hold(&self, bytes: usize) -> Result<(), Error> {
        let more = bytes.saturating_sub(self.connection.turn.lock().held);
        let room = &self.all.room;
        let began = Instant::now();
        loop {
            let freed = room.freed.notified();
            if room.held.load(Ordering::Relaxed).saturating_add(more) <= ROOM_BYTES {
                self.holds(bytes);
                return Ok(());
            }
            if began.elapsed() >= ROOM_WAIT {
                return Err(Error::new(
                    Code::TooManyRequests,
                    "this node's buffers for requests and responses are full; try again shortly",
                ));
            }
            self.all.make_room(more);
            let _looks_again = tokio::time::timeout(ROOM_LOOK, freed).await;
        }
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        let mut worked = false;
        self.connection.change(|turn| {
            worked = turn.work.take().is_some();
            turn.is_leaving = true;
        });
        let ended = usize::from(worked);
        self.connection
            .moves_carrier(|turn| turn.streams = turn.streams.saturating_sub(ended));
    }
}

#[cfg(test)]
mod tests;
