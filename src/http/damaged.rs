//! Serves the API's port while the node's data is damaged and the real API cannot run. `/healthz` succeeds, so that a
//! supervisor does not restart a node that may still be voting. Every other request gets 503.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, Request, header};
use axum::response::Response;
use futures::stream::{self, StreamExt as _};
use hyper::StatusCode;
use hyper::body::Incoming;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpListener;

use crate::accept;
use crate::tls::Tls;
use punctual_api::reply::{JSON, Reply};
use punctual_validate::problem::{Code, Error};

const CONNECTIONS_MAX: usize = 256;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);

/// Serves until the future is dropped.
pub async fn serve_damaged(listener: TcpListener, tls: Option<Arc<Tls>>) {
    let tls = tls.as_deref();
    let accepted = stream::repeat(()).then(|()| accept(&listener));
    let served = accepted.for_each_concurrent(CONNECTIONS_MAX, |socket| async move {
        let serving = async {
            match tls {
                None => serve(socket).await,
                Some(tls) => {
                    if let Ok((stream, _)) = tls.accept(socket).await {
                        serve(stream).await;
                    }
                }
            }
        };
        let _too_slow = tokio::time::timeout(CONNECTION_TIMEOUT, serving).await;
    });
    served.await;
}

async fn serve(stream: impl AsyncRead + AsyncWrite + Unpin + 'static) {
    let service = hyper::service::service_fn(|request: Request<Incoming>| {
        std::future::ready(Ok::<_, Infallible>(respond(request.uri().path())))
    });
    let mut builder = auto::Builder::new(TokioExecutor::new());
    builder.http1().keep_alive(false);
    let _client_left = builder
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

fn respond(path: &str) -> Response {
    let detail = "this node's data is damaged, so it serves no requests; use another node, and see this node's log";
    let reply = match path {
        "/healthz" => Reply::raw(200, JSON, r#"{"status":"ok","checks":[]}"#),
        _ => Reply::problem(&Error::new(Code::NoLeader, detail), ""),
    };
    let mut response = Response::new(Body::from(reply.body));
    *response.status_mut() = StatusCode::from_u16(reply.status).unwrap_or_default();
    if let Ok(value) = HeaderValue::from_str(&reply.content_type) {
        response.headers_mut().insert(header::CONTENT_TYPE, value);
    }
    response
}
