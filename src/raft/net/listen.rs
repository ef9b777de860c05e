//! Accepts connections from other nodes and passes their requests to this node's handler.
//!
//! Invariants:
//! 1. Only the handshake is read from an unauthenticated peer.
//! 2. Handshakes, frames and idle connections all have timeouts.
//! 3. Memory for requests is limited per connection, and across all connections of a kind.
//! 4. Unauthenticated connections cannot lock members out. At the connection limit, the oldest of them is closed.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncRead, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::super::transport::{ConnectionKind, PeerHandler};
use super::frame::{
    FRAME_TIMEOUT, Frame, FrameHeader, FrameKind, IDLE, WRITES_MAX, body_max, write_all,
};
use super::handshake::HandshakeHello;
use super::peer_identity::LocalPeer;
use super::stream::{Stream, plain, tls_failed};
use punctual_base::rt::{AbortOnDrop, Runtime, TaskHandle};
use punctual_base::width::to_usize;

/// Maximum number of open connections. Each peer needs four, and the rest allows for reconnects.
pub const CONNECTIONS_MAX: u16 = 256;
/// The listener's handshake timeout. The connecting side gives up after one second.
const HANDSHAKE: Duration = Duration::from_secs(2);
/// Maximum number of requests in progress on one connection. Reading pauses at the limit.
const fn requests_max(priority: ConnectionKind) -> usize {
    match priority {
        // Long polls of many workers may be forwarded over one connection.
        ConnectionKind::Forward => 16_384,
        ConnectionKind::Control => 1_024,
        ConnectionKind::Log | ConnectionKind::Snapshot => 64,
    }
}
/// Memory limit in KiB for requests in progress on all connections of a kind. One connection may use half. Reading
/// pauses at the limit. It shrinks with a `memory_limit` below 1 GiB, but the largest frame always fits.
fn kib_max(priority: ConnectionKind, memory_limit: Option<u64>) -> usize {
    let mib = memory_limit.map_or(1_024, |bytes| to_usize(bytes >> 20).clamp(256, 1_024));
    let kib_per_mib = match priority {
        ConnectionKind::Control => 8,
        ConnectionKind::Log => 64,
        ConnectionKind::Snapshot => 32,
        ConnectionKind::Forward => 128,
    };
    (kib_per_mib * mib).max(2 * (body_max(priority) / 1_024 + 1))
}

/// The dependencies of a peer listener.
pub struct ListenerDependencies {
    pub local: LocalPeer,
    /// Handles the incoming requests.
    pub handler: Arc<dyn PeerHandler>,
    pub rt: Arc<dyn Runtime>,
    /// The runtime for forwarded API requests. It is separate so that they never delay a heartbeat.
    pub forward_rt: Arc<dyn Runtime>,
    /// The node's memory limit in bytes.
    pub memory_limit: Option<u64>,
}

struct Listener {
    parts: ListenerDependencies,
    /// The unused part of [`kib_max`] for each connection kind. Separate budgets keep forwarded requests from delaying
    /// heartbeats.
    kib: BTreeMap<ConnectionKind, Arc<Semaphore>>,
    /// Ids of the connections that have not completed their handshake.
    unproven: Mutex<BTreeSet<u64>>,
}

fn kib(count: usize) -> Arc<Semaphore> {
    Arc::new(Semaphore::new(count))
}

/// Serves peers on `socket` until the returned task is aborted or dropped, which closes every connection.
#[must_use]
pub fn listen(socket: TcpListener, parts: ListenerDependencies) -> TaskHandle {
    let rt = Arc::clone(&parts.rt);
    let listener = Arc::new(Listener {
        kib: ConnectionKind::ALL
            .map(|priority| (priority, kib(kib_max(priority, parts.memory_limit))))
            .into(),
        parts,
        unproven: Mutex::default(),
    });
    rt.spawn("peer listener", Box::pin(accept(socket, listener)))
}

async fn accept(socket: TcpListener, listener: Arc<Listener>) {
    let slots = Arc::new(Semaphore::new(CONNECTIONS_MAX.into()));
    // Dropped with this future: aborting the listener ends the connections.
    let connections: Arc<Mutex<BTreeMap<u64, AbortOnDrop>>> = Arc::default();
    let mut number = 0_u64;
    loop {
        let stream = match socket.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                tracing::warn!(%error, "cannot accept a connection from another node");
                sleep(Duration::from_millis(100)).await;
                continue;
            }
        };
        if slots.available_permits() == 0 {
            let oldest = listener.unproven.lock().pop_first();
            drop(oldest.map(|oldest| connections.lock().remove(&oldest)));
        }
        let Ok(permit) = Arc::clone(&slots).acquire_owned().await else {
            return;
        };
        number += 1;
        listener.unproven.lock().insert(number);
        let (mine, serving) = (number, Arc::clone(&listener));
        let registry = Arc::downgrade(&connections);
        let task = async move {
            serve(stream, mine, &serving, permit).await;
            if let Some(registry) = registry.upgrade() {
                registry.lock().remove(&mine);
            }
        };
        // Hold the lock while spawning, or the task could finish before its handle is registered.
        let mut registry = connections.lock();
        let handle = listener.parts.rt.spawn("peer connection", Box::pin(task));
        registry.insert(mine, handle.into());
        drop(registry);
    }
}

async fn serve(stream: TcpStream, number: u64, listener: &Listener, _permit: OwnedSemaphorePermit) {
    let parts = &listener.parts;
    let shaking = async {
        let caller = stream.peer_addr().ok().map(|it| it.ip());
        let mut stream = secured(stream, &parts.local).await?;
        let hello = parts
            .local
            .accept_handshake(&mut stream, caller, parts.rt.as_ref())
            .await?;
        Some((stream, hello))
    };
    let shaken = timeout(HANDSHAKE, shaking).await;
    listener.unproven.lock().remove(&number);
    let Ok(Some((stream, hello))) = shaken else {
        return;
    };
    let Some(priority) = listener.kib.get(&hello.kind) else {
        return;
    };
    let own = &parts.local;
    let met = own.check_directory_id(parts.rt.as_ref(), hello.from, hello.from_directory_id);
    if met.await {
        let slots = [
            kib(kib_max(hello.kind, parts.memory_limit) / 2),
            Arc::clone(priority),
        ];
        let rt = match hello.kind {
            ConnectionKind::Forward => &parts.forward_rt,
            _ => &parts.rt,
        };
        let (handler, its_rt) = (Arc::clone(&parts.handler), Arc::clone(rt));
        let (alive, ended) = oneshot::channel::<()>();
        let serving = async move {
            requests(stream, &hello, &*handler, &*its_rt, &slots).await;
            drop(alive);
        };
        let _task = AbortOnDrop::from(rt.spawn("peer requests", Box::pin(serving)));
        let _closed = ended.await;
    }
}

async fn secured(socket: TcpStream, own: &LocalPeer) -> Option<Stream> {
    let from = socket.peer_addr().ok()?;
    let stream = plain(socket).ok()?;
    let Some(tls) = &own.tls else {
        return Some(stream);
    };
    let secured = tls.accept(stream).await;
    // Log only real TLS errors, not port probes that just connect and close.
    if let Err(error) = &secured
        && error.kind() == ErrorKind::InvalidData
    {
        tracing::warn!(%from, "rejected a connection from another node: {}", tls_failed(error));
    }
    secured.ok()
}

/// The memory permits that a request holds until its response is sent.
type MemoryPermits = Vec<OwnedSemaphorePermit>;

/// Reads the next frame, after reserving memory for it from each semaphore. Returns `None` when the connection has
/// ended.
async fn next<S>(
    reader: &mut S,
    priority: ConnectionKind,
    slots: &[Arc<Semaphore>],
) -> Option<(Frame, MemoryPermits)>
where
    S: AsyncRead + Unpin,
{
    let head = timeout(FRAME_TIMEOUT, FrameHeader::read(reader, body_max(priority))).await;
    let head = head.ok()?.ok()?;
    let mut taken = MemoryPermits::new();
    if head.kind == FrameKind::Request {
        let kib = u32::try_from(head.len / 1_024 + 1).unwrap_or(u32::MAX);
        for left in slots {
            taken.push(Arc::clone(left).acquire_many_owned(kib).await.ok()?);
        }
    }
    Some((head.with_body(reader).await.ok()?, taken))
}

/// Waits for the next frame's first byte. Returns `false` if the connection closes, or is idle for [`IDLE`] with no
/// request in progress.
async fn wait_for_data<S>(reader: &mut S, is_asked: impl Fn() -> bool) -> bool
where
    S: AsyncBufRead + Unpin,
{
    loop {
        match timeout(IDLE, reader.fill_buf()).await {
            Ok(arrived) => return arrived.is_ok_and(|bytes| !bytes.is_empty()),
            Err(_) if is_asked() => {}
            Err(_) => return false,
        }
    }
}

async fn requests(
    stream: Stream,
    hello: &HandshakeHello,
    handler: &dyn PeerHandler,
    rt: &dyn Runtime,
    slots: &[Arc<Semaphore>; 2],
) {
    let (reader, writer) = stream.into_inner();
    let (queue, frames) = mpsc::channel(WRITES_MAX);
    let writing = rt.spawn(
        "peer answers",
        Box::pin(write_all(writer, frames, hello.kind)),
    );
    let _ends_with_the_connection = AbortOnDrop::from(writing);
    let in_hand = Arc::new(Semaphore::new(requests_max(hello.kind)));
    let calls: Arc<Mutex<BTreeMap<u64, AbortOnDrop>>> = Arc::default();
    let mut reader = BufReader::with_capacity(64 * 1024, reader);
    while wait_for_data(&mut reader, || !calls.lock().is_empty()).await {
        let Some((frame, taken)) = next(&mut reader, hello.kind, slots).await else {
            return;
        };
        match frame.kind {
            FrameKind::Cancel => drop(calls.lock().remove(&frame.request_id)),
            FrameKind::Response => return,
            FrameKind::Request => {
                let Ok(permit) = Arc::clone(&in_hand).acquire_owned().await else {
                    return;
                };
                // Requests reach the handler in order of arrival, but responses may be sent in any order.
                let answer = handler.handle(hello.from, hello.kind, frame.body);
                let (queue, registry) = (queue.clone(), Arc::downgrade(&calls));
                let call = frame.request_id;
                let task = async move {
                    let body = answer.await;
                    let _connection_gone = queue
                        .send(Frame {
                            kind: FrameKind::Response,
                            request_id: call,
                            body,
                        })
                        .await;
                    drop((permit, taken));
                    if let Some(registry) = registry.upgrade() {
                        registry.lock().remove(&call);
                    }
                };
                let mut registry = calls.lock();
                let handle = rt.spawn("peer call", Box::pin(task));
                registry.insert(call, handle.into());
                drop(registry);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::io::AsyncWriteExt;
    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_partial_frame_times_out_and_frees_its_memory() {
        let (mut peer, here) = tokio::io::duplex(1_024);
        let mut reader = BufReader::new(here);
        let mut half = 1_000_009_u32.to_le_bytes().to_vec();
        half.extend([0; 20]);
        peer.write_all(&half).await.expect("room for it");
        let (begun, slots) = (Instant::now(), [kib(2_000)]);
        assert!(
            next(&mut reader, ConnectionKind::Log, &slots)
                .await
                .is_none()
        );
        assert!(begun.elapsed() >= FRAME_TIMEOUT && begun.elapsed() < FRAME_TIMEOUT * 2);
        assert_eq!(slots[0].available_permits(), 2_000);
    }

    #[tokio::test(start_paused = true)]
    async fn a_frame_may_take_long_while_its_bytes_keep_arriving() {
        let (mut peer, mut here) = tokio::io::duplex(1_024);
        let mut frame = 409_u32.to_le_bytes().to_vec();
        frame.resize(413, 0);
        let trickle = async {
            for part in frame.chunks(100) {
                peer.write_all(part).await.expect("room for it");
                sleep(FRAME_TIMEOUT / 2).await;
            }
        };
        let (read, ()) = tokio::join!(next(&mut here, ConnectionKind::Log, &[]), trickle);
        assert_eq!(read.expect("a frame").0.body.len(), 400);
    }

    #[tokio::test]
    async fn a_request_is_read_once_memory_is_available() {
        let (mut peer, here) = tokio::io::duplex(100 * 1_024);
        let mut reader = BufReader::new(here);
        let mut frame = 9_009_u32.to_le_bytes().to_vec();
        frame.resize(9_013, 0);
        peer.write_all(&frame.repeat(3)).await.expect("room for it");
        let slots = [kib(20), kib(100)];
        let first = next(&mut reader, ConnectionKind::Log, &slots)
            .await
            .expect("a frame");
        let _second = next(&mut reader, ConnectionKind::Log, &slots)
            .await
            .expect("a frame");
        let mut third = std::pin::pin!(next(&mut reader, ConnectionKind::Log, &slots));
        assert!(futures::poll!(third.as_mut()).is_pending());
        drop(first);
        assert!(third.await.is_some());
    }

    #[tokio::test(start_paused = true)]
    async fn an_idle_connection_is_closed() {
        let (_peer, here) = tokio::io::duplex(1_024);
        let (mut reader, begun) = (BufReader::new(here), Instant::now());
        // Simulate a long poll that is in progress during the first idle period.
        let was_asked = AtomicBool::new(true);
        let is_asked = || was_asked.swap(false, Ordering::SeqCst);
        assert!(!wait_for_data(&mut reader, is_asked).await);
        assert!(begun.elapsed() >= IDLE * 2 && begun.elapsed() < IDLE * 3);
    }
}
