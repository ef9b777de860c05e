//! Answers requests while this node's disk hangs.
//!
//! Invariant: nothing here touches the store or the state's lock, which a thread that waits for the disk may hold.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::sync::Notify;

use crate::Api;
use crate::dispatch::RequestOrigin;
use crate::reply::Reply;
use crate::request::Request;
use crate::routes::Route;
use punctual_validate::problem::{Code, Error};

/// Whether this node's disk hangs.
#[derive(Debug, Default)]
pub struct DiskStall {
    is_active: AtomicBool,
    signal: Notify,
}

impl DiskStall {
    pub fn set(&self, is_active: bool) {
        self.is_active.store(is_active, Ordering::Release);
        if is_active {
            self.signal.notify_waiters();
        }
    }

    pub fn is_active(&self) -> bool {
        self.is_active.load(Ordering::Acquire)
    }

    /// Resolves when the disk hangs.
    pub async fn begun(&self) {
        let mut signal = std::pin::pin!(self.signal.notified());
        signal.as_mut().enable();
        if !self.is_active() {
            signal.await;
        }
    }
}

impl Api {
    pub(crate) async fn respond_without_disk(
        self: &Arc<Self>,
        route: Option<&Route>,
        request: Request,
        origin: RequestOrigin,
    ) -> Reply {
        let id = request.request_id.clone();
        let result = async {
            if !route.is_some_and(|it| it.reports_health) {
                // Released clients know this code, and try another node.
                return Err(Error::disk_stalled(
                    Code::NoLeader,
                    "use another node; nothing was done",
                ));
            }
            let (route, mut call) = self.checked_call(route, request)?;
            self.admit(route, &mut call, origin).await?;
            (route.handler.run)(Arc::clone(self), *call).await
        };
        let reply = result.await.unwrap_or_else(|error| {
            self.metrics.count_rejection(error.code);
            Reply::problem(&error, &id)
        });
        match origin {
            RequestOrigin::Client => reply.with("connection", "close"),
            RequestOrigin::Peer | RequestOrigin::Node => reply,
        }
        .with("x-request-id", id)
    }
}
