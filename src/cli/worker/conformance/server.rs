//! Runs a fake node on the loopback interface. It passes every request to the running test case, which decides the
//! response.

use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::{HeaderMap, Method, StatusCode, Uri};
use axum::response::{Html, IntoResponse as _, Response};
use futures::stream;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot};

/// One request, as the worker sent it.
pub(super) struct Request {
    /// Index of the fake node that received the request.
    pub node: usize,
    pub method: Method,
    pub path: String,
    pub token: Option<String>,
    pub body: serde_json::Value,
    pub answer: oneshot::Sender<FakeResponse>,
}

/// The response that a fake node sends to the worker.
pub(super) enum FakeResponse {
    Json {
        after: Duration,
        status: u16,
        body: serde_json::Value,
    },
    HangUp,
    /// 302 to a login page.
    Redirect,
    /// A proxy's error page with this status.
    Page(u16),
}

#[derive(Clone)]
struct FakeNode {
    number: usize,
    requests: mpsc::Sender<Request>,
}

/// Starts a fake node in `tasks`, and returns its URL. The node runs until `tasks` is dropped.
pub(super) async fn serve(
    number: usize,
    requests: mpsc::Sender<Request>,
    tasks: &mut tokio::task::JoinSet<()>,
) -> std::io::Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}", listener.local_addr()?);
    let app = Router::new()
        // Workers may probe their node at any time, so probes are no part of a test case.
        .route("/readyz", axum::routing::get(|| async { "{}" }))
        .fallback(pass_on)
        .with_state(FakeNode { number, requests });
    tasks.spawn(async move {
        // The server task is aborted when the test case ends.
        let _ended = axum::serve(listener, app).await;
    });
    Ok(url)
}

async fn pass_on(
    State(node): State<FakeNode>,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    body: Bytes,
) -> Response {
    let authorization = headers
        .get("authorization")
        .and_then(|value| value.to_str().ok());
    let (answer, answered) = oneshot::channel();
    let request = Request {
        node: node.number,
        method,
        path: uri.path().to_owned(),
        token: authorization.and_then(|text| Some(text.strip_prefix("Bearer ")?.to_owned())),
        body: serde_json::from_slice(&body).unwrap_or_default(),
        answer,
    };
    // If the test case has ended, sending fails, and the worker gets no response.
    let _sent = node.requests.send(request).await;
    let (after, status, body) = match answered.await {
        Ok(FakeResponse::Json {
            after,
            status,
            body,
        }) => (after, status, body),
        Ok(FakeResponse::Redirect) => {
            return (StatusCode::FOUND, [("location", "/login")]).into_response();
        }
        Ok(FakeResponse::Page(status)) => {
            let status = StatusCode::from_u16(status).unwrap_or_default();
            return (status, Html(format!("<html><h1>{status}</h1></html>"))).into_response();
        }
        Ok(FakeResponse::HangUp) | Err(_) => return broken(),
    };
    tokio::time::sleep(after).await;
    let mut response = Response::new(Body::from(body.to_string()));
    *response.status_mut() = StatusCode::from_u16(status).unwrap_or_default();
    let headers = response.headers_mut();
    let json = if status < 400 {
        "application/json"
    } else {
        "application/problem+json"
    };
    headers.insert("content-type", axum::http::HeaderValue::from_static(json));
    if matches!(status, 429 | 503) {
        headers.insert("retry-after", axum::http::HeaderValue::from_static("1"));
    }
    response
}

/// Builds a response whose body fails at once, which makes the HTTP library close the connection.
fn broken() -> Response {
    let cut = stream::iter([Err::<Bytes, _>(std::io::Error::other("cut"))]);
    Response::new(Body::from_stream(cut))
}
