//! Peer transport over TCP.
//!
//! Purpose: [`PeerTransport`] and the listener that calls a [`PeerHandler`], on real sockets.
//! Callers: `node` makes a [`TcpTransport`] and a [`listen`]er; `raft` knows only the traits.
//! Invariants:
//! 1. One connection a (node, lane), so that heartbeats, entries, snapshots and forwards never queue behind each other.
//! 2. Every call has a deadline; a connection on which a call ran into its deadline without a single byte from the other
//!    side is given up, so that a vanished machine is noticed.
//! 3. A frame is bounded by its lane before it is read into memory; calls in hand are bounded a connection.
//! 4. Both sides name this cluster, this node and a protocol version that both know, and prove that they know the secret of
//!    the cluster, before anything else is exchanged. Without a secret, see [`Presence`] for who is let in.
//! 5. Nothing is exchanged with a node whose data directory is another one than the first met under its number (it has
//!    forgotten its votes), that was removed, or that cannot read what the cluster writes (its feature level: see
//!    [`punctual_base::record`]). A node stops when most others tell it so, and never by what a caller says.
//!
//! Handshake (little-endian):
//!
//! 1. The caller: `"PNCT" | newest version u8 | oldest version u8 | len u16 | lane u8 | from u64 | to u64 | from's birth u64 |
//!    to's birth u64, 0 if unknown | level read u16 | level needed u16 | cluster (len u32, text) | cluster's number u64, 0 if
//!    none yet | two random u64`.
//! 2. The listener: [`handshake::Welcome`] as u8, and unless that is `Version`, `version to speak u8 | birth u64 | cluster's
//!    number u64 | two random u64`, all but the last zero in a refusal; then two proofs of 32 bytes, by each of its secrets.
//! 3. The caller: a proof of 32 bytes, by a secret that the listener has shown to know; also after a refusal.
//!
//! A proof is HMAC-SHA256 over the side that makes it and the bytes of steps 1 and 2. Then frames go both ways: `len u32 |
//! kind u8 | call u64 | body` (`len` counts what follows it).
//!
//! With [`PeerTls`] all of this is inside mutual TLS. Without it nothing is encrypted, and what follows the handshake is not
//! signed: the network must keep out who could read or change packets.

mod connect;
mod frame;
mod handshake;
mod listen;
mod meeting;
mod presence;
mod secret;
mod stream;

pub(crate) use connect::PAUSE_MAX;
pub use connect::TcpTransport;
pub use listen::{CONNECTIONS_MAX, ListenParts, listen};
pub use presence::{OnRefused, Presence, Refusal, Refusals, Standing, introduce};
pub use secret::PeerSecrets;
pub use stream::{PeerTls, Stream, stream_of};

#[cfg(test)]
mod tests;
