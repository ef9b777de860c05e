//! Defines the transport interface between nodes. Both TCP ([`super::net`]) and the simulated network implement it.
//!
//! Invariants:
//! 1. Each response is matched to its request, and a request is delivered at most once.
//! 2. Requests of one connection kind reach a node's handler in order, unless the connection broke between them.

use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;

use super::NodeAddress;

/// The kind of traffic on a connection. Each kind has its own connection, so that it never queues behind another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ConnectionKind {
    /// Entries of the log.
    Log,
    /// Heartbeats, votes, read-index, transfer of leadership: small and urgent.
    Control,
    Snapshot,
    /// API requests that one node forwards to another.
    Forward,
}

impl ConnectionKind {
    pub const ALL: [Self; 4] = [Self::Log, Self::Control, Self::Snapshot, Self::Forward];
}

/// The reason why a request to another node got no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PeerError {
    /// The request was not sent.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The request was sent, but the deadline passed or the connection broke before a response arrived.
    #[error("no answer: {0}")]
    Lost(String),
}

/// Sends requests to other nodes.
pub trait PeerTransport: Send + Sync + 'static {
    /// Sends `request` to node `to`, and waits up to `deadline` for the response. Dropping the future cancels the
    /// remote handler, if the network allows.
    fn call(
        &self,
        to: u64,
        address: &NodeAddress,
        priority: ConnectionKind,
        request: Bytes,
        deadline: Duration,
    ) -> BoxFuture<'static, Result<Bytes, PeerError>>;

    /// Checks that node `to` is reachable at `address`, with the right cluster, id and data directory. A transport that
    /// cannot check this returns `Ok`.
    fn check_peer(
        &self,
        _to: u64,
        _address: &NodeAddress,
        _deadline: Duration,
    ) -> BoxFuture<'static, Result<(), PeerError>> {
        Box::pin(std::future::ready(Ok(())))
    }

    /// Whether the latest attempt to connect to `node` got no reply from its machine, and `node` has not responded to any
    /// request since. A busy node does not count.
    fn is_unreachable(&self, _node: u64) -> bool {
        false
    }

    /// Resolves when the process of node `to` seems to have exited: its connection closed, and new ones are refused.
    /// This is only a hint, which may be wrong or never arrive. The default never resolves.
    fn wait_for_exit(&self, _to: u64, _address: &NodeAddress) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
}

/// Handles requests from other nodes.
pub trait PeerHandler: Send + Sync + 'static {
    /// Returns the response to a request from node `from`.
    fn handle(
        &self,
        from: u64,
        priority: ConnectionKind,
        request: Bytes,
    ) -> BoxFuture<'static, Bytes>;
}
