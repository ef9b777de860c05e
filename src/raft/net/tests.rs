//! Tests the peer transport over loopback TCP.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use tokio::net::TcpListener;
use tokio::sync::Notify;

use super::connect::within;
use super::{
    CopyMeetings, ListenerDependencies, LocalPeer, MembershipView, PeerRejections, PeerSecrets,
    RejectionHook, TcpTransport, listen,
};
use crate::NodeAddress;
use crate::transport::{ConnectionKind, PeerError, PeerHandler, PeerTransport};
use punctual_base::record;
use punctual_base::rt::{AbortOnDrop, Runtime, SystemClock, TokioRuntime};
use punctual_store::log::directory_ids::DirectoryIds;

mod unauthorized_peers;

const LONG: Duration = Duration::from_secs(20);
const SHORT: Duration = Duration::from_millis(200);

/// Echoes requests. The request `stall` hangs and signals when it is dropped, and `big` returns 5 MiB.
#[derive(Default)]
struct EchoHandler {
    calls: AtomicUsize,
    dropped: Arc<Notify>,
}

struct NotifyOnDrop(Arc<Notify>);

impl Drop for NotifyOnDrop {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

impl PeerHandler for EchoHandler {
    fn handle(&self, from: u64, _: ConnectionKind, request: Bytes) -> BoxFuture<'static, Bytes> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        let says = NotifyOnDrop(Arc::clone(&self.dropped));
        Box::pin(async move {
            if request == "stall" {
                let _held = says;
                std::future::pending::<()>().await;
            }
            if request == "big" {
                return Bytes::from(vec![7; 5 * 1024 * 1024]);
            }
            Bytes::from([from.to_string().as_bytes(), b":", &request].concat())
        })
    }
}

/// A cluster of nodes 1 and 2.
fn two_members() -> MembershipView {
    MembershipView {
        level: 1,
        cluster_id: 7,
        members: BTreeSet::from([1, 2]),
        members_at: Some(0),
        is_tentative: false,
    }
}

fn fixed_view(now: MembershipView) -> Arc<dyn Fn() -> MembershipView + Send + Sync> {
    Arc::new(move || now.clone())
}

/// Builds a test node's identity. If the node is told to stop, `told` receives the id of the node that rejected it.
fn local_peer(cluster: &str, id: u64, directory_id: u64, told: &Arc<AtomicUsize>) -> LocalPeer {
    let told = Arc::clone(told);
    let tell: RejectionHook =
        Arc::new(move |_, by| told.store(usize::try_from(by).unwrap_or(0), Ordering::SeqCst));
    LocalPeer {
        id,
        cluster: cluster.into(),
        directory_ids: Arc::new(DirectoryIds::in_memory(directory_id)),
        secrets: PeerSecrets::default(),
        tls: None,
        membership: fixed_view(two_members()),
        rejections: PeerRejections::default(),
        on_rejected: tell,
        copies: CopyMeetings::default(),
    }
}

struct PeerPair {
    transport: TcpTransport,
    address: NodeAddress,
    echo: Arc<EchoHandler>,
    /// Id of the node whose rejection made the other one stop, or 0 if none did.
    stopped_by: Arc<AtomicUsize>,
    listener: Option<AbortOnDrop>,
    rt: Arc<dyn Runtime>,
}

async fn pair_of(server_cluster: &str, server_id: u64) -> PeerPair {
    let rt: Arc<dyn Runtime> = Arc::new(TokioRuntime::new(
        tokio::runtime::Handle::current(),
        Arc::new(SystemClock),
    ));
    let socket = TcpListener::bind(crate::tests::own_address())
        .await
        .expect("a free port");
    let peer = socket.local_addr().expect("an address").to_string();
    let echo = Arc::new(EchoHandler::default());
    let told = Arc::default();
    let parts = ListenerDependencies {
        memory_limit: Some(256 << 20),
        local: local_peer(server_cluster, server_id, 2_000, &told),
        handler: Arc::clone(&echo) as Arc<dyn PeerHandler>,
        rt: Arc::clone(&rt),
        forward_rt: Arc::clone(&rt),
    };
    let listener = Some(listen(socket, parts).into());
    let transport = TcpTransport::new(local_peer("c", 1, 1_000, &told), Arc::clone(&rt));
    let address = NodeAddress {
        peer,
        api: String::new(),
    };
    PeerPair {
        transport,
        address,
        echo,
        stopped_by: told,
        listener,
        rt,
    }
}

async fn call(pair: &PeerPair, text: &'static str, deadline: Duration) -> Result<Bytes, PeerError> {
    let body = Bytes::from_static(text.as_bytes());
    pair.transport
        .call(2, &pair.address, ConnectionKind::Forward, body, deadline)
        .await
}

#[tokio::test]
async fn each_request_gets_its_own_response() {
    let pair = pair_of("c", 2).await;
    let calls = (0..500).map(|i| {
        let body = Bytes::from(i.to_string());
        let priority = if i % 2 == 0 {
            ConnectionKind::Forward
        } else {
            ConnectionKind::Control
        };
        let call = pair.transport.call(2, &pair.address, priority, body, LONG);
        async move { (i, call.await) }
    });
    for (i, answer) in join_all(calls).await {
        assert_eq!(answer.expect("an answer"), format!("1:{i}"));
    }
    let big = call(&pair, "big", LONG).await.expect("an answer");
    assert_eq!(big.len(), 5 * 1024 * 1024);
}

#[tokio::test]
async fn a_forgotten_connection_is_replaced_before_its_requests_time_out() {
    join_all([ConnectionKind::Forward, ConnectionKind::Log].map(forget_connection)).await;
}

async fn forget_connection(kind: ConnectionKind) {
    let mut pair = pair_of("c", 2).await;
    let firewall = TcpListener::bind(crate::tests::own_address())
        .await
        .unwrap();
    let behind = std::mem::replace(
        &mut pair.address.peer,
        firewall.local_addr().unwrap().to_string(),
    );
    let forget = Arc::new(Notify::new());
    let (signal, rt) = (Arc::clone(&forget), Arc::clone(&pair.rt));
    let relay = async move {
        while let Ok((mut near, _)) = firewall.accept().await {
            let mut far = tokio::net::TcpStream::connect(&behind).await.unwrap();
            let signal = Arc::clone(&signal);
            let copy = async move {
                tokio::select! {
                    biased;
                    () = signal.notified() => std::future::pending().await,
                    _ = tokio::io::copy_bidirectional(&mut near, &mut far) => {}
                }
            };
            rt.spawn("connection", Box::pin(copy));
        }
    };
    let _relay = AbortOnDrop::from(pair.rt.spawn("firewall", Box::pin(relay)));
    let send = |text: &'static str| {
        pair.transport
            .call(2, &pair.address, kind, text.into(), LONG * 10)
    };
    assert_eq!(send("a").await.unwrap(), "1:a");
    forget.notify_waiters();
    let lost = within(LONG, send("b")).await;
    assert!(matches!(lost, Some(Err(PeerError::Lost(_)))), "{lost:?}");
    assert_eq!(send("c").await.unwrap(), "1:c");
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_node_is_unreachable_only_while_its_machine_drops_connections() {
    let mut pair = pair_of("c", 2).await;
    // Linux queues one connection for this listener, and drops the packets of later ones.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let stuck = socket.listen(0).unwrap();
    let working = std::mem::replace(
        &mut pair.address.peer,
        stuck.local_addr().unwrap().to_string(),
    );
    assert!(call(&pair, "a", LONG).await.is_err());
    assert!(!pair.transport.is_unreachable(2), "it may only be busy");
    let noticed = async {
        while call(&pair, "b", LONG).await.is_err() && !pair.transport.is_unreachable(2) {
            tokio::time::sleep(SHORT).await;
        }
    };
    within(LONG, noticed).await.expect("it becomes unreachable");
    pair.address.peer = working;
    assert_eq!(call(&pair, "c", LONG).await.unwrap(), "1:c");
    assert!(!pair.transport.is_unreachable(2));
}

#[tokio::test]
async fn a_dropped_request_cancels_the_remote_handler() {
    let pair = pair_of("c", 2).await;
    let dropped = Arc::clone(&pair.echo.dropped);
    assert!(
        within(Duration::from_millis(300), call(&pair, "stall", LONG))
            .await
            .is_none()
    );
    within(LONG, dropped.notified())
        .await
        .expect("the handler's future is dropped");
    assert_eq!(
        call(&pair, "x", LONG)
            .await
            .expect("the connection lives on"),
        "1:x"
    );
}

#[tokio::test]
async fn a_silent_peer_costs_the_deadline_and_the_connection() {
    let pair = pair_of("c", 2).await;
    let lost = call(&pair, "stall", Duration::from_millis(200)).await;
    assert!(matches!(lost, Err(PeerError::Lost(_))), "{lost:?}");
    assert_eq!(
        call(&pair, "x", LONG).await.expect("a new connection"),
        "1:x"
    );
}

#[tokio::test]
async fn a_handshake_that_outlasts_one_request_serves_a_later_one() {
    let mut pair = pair_of("c", 2).await;
    let far = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = far.local_addr().expect("an address").to_string();
    let near = std::mem::replace(&mut pair.address.peer, address);
    let slow_to_connect = async {
        while let Ok((mut caller, _)) = far.accept().await {
            tokio::time::sleep(SHORT * 3 / 2).await;
            let mut callee = tokio::net::TcpStream::connect(&near)
                .await
                .expect("it listens");
            let _ended = tokio::io::copy_bidirectional(&mut caller, &mut callee).await;
        }
    };
    let heartbeats = async {
        while call(&pair, "x", SHORT).await.is_err() {
            tokio::time::sleep(SHORT).await;
        }
    };
    tokio::select! {
        () = slow_to_connect => panic!("the proxy ended"),
        answered = within(LONG, heartbeats) => assert!(answered.is_some()),
    }
}

#[tokio::test]
async fn another_cluster_or_node_is_rejected_with_the_reason() {
    let other = call(&pair_of("other", 2).await, "x", LONG).await;
    assert!(matches!(&other, Err(PeerError::Unreachable(why)) if why.contains("cluster_name")));
    let wrong = call(&pair_of("c", 3).await, "x", LONG).await;
    assert!(matches!(&wrong, Err(PeerError::Unreachable(why)) if why.contains("node_id")));
}

/// Restarts the listener on the same port, with the given data directory id.
async fn serve_again(pair: &mut PeerPair, directory_id: u64) {
    let own = local_peer("c", 2, directory_id, &pair.stopped_by);
    serve_as(pair, own).await;
}

async fn serve_as(pair: &mut PeerPair, presence: LocalPeer) {
    // Retry, because the previous listener frees the port only when its task is next scheduled.
    let bound = async {
        loop {
            match TcpListener::bind(&pair.address.peer).await {
                Ok(socket) => return socket,
                Err(_) => tokio::time::sleep(Duration::from_millis(5)).await,
            }
        }
    };
    let socket = within(LONG, bound).await.expect("the same port");
    let parts = ListenerDependencies {
        memory_limit: Some(256 << 20),
        local: presence,
        handler: Arc::clone(&pair.echo) as Arc<dyn PeerHandler>,
        rt: Arc::clone(&pair.rt),
        forward_rt: Arc::clone(&pair.rt),
    };
    pair.listener = Some(listen(socket, parts).into());
}

#[tokio::test]
async fn a_wiped_node_is_rejected_and_stops_when_it_connects() {
    let mut pair = pair_of("c", 2).await;
    let address = pair.address.clone();
    assert!(pair.transport.check_peer(2, &address, LONG).await.is_ok());
    let is_named = |r: &Result<(), PeerError>| format!("{r:?}").contains("another data directory");
    // The wiped node is the listener. The handshake fails, but neither node stops.
    pair.listener = None;
    serve_again(&mut pair, 2_001).await;
    let refused = pair.transport.check_peer(2, &address, LONG).await;
    assert!(is_named(&refused), "{refused:?}");
    assert_eq!(pair.stopped_by.load(Ordering::SeqCst), 0);
    // The wiped node is the caller, and the only other member has recorded its old data directory.
    pair.listener = None;
    serve_again(&mut pair, 2_002).await;
    let first = TcpTransport::new(
        local_peer("c", 1, 1_000, &pair.stopped_by),
        Arc::clone(&pair.rt),
    );
    assert!(first.check_peer(2, &address, LONG).await.is_ok());
    assert!(
        call_as(&first, &address).await.is_ok(),
        "the meeting is noted"
    );
    let caller = local_peer("c", 1, 1_001, &pair.stopped_by);
    let replaced = TcpTransport::new(caller, Arc::clone(&pair.rt));
    let refused = replaced.check_peer(2, &address, LONG).await;
    assert!(is_named(&refused), "{refused:?}");
    assert_eq!(pair.stopped_by.swap(0, Ordering::SeqCst), 2);
}

async fn call_as(caller: &TcpTransport, to: &NodeAddress) -> Result<Bytes, PeerError> {
    let body = Bytes::from_static(b"x");
    caller
        .call(2, to, ConnectionKind::Forward, body, LONG)
        .await
}

#[tokio::test]
async fn an_outdated_node_is_rejected_and_stops_when_it_connects() {
    let ahead = MembershipView {
        level: record::level() + 1,
        ..two_members()
    };
    let mut pair = pair_of("c", 2).await;
    let (second, address) = (LONG, pair.address.clone());
    let is_named = |r: &Result<(), PeerError>| format!("{r:?}").contains("too old for the cluster");
    // The old node is the caller, and the listener knows that the cluster has a higher feature level.
    let own = LocalPeer {
        membership: fixed_view(ahead.clone()),
        ..local_peer("c", 2, 2_000, &pair.stopped_by)
    };
    pair.listener = None;
    serve_as(&mut pair, own).await;
    let refused = pair.transport.check_peer(2, &address, second).await;
    assert!(is_named(&refused), "{refused:?}");
    assert_eq!(pair.stopped_by.swap(0, Ordering::SeqCst), 2);
    // The old node is the listener. It must not stop, because any caller could claim a higher level.
    pair.listener = None;
    serve_again(&mut pair, 2_000).await;
    let caller = LocalPeer {
        membership: fixed_view(ahead),
        ..local_peer("c", 1, 1_000, &pair.stopped_by)
    };
    let caller = TcpTransport::new(caller, Arc::clone(&pair.rt));
    let refused = caller.check_peer(2, &address, second).await;
    assert!(is_named(&refused), "{refused:?}");
    assert_eq!(pair.stopped_by.load(Ordering::SeqCst), 0);
    assert_eq!(pair.echo.calls.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_dead_listener_is_unreachable_and_comes_back() {
    let mut pair = pair_of("c", 2).await;
    assert!(call(&pair, "x", LONG).await.is_ok());
    pair.listener = None;
    let mut failed = call(&pair, "x", Duration::from_secs(1)).await;
    while matches!(failed, Ok(_) | Err(PeerError::Lost(_))) {
        failed = call(&pair, "x", Duration::from_secs(1)).await;
    }
    serve_again(&mut pair, 2_000).await;
    let back = async {
        while call(&pair, "x", LONG).await.is_err() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    within(LONG, back)
        .await
        .expect("reconnects after the pause");
}

#[tokio::test]
async fn a_broken_connection_is_no_exit_but_a_closed_port_is() {
    let mut pair = pair_of("c", 2).await;
    let mut ended = pair.transport.wait_for_exit(2, &pair.address);
    assert!(within(SHORT, &mut ended).await.is_none());
    // The request times out, so the connection is closed.
    let stall = Bytes::from_static(b"stall");
    let call = pair
        .transport
        .call(2, &pair.address, ConnectionKind::Control, stall, SHORT);
    assert!(matches!(call.await, Err(PeerError::Lost(_))));
    assert!(within(SHORT, &mut ended).await.is_none());
    pair.listener = None;
    within(LONG, ended).await.expect("the end is told");
    let late = pair.transport.wait_for_exit(2, &pair.address);
    within(LONG, late).await.expect("also to who asks after it");
    // A node that was never reached does not count as exited, because others may be able to reach it.
    let unknown = pair.transport.wait_for_exit(3, &pair.address);
    assert!(within(SHORT, unknown).await.is_none());
}

#[tokio::test]
async fn a_request_over_the_size_limit_is_not_sent() {
    let pair = pair_of("c", 2).await;
    let body = Bytes::from(vec![0; 2 * 1024 * 1024]);
    let refused = pair
        .transport
        .call(2, &pair.address, ConnectionKind::Control, body, LONG)
        .await;
    assert!(matches!(refused, Err(PeerError::Unreachable(_))));
    assert_eq!(pair.echo.calls.load(Ordering::SeqCst), 0);
}

/// This task runs every second on Raft's thread. If it waited for the state's lock during a slow flush, heartbeats
/// would stop.
#[tokio::test]
async fn the_state_is_not_read_again_once_the_cluster_id_is_saved() {
    let rt = TokioRuntime::new(tokio::runtime::Handle::current(), Arc::new(SystemClock));
    let mut own = local_peer("c", 1, 1_000, &Arc::default());
    own.save_cluster_id(&rt).await;
    assert_eq!(own.directory_ids.cluster(), 7);
    own.membership = Arc::new(|| panic!("the task took the state's lock"));
    own.save_cluster_id(&rt).await;
}
