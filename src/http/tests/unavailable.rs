//! Tests what clients and load balancers get from a node that cannot serve.

use super::*;
use crate::StandbyServer;

const KEPT_ALIVE: &str = "GET /v1/workers HTTP/1.1\r\nHost: localhost\r\n\r\n";

#[tokio::test]
async fn only_health_checks_need_no_host() {
    let node = TestNode::leading();
    node.settled().await;
    let running = running(&node, ServerConfig::default()).await;
    for (path, status) in [("/healthz", 200), ("/readyz", 200), ("/v1/limits", 400)] {
        let answer = raw(&running, &format!("GET {path} HTTP/1.0\r\n\r\n")).await;
        assert!(
            answer.starts_with(&format!("HTTP/1.0 {status}")),
            "{answer}"
        );
    }
}

#[tokio::test]
async fn a_node_without_a_leader_closes_the_connection() {
    let node = TestNode::leading();
    node.cluster.depose();
    node.settled().await;
    let running = running(&node, ServerConfig::default()).await;
    let answer = raw(&running, KEPT_ALIVE).await;
    assert!(answer.contains("no_leader"), "{answer}");
}

#[tokio::test]
async fn a_new_cluster_rejects_no_token_before_it_has_one() {
    let node = TestNode::with_login(AuthMode::Required);
    let running = running(&node, ServerConfig::default()).await;
    let header = format!("Authorization: Bearer punctual_{}\r\n", "c4".repeat(32));
    let request = get("/v1/queues", &header);
    assert!(raw(&running, &request).await.starts_with("HTTP/1.1 503"));
    node.first_token().await;
    assert!(raw(&running, &request).await.starts_with("HTTP/1.1 401"));
}

#[tokio::test]
async fn the_standby_server_reports_a_hung_disk() {
    let node = TestNode::leading();
    node.api.disk_stall.set(true);
    // Nothing accepts on this listener, as if the usual threads were blocked.
    let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
    let standby = StandbyServer::new(
        Arc::clone(&node.api),
        &listener,
        None,
        ServerConfig::default(),
    )
    .unwrap();
    let checks = async {
        for (path, expected) in [
            ("/healthz", "not ok: disk"),
            ("/readyz", "not ok: disk"),
            ("/metrics", "\npunctual_disk_stalled 1"),
            ("/v1/queues", "no_leader"),
            ("/v1/queues", r#""code":"disk_stalled""#),
        ] {
            let mut stream = TcpStream::connect(listener.local_addr().unwrap())
                .await
                .unwrap();
            let (request, mut answer) = (KEPT_ALIVE.replace("/v1/workers", path), String::new());
            stream.write_all(request.as_bytes()).await.unwrap();
            stream.read_to_string(&mut answer).await.unwrap();
            assert!(answer.contains(expected), "{answer}");
        }
    };
    tokio::select! {
        biased;
        ended = standby.serve() => panic!("{ended:?}"),
        checked = tokio::time::timeout(Duration::from_secs(60), checks) => checked.unwrap(),
    }
}
