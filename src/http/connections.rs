//! The connections of a server: whose turn it is on each, and who goes when there is no room.
//!
//! Purpose: connections and the bytes of requests and answers are bounded over all callers, and neither silence nor a slow
//! peer may use the bounds up: at one of them, whoever has kept the node waiting gives way. Callers: `server`.
//! Invariants:
//! 1. A connection for which the node works now is never cut: its caller is owed an answer.
//! 2. What a request or answer holds is counted from its first byte in memory until its last byte is gone.
//! 3. On a connection of HTTP/2 each stream gives way by itself; the connection that carries them is cut when none is worked on.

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

/// Bytes of requests and answers in memory.
const ROOM_BYTES: usize = 256 << 20;
/// So long a transfer may take before it gives way to others.
const PATIENCE: Duration = Duration::from_secs(2);
/// Bytes of an answer that a stream of HTTP/2 hands over at once. The library holds that much for a reader that takes nothing.
pub(super) const PIECE: usize = 16 * 1024;
/// So long a request waits for room.
const ROOM_WAIT: Duration = Duration::from_secs(5);
/// So often it looks for a transfer that may be cut.
const ROOM_LOOK: Duration = Duration::from_millis(100);
/// Of the connections that may be closed for a new one, one in so many is, so that a flood costs few looks.
const CLOSED_SHARE: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Connections {
    open: Mutex<Open>,
    room: Arc<Room>,
}

/// What requests and answers hold in memory.
#[derive(Debug, Default)]
struct Room {
    held: AtomicUsize,
    /// Some of it became free.
    freed: Notify,
}

#[derive(Debug, Default)]
struct Open {
    count: u64,
    all: BTreeMap<u64, Arc<Connection>>,
    /// When slow transfers were looked for.
    looked: Option<Instant>,
}

/// One of them, or a stream of one.
#[derive(Debug)]
pub(super) struct Connection {
    turn: Mutex<Turn>,
    /// The connection that carries this stream.
    carrier: Option<Arc<Connection>>,
    /// What is left of the answer of a stream: here, so that it is gone when the stream is cut.
    answer: Mutex<Bytes>,
    /// Who reads the connection: hyper does not look at it again by itself when a request has ended.
    reader: AtomicWaker,
    cut: Notify,
    room: Arc<Room>,
}

#[derive(Clone, Copy, Debug)]
struct Turn {
    /// Requests so far.
    begun: u64,
    /// Those whose answers are delivered.
    ended: u64,
    /// The node works on one of them.
    work: Option<Work>,
    /// It works for so many of the streams that are carried here.
    streams: usize,
    /// The answer to the last one is on its way.
    is_leaving: bool,
    /// Since when the peer is expected to send or to read.
    since: Instant,
    held: usize,
    is_cut: bool,
}

/// What the node does for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Work {
    /// It answers as soon as it can.
    Answers,
    /// It waits for work or a result.
    Waits,
}

impl Connections {
    /// A new one, until the result is dropped.
    pub(super) fn open(self: &Arc<Self>) -> Opened {
        self.add(None)
    }

    /// A new stream on `carrier`.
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

    /// Closes those that have kept the node waiting for longest.
    pub(super) fn close_quietest(&self) {
        let open = self.open.lock();
        let waiting = |c: &&Arc<Connection>| c.carrier.is_none() && c.turn.lock().is_peers();
        let mut quiet: Vec<_> = open.all.values().filter(waiting).collect();
        quiet.sort_by_cached_key(|connection| connection.turn.lock().since);
        for connection in quiet.iter().take(quiet.len().div_ceil(CLOSED_SHARE)) {
            let _its_bytes = connection.cut(Duration::ZERO);
        }
    }

    /// Cuts transfers that have taken long, until what they hold makes room for `more`; the largest go first.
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
    /// Whether the node waits for the peer.
    const fn is_peers(&self) -> bool {
        self.work.is_none() && self.streams == 0 && !self.is_cut
    }
}

impl Connection {
    /// Ends it, if the peer has kept the node waiting for so long. How many bytes that frees.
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
            // Nobody looks at a stream whose reader takes nothing.
            self.holds(0);
        }
        held
    }

    /// Resolves when it has to end.
    pub(super) async fn until_cut(&self) {
        self.cut.notified().await;
    }

    /// The peer has sent the first byte of a request.
    pub(super) fn began_head(&self) {
        self.turn.lock().since = Instant::now();
    }

    /// Requests so far.
    pub(super) fn begun(&self) -> u64 {
        self.turn.lock().begun
    }

    /// Requests whose answers are delivered.
    pub(super) fn ended(&self) -> u64 {
        self.turn.lock().ended
    }

    /// Whether a request waits for work or a result.
    pub(super) fn waits(&self) -> bool {
        self.turn.lock().work == Some(Work::Waits)
    }

    /// Who reads the connection is woken when the last answer is gone.
    pub(super) fn reads(&self, reader: &std::task::Waker) {
        self.reader.register(reader);
    }

    /// Everything that hyper had to write is written.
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

    /// How long nothing has moved on it while the node waited for the peer.
    pub(super) fn quiet_for(&self) -> Duration {
        let turn = self.turn.lock();
        match turn.is_peers() {
            true => turn.since.elapsed(),
            false => Duration::ZERO,
        }
    }

    /// The next piece of a stream's answer; an error when it was cut, `None` behind the last.
    pub(super) fn piece(&self) -> Option<std::io::Result<Bytes>> {
        let mut answer = self.answer.lock();
        let length = answer.len().min(PIECE);
        // Copied, because a part of a buffer keeps all of it.
        let piece = Bytes::copy_from_slice(&answer.split_to(length));
        let left = answer.len();
        drop(answer);
        // Behind the answer: a cut takes the rest of it away, which must not look like its end.
        if self.turn.lock().is_cut {
            return Some(Err(std::io::Error::other(
                "the response was aborted to free memory for other requests",
            )));
        }
        self.holds(left);
        (!piece.is_empty()).then_some(Ok(piece))
    }

    /// Something moved on a stream, so the connection that carries it is not quiet.
    fn moves_carrier(&self, change: impl FnOnce(&mut Turn)) {
        if let Some(carrier) = &self.carrier {
            carrier.change(change);
        }
    }

    /// Holds `bytes` in all from now on. Whether all connections together hold too much then.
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

/// An open connection.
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

/// A request in hand, from its head until its answer is made.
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

    /// From now on it is the node's turn.
    pub(super) fn work(&self, work: Work) {
        self.connection.change(|turn| turn.work = Some(work));
        self.connection.moves_carrier(|turn| turn.streams += 1);
        if work == Work::Waits {
            // The peer may have ended already, which did not matter before.
            self.connection.reader.wake();
        }
    }

    /// The request, or then its answer, holds `bytes` in all, whatever there is. Slow transfers give way if it is too much.
    pub(super) fn holds(&self, bytes: usize) {
        if self.connection.holds(bytes) {
            self.all.make_room(0);
        }
    }

    /// The answer of a stream, which it holds until its reader has taken it.
    pub(super) fn answers(&self, answer: Bytes) {
        let length = answer.len();
        *self.connection.answer.lock() = answer;
        self.holds(length);
    }

    /// The same as soon as there is room.
    ///
    /// # Errors
    /// `too_many_requests` when there is none for five seconds.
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
