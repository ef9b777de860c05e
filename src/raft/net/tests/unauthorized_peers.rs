//! Tests that nodes of other clusters, removed nodes and unauthenticated clients cannot affect a node.

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::super::CONNECTIONS_MAX;
use super::super::PeerRejection;
use super::super::handshake::{HandshakeHello, HandshakeStatus, IncomingHandshake, common_version};
use super::*;

const OLD: &str = "0123456789abcdef0123456789abcdef";
const NEW: &str = "fedcba9876543210fedcba9876543210";

fn secrets(text: &str) -> PeerSecrets {
    PeerSecrets::read(text).expect("a secret")
}

/// Connects node 1 (adjusted by `here`) to node 2 (adjusted by `there`). Returns the result, and the id of the node
/// that made the other stop, or 0.
async fn greet(
    here: impl FnOnce(&mut LocalPeer),
    there: impl FnOnce(&mut LocalPeer),
) -> (Result<(), String>, usize) {
    let mut pair = pair_of("c", 2).await;
    pair.listener = None;
    let mut callee = local_peer("c", 2, 2_000, &pair.stopped_by);
    there(&mut callee);
    serve_as(&mut pair, callee).await;
    let mut caller = local_peer("c", 1, 1_000, &pair.stopped_by);
    here(&mut caller);
    let caller = TcpTransport::new(caller, Arc::clone(&pair.rt));
    let greeted = caller.check_peer(2, &pair.address, LONG).await;
    let greeted = greeted.map_err(|error| error.to_string());
    (greeted, pair.stopped_by.load(Ordering::SeqCst))
}

#[tokio::test]
async fn without_the_secret_nobody_comes_in() {
    for (here, there, is_welcome) in [
        (Some(OLD), Some(OLD), true),
        (Some(OLD), Some(NEW), false),
        (None, Some(OLD), false),
        (Some(OLD), None, false),
    ] {
        let set = |text: Option<&str>, own: &mut LocalPeer| {
            own.secrets = text.map(secrets).unwrap_or_default();
        };
        let (greeted, told) = greet(|own| set(here, own), |own| set(there, own)).await;
        assert_eq!(
            greeted.is_ok(),
            is_welcome,
            "{here:?} {there:?}: {greeted:?}"
        );
        let says = greeted
            .err()
            .is_none_or(|why| why.contains("a different peer_secret"));
        assert!(says && told == 0);
    }
}

#[tokio::test]
async fn an_unauthenticated_peer_is_neither_served_nor_recorded() {
    let mut pair = pair_of("c", 2).await;
    pair.listener = None;
    let mut own = local_peer("c", 2, 2_000, &pair.stopped_by);
    own.secrets = secrets(OLD);
    let directory_ids = Arc::clone(&own.directory_ids);
    serve_as(&mut pair, own).await;
    // Try the messages that someone could send who knows the protocol but not the secret.
    for (directory_id, needs) in [(0, 1), (0xDEAD, 1), (0, u16::MAX)] {
        let hello = HandshakeHello {
            to_directory_id: directory_id,
            required_level: needs,
            ..stranger()
        };
        let mut stream = TcpStream::connect(&pair.address.peer).await.expect("open");
        stream.write_all(&hello.encode()).await.expect("said");
        stream.write_all(&[0; 32]).await.expect("no proof");
        // Send an empty request, which must never reach the handler.
        stream
            .write_all(&[9, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0])
            .await
            .ok();
        let mut heard = Vec::new();
        let closed = within(LONG, stream.read_to_end(&mut heard)).await;
        assert!(closed.is_some(), "the connection ends");
        assert!(
            heard.len() <= 98,
            "and nothing but an answer to the handshake came"
        );
    }
    assert_eq!(pair.echo.calls.load(Ordering::SeqCst), 0);
    assert_eq!(pair.stopped_by.load(Ordering::SeqCst), 0);
    assert_eq!(directory_ids.of(1), None);
}

#[tokio::test]
async fn silent_connections_keep_no_member_out() {
    let pair = pair_of("c", 2).await;
    let mut silent = Vec::new();
    for _ in 0..CONNECTIONS_MAX + 50 {
        silent.push(TcpStream::connect(&pair.address.peer).await.expect("open"));
    }
    // The deadline is shorter than the handshake timeout, so the silent connections have not timed out yet.
    let greeted = pair
        .transport
        .check_peer(2, &pair.address, Duration::from_millis(1_500));
    assert!(greeted.await.is_ok());
}

/// A handshake message from an outsider that claims to be node 1.
fn stranger() -> HandshakeHello {
    HandshakeHello {
        kind: ConnectionKind::Control,
        from: 1,
        to: 2,
        from_directory_id: 3,
        to_directory_id: 0,
        supported_level: 5,
        required_level: 1,
        cluster: "c".into(),
        cluster_id: 7,
        nonce: [8, 9],
    }
}

#[tokio::test]
async fn without_a_secret_peers_need_membership_or_the_cluster_id() {
    let call_itself = |id, cluster_id| {
        move |own: &mut LocalPeer| {
            own.id = id;
            own.membership = fixed_view(MembershipView {
                cluster_id,
                ..two_members()
            });
        }
    };
    // Three callers: a non-member with the right cluster id, a member without the cluster id, and an outsider.
    assert!(greet(call_itself(3, 7), |_| {}).await.0.is_ok());
    assert!(greet(call_itself(1, 0), |_| {}).await.0.is_ok());
    let (refused, told) = greet(call_itself(777, 0), |_| {}).await;
    let why = refused.expect_err("a stranger");
    assert!(
        why.contains("does not know this node") && told == 0,
        "{why}"
    );
    // An outsider also cannot make this node log that it has lost its disk.
    let forged = |own: &mut LocalPeer| {
        call_itself(777, 0)(own);
        own.directory_ids
            .check_or_record(2, 0xDEAD, 0)
            .expect("noted");
    };
    let why = greet(forged, |_| {}).await.0.expect_err("a stranger");
    assert!(why.contains("does not know this node"), "{why}");
}

#[tokio::test]
async fn two_clusters_of_one_name_do_not_mix() {
    let other = |own: &mut LocalPeer| {
        own.membership = fixed_view(MembershipView {
            cluster_id: 8,
            ..two_members()
        });
    };
    let (refused, told) = greet(other, |_| {}).await;
    let why = refused.expect_err("another cluster");
    assert!(why.contains("another cluster") && told == 0, "{why}");
}

/// Records each call of the node's rejection hook, with the reason and the rejecting node.
fn record_rejections(own: &mut LocalPeer) -> Arc<Mutex<Vec<(PeerRejection, u64)>>> {
    let told: Arc<Mutex<Vec<(PeerRejection, u64)>>> = Arc::default();
    let noted = Arc::clone(&told);
    own.on_rejected = Arc::new(move |why, by| noted.lock().push((why, by)));
    told
}

#[tokio::test]
async fn a_removed_node_is_told_and_one_that_is_missing_from_an_old_list_is_not() {
    for (members_at, is_removed) in [(20, true), (9, false)] {
        let mut told = Arc::default();
        let list = move |own: &mut LocalPeer| {
            own.directory_ids
                .check_or_record(1, 1_000, 10)
                .expect("noted");
            own.membership = fixed_view(MembershipView {
                members: BTreeSet::from([2, 3]),
                members_at: Some(members_at),
                ..two_members()
            });
        };
        let (greeted, _) = greet(|own| told = record_rejections(own), list).await;
        let why = greeted.err().unwrap_or_default();
        assert_eq!(
            why.contains("was removed from the cluster"),
            is_removed,
            "{why}"
        );
        let expected: &[_] = if is_removed {
            &[(PeerRejection::Removed, 2)]
        } else {
            &[]
        };
        assert_eq!(told.lock().as_slice(), expected);
    }
}

#[tokio::test]
async fn a_peer_that_has_yet_to_join_is_not_noted_as_a_member() {
    for is_tentative in [false, true] {
        let mut directory_ids = None;
        let joining = |own: &mut LocalPeer| {
            directory_ids = Some(Arc::clone(&own.directory_ids));
            own.membership = fixed_view(MembershipView {
                is_tentative,
                ..two_members()
            });
        };
        assert!(greet(joining, |_| {}).await.0.is_ok());
        assert_eq!(directory_ids.expect("set").of(2).is_none(), is_tentative);
    }
}

#[test]
fn a_node_stops_only_if_most_other_members_reject_it() {
    let mut own = local_peer("c", 1, 1_000, &Arc::default());
    own.membership = fixed_view(MembershipView {
        members: (1..=5).collect(),
        ..two_members()
    });
    let told = record_rejections(&mut own);
    for by in [2, 2, 9, 10, 11, 3] {
        own.record_status(by, HandshakeStatus::CallerReplaced);
    }
    own.record_status(4, HandshakeStatus::Removed);
    own.record_status(3, HandshakeStatus::Ok);
    own.record_status(5, HandshakeStatus::CallerReplaced);
    assert!(told.lock().is_empty(), "two of four say so");
    own.record_status(4, HandshakeStatus::CallerReplaced);
    assert_eq!(*told.lock(), [(PeerRejection::Replaced, 4)]);
}

#[test]
fn the_highest_common_version_is_spoken() {
    assert_eq!(common_version(&(4..=4)), Some(4));
    assert_eq!(common_version(&(2..=9)), Some(4));
    assert_eq!(common_version(&(5..=9)), None);
    assert_eq!(common_version(&(1..=3)), None);
}

#[tokio::test]
async fn a_newer_handshake_is_read_as_far_as_it_is_known() {
    let mut bytes = stranger().encode();
    let read = IncomingHandshake::receive(&mut bytes.as_slice())
        .await
        .expect("reads");
    assert_eq!((read.hello, read.version), (stranger(), 4));
    // Imitate a future node with protocol version 9, whose message has an extra byte but which still supports
    // version 4.
    bytes[4] = 9;
    bytes[6] += 1;
    bytes.push(7);
    let read = IncomingHandshake::receive(&mut bytes.as_slice())
        .await
        .expect("reads");
    assert_eq!((read.hello, read.version), (stranger(), 4));
    // Protocol version 2 has a different layout after the version byte, so it must be rejected from that byte alone.
    let refused = IncomingHandshake::receive(&mut b"PNCT\x02".as_slice()).await;
    assert_eq!(refused, Err(Some(HandshakeStatus::Version)));
}

#[tokio::test]
async fn only_a_node_with_the_secret_and_another_cluster_id_is_a_copy() {
    for (here, there, is_copy) in [
        (Some(OLD), Some(OLD), true),
        (Some(NEW), Some(OLD), false),
        (None, None, false),
    ] {
        let mut pair = pair_of("c", 2).await;
        pair.listener = None;
        let node = |id, cluster_id, secret: Option<&str>| LocalPeer {
            secrets: secret.map(secrets).unwrap_or_default(),
            membership: fixed_view(MembershipView {
                cluster_id,
                ..two_members()
            }),
            ..local_peer("c", id, id, &pair.stopped_by)
        };
        let (copy, original) = (node(1, 8, here), node(2, 7, there));
        serve_as(&mut pair, original.clone()).await;
        let (address, rt) = (&pair.address.peer, pair.rt.as_ref());
        assert_eq!(copy.finds_copy(7, address, rt).await, is_copy);
        assert!(!copy.finds_copy(9, address, rt).await);
        assert_eq!(original.copies.recent(), None, "a probe leaves no trace");
        assert_eq!(original.directory_ids.of(1), None);

        let caller = TcpTransport::new(copy.clone(), Arc::clone(&pair.rt));
        assert!(caller.check_peer(2, &pair.address, LONG).await.is_err());
        assert_eq!(copy.copies.recent().is_some(), is_copy);
        // The listener reads the caller's proof after the caller has finished.
        let noted = async {
            while is_copy && original.copies.recent().is_none() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(LONG, noted).await.expect("a meeting");
        assert_eq!(original.copies.recent().is_some(), is_copy);
    }
}
