//! Tests the HTTP server with real connections over loopback.

mod allocations;
mod hostile_clients;
mod https;
mod unavailable;

use std::sync::Arc;
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::sync::oneshot;

use crate::tls::Tls;
use crate::{ServerConfig, ServerState, listen, request_reader, serve};
use punctual_api::access::AuthMode;
use punctual_handlers::testing::TestNode;

struct TestServer {
    address: std::net::SocketAddr,
    stop: oneshot::Sender<()>,
    ended: tokio::task::JoinHandle<()>,
}

async fn running(node: &TestNode, config: ServerConfig) -> TestServer {
    running_with(node, config, None).await
}

#[allow(
    clippy::disallowed_methods,
    reason = "a test has no runtime of its own to spawn through"
)]
async fn running_with(node: &TestNode, config: ServerConfig, tls: Option<Arc<Tls>>) -> TestServer {
    let listener = listen("127.0.0.1:0".parse().unwrap()).unwrap();
    let address = listener.local_addr().unwrap();
    let (stop, stopped) = oneshot::channel();
    let serving = serve(Arc::clone(&node.api), listener, tls, config, async move {
        let _ended = stopped.await;
    });
    let ended = tokio::spawn(serving);
    TestServer {
        address,
        stop,
        ended,
    }
}

/// Sends raw bytes and reads until the other side closes.
async fn raw(running: &TestServer, request: &str) -> String {
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = Vec::new();
    let reading = stream.read_to_end(&mut answer);
    tokio::time::timeout(Duration::from_secs(20), reading)
        .await
        .unwrap_or_else(|_| panic!("no end of {request:?}"))
        .ok();
    String::from_utf8_lossy(&answer).into_owned()
}

fn get(path: &str, headers: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: localhost:7070\r\n{headers}Connection: close\r\n\r\n")
}

#[tokio::test]
async fn requests_get_responses_with_their_request_id() {
    let node = TestNode::leading();
    let running = running(&node, ServerConfig::default()).await;
    let answer = raw(&running, &get("/v1/limits", "X-Request-Id: mine-7\r\n")).await;
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    assert!(answer.contains("x-request-id: mine-7"), "{answer}");
    let body = r#"{"rule":{"every":"1h"}}"#;
    let put = format!(
        "PUT /v1/tenants/default/schedules/a HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
        body.len()
    );
    assert!(raw(&running, &put).await.starts_with("HTTP/1.1 201"));
    let odd = raw(&running, &get("/v1/nothing", "X-Request-Id: a b\r\n")).await;
    assert!(
        odd.starts_with("HTTP/1.1 404") && !odd.contains("a b"),
        "{odd}"
    );
}

#[tokio::test]
async fn unacceptable_headers_are_rejected_before_the_body_is_read() {
    let node = TestNode::leading();
    let running = running(&node, ServerConfig::default()).await;
    for (request, status, code) in [
        (
            get("/v1/queues", "Authorization: Bearer x\r\n"),
            400,
            "auth_not_configured",
        ),
        (
            get("/v1/queues", "Origin: http://evil.example\r\n"),
            403,
            "origin_refused",
        ),
        (
            get("/v1/queues", "").replace("localhost:7070", "evil.example"),
            403,
            "origin_refused",
        ),
        (
            get("/v1/queues", "Content-Encoding: gzip\r\n"),
            415,
            "unsupported_media_type",
        ),
        (
            get("/v1/queues", "Content-Length: 8388609\r\n"),
            413,
            "body_too_large",
        ),
    ] {
        let answer = raw(&running, &request).await;
        assert!(
            answer.starts_with(&format!("HTTP/1.1 {status}")),
            "{request}\n{answer}"
        );
        assert!(answer.contains(code), "{request}\n{answer}");
    }
    let same = get("/v1/queues", "Origin: http://localhost:7070\r\n");
    assert!(raw(&running, &same).await.starts_with("HTTP/1.1 200"));
}

#[tokio::test]
async fn a_missing_or_malformed_token_is_denied_before_the_body_is_read() {
    let node = TestNode::with_login(AuthMode::Required);
    let token = node.first_token().await;
    let running = running(&node, ServerConfig::default()).await;
    // Each request declares a body, but never sends it.
    for header in [
        "",
        "Authorization: Basic eDp5\r\n",
        "Authorization: Bearer punctual_1\r\n",
    ] {
        let put = get("/v1/queues/q", &format!("Content-Length: 7\r\n{header}"));
        let answer = raw(&running, &put.replace("GET", "PUT")).await;
        assert!(answer.starts_with("HTTP/1.1 401"), "{answer}");
        assert!(answer.contains("www-authenticate: Bearer"), "{answer}");
        assert!(!answer.contains("punctual_1"), "{answer}");
    }
    let bearer = format!("Authorization: Bearer {token}\r\n");
    let metrics = raw(&running, &get("/metrics", &bearer)).await;
    assert!(metrics.starts_with("HTTP/1.1 200"), "{metrics}");
    assert!(
        metrics.contains("punctual_access_denied_total 3"),
        "{metrics}"
    );
    let health = raw(&running, &get("/healthz", "")).await;
    assert!(health.starts_with("HTTP/1.1 200"), "{health}");
}

#[tokio::test]
async fn a_token_is_checked_for_every_request_of_a_connection() {
    let node = TestNode::with_login(AuthMode::Required);
    let root = format!("Bearer {}", node.first_token().await);
    let body = r#"{"token":"t","roles":["viewer"]}"#;
    let made = node
        .ask_with("POST", "/v1/tokens", body, &[("authorization", &root)])
        .await;
    let viewer = format!("Bearer {}", made.must(201).body["secret"].as_str().unwrap());
    let unknown = format!("Bearer punctual_{}", "0".repeat(64));
    let steps = [
        ("GET /v1/queues", &viewer, "200"),
        ("GET /v1/queues", &unknown, "401"),
        ("GET /v1/queues", &root, "200"),
        ("DELETE /v1/queues/q", &viewer, "403"),
        ("DELETE /v1/tokens/t", &viewer, "204"),
        ("GET /v1/queues", &viewer, "401"),
        ("GET /v1/queues", &root, "200"),
    ];
    let requests = steps.map(|(line, token, _)| {
        format!("{line} HTTP/1.1\r\nHost: localhost\r\nAuthorization: {token}\r\n\r\n")
    });
    let running = running(&node, ServerConfig::default()).await;
    let answers = raw(&running, &(requests.concat() + &get("/healthz", ""))).await;
    let statuses = answers.split("HTTP/1.1 ").skip(1).take(steps.len());
    let statuses: Vec<_> = statuses.map(|answer| &answer[..3]).collect();
    assert_eq!(statuses, steps.map(|(.., status)| status), "{answers}");
}

#[tokio::test]
async fn a_chunked_body_is_rejected_at_the_size_limit() {
    let node = TestNode::leading();
    let running = running(&node, ServerConfig::default()).await;
    let mut stream = TcpStream::connect(running.address).await.unwrap();
    let head = "POST /v1/schedules:preview HTTP/1.1\r\nHost: localhost\r\nTransfer-Encoding: chunked\r\n\r\n";
    stream.write_all(head.as_bytes()).await.unwrap();
    let chunk = format!("100000\r\n{}\r\n", " ".repeat(0x10_0000));
    for _ in 0..9 {
        if stream.write_all(chunk.as_bytes()).await.is_err() {
            break;
        }
    }
    let mut answer = [0; 4096];
    let read = stream.read(&mut answer).await.unwrap_or(0);
    let answer = String::from_utf8_lossy(&answer[..read]).into_owned();
    assert!(answer.starts_with("HTTP/1.1 413"), "{answer}");
}

#[tokio::test]
async fn silent_and_slow_peers_are_given_up() {
    let node = TestNode::leading();
    let short = Duration::from_millis(150);
    let config = ServerConfig {
        first_byte: short,
        head: short,
        body: short,
        idle: short,
        ..ServerConfig::default()
    };
    let running = running(&node, config).await;
    assert_eq!(raw(&running, "").await, "");
    assert!(
        !raw(&running, "GET /v1/limits HTTP/1.1\r\nHost: lo")
            .await
            .contains(" 200 ")
    );
    let late = "POST /v1/schedules:preview HTTP/1.1\r\nHost: localhost\r\nContent-Length: 5\r\nConnection: close\r\n\r\n{";
    assert!(raw(&running, late).await.starts_with("HTTP/1.1 408"));
    let kept = get("/v1/limits", "").replace("Connection: close\r\n", "");
    assert!(
        raw(&running, &kept).await.starts_with("HTTP/1.1 200"),
        "closed when idle"
    );
}

#[tokio::test]
async fn requests_over_the_concurrency_limit_get_retry_after() {
    let node = TestNode::leading();
    let running = running(&node, ServerConfig::default()).await;
    let body = r#"{"execution_id":"e","kind":"a"}"#;
    node.ask("POST", "/v1/tenants/default/executions", body)
        .await
        .must(201);
    let wait = get("/v1/tenants/default/executions/e?wait_ms=60000", "")
        .replace("Connection: close\r\n", "");
    let mut waiting = Vec::new();
    for _ in 0..64 {
        let mut stream = TcpStream::connect(running.address).await.unwrap();
        stream.write_all(wait.as_bytes()).await.unwrap();
        waiting.push(stream);
    }
    let refused = async {
        loop {
            let answer = raw(
                &running,
                &get("/v1/tenants/default/executions/e?wait_ms=1", ""),
            )
            .await;
            if answer.starts_with("HTTP/1.1 429") {
                break answer;
            }
        }
    };
    let answer = tokio::time::timeout(Duration::from_secs(25), refused)
        .await
        .expect("a refusal");
    assert!(
        answer.contains("retry-after: 1") && answer.contains("too_many_requests"),
        "{answer}"
    );
    // Ordinary requests have separate slots from long polls, and disconnecting frees a long poll's slot.
    assert!(
        raw(&running, &get("/healthz", ""))
            .await
            .starts_with("HTTP/1.1 200")
    );
    drop(waiting);
    let freed = async {
        loop {
            let answer = raw(
                &running,
                &get("/v1/tenants/default/executions/e?wait_ms=1", ""),
            )
            .await;
            if answer.starts_with("HTTP/1.1 200") {
                break;
            }
        }
    };
    tokio::time::timeout(Duration::from_secs(25), freed)
        .await
        .expect("free slots");
}

#[tokio::test]
async fn shutdown_finishes_requests_in_progress_and_ends_long_polls() {
    let node = TestNode::leading();
    let running = running(&node, ServerConfig::default()).await;
    let body = r#"{"execution_id":"e","kind":"a"}"#;
    node.ask("POST", "/v1/tenants/default/executions", body)
        .await
        .must(201);
    let mut waiting = TcpStream::connect(running.address).await.unwrap();
    let wait = get("/v1/tenants/default/executions/e?wait_ms=60000", "");
    waiting.write_all(wait.as_bytes()).await.unwrap();
    let mut working = TcpStream::connect(running.address).await.unwrap();
    let rule = r#"{"rule":{"every":"1h"}}"#;
    let head = format!(
        "POST /v1/schedules:preview HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
        rule.len()
    );
    working.write_all(head.as_bytes()).await.unwrap();
    tokio::time::sleep(Duration::from_millis(100)).await;
    running.stop.send(()).unwrap();
    let mut answer = String::new();
    waiting.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 503"), "{answer}");
    assert!(
        answer.contains("stopping") && answer.contains("retry-after"),
        "{answer}"
    );
    working.write_all(rule.as_bytes()).await.unwrap();
    let mut answer = String::new();
    working.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    running.ended.await.unwrap();
    assert!(TcpStream::connect(running.address).await.is_err());
}

#[tokio::test]
async fn a_streamed_response_is_complete_and_keeps_the_connection_open() {
    let node = TestNode::leading();
    let running = running(&node, ServerConfig::default()).await;
    let keep = "GET /v1/cluster/backup HTTP/1.1\r\nHost: localhost:7070\r\n\r\n";
    let both = format!("{keep}{}", get("/v1/limits", ""));
    let answer = raw(&running, &both).await;
    let manifest = answer
        .find("punctual backup, format 1")
        .expect("a manifest");
    let second = answer.rfind("HTTP/1.1 200").expect("an answer");
    assert!(manifest < second, "the second answer follows the first");
    assert!(answer.ends_with('}'), "it is whole");
}
