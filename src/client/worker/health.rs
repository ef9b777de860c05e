//! Tracks the worker's health, and serves it at `/healthz` and `/readyz` while the worker runs. Claims and renewals
//! update the state.

use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

use crate::Error;

const CONNECTIONS_MAX: usize = 64;
const CONNECTION_TIME: Duration = Duration::from_secs(5);
/// Delay after a failed `accept`, which happens, for example, when the process has no free file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Health {
    /// Whether the latest claim or renewal succeeded.
    is_connected: AtomicBool,
    is_draining: watch::Sender<bool>,
    /// Number of handlers that still run although they were aborted.
    pub(super) overdue: AtomicU32,
}

impl Health {
    /// How many of a pool's `slots` can run jobs. The first overdue handlers give up their slots. Later ones keep them,
    /// which limits the number of blocked threads.
    pub(super) fn usable_slots(&self, slots: u32) -> u32 {
        (2 * slots)
            .saturating_sub(self.overdue.load(Ordering::Relaxed))
            .min(slots)
    }

    pub(super) fn is_connected(&self) -> bool {
        self.is_connected.load(Ordering::Relaxed)
    }

    pub(super) fn set_connected(&self, is: bool) {
        self.is_connected.store(is, Ordering::Relaxed);
    }

    pub(super) fn set_draining(&self) {
        self.is_draining.send_replace(true);
    }

    pub(super) async fn draining(&self) {
        let mut watch = self.is_draining.subscribe();
        let _sender_lives = watch.wait_for(|is| *is).await.is_ok();
    }

    fn respond(&self, path: &str, slots: u32) -> Response<String> {
        let (status, text) = match path {
            "/readyz" | "/healthz" if self.usable_slots(slots) == 0 => (
                StatusCode::SERVICE_UNAVAILABLE,
                "overdue handlers hold every slot; restart the worker",
            ),
            "/readyz" if *self.is_draining.borrow() => {
                (StatusCode::SERVICE_UNAVAILABLE, "the worker is draining")
            }
            "/readyz" if !self.is_connected() => (
                StatusCode::SERVICE_UNAVAILABLE,
                "the worker is not connected to Punctual",
            ),
            "/readyz" | "/healthz" => (StatusCode::OK, "ok"),
            _ => (StatusCode::NOT_FOUND, "use /healthz or /readyz"),
        };
        let mut response = Response::new(format!("{text}\n"));
        *response.status_mut() = status;
        response
    }
}

/// Opens the port for health checks. `address` is `HOST:PORT`, or `:PORT` for every interface.
pub(super) async fn listen(address: &str) -> Result<TcpListener, Error> {
    let host = if address.starts_with(':') {
        "0.0.0.0"
    } else {
        ""
    };
    TcpListener::bind(format!("{host}{address}")).await.map_err(|why| {
        Error::Settings(format!("the health check cannot listen on {address}: {why}; give a free HOST:PORT, such as 0.0.0.0:8081"))
    })
}

/// Responds with the worst health among `pools`, each of which comes with its number of slots.
pub(super) async fn serve(listener: TcpListener, pools: Vec<(Arc<Health>, u32)>) {
    let accepted = stream::repeat(()).then(|()| listener.accept());
    let served = accepted.for_each_concurrent(CONNECTIONS_MAX, |accepted| async {
        match accepted {
            Ok((connection, _)) => respond(connection, &pools).await,
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    });
    served.await;
}

async fn respond(connection: TcpStream, pools: &[(Arc<Health>, u32)]) {
    let service = service_fn(|request: Request<_>| {
        let all = pools
            .iter()
            .map(|(health, slots)| health.respond(request.uri().path(), *slots));
        let worst = all.max_by_key(Response::status).unwrap_or_default();
        std::future::ready(Ok::<_, Infallible>(worst))
    });
    let served = http1::Builder::new()
        .keep_alive(false)
        .serve_connection(TokioIo::new(connection), service);
    let _the_caller_sees_any_failure = tokio::time::timeout(CONNECTION_TIME, served).await;
}
