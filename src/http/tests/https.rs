//! Tests HTTPS with HTTP/1.1 and HTTP/2.

use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt as _;
use hyper::client::conn::http2::{SendRequest, handshake};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::RootCertStore;
use rustls::version::TLS13;

use super::*;
use crate::tls::testing::{TestCertificate, tls_connect};

struct HttpsTestServer {
    running: TestServer,
    trust: RootCertStore,
    _made: TestCertificate,
}

async fn secured(node: &TestNode, config: ServerConfig) -> HttpsTestServer {
    let made = TestCertificate::new();
    let trust = made.renew();
    let tls = Arc::new(Tls::open(made.files.clone()).unwrap());
    HttpsTestServer {
        running: running_with(node, config, Some(tls)).await,
        trust,
        _made: made,
    }
}

#[allow(
    clippy::disallowed_methods,
    reason = "a test has no runtime of its own to spawn through"
)]
async fn http2(secured: &HttpsTestServer) -> SendRequest<Body> {
    let stream = TcpStream::connect(secured.running.address).await.unwrap();
    let stream = tls_connect(stream, &secured.trust, &TLS13, &[b"h2"])
        .await
        .unwrap();
    let shaken = handshake(TokioExecutor::new(), TokioIo::new(stream)).await;
    let (sender, connection) = shaken.unwrap();
    tokio::spawn(connection);
    sender
}

async fn ask(sender: &SendRequest<Body>, method: &str, path: &str, body: &str) -> (u16, String) {
    let request = Request::builder().method(method);
    let request = request.uri(format!("https://localhost{path}"));
    let request = request.body(Body::from(body.to_owned())).unwrap();
    let answer = sender.clone().send_request(request).await.unwrap();
    let status = answer.status().as_u16();
    let body = answer.into_body().collect().await.unwrap().to_bytes();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn https_works_and_plain_http_gets_an_error() {
    let node = TestNode::leading();
    let secured = secured(&node, ServerConfig::default()).await;
    let stream = TcpStream::connect(secured.running.address).await.unwrap();
    let mut stream = tls_connect(stream, &secured.trust, &TLS13, &[])
        .await
        .unwrap();
    let request = get("/v1/limits", "Origin: https://localhost:7070\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 200"), "{answer}");
    let plain = raw(&secured.running, &get("/v1/limits", "")).await;
    assert!(plain.starts_with("HTTP/1.1 400"), "{plain}");
    assert!(plain.contains("write https://"), "{plain}");
}

#[tokio::test]
async fn many_requests_go_over_one_connection_of_http2() {
    let node = TestNode::leading();
    let secured = secured(&node, ServerConfig::default()).await;
    let sender = http2(&secured).await;
    let executions = "/v1/tenants/default/executions";
    let work = r#"{"execution_id":"e","kind":"a"}"#;
    assert_eq!(ask(&sender, "POST", executions, work).await.0, 201);
    // A long poll does not block the connection's other requests, even those with large responses.
    let wait = format!("{executions}/e?wait_ms=60000");
    let mut waiting = Box::pin(ask(&sender, "GET", &wait, ""));
    assert!(futures::poll!(waiting.as_mut()).is_pending());
    let documents = (0..8).map(|_| ask(&sender, "GET", "/openapi.json", ""));
    for (status, body) in futures::future::join_all(documents).await {
        assert_eq!(status, 200);
        assert!(
            body.len() > 100_000 && body.ends_with('}'),
            "{}",
            body.len()
        );
    }
    let refused = ask(&sender, "GET", "/v1/nothing", "").await;
    assert!(
        refused.0 == 404 && refused.1.contains("request_id"),
        "{refused:?}"
    );
    assert!(futures::poll!(waiting.as_mut()).is_pending());
}

/// Some clients read no response until they have sent the whole body.
#[tokio::test]
async fn a_client_can_finish_sending_a_rejected_body_over_http2() {
    static PIECE: [u8; 1 << 16] = [b' '; 1 << 16];
    let node = TestNode::leading();
    let secured = secured(&node, ServerConfig::default()).await;
    let sender = http2(&secured).await;
    for (pieces, encoding, status) in [(160, "identity", 413), (16, "gzip", 415)] {
        let (upload, mut source) = tokio::sync::mpsc::channel::<std::io::Result<&[u8]>>(1);
        let body = futures::stream::poll_fn(move |context| source.poll_recv(context));
        let request = Request::post("https://localhost/v1/tenants/default/executions")
            .header("content-length", pieces * PIECE.len())
            .header("content-encoding", encoding)
            .body(Body::from_stream(body));
        let response = sender.clone().send_request(request.unwrap()).await.unwrap();
        assert_eq!(response.status(), status);
        response.into_body().collect().await.unwrap();
        for sent in 0..pieces {
            let is_open = upload.send(Ok(&PIECE)).await.is_ok();
            assert!(is_open, "the stream was reset after {sent} pieces");
        }
    }
}

#[tokio::test]
async fn cancelling_a_stream_frees_its_slot() {
    let node = TestNode::leading();
    let secured = secured(&node, ServerConfig::default()).await;
    let sender = http2(&secured).await;
    let executions = "/v1/tenants/default/executions";
    let work = r#"{"execution_id":"e","kind":"a"}"#;
    assert_eq!(ask(&sender, "POST", executions, work).await.0, 201);
    let is_full = async || {
        let path = format!("{executions}/e?wait_ms=1");
        ask(&sender, "GET", &path, "").await.0 == 429
    };
    let wait = format!("{executions}/e?wait_ms=60000");
    let mut waiting: Vec<_> = (0..64)
        .map(|_| Box::pin(ask(&sender, "GET", &wait, "")))
        .collect();
    let changed = async {
        while !is_full().await {
            for one in &mut waiting {
                let _pending = futures::poll!(one.as_mut());
            }
        }
        waiting.clear();
        while is_full().await {}
    };
    tokio::time::timeout(Duration::from_secs(20), changed)
        .await
        .expect("free places");
}

#[tokio::test]
async fn an_idle_http2_connection_is_closed() {
    let node = TestNode::leading();
    let short = Duration::from_millis(150);
    let config = ServerConfig {
        idle: short,
        ..ServerConfig::default()
    };
    let secured = secured(&node, config).await;
    let mut sender = http2(&secured).await;
    assert_eq!(ask(&sender, "GET", "/healthz", "").await.0, 200);
    let closed = async {
        while sender.ready().await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), closed)
        .await
        .expect("its end");
}

#[tokio::test]
async fn a_node_that_cannot_serve_closes_an_http2_connection() {
    let node = TestNode::leading();
    let secured = secured(&node, ServerConfig::default()).await;
    let mut sender = http2(&secured).await;
    node.api.disk_stall.set(true);
    assert_eq!(ask(&sender, "GET", "/v1/queues", "").await.0, 503);
    let closed = async {
        while sender.ready().await.is_ok() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), closed)
        .await
        .expect("its end");
}
