//! Wraps an HTTP/1.1 socket with separate timeouts for an idle connection, slow headers and a client that does not
//! read. It also detects a disconnect behind pipelined data, and makes sure that error responses arrive completely.
//!
//! Invariants:
//! 1. There is no read timeout while a request is handled or its response is sent. The body has its own timeout, in
//!    `request_reader`.
//! 2. Hyper gets one request at a time. So its read buffer is empty while it responds, and it keeps polling the socket.

use std::future::Future;
use std::io;
use std::mem::MaybeUninit;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::{Buf as _, Bytes, BytesMut};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep};

use crate::ServerConfig;
use crate::connections::Connection;
use crate::framing::RequestFramer;
use crate::request_reader::parse_error_response;

/// Maximum number of bytes that are read ahead, past the end of the current request.
const AHEAD_MAX: usize = 64 * 1024;
/// Maximum number of bytes of a rejected request that are read and discarded before closing.
pub(super) const LINGER_BYTES: usize = 64 << 20;
/// A response up to this size is copied into one buffer before it is sent, because the copy is cheaper than a vectored
/// write (`writev`).
const JOINED_BYTES: usize = 2_048;

#[derive(Debug)]
pub(super) struct TimeoutStream<S> {
    inner: S,
    connection: Arc<Connection>,
    config: ServerConfig,
    /// Tracks where the current request ends.
    framing: RequestFramer,
    /// The number of earlier requests on this connection.
    number: u64,
    /// Bytes received after the end of the current request.
    ahead: BytesMut,
    /// Whether the client has closed its side, so that nothing follows `ahead`.
    is_ended: bool,
    read_deadline: Deadline,
    write_deadline: Deadline,
    /// The unsent part of the error response to headers that hyper could not parse.
    rejection: Option<Bytes>,
    linger: Option<RequestDrainLimits>,
}

/// The time and byte limits for discarding the rest of a rejected request.
#[derive(Debug)]
struct RequestDrainLimits {
    until: Pin<Box<Sleep>>,
    left: usize,
}

impl<S> TimeoutStream<S> {
    pub(super) fn new(inner: S, connection: Arc<Connection>, config: ServerConfig) -> Self {
        Self {
            inner,
            connection,
            config,
            framing: RequestFramer::default(),
            number: 0,
            ahead: BytesMut::new(),
            is_ended: false,
            read_deadline: Deadline::default(),
            write_deadline: Deadline::default(),
            rejection: None,
            linger: None,
        }
    }

    /// The read timeout that applies now, or `None` once the request's headers have arrived.
    fn read_timeout(&self) -> Option<Duration> {
        match (self.framing.is_head(), self.framing.is_begun()) {
            (false, _) => None,
            (true, true) => Some(self.config.head),
            (true, false) if self.number == 0 => Some(self.config.first_byte),
            (true, false) => Some(self.config.idle),
        }
    }

    /// Starts the next request if the current response has been sent. Returns whether it did.
    fn start_next_request(&mut self) -> bool {
        let ended = self.connection.ended();
        if ended == self.number {
            return false;
        }
        self.number = ended;
        self.framing = RequestFramer::default();
        self.read_deadline.is_set = false;
        true
    }

    /// Leaves the current request's bytes in `buffer` for hyper, and moves the rest to `ahead`.
    fn hand_over(&mut self, buffer: &mut ReadBuf<'_>, before: usize) {
        let was_begun = self.framing.is_begun();
        let came = buffer.filled_mut().get_mut(before..).unwrap_or_default();
        let taken = self.framing.take(came);
        if let Some(rest) = came.get(taken..).filter(|rest| !rest.is_empty()) {
            self.ahead.extend_from_slice(rest);
        }
        buffer.set_filled(before + taken);
        if !was_begun && self.framing.is_begun() {
            self.read_deadline.is_set = false;
            self.connection.began_head();
        }
    }
}

/// A timer that is reused for the whole connection. Postponing a timer takes no lock, unlike creating one for each
/// request.
#[derive(Debug, Default)]
struct Deadline {
    timer: Option<Pin<Box<Sleep>>>,
    is_set: bool,
}

impl Deadline {
    /// Starts the timer with the duration `allowed`, unless it is already running. Returns whether it has expired.
    fn expired(&mut self, allowed: Duration, context: &mut Context<'_>) -> bool {
        let timer = self
            .timer
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(allowed)));
        if !std::mem::replace(&mut self.is_set, true) {
            timer.as_mut().reset(Instant::now() + allowed);
        }
        timer.as_mut().poll(context).is_ready()
    }
}

/// Copies `slices` to `space`, if they fit.
fn join<'a>(slices: &[io::IoSlice<'_>], space: &'a mut [u8]) -> Option<&'a [u8]> {
    let mut end = 0;
    for slice in slices {
        let start = end;
        end += slice.len();
        space.get_mut(start..end)?.copy_from_slice(slice);
    }
    space.get(..end)
}

fn timed_out(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, what)
}

impl<S: AsyncRead + Unpin> TimeoutStream<S> {
    /// Reads past the current request, to detect whether the client has disconnected.
    fn watch(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let watched = self.read_ahead(context);
        // Ask to be woken after the response only if pipelined bytes are buffered. Otherwise the socket wakes this task
        // anyway, which saves one wake-up per request.
        if !self.ahead.is_empty() {
            self.connection.register_reader(context.waker());
        }
        watched
    }

    fn read_ahead(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let waits = self.connection.waits();
        let mut space = [MaybeUninit::uninit(); 4_096];
        while !self.is_ended {
            if self.ahead.len() >= AHEAD_MAX {
                // The read-ahead buffer is full, so a disconnect can no longer be detected. End a long poll, which
                // could otherwise grant leases to a client that is gone.
                return match waits {
                    true => Poll::Ready(Err(io::Error::other(
                        "closed the connection: the client sent too much data before it had the response to its previous request",
                    ))),
                    false => Poll::Pending,
                };
            }
            let mut more = ReadBuf::uninit(&mut space);
            ready!(Pin::new(&mut self.inner).poll_read(context, &mut more))?;
            self.is_ended = more.filled().is_empty();
            self.ahead.extend_from_slice(more.filled());
        }
        // The client has closed its side. Still respond to its pipelined requests, unless the current one is a long
        // poll.
        match waits || self.ahead.is_empty() {
            true => Poll::Ready(Ok(())),
            false => Poll::Pending,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for TimeoutStream<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.framing.is_complete() && !this.start_next_request() {
            return this.watch(context);
        }
        let before = buffer.filled().len();
        if !this.ahead.is_empty() {
            let ahead = this
                .ahead
                .split_to(this.ahead.len().min(buffer.remaining()));
            let rest = std::mem::take(&mut this.ahead);
            buffer.put_slice(&ahead);
            this.hand_over(buffer, before);
            this.ahead.unsplit(rest);
            return Poll::Ready(Ok(()));
        }
        if this.is_ended {
            return Poll::Ready(Ok(()));
        }
        if let Poll::Ready(result) = Pin::new(&mut this.inner).poll_read(context, buffer) {
            this.hand_over(buffer, before);
            return Poll::Ready(result);
        }
        match this.read_timeout() {
            Some(allowed) if this.read_deadline.expired(allowed, context) => {
                Poll::Ready(Err(timed_out("the client sent nothing for too long")))
            }
            _ => Poll::Pending,
        }
    }
}

impl<S: AsyncWrite + Unpin> TimeoutStream<S> {
    fn written<T>(
        &mut self,
        poll: Poll<io::Result<T>>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<T>> {
        if poll.is_ready() {
            self.write_deadline.is_set = false;
            return poll;
        }
        if self.write_deadline.expired(self.config.write, context) {
            return Poll::Ready(Err(timed_out("the client is not reading its response")));
        }
        Poll::Pending
    }

    /// Replaces hyper's own response to unparsable headers, which has no body, with a normal JSON error.
    fn poll_reject(&mut self, answer: &[u8], context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let is_lenient = self.framing.is_broken();
        let mut left = match self.rejection.take() {
            Some(left) => left,
            None => parse_error_response(answer, is_lenient),
        };
        while !left.is_empty() {
            let poll = Pin::new(&mut self.inner).poll_write(context, &left);
            match self.written(poll, context) {
                Poll::Ready(Ok(0)) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(written) => left.advance(written?),
                Poll::Pending => {
                    self.rejection = Some(left);
                    return Poll::Pending;
                }
            }
        }
        self.rejection = Some(left);
        Poll::Ready(Ok(()))
    }

    /// Whether hyper is responding to headers that it could not parse into a request.
    fn is_parse_error(&self) -> bool {
        self.connection.begun() == self.number
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for TimeoutStream<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.is_parse_error() {
            return this.poll_reject(bytes, context).map_ok(|()| bytes.len());
        }
        let poll = Pin::new(&mut this.inner).poll_write(context, bytes);
        this.written(poll, context)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        if this.is_parse_error() {
            let all = slices.iter().map(|slice| slice.len()).sum();
            let head = slices.first().map_or(&[][..], |slice| slice);
            return this.poll_reject(head, context).map_ok(|()| all);
        }
        let mut space = [0; JOINED_BYTES];
        let poll = match join(slices, &mut space) {
            Some(bytes) => Pin::new(&mut this.inner).poll_write(context, bytes),
            None => Pin::new(&mut this.inner).poll_write_vectored(context, slices),
        };
        this.written(poll, context)
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let poll = Pin::new(&mut this.inner).poll_flush(context);
        if poll.is_ready() {
            this.connection.delivered();
            // Start the idle timer here, because hyper reads again only when it is woken.
            if this.framing.is_complete()
                && this.start_next_request()
                && this.read_deadline.expired(this.config.idle, context)
            {
                context.waker().wake_by_ref();
            }
        }
        this.written(poll, context)
    }

    /// Discards the rest of a rejected request for a while before closing. Closing with unread data would reset the
    /// connection, and the client would lose the error response.
    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        if this.linger.is_none() {
            ready!(Pin::new(&mut this.inner).poll_shutdown(context))?;
        }
        if this.is_ended || this.framing.is_complete() || !this.framing.is_begun() {
            return Poll::Ready(Ok(()));
        }
        let until = Instant::now() + this.config.linger;
        let linger = this.linger.get_or_insert_with(|| RequestDrainLimits {
            until: Box::pin(tokio::time::sleep_until(until)),
            left: LINGER_BYTES,
        });
        let mut space = [0; 16_384];
        while linger.left > 0 && linger.until.as_mut().poll(context).is_pending() {
            let mut rest = ReadBuf::new(&mut space);
            let read = ready!(Pin::new(&mut this.inner).poll_read(context, &mut rest));
            if read.is_err() || rest.filled().is_empty() {
                break;
            }
            linger.left = linger.left.saturating_sub(rest.filled().len());
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;
    use crate::connections::{ActiveRequest, ConnectionGuard, Connections, RequestMode};

    fn config() -> ServerConfig {
        ServerConfig {
            first_byte: Duration::from_secs(5),
            head: Duration::from_secs(2),
            idle: Duration::from_secs(60),
            ..ServerConfig::default()
        }
    }

    #[test]
    fn slices_are_joined_only_if_all_of_them_fit() {
        let slices = ["head", "", "body"].map(|text| io::IoSlice::new(text.as_bytes()));
        assert_eq!(join(&slices, &mut [0; 9]), Some("headbody".as_bytes()));
        assert_eq!(join(&slices, &mut [0; 8]), Some("headbody".as_bytes()));
        assert_eq!(join(&slices, &mut [0; 7]), None);
    }

    struct TestConnection {
        all: Arc<Connections>,
        opened: ConnectionGuard,
        timed: TimeoutStream<tokio::io::DuplexStream>,
        far: tokio::io::DuplexStream,
    }

    fn link(buffer: usize) -> TestConnection {
        let (near, far) = tokio::io::duplex(buffer);
        let all = Arc::new(Connections::default());
        let opened = all.open();
        let timed = TimeoutStream::new(near, Arc::clone(&opened), config());
        TestConnection {
            all,
            opened,
            timed,
            far,
        }
    }

    impl TestConnection {
        fn begin(&self) -> ActiveRequest {
            ActiveRequest::new(Arc::clone(&self.opened), Arc::clone(&self.all))
        }

        /// Reads until nothing comes for a while.
        async fn seen(&mut self) -> String {
            let mut seen = Vec::new();
            let reading = self.timed.read_to_end(&mut seen);
            let _it_goes_on = tokio::time::timeout(Duration::from_secs(1), reading).await;
            String::from_utf8(seen).unwrap()
        }

        async fn silent_for(&mut self) -> u64 {
            let began = Instant::now();
            let error = self.timed.read_u8().await.expect_err("a deadline");
            assert_eq!(error.kind(), io::ErrorKind::TimedOut);
            began.elapsed().as_secs()
        }
    }

    const GET: &str = "GET / HTTP/1.1\r\n\r\n";

    #[tokio::test(start_paused = true)]
    async fn first_byte_head_and_idle_have_their_own_deadlines() {
        let mut link = link(64);
        assert_eq!(link.silent_for().await, 5);
        link.far.write_all(b"GET").await.unwrap();
        let mut buffer = [0; 8];
        assert_eq!(link.timed.read(&mut buffer).await.unwrap(), 3);
        assert_eq!(link.silent_for().await, 2);
        link.far.write_all(&GET.as_bytes()[3..]).await.unwrap();
        assert_eq!(link.seen().await, GET[3..]);
        drop(link.begin());
        link.timed.flush().await.unwrap();
        assert_eq!(link.silent_for().await, 60);
    }

    #[tokio::test(start_paused = true)]
    async fn a_request_in_progress_has_no_read_timeout_and_the_next_one_waits() {
        let mut link = link(64);
        link.far.write_all(GET.repeat(2).as_bytes()).await.unwrap();
        assert_eq!(link.seen().await, GET);
        let in_hand = link.begin();
        let waited = tokio::time::timeout(Duration::from_secs(3_600), link.timed.read_u8());
        assert!(waited.await.is_err());
        drop(in_hand);
        link.timed.flush().await.unwrap();
        assert_eq!(link.seen().await, GET);
    }

    #[tokio::test(start_paused = true)]
    async fn a_disconnect_is_detected_behind_pipelined_data() {
        let mut link = link(64);
        link.far.write_all(GET.as_bytes()).await.unwrap();
        assert_eq!(link.seen().await, GET);
        let waiting = link.begin();
        waiting.work(RequestMode::LongPoll);
        link.far.write_all(b"\r\n").await.unwrap();
        let mut buffer = [0; 8];
        let goes_on = tokio::time::timeout(Duration::from_secs(60), link.timed.read(&mut buffer));
        assert!(goes_on.await.is_err(), "it is still there");
        link.far.shutdown().await.unwrap();
        assert_eq!(link.timed.read(&mut buffer).await.unwrap(), 0, "its end");
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_does_not_read_is_given_up() {
        let mut link = link(4);
        let _in_hand = link.begin();
        let error = link
            .timed
            .write_all(&[0; 64])
            .await
            .expect_err("a deadline");
        assert_eq!(error.kind(), io::ErrorKind::TimedOut);
    }
}
