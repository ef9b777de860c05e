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
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{Connection, TransportState};
use crate::net::frame::FRAME_TIMEOUT;
use crate::transport::ConnectionKind;
use punctual_base::ticks::tick_after;
use punctual_base::width;

/// A connection with waiting requests is pinged when it has received nothing for this long.
const QUIET: Duration = Duration::from_millis(250);
/// The same for a connection without requests.
const QUIET_WHILE_IDLE: Duration = Duration::from_secs(1);
/// How long a ping may take before a second connection is tried, and again after that one has responded.
const PATIENCE: Duration = Duration::from_millis(250);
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
        let is_idle = open.pending.lock().is_empty();
        let quiet = if is_idle { QUIET_WHILE_IDLE } else { QUIET };
        // An idle worker's claim needs pings all day, so they share the wake-ups of other periodic tasks.
        let due = match pong == Some(heard) {
            true => tick_after(heard, quiet),
            false => heard + quiet,
        };
        if Instant::now() < due {
            drop(open);
            sleep_until(due.min(tick_after(Instant::now(), QUIET))).await;
            continue;
        }
        let looks_dead = async {
            sleep(PATIENCE).await;
            sleep(transfer_time(&open)).await;
            if let Some(transport) = transport.upgrade().filter(|_| *open.heard.lock() == heard) {
                try_second_connection(&transport, to, kind, &address).await;
            }
        };
        tokio::select! {
            biased;
            () = ping(Arc::clone(&open)) => {}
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
async fn ping(connection: Arc<Connection>) {
    let _recorded_by_the_reader = connection
        .call(Bytes::new(), Instant::now() + FRAME_TIMEOUT)
        .await;
}

/// How long the messages ahead of a ping take at a megabyte per second.
fn transfer_time(connection: &Connection) -> Duration {
    let sending: usize = connection
        .pending
        .lock()
        .values()
        .map(|(_, bytes)| bytes)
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
        ping(Connection::start(stream, kind, transport.runtime(kind))).await;
    }
    sleep(PATIENCE).await;
}
