//! Closes a connection that has died silently, for example because a firewall forgot it. Forwarded requests and log
//! entries have long deadlines, so they would notice too late.
//!
//! Invariant: a late response alone closes nothing. A busy leader would fail thousands of requests, which would all be
//! repeated. A second connection must also fail to open, or get a response while the first stays silent.

use std::io::ErrorKind;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::{Connection, TransportState};
use crate::net::frame::FRAME_TIMEOUT;
use crate::transport::ConnectionKind;
use punctual_base::ticks::tick_after;
use punctual_base::width;

/// A connection with waiting requests is pinged when it has received nothing for this long.
const QUIET: Duration = Duration::from_millis(250);
/// The same for a connection without requests, or with only long polls. An idle node always has one of those waiting.
const QUIET_WHILE_IDLE: Duration = Duration::from_secs(1);
/// How long a ping may take before a second connection is tried, and again after that one has responded.
const PATIENCE: Duration = Duration::from_millis(250);
/// On a slow link, a ping can be queued behind a large append. The connection then waits for the ping's response until
/// this long before the append's deadline, because that deadline already allows for the link's speed.
const BEFORE_DEADLINE: Duration = Duration::from_millis(1_250);
/// The time to send one byte over the slowest supported link, about 70 kbit/s.
const SLOWEST_BYTE_MICROS: u64 = 115;
/// Handshake timeout of the second connection.
const HANDSHAKE: Duration = Duration::from_secs(5);

/// Runs until the connection is closed or no longer used.
pub(super) async fn watch(
    connection: Weak<Connection>,
    transport: Weak<TransportState>,
    to: u64,
    kind: ConnectionKind,
    address: String,
) {
    // When the response to the latest ping arrived.
    let mut pong = None;
    while let Some(open) = connection.upgrade().filter(|it| it.is_usable()) {
        let heard = *open.heard.lock();
        let has_only_long_polls = heard >= *open.used.lock() + QUIET_WHILE_IDLE;
        let is_idle = has_only_long_polls || open.pending.lock().is_empty();
        let quiet = if is_idle { QUIET_WHILE_IDLE } else { QUIET };
        // Pings continue all day, so they share the wake-ups of other periodic tasks.
        let due = match pong == Some(heard) {
            true => tick_after(heard, quiet),
            false => heard + quiet,
        };
        if Instant::now() < due {
            let requested = Arc::clone(&open.requested);
            drop(open);
            // Most requests have their response by the next tick, and then need no ping.
            if !is_idle || timeout_at(due, requested.notified()).await.is_ok() {
                sleep_until(due.min(tick_after(Instant::now(), QUIET))).await;
            }
            continue;
        }
        let trusted_until = trusted_until(&open, kind);
        let looks_dead = async {
            sleep(PATIENCE).await;
            sleep_until(trusted_until.max(Instant::now() + transfer_time(&open))).await;
            if let Some(transport) = transport.upgrade().filter(|_| *open.heard.lock() == heard) {
                try_second_connection(&transport, to, kind, &address).await;
            }
        };
        tokio::select! {
            biased;
            () = ping(Arc::clone(&open), trusted_until) => {}
            () = looks_dead => {}
        }
        pong = Some(*open.heard.lock());
        if pong == Some(heard) {
            tracing::info!(
                node = to,
                ?kind,
                "closed a silent connection to another node"
            );
            return open.give_up();
        }
    }
}

/// Every release answers an empty request with an error, without doing any work.
async fn ping(connection: Arc<Connection>, expected: Instant) {
    let _recorded_by_the_reader = connection
        .call(Bytes::new(), expected + FRAME_TIMEOUT)
        .await;
}

/// Returns the time until which the connection's silence is tolerated, because its appends may still be crossing a slow
/// link.
fn trusted_until(connection: &Connection, kind: ConnectionKind) -> Instant {
    let pending = connection.pending.lock();
    let appends = pending.values().filter(|_| kind == ConnectionKind::Log);
    let now = Instant::now();
    let times = appends.filter_map(|(_, bytes, deadline)| {
        let longest = Duration::from_micros(width::to_u64(*bytes) * SLOWEST_BYTE_MICROS);
        Some(deadline.checked_sub(BEFORE_DEADLINE)?.min(now + longest))
    });
    times.fold(now, Instant::max)
}

/// How long the messages ahead of a ping take at a megabyte per second.
fn transfer_time(connection: &Connection) -> Duration {
    let sending: usize = connection
        .pending
        .lock()
        .values()
        .map(|(_, bytes, _)| bytes)
        .sum();
    Duration::from_micros(width::to_u64(
        sending + connection.receiving_bytes.load(Ordering::Relaxed),
    ))
}

/// Resolves once it is clear that the other node is unreachable, or is not too busy to respond.
async fn try_second_connection(
    transport: &TransportState,
    to: u64,
    kind: ConnectionKind,
    address: &str,
) {
    let socket = transport.dial(to, address).await;
    if socket
        .as_ref()
        .is_err_and(|it| it.kind() == ErrorKind::TimedOut)
    {
        return;
    }
    if let Ok(Ok(stream)) = timeout(HANDSHAKE, transport.greet(socket, to, kind, address)).await {
        let second = Connection::start(stream, kind, transport.runtime(kind));
        ping(second, Instant::now()).await;
    }
    sleep(PATIENCE).await;
}

#[cfg(test)]
mod tests {
    use parking_lot::Mutex;
    use tokio::sync::mpsc;

    use super::*;
    use crate::net::frame::{FrameHeader, FrameKind, write_all};
    use crate::net::stream::stream_of;
    use punctual_base::rt::{SystemClock, TokioRuntime};

    const KIND: ConnectionKind = ConnectionKind::Forward;

    /// The times of the pings in the first five seconds, if a long poll starts at each of `polls`. All are in
    /// milliseconds.
    async fn pings(polls: &[u64]) -> Vec<u128> {
        let rt = TokioRuntime::new(tokio::runtime::Handle::current(), Arc::new(SystemClock));
        let (near, far) = tokio::io::duplex(1_024);
        let connection = Connection::start(stream_of(near), KIND, &rt);
        let (start, seen) = (Instant::now(), Mutex::new(Vec::new()));
        let ((mut reader, writer), (responses, frames)) = (tokio::io::split(far), mpsc::channel(1));
        let respond_to_pings = async {
            while let Ok(header) = FrameHeader::read(&mut reader, 100).await {
                let mut frame = header.with_body(&mut reader).await.unwrap();
                if frame.body.is_empty() {
                    seen.lock().push(start.elapsed().as_millis());
                    frame.kind = FrameKind::Response;
                    responses.send(frame).await.unwrap();
                }
            }
        };
        let polls = polls.iter().map(async |&ms| {
            sleep(Duration::from_millis(ms)).await;
            let poll = Arc::clone(&connection).call("poll".into(), start + FRAME_TIMEOUT);
            panic!("a poll ended with {:?}", poll.await);
        });
        let all = futures::future::join4(
            futures::future::join_all(polls),
            watch(
                Arc::downgrade(&connection),
                Weak::new(),
                2,
                KIND,
                String::new(),
            ),
            respond_to_pings,
            write_all(writer, frames, KIND),
        );
        assert!(timeout(Duration::from_millis(5_100), all).await.is_err());
        seen.into_inner()
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_poll_needs_frequent_pings_only_in_its_first_second() {
        assert_eq!(pings(&[]).await, [1_000, 2_000, 3_000, 4_000, 5_000]);
        let expected = [250, 500, 750, 1_000, 2_000, 3_000, 4_000, 5_000];
        assert_eq!(pings(&[0]).await, expected);
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_log_connection_is_kept_until_shortly_before_its_deadline() {
        let rt = TokioRuntime::new(tokio::runtime::Handle::current(), Arc::new(SystemClock));
        for (bytes, deadline_ms, expected_ms) in [
            (500_000, 1_500, 1_000),
            (500_000, 50_000, 48_750),
            (100, 50_000, 500),
        ] {
            let (near, _far) = tokio::io::duplex(1 << 20);
            let (kind, start) = (ConnectionKind::Log, Instant::now());
            let connection = Connection::start(stream_of(near), kind, &rt);
            let weak = Arc::downgrade(&connection);
            let until = start + Duration::from_millis(deadline_ms);
            let (answer, ()) = tokio::join!(
                Arc::clone(&connection).call(vec![0; bytes].into(), until),
                watch(weak, Weak::new(), 2, kind, String::new())
            );
            assert!(answer.is_err());
            let closed_ms = start.elapsed().as_millis();
            assert!(closed_ms.abs_diff(expected_ms) < 5, "{closed_ms}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_request_brings_the_frequent_pings_back() {
        let pings = pings(&[0, 2_300]).await;
        assert_eq!(pings[4..], [2_000, 2_550, 2_800, 3_050, 3_300, 4_300]);
    }
}
