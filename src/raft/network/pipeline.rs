//! Keeps several requests in flight on one connection, so that each need not wait a round trip for the previous one.
//!
//! Invariants:
//! 1. Requests are sent in the order in which they were pushed, and their results are returned in that order.
//! 2. Below the feature level [`PIPELINED_REPLICATION`], only one request is in flight, because older releases may
//!    handle concurrent requests in any order.

use futures::future::BoxFuture;
use futures::stream::{FuturesOrdered, StreamExt};

use super::PeerClient;
use crate::transport::ConnectionKind;
use punctual_base::feature::PIPELINED_REPLICATION;

/// Maximum number of requests in flight on one connection. It is half of the number at which the receiving node stops
/// reading from the connection.
const REQUESTS_MAX: usize = 32;
/// No request is added while this many bytes are in flight.
const BYTES_MAX: u64 = 8 << 20;

pub(super) struct Pipeline<'a, T> {
    requests: FuturesOrdered<BoxFuture<'a, (u64, T)>>,
    bytes: u64,
}

impl<'a, T> Pipeline<'a, T> {
    pub(super) fn new() -> Self {
        Self {
            requests: FuturesOrdered::new(),
            bytes: 0,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The size of the requests in flight. It is 0 only if there are none.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Whether `client` may send another request now. The limit on bytes in flight is lower on a slow link, because
    /// heartbeats have to wait behind those bytes.
    pub(super) fn has_space<R>(&self, client: &PeerClient<R>) -> bool {
        self.is_empty()
            || (client.kind != ConnectionKind::Control
                && self.requests.len() < REQUESTS_MAX
                && self.bytes < BYTES_MAX.min(client.speeds.piece_bytes(client.to) / 2)
                && PIPELINED_REPLICATION.is_in((client.level)()))
    }

    /// Adds a request of this size. [`Self::next`] sends it.
    pub(super) fn push(&mut self, bytes: u64, request: impl Future<Output = T> + Send + 'a) {
        let bytes = bytes.max(1);
        self.bytes += bytes;
        // Exempt the request from tokio's cooperative yielding. If it yielded before it was sent, the next request
        // could overtake it.
        let request = tokio::task::coop::unconstrained(async move { (bytes, request.await) });
        self.requests.push_back(Box::pin(request));
    }

    /// Waits for the result of the oldest request.
    pub(super) async fn next(&mut self) -> Option<T> {
        let (bytes, result) = self.requests.next().await?;
        self.bytes -= bytes;
        Some(result)
    }
}
