//! Tests connections to the peer port from non-members, and the behaviour of a removed node.

#![allow(clippy::expect_used, reason = "tests fail by panicking")]

use std::time::Duration;

use jepsen::cluster::Cluster;
use jepsen::http::Api;
use jepsen::wait::{self, TIMEOUT};
use reqwest::Method;
use serde_json::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

const SECRET: &str = "peer_secret = \"5f1c0e7ab2d94c3886e1f0a7d2b4c95e\"\n";

/// Encodes a peer handshake from node `from` to node `to`. `directory_id` is the data directory id that the sender
/// expects `to` to have, and `needs` is the required data version (feature level).
fn hello(from: u64, to: u64, directory_id: u64, needs: u16) -> Vec<u8> {
    let name = b"jepsen";
    let mut body = vec![1];
    for number in [from, to, 0xABCD, directory_id] {
        body.extend(number.to_le_bytes());
    }
    body.extend(u16::MAX.to_le_bytes());
    body.extend(needs.to_le_bytes());
    body.extend(6_u32.to_le_bytes());
    body.extend(name);
    // Zeros for the cluster id, and for two numbers that would normally be random.
    body.extend([0; 24]);
    let len = u16::try_from(body.len()).expect("short");
    [b"PNCT\x04\x04".as_slice(), &len.to_le_bytes(), &body].concat()
}

async fn send_handshake(address: &str, hello: &[u8]) {
    let mut stream = TcpStream::connect(address).await.expect("a listener");
    stream.write_all(hello).await.expect("it listens");
    // Send an invalid proof of the secret, and a request. The node may already have closed the connection.
    let _hung_up = stream.write_all(&[0; 45]).await;
    let mut heard = Vec::new();
    let end = stream.read_to_end(&mut heard);
    let _reset = tokio::time::timeout(TIMEOUT, end)
        .await
        .expect("it hangs up");
    assert!(heard.len() <= 98, "only an answer to the handshake");
}

/// The current Raft term on each node.
async fn terms(api: &Api) -> Vec<Option<u64>> {
    let mut terms = Vec::new();
    for node in 0..3 {
        let path = "/v1/cluster?consistency=stale";
        let answer = api.at(node, Method::GET, path, None).await;
        terms.push(answer.ok().and_then(|a| a.body["term"].as_u64()));
    }
    terms
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unknown_peer_cannot_stop_a_node_or_change_the_term() {
    for extra in ["", SECRET] {
        let cluster = Cluster::start(3, extra)
            .await
            .expect("a cluster that starts");
        let api = cluster.api().expect("a client");
        let before = terms(&api).await;
        assert!(before.iter().all(Option::is_some), "{before:?}");
        for node in 0..3 {
            let (address, id) = (cluster.peer(node), cluster.id(node));
            let member = cluster.id((node + 1) % 3);
            for words in [
                hello(777, id, 0, 1),
                hello(777, id, 0xDEAD, 1),
                hello(member, id, 0xDEAD, 1),
                hello(member, id, 0, u16::MAX),
                b"GET / HTTP/1.1\r\n\r\n".to_vec(),
            ] {
                send_handshake(&address, &words).await;
            }
        }
        // Wait longer than an election takes.
        tokio::time::sleep(Duration::from_secs(1)).await;
        assert_eq!(terms(&api).await, before, "extra: {extra:?}");
    }
}

/// Whether every node knows which data version (feature level) every other node supports. Before that exchange, a
/// removed node is indistinguishable from a new one.
async fn have_met(api: &Api) -> bool {
    for node in 0..3 {
        let path = "/v1/cluster?consistency=stale";
        let Ok(answer) = api.at(node, Method::GET, path, None).await else {
            return false;
        };
        let members = answer.body["members"].as_array().cloned();
        let known = |member: &Value| member["feature_level"].is_u64();
        if !members.is_some_and(|all| all.len() == 3 && all.iter().all(known)) {
            return false;
        }
    }
    true
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_says_so_and_stops() {
    let mut cluster = Cluster::start(3, SECRET)
        .await
        .expect("a cluster that starts");
    let leader = cluster.leader(TIMEOUT).await.expect("a leader");
    let node = (leader + 1) % 3;
    let (id, url) = (cluster.id(node).to_string(), cluster.url(leader));
    let api = cluster.api().expect("a client");
    let met = || async { have_met(&api).await.then_some(()) };
    wait::until("all nodes to know each other", TIMEOUT, met)
        .await
        .expect("acquaintance");
    let removed = Cluster::run(&["--server", &url, "cluster", "remove-member", &id]);
    let (code, _, errors) = removed.expect("a command");
    assert_eq!(code, 0, "{errors}");
    let code = cluster
        .exited(node, TIMEOUT)
        .await
        .expect("it stops by itself");
    assert_eq!(code, 70);
    let log = cluster.log_tail(node);
    assert!(log.contains("it was removed from the cluster"), "{log}");
    let serves = || async {
        let answer = api
            .at(leader, Method::GET, "/v1/cluster", None)
            .await
            .ok()?;
        let members = answer.body["members"].as_array().map(Vec::len);
        (answer.ok() && members == Some(2)).then_some(Value::Null)
    };
    wait::until("the others to go on", TIMEOUT, serves)
        .await
        .expect("two members");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_that_hears_nobody_is_not_ready() {
    let cluster = Cluster::start(3, SECRET)
        .await
        .expect("a cluster that starts");
    let api = cluster.api().expect("a client");
    let leader = cluster.leader(TIMEOUT).await.expect("a leader");
    for node in [leader, (leader + 1) % 3] {
        cluster.signal(node, "STOP").expect("a signal");
    }
    let unready = || async {
        let answer = api.at((leader + 2) % 3, Method::GET, "/readyz", None).await;
        answer.ok().filter(|answer| !answer.ok())
    };
    wait::until("503", TIMEOUT, unready)
        .await
        .expect("not ready");
}
