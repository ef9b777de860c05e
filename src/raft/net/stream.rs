//! The bytes of one connection, with or without TLS.
//!
//! Callers: `connect` and `listen`, before the first byte. Invariant: TLS may hold back what was written, so every writer flushes.

use std::io;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, Join};
use tokio::net::TcpStream;

pub(super) type Reading = Box<dyn AsyncRead + Send + Unpin>;

/// Both directions of a connection; after the handshake each goes to a task of its own.
pub type Stream = Join<Reading, Box<dyn AsyncWrite + Send + Unpin>>;

/// Mutual TLS. Certificates and their files are the affair of `api::tls`, which has them for clients too.
pub trait PeerTls: Send + Sync + 'static {
    /// Fails unless the caller shows a certificate of the nodes' authority.
    fn answer(&self, stream: Stream) -> BoxFuture<'static, io::Result<Stream>>;

    /// Fails unless the listener shows one that names the host of `address`.
    fn call(&self, address: &str, stream: Stream) -> BoxFuture<'static, io::Result<Stream>>;
}

/// For what cannot be split without a lock, as TLS.
pub fn stream_of(both: impl AsyncRead + AsyncWrite + Send + 'static) -> Stream {
    let (reading, writing) = tokio::io::split(both);
    tokio::io::join(Box::new(reading), Box::new(writing))
}

pub(super) fn plain(socket: TcpStream) -> io::Result<Stream> {
    socket.set_nodelay(true)?;
    let (reading, writing) = socket.into_split();
    Ok(tokio::io::join(Box::new(reading), Box::new(writing)))
}

/// Why TLS failed, for the log of either side.
pub(super) fn tls_failed(error: &io::Error) -> String {
    format!("TLS failed ({error}): check [peer_tls] on both nodes")
}
