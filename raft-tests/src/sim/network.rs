//! Simulates the network between nodes, with delays, message loss, limited bandwidth, and one-way or two-way partitions.
//!
//! Invariants:
//! 1. Messages on the same connection from one node to another arrive in the order they were sent.
//! 2. Messages are lost silently: only the caller's deadline ends the request.
//! 3. A handler runs in the receiving node's current process. Its response is dropped if the sender has restarted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use punctual_raft::{
    ANY_NODE, ConnectionKind, NodeAddress, PeerError, PeerHandler, PeerTransport, RevisionCounter,
};
use rand::RngExt;
use rand::rngs::SmallRng;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::handshakes::HandshakeEndpoint;
use super::runtime::{TaskScope, spawn_in};
use super::trace::Trace;

/// How one direction of a link behaves.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct LinkQuality {
    /// Whether all messages are dropped.
    pub cut: bool,
    /// Shortest and longest delay, in microseconds.
    pub delay_us: (u64, u64),
    /// Number of messages lost per thousand.
    pub loss_permille: u32,
}

/// Whether the network reports to peers that a node's process has exited ([`PeerTransport::wait_for_exit`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PeerExitDetection {
    /// Exits are not reported, as when a whole machine fails.
    Silent,
    /// Exits are reported.
    Accurate,
    /// Exits are reported, and running processes are sometimes falsely reported as exited.
    FalsePositives,
}

/// The limited bandwidth into one node. All messages to the node share one queue.
struct Bottleneck {
    bytes_per_second: u64,
    /// When the last queued message will have passed.
    free_at: Instant,
    ends_at: Instant,
}

struct NetworkState {
    rng: SmallRng,
    ends: PeerExitDetection,
    usual: LinkQuality,
    links: BTreeMap<(u64, u64), LinkQuality>,
    handlers: BTreeMap<u64, (Arc<HandshakeEndpoint>, Arc<dyn PeerHandler>)>,
    last_arrival: BTreeMap<(u64, u64, ConnectionKind), Instant>,
    bottlenecks: BTreeMap<u64, Bottleneck>,
    bytes_sent_to: BTreeMap<u64, u64>,
    /// A node that receives responses, but no requests.
    closed_port: Option<u64>,
    sent: u64,
    lost: u64,
    exits_reported: u64,
}

/// The simulated network, with the links between all nodes.
#[derive(Clone)]
pub struct SimNetwork {
    inner: Arc<Mutex<NetworkState>>,
    /// Incremented whenever a node stops listening.
    closed: RevisionCounter,
    trace: Trace,
}

impl SimNetwork {
    /// A network whose links all have quality `usual`.
    #[must_use]
    pub fn new(rng: SmallRng, usual: LinkQuality, ends: PeerExitDetection, trace: Trace) -> Self {
        Self {
            closed: RevisionCounter::default(),
            inner: Arc::new(Mutex::new(NetworkState {
                rng,
                ends,
                usual,
                links: BTreeMap::new(),
                handlers: BTreeMap::new(),
                last_arrival: BTreeMap::new(),
                bottlenecks: BTreeMap::new(),
                bytes_sent_to: BTreeMap::new(),
                closed_port: None,
                sent: 0,
                lost: 0,
                exits_reported: 0,
            })),
            trace,
        }
    }

    /// Cuts or restores the direction `from` → `to`.
    pub fn set_cut(&self, from: u64, to: u64, cut: bool) {
        let mut inner = self.inner.lock();
        let usual = inner.usual;
        inner.links.entry((from, to)).or_insert(usual).cut = cut;
    }

    /// Drops all requests to `node` until [`Self::heal_for_good`], as a firewall in front of its port would.
    pub fn close_port(&self, node: u64) {
        self.inner.lock().closed_port = Some(node);
    }

    /// Sets the link quality for messages from `from` to `to`.
    pub fn set_quality(&self, from: u64, to: u64, quality: LinkQuality) {
        self.inner.lock().links.insert((from, to), quality);
    }

    /// Limits the bandwidth into `node` until `ends_at`. A message uses the link even if its sender has given up.
    pub fn limit_bandwidth(&self, node: u64, bytes_per_second: u64, ends_at: Instant) {
        let bottleneck = Bottleneck {
            bytes_per_second,
            free_at: Instant::now(),
            ends_at,
        };
        self.inner.lock().bottlenecks.insert(node, bottleneck);
    }

    /// The total size of the messages that were sent to `node`.
    #[must_use]
    pub fn bytes_sent_to(&self, node: u64) -> u64 {
        *self.inner.lock().bytes_sent_to.get(&node).unwrap_or(&0)
    }

    /// Restores every link to its usual quality.
    pub fn heal(&self) {
        self.inner.lock().links.clear();
    }

    /// Restores every link, and turns off message loss and false exit reports.
    pub fn heal_for_good(&self) {
        let mut inner = self.inner.lock();
        if inner.ends == PeerExitDetection::FalsePositives {
            inner.ends = PeerExitDetection::Accurate;
        }
        inner.links.clear();
        inner.bottlenecks.clear();
        inner.usual.loss_permille = 0;
        inner.closed_port = None;
    }

    /// Registers the handler for a node's incoming requests.
    pub fn listen(&self, door: Arc<HandshakeEndpoint>, handler: Arc<dyn PeerHandler>) {
        self.inner
            .lock()
            .handlers
            .insert(door.scope.node, (door, handler));
    }

    /// Removes the handler of `node`, whose process has exited.
    pub fn close(&self, node: u64) {
        let old = self.inner.lock().handlers.remove(&node);
        drop(old);
        self.closed.bump();
    }

    /// Returns the numbers of messages sent, messages lost, and process exits reported to peers.
    #[must_use]
    pub fn counts(&self) -> [(&'static str, u64); 3] {
        let inner = self.inner.lock();
        [
            ("messages", inner.sent),
            ("messages_lost", inner.lost),
            ("ends_told", inner.exits_reported),
        ]
    }

    /// Returns the transport through which a node sends requests until its next crash.
    #[must_use]
    pub fn transport(&self, door: Arc<HandshakeEndpoint>) -> Arc<dyn PeerTransport> {
        Arc::new(SimTransport {
            network: self.clone(),
            door,
        })
    }

    /// When a message sent now arrives; `None` if it never does.
    fn arrival(
        &self,
        from: u64,
        to: u64,
        priority: ConnectionKind,
        bytes: usize,
    ) -> Option<Instant> {
        let mut guard = self.inner.lock();
        let inner = &mut *guard;
        inner.sent += 1;
        let link = *inner.links.get(&(from, to)).unwrap_or(&inner.usual);
        let lost = inner.rng.random_range(0..1_000) < link.loss_permille;
        let (min, max) = link.delay_us;
        let delay = Duration::from_micros(inner.rng.random_range(min..=max));
        if link.cut || lost {
            inner.lost += 1;
            return None;
        }
        let mut now = Instant::now();
        *inner.bytes_sent_to.entry(to).or_default() += bytes as u64;
        if let Some(link) = inner.bottlenecks.get_mut(&to).filter(|it| now < it.ends_at) {
            let needs = Duration::from_micros(bytes as u64 * 1_000_000 / link.bytes_per_second);
            link.free_at = (link.free_at.max(now) + needs).min(link.ends_at);
            now = link.free_at;
        }
        let before = inner.last_arrival.get(&(from, to, priority)).copied();
        let at = (now + delay).max(before.unwrap_or(now));
        inner.last_arrival.insert((from, to, priority), at);
        Some(at)
    }

    fn is_cut(&self, from: u64, to: u64) -> bool {
        let inner = self.inner.lock();
        inner.links.get(&(from, to)).is_some_and(|l| l.cut)
    }

    fn current_scope(&self, node: u64) -> Option<TaskScope> {
        self.handler(node).map(|(door, _)| door.scope)
    }

    /// Resolves when node `from` learns that the current process of node `to` has exited.
    async fn exit_reported(&self, from: u64, to: u64) {
        loop {
            let before = self.current_scope(to);
            let seen = self.closed.revision();
            self.closed.above(seen).await;
            if before.is_none() || self.current_scope(to) == before {
                continue;
            }
            // Detection takes three messages: the connection closes, the peer reconnects, and the connection is
            // refused.
            for (sender, receiver) in [(to, from), (from, to), (to, from)] {
                let Some(at) = self.arrival(sender, receiver, ConnectionKind::Control, 0) else {
                    return std::future::pending().await;
                };
                tokio::time::sleep_until(at).await;
            }
            if self.current_scope(to).is_none() {
                return;
            }
        }
    }

    /// Resolves at a random time, to falsely report that a running node has exited.
    async fn false_exit_reported(&self) {
        loop {
            let pause = self.inner.lock().rng.random_range(1..8_000);
            tokio::time::sleep(Duration::from_millis(pause)).await;
            if self.inner.lock().ends == PeerExitDetection::FalsePositives {
                return;
            }
        }
    }

    pub(super) fn handler(
        &self,
        node: u64,
    ) -> Option<(Arc<HandshakeEndpoint>, Arc<dyn PeerHandler>)> {
        self.inner.lock().handlers.get(&node).cloned()
    }
}

struct SimTransport {
    network: SimNetwork,
    door: Arc<HandshakeEndpoint>,
}

/// The result of delivering a request to a peer.
enum DeliveryOutcome {
    Refused,
    Response(Bytes),
}

struct Recipient {
    /// The node that receives the message.
    to: u64,
    /// The node that the sender asked for, or [`ANY_NODE`].
    meant: u64,
}

/// Delivers one request and its response. If either is lost, the caller gets no reply.
async fn deliver(
    network: SimNetwork,
    caller: Arc<HandshakeEndpoint>,
    Recipient { to, meant }: Recipient,
    priority: ConnectionKind,
    request: Bytes,
    mut reply: oneshot::Sender<DeliveryOutcome>,
) {
    let from = caller.scope.node;
    let Some(at) = network.arrival(from, to, priority, request.len()) else {
        return reply.closed().await;
    };
    tokio::time::sleep_until(at).await;
    if network.is_cut(from, to) || network.inner.lock().closed_port == Some(to) {
        return reply.closed().await;
    }
    let host = network.handler(to);
    let Some((host, handler)) = host.filter(|(host, _)| caller.connect(host, meant)) else {
        // Either the handshake failed, or the process is down and its machine refuses the connection.
        if network.arrival(to, from, priority, 0).is_some() {
            let _caller_gone = reply.send(DeliveryOutcome::Refused);
        }
        return;
    };
    let size = request.len() as u64;
    network
        .trace
        .event("deliver", to, &[from, priority as u64, size]);
    let sender = caller.presence.id;
    let (done_tx, done) = oneshot::channel();
    let work = spawn_in(host.scope, async move {
        let answer = handler.handle(sender, priority, request).await;
        let _carrier_gone = done_tx.send(answer);
    });
    let answer = tokio::select! {
        biased;
        answer = done => answer,
        () = reply.closed() => {
            // The caller disconnected. The handler is aborted only if the network delivers the disconnect.
            if priority == ConnectionKind::Forward && network.arrival(from, to, priority, 0).is_some() {
                work.abort();
            }
            return;
        }
    };
    // If the node crashed while handling the request, there is no response.
    let Ok(answer) = answer else {
        return reply.closed().await;
    };
    let Some(at) = network.arrival(to, from, priority, answer.len()) else {
        return reply.closed().await;
    };
    tokio::time::sleep_until(at).await;
    if network.is_cut(to, from) {
        return reply.closed().await;
    }
    let _caller_gone = reply.send(DeliveryOutcome::Response(answer));
}

impl PeerTransport for SimTransport {
    fn call(
        &self,
        to: u64,
        address: &NodeAddress,
        priority: ConnectionKind,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
        let (network, caller, meant) = (self.network.clone(), Arc::clone(&self.door), to);
        let to = match to {
            ANY_NODE => address
                .peer
                .trim_start_matches("node-")
                .parse()
                .unwrap_or(to),
            _ => to,
        };
        Box::pin(async move {
            let (tx, rx) = oneshot::channel();
            // Deliver in a task that belongs to no node, so that a sent message still arrives if its sender crashes.
            drop(spawn_in(
                TaskScope::HARNESS,
                deliver(
                    network,
                    caller,
                    Recipient { to, meant },
                    priority,
                    request,
                    tx,
                ),
            ));
            match tokio::time::timeout(deadline, rx).await {
                Ok(Ok(DeliveryOutcome::Response(answer))) => Ok(answer),
                Ok(Ok(DeliveryOutcome::Refused)) => Err(PeerError::Unreachable("refused".into())),
                Ok(Err(_)) => Err(PeerError::Lost("connection broke".into())),
                Err(_) => Err(PeerError::Lost("no answer in time".into())),
            }
        })
    }

    fn wait_for_exit(&self, to: u64, _address: &NodeAddress) -> BoxFuture<'static, ()> {
        let (network, from) = (self.network.clone(), self.door.scope.node);
        let ends = network.inner.lock().ends;
        Box::pin(async move {
            match ends {
                PeerExitDetection::Silent => std::future::pending().await,
                PeerExitDetection::Accurate => network.exit_reported(from, to).await,
                PeerExitDetection::FalsePositives => tokio::select! {
                    biased;
                    () = network.exit_reported(from, to) => {}
                    () = network.false_exit_reported() => {}
                },
            }
            network.inner.lock().exits_reported += 1;
        })
    }
}
