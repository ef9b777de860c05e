//! Implements the peer transport over TCP: [`TcpTransport`] sends requests, and [`listen()`] receives them.
//!
//! Invariants:
//! 1. Each node and connection kind has its own connection, so that heartbeats, entries, snapshots and forwarded
//!    requests never queue behind each other.
//! 2. Every request has a deadline. If nothing at all arrives before it, the connection is closed, so that a dead
//!    machine is noticed.
//! 3. A frame's size is checked before it is read into memory. Each connection has a limit on requests in progress.
//! 4. Before anything else, both sides agree on the cluster, the node and the protocol version, and prove that they
//!    know the cluster's secret. See [`LocalPeer`] for who may connect without a secret.
//! 5. A node is rejected if its data directory has changed (so it has forgotten its votes), if it was removed, or if it
//!    does not support the cluster's feature level ([`punctual_base::record`]). A node stops when most others reject
//!    it, and never because of an incoming connection.
//!
//! Handshake (little-endian):
//!
//! ```text
//! 1. caller:   "PNCT" | newest version u8 | oldest version u8 | len u16 | connection kind u8 | from u64 | to u64
//!              | from's directory id u64 | to's directory id u64 (0 if unknown) | supported level u16
//!              | required level u16 | cluster name (len u32, text) | cluster id u64 (0 if none yet) | nonce 2 x u64
//! 2. listener: status u8 | version u8 | directory id u64 | cluster id u64 | nonce 2 x u64 | proofs 2 x 32 bytes
//! 3. caller:   proof 32 bytes
//! ```
//!
//! If the [`handshake::HandshakeStatus`] is `Version`, nothing follows it. In other rejections, the version and ids are
//! zero. The listener sends one proof for each of its secrets. The caller proves one of those secrets, even after a
//! rejection.
//!
//! A proof is an HMAC-SHA256 of the sender's side and the bytes of steps 1 and 2. Frames then go both ways as
//! `len u32 | kind u8 | request id u64 | body`, where `len` counts the bytes after it.
//!
//! With [`PeerTls`], all of this runs inside mutual TLS. Without it, nothing is encrypted and frames are not signed, so
//! the network itself must prevent eavesdropping and tampering.

mod authenticate;
mod connect;
mod copies;
mod frame;
mod handshake;
mod listen;
mod peer_identity;
mod secret;
mod stream;

pub(crate) use connect::PAUSE_MAX;
pub use connect::TcpTransport;
pub use copies::CopyMeetings;
pub use listen::{CONNECTIONS_MAX, ListenerDependencies, listen};
pub use peer_identity::{
    LocalPeer, MembershipView, PeerRejection, PeerRejections, RejectionHook, handshake_with_all,
};
pub use secret::PeerSecrets;
pub use stream::{PeerTls, Stream, stream_of};

/// Whether the right node responded, and rejected this one only because it is not a member. Without a peer secret, that
/// is the best result that a node can get before it is added.
pub(crate) fn is_unknown_caller(error: &crate::PeerError) -> bool {
    error
        .to_string()
        .ends_with(handshake::HandshakeStatus::Unknown.to_caller())
}

#[cfg(test)]
mod tests;
