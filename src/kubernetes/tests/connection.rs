//! Tests the HTTP transport against a socket.

use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;

use crate::Connection;
use crate::api::Api;
use crate::http::HttpTransport;

/// Serves one request, and returns its header lines.
async fn serve(listener: &TcpListener, status: u16, body: &str) -> Vec<String> {
    let mut socket = BufReader::new(listener.accept().await.unwrap().0);
    let mut head = Vec::new();
    while head.last().is_none_or(|line: &String| !line.is_empty()) {
        let mut line = String::new();
        socket.read_line(&mut line).await.unwrap();
        head.push(line.trim().to_owned());
    }
    let response = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n\r\n{body}");
    socket.write_all(response.as_bytes()).await.unwrap();
    head
}

#[tokio::test]
async fn a_rotated_token_is_used_and_only_kubernetes_can_say_not_found() {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let token = directory.path().join("token");
    std::fs::write(&token, "old").unwrap();
    let connection = Connection {
        url: format!("http://{}", listener.local_addr().unwrap()),
        credentials: Some(directory.path().into()),
    };
    let api = Api::new(HttpTransport::new(&connection).unwrap());

    let (head, found) = tokio::join!(serve(&listener, 404, r#"{"kind":"Status"}"#), api.get("/a"));
    assert!(head.contains(&"authorization: Bearer old".to_owned()));
    assert_eq!(found.unwrap(), None);

    std::fs::write(&token, "new\n").unwrap();
    let (head, found) = tokio::join!(serve(&listener, 404, "<html>"), api.get("/a"));
    assert!(head.contains(&"authorization: Bearer new".to_owned()));
    assert_eq!(found.unwrap_err().status, None);
}

#[test]
fn unusable_settings_are_rejected_before_any_request() {
    let directory = tempfile::tempdir().unwrap();
    let error = |url: &str| {
        let (url, credentials) = (url.to_owned(), Some(directory.path().into()));
        HttpTransport::new(&Connection { url, credentials })
            .err()
            .unwrap()
    };
    assert!(error("http://cluster.invalid").contains("only on loopback"));
    assert!(error("https://cluster.invalid").contains("token cannot be read"));
    std::fs::write(directory.path().join("token"), "t").unwrap();
    std::fs::write(directory.path().join("ca.crt"), "text").unwrap();
    assert!(error("https://cluster.invalid").contains("CA certificate"));
}
