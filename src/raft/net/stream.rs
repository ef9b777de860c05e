//! Defines the byte stream of a peer connection, with or without TLS.
//!
//! Invariant: every writer flushes, because TLS may buffer writes.

use std::io;

use futures::future::BoxFuture;
use tokio::io::{AsyncRead, AsyncWrite, Join};
use tokio::net::TcpStream;

pub(super) type BoxedReader = Box<dyn AsyncRead + Send + Unpin>;

/// A peer connection's read and write halves. After the handshake, each half is used by its own task.
pub type Stream = Join<BoxedReader, Box<dyn AsyncWrite + Send + Unpin>>;

/// Adds mutual TLS to peer connections. The implementation manages the certificates.
pub trait PeerTls: Send + Sync + 'static {
    /// Accepts a TLS connection. Fails unless the caller's certificate is from the cluster's certificate authority.
    fn accept(&self, stream: Stream) -> BoxFuture<'static, io::Result<Stream>>;

    /// Opens a TLS connection. Fails unless the listener's certificate is valid for the host in `address`.
    fn connect(&self, address: &str, stream: Stream) -> BoxFuture<'static, io::Result<Stream>>;
}

/// Wraps a stream that needs a lock to be split into halves, such as a TLS stream.
pub fn stream_of(both: impl AsyncRead + AsyncWrite + Send + 'static) -> Stream {
    let (reading, writing) = tokio::io::split(both);
    tokio::io::join(Box::new(reading), Box::new(writing))
}

pub(super) fn plain(socket: TcpStream) -> io::Result<Stream> {
    socket.set_nodelay(true)?;
    let (reading, writing) = socket.into_split();
    Ok(tokio::io::join(Box::new(reading), Box::new(writing)))
}

/// Formats a TLS error for the log.
pub(super) fn tls_failed(error: &io::Error) -> String {
    format!("TLS failed ({error}): check [peer_tls] on both nodes")
}
