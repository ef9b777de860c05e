//! Tests the server with slow, silent, disconnected and malicious clients.

use std::sync::atomic::{AtomicU64, Ordering};

use serde_json::json;
use tokio::net::TcpSocket;

use super::*;
use punctual_api::tenant_shares::RequestLimit;
use punctual_wire::limits;

const EXECUTIONS: &str = "/v1/tenants/default/executions";

async fn connect(running: &TestServer, sends: &str) -> TcpStream {
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    stream.write_all(sends.as_bytes()).await.unwrap();
    stream
}

/// Repeats a request until its response begins with `status`.
async fn until(running: &TestServer, request: &str, status: &str) {
    let asking = async { while !raw(running, request).await.starts_with(status) {} };
    let result = tokio::time::timeout(Duration::from_secs(120), asking).await;
    result.unwrap_or_else(|_| panic!("never {status:?} for {request:?}"));
}

#[tokio::test]
async fn unfinished_bodies_do_not_block_other_clients() {
    let node = TestNode::leading();
    let running = running(&node, ServerConfig::default()).await;
    let half = "POST /x HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n{";
    let mut unfinished = Vec::new();
    for _ in 0..200 {
        unfinished.push(connect(&running, half).await);
    }
    tokio::time::sleep(Duration::from_millis(50)).await;
    for path in ["/healthz", "/v1/queues"] {
        let answer = raw(&running, &get(path, "")).await;
        assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    }
}

#[tokio::test]
async fn a_disconnect_is_detected_behind_pipelined_data() {
    let node = TestNode::leading();
    let running = running(&node, ServerConfig::default()).await;
    let body = r#"{"execution_id":"e","kind":"a"}"#;
    node.ask("POST", EXECUTIONS, body).await.must(201);
    let wait = get(&format!("{EXECUTIONS}/e?wait_ms=60000"), "");
    let mut waiting = Vec::new();
    for behind in ["\r\n", "GET / HTTP/1.1\r\n"].iter().cycle().take(64) {
        waiting.push(connect(&running, &format!("{wait}{behind}")).await);
    }
    let short = get(&format!("{EXECUTIONS}/e?wait_ms=1"), "");
    until(&running, &short, "HTTP/1.1 429").await;
    drop(waiting);
    until(&running, &short, "HTTP/1.1 200").await;
}

#[tokio::test]
async fn a_response_is_delivered_to_a_slow_reader_however_long_it_takes() {
    let node = TestNode::leading();
    for _ in 0..15 {
        let body = json!({"kind": "a", "payload": "x".repeat(250_000)}).to_string();
        node.ask("POST", EXECUTIONS, &body).await.must(201);
    }
    let config = ServerConfig {
        idle: Duration::from_millis(200),
        write: Duration::from_secs(5),
        ..ServerConfig::default()
    };
    let running = running(&node, config).await;
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 * 1024).unwrap();
    let mut stream = socket.connect(running.address).await.unwrap();
    let request = get(&format!("{EXECUTIONS}?view=full"), "").replace("Connection: close\r\n", "");
    stream.write_all(request.as_bytes()).await.unwrap();
    let (mut all, mut part) = (Vec::new(), vec![0; 64 * 1024]);
    loop {
        let read = stream.read(&mut part).await.unwrap();
        if read == 0 {
            break;
        }
        all.extend_from_slice(&part[..read]);
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let text = String::from_utf8(all).unwrap();
    let (_, body) = text.split_once("\r\n\r\n").unwrap();
    let page: serde_json::Value = serde_json::from_str(body).unwrap();
    assert_eq!(page["items"].as_array().unwrap().len(), 15);
}

#[tokio::test]
async fn idle_connections_make_way_for_new_ones() {
    let node = TestNode::leading();
    let config = ServerConfig {
        connections_max: 4,
        ..ServerConfig::default()
    };
    let running = running(&node, config).await;
    let kept = get("/v1/limits", "").replace("Connection: close\r\n", "");
    let mut idle = Vec::new();
    for _ in 0..12 {
        let mut stream = connect(&running, &kept).await;
        let mut begin = [0; 16];
        let answered = stream.read(&mut begin);
        let read = tokio::time::timeout(Duration::from_secs(20), answered).await;
        assert_eq!(read.expect("a place").unwrap(), 16);
        idle.push(stream);
    }
}

#[tokio::test]
async fn an_error_arrives_although_the_body_is_still_being_sent() {
    let node = TestNode::leading();
    let running = running(&node, ServerConfig::default()).await;
    let length = 20_000_000;
    let head = format!(
        "POST {EXECUTIONS} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n"
    );
    let mut stream = connect(&running, &head).await;
    // Like many clients, send the whole request before reading anything.
    stream.write_all(&vec![b' '; length]).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
}

#[tokio::test]
async fn ambiguous_requests_are_rejected_with_a_json_error() {
    let node = TestNode::leading();
    let running = running(&node, ServerConfig::default()).await;
    let limits = |headers: &str| get("/v1/limits", headers);
    let long = format!("X-Long: {}\r\n", "x".repeat(200_000));
    let body = "0\r\n\r\n";
    for (request, status, code) in [
        (limits("Host: localhost\r\n"), 400, "malformed_request"),
        (
            limits("Origin: http://localhost:7070\r\nOrigin: http://evil.example\r\n"),
            400,
            "malformed_request",
        ),
        (
            limits("Origin: http://\u{e9}.example\r\n"),
            400,
            "malformed_request",
        ),
        (
            limits("").replace("localhost:7070", "127.0.0.1:80.evil"),
            400,
            "malformed_request",
        ),
        (
            limits("").replace("GET /", "GET http://evil.example/"),
            400,
            "malformed_request",
        ),
        (
            limits("Sec-Fetch-Site: cross-site\r\n"),
            403,
            "origin_refused",
        ),
        (
            limits("Transfer-Encoding: gzip, chunked\r\n") + body,
            501,
            "not_implemented",
        ),
        (
            limits("Transfer-Encoding: chunked\r\nTransfer-Encoding: chunked\r\n") + body,
            400,
            "malformed_request",
        ),
        (
            limits("X-A: a\nContent-Length: 46\r\n"),
            400,
            "malformed_request",
        ),
        ("nonsense\r\n\r\n".to_owned(), 400, "malformed_request"),
        (limits(&long), 431, "head_too_large"),
    ] {
        let answer = raw(&running, &request).await;
        let (head, problem) = answer.split_once("\r\n\r\n").expect(&answer);
        assert!(
            head.starts_with(&format!("HTTP/1.1 {status}")),
            "{request}\n{answer}"
        );
        let problem: serde_json::Value = serde_json::from_str(problem).expect(&answer);
        assert_eq!(problem["code"], code, "{request}\n{answer}");
    }
    let visit =
        "Sec-Fetch-Site: cross-site\r\nSec-Fetch-Mode: navigate\r\nSec-Fetch-Dest: document\r\n";
    let followed = raw(&running, &get("/docs", visit)).await;
    assert!(followed.starts_with("HTTP/1.1 200"), "{followed}");
}

#[tokio::test]
async fn pipelined_requests_get_their_responses_in_order() {
    let node = TestNode::leading();
    let running = running(&node, ServerConfig::default()).await;
    static SENT: AtomicU64 = AtomicU64::new(0);
    let chunked = "POST /v1/retries:preview HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n{}\r\n0\r\n\r\n";
    let mut all = String::new();
    for _ in 0..500 {
        let id = SENT.fetch_add(1, Ordering::Relaxed);
        all +=
            &format!("GET /v1/limits HTTP/1.1\r\nHost: localhost\r\nX-Request-Id: n{id}\r\n\r\n");
        all += chunked;
    }
    all += &get("/healthz", "");
    let answer = raw(&running, &all).await;
    let ids = answer.split("x-request-id: n").skip(1);
    let ids: Vec<u64> = ids
        .map(|t| t.split("\r\n").next().unwrap().parse().unwrap())
        .collect();
    assert_eq!(ids, (0..500).collect::<Vec<_>>());
    assert_eq!(answer.matches("HTTP/1.1 200").count(), 1_001);
}

#[tokio::test]
async fn health_checks_and_renewals_are_served_when_all_slots_are_taken() {
    let node = TestNode::leading();
    let shared = ServerState {
        api: std::sync::Arc::clone(&node.api),
        tls: None,
        config: ServerConfig::default(),
        connections: std::sync::Arc::default(),
        in_flight: RequestLimit::shared("requests", 0),
        waiting: RequestLimit::shared("requests", 0),
        reserved: RequestLimit::shared("requests", 1),
        busy: RequestLimit::shared("connections", 1),
        buffers: RequestLimit::per_caller("bodies", &limits::TENANT_BUFFER_BYTES),
    };
    for (method, path, is_answered) in [
        ("GET", "/healthz", true),
        ("POST", "/v1/leases:renew", true),
        ("POST", "/v1/leases:claim", false),
        ("GET", "/v1/queues", false),
    ] {
        let head = axum::extract::Request::builder().method(method).uri(path);
        let (head, ()) = head.body(()).unwrap().into_parts();
        let route = node.api.routes.route(head.method.as_str(), head.uri.path());
        let manner = request_reader::classify(&node.api, &head, route);
        assert_eq!(
            shared.take_slot(manner, None).is_ok(),
            is_answered,
            "{path}"
        );
    }
}

#[tokio::test]
async fn waiting_claims_of_one_tenant_leave_connections_for_others() {
    let node = TestNode::with_login(AuthMode::Required);
    let root = format!("Bearer {}", node.first_token().await);
    let token = json!({"token": "t", "roles": ["worker"], "tenants": ["default"]}).to_string();
    let made = node
        .ask_with("POST", "/v1/tokens", &token, &[("authorization", &root)])
        .await;
    let config = ServerConfig {
        connections_max: 10,
        ..ServerConfig::default()
    };
    let running = running(&node, config).await;
    let body = json!({"worker_id": "w", "queues": ["q"], "wait_ms": 60_000}).to_string();
    let claim = format!(
        "POST /v1/leases:claim HTTP/1.1\r\nHost: localhost\r\nAuthorization: Bearer {}\r\nContent-Length: {}\r\n\
         Connection: close\r\n\r\n{body}",
        made.body["secret"].as_str().unwrap(),
        body.len()
    );
    let mut waiting = Vec::new();
    for _ in 0..9 {
        waiting.push(connect(&running, &claim).await);
    }
    while node
        .api
        .leader
        .workers()
        .iter()
        .all(|seen| seen.polling < 9)
    {
        tokio::task::yield_now().await;
    }
    let rejected = raw(&running, &claim).await;
    assert!(
        rejected.starts_with("HTTP/1.1 429") && rejected.contains("tenant_share"),
        "{rejected}"
    );
    let other = get("/v1/queues", &format!("Authorization: {root}\r\n"));
    assert!(raw(&running, &other).await.starts_with("HTTP/1.1 200"));
}
