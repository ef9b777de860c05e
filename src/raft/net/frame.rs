//! Reads and writes the frames that a peer connection carries after its handshake. The parent module describes the
//! layout.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::super::transport::ConnectionKind;

/// Size of the frame's kind and request id, which lie between its length field and its body.
const HEADER_BYTES: usize = 9;
/// Timeout for reading or writing a frame without any progress.
pub(super) const FRAME_TIMEOUT: Duration = Duration::from_secs(30);
/// The listener closes a connection that is idle for this long. The connecting side stops using it earlier.
pub(super) const IDLE: Duration = Duration::from_secs(300);
/// Maximum number of frames queued for writing on one connection. Senders wait while the queue is full.
pub(super) const WRITES_MAX: usize = 256;

/// Maximum frame body size for a connection kind, including the message's own headers.
pub(super) const fn body_max(priority: ConnectionKind) -> usize {
    const MIB: usize = 1024 * 1024;
    match priority {
        ConnectionKind::Control => MIB,
        // An append carries at most 4 MiB of entries; one entry is at most 1 MiB.
        ConnectionKind::Log => 6 * MIB,
        ConnectionKind::Snapshot => 4 * MIB,
        // A request body is at most 8 MiB.
        ConnectionKind::Forward => 9 * MIB,
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum FrameKind {
    Request = 0,
    Response = 1,
    Cancel = 2,
}

/// One request, response or cancellation on a peer connection.
#[derive(Clone, Debug)]
pub(super) struct Frame {
    pub(super) kind: FrameKind,
    pub(super) request_id: u64,
    pub(super) body: Bytes,
}

impl Frame {
    fn write_header(&self, out: &mut Vec<u8>) {
        let len = u32::try_from(HEADER_BYTES + self.body.len()).unwrap_or(u32::MAX);
        out.extend_from_slice(&len.to_le_bytes());
        out.push(self.kind as u8);
        out.extend_from_slice(&self.request_id.to_le_bytes());
    }
}

/// The header of a frame whose body has not been read yet.
#[derive(Clone, Copy, Debug)]
pub(super) struct FrameHeader {
    pub(super) kind: FrameKind,
    pub(super) request_id: u64,
    /// Bytes of the body.
    pub(super) len: usize,
}

impl FrameHeader {
    /// Reads a frame header, and fails if the body is larger than `max` bytes.
    pub(super) async fn read<S>(stream: &mut S, max: usize) -> io::Result<Self>
    where
        S: AsyncRead + Unpin,
    {
        let odd = |what: String| io::Error::new(io::ErrorKind::InvalidData, what);
        let len = stream.read_u32_le().await? as usize;
        if len < HEADER_BYTES || len - HEADER_BYTES > max {
            return Err(odd(format!("a frame has {len} bytes; the limit is {max}")));
        }
        let kind = match stream.read_u8().await? {
            0 => FrameKind::Request,
            1 => FrameKind::Response,
            2 => FrameKind::Cancel,
            other => return Err(odd(format!("frame kind {other}"))),
        };
        let call = stream.read_u64_le().await?;
        Ok(Self {
            kind,
            request_id: call,
            len: len - HEADER_BYTES,
        })
    }

    /// Reads the frame's body, however long that takes while bytes keep arriving.
    pub(super) async fn with_body<S>(self, stream: &mut S) -> io::Result<Frame>
    where
        S: AsyncRead + Unpin,
    {
        let mut body = vec![0; self.len];
        let mut filled = 0;
        while let Some(rest) = body.get_mut(filled..).filter(|rest| !rest.is_empty()) {
            match timeout(FRAME_TIMEOUT, stream.read(rest)).await?? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                count => filled += count,
            }
        }
        Ok(Frame {
            kind: self.kind,
            request_id: self.request_id,
            body: Bytes::from(body),
        })
    }
}

/// Writes and flushes `frames`. Small ones are joined in `buffer`, and large ones are not copied.
async fn write_frames(
    stream: &mut (impl AsyncWrite + Unpin),
    frames: &mut Vec<Frame>,
    buffer: &mut Vec<u8>,
) -> Option<()> {
    const JOINED_BYTES_MAX: usize = 256 * 1024;
    buffer.clear();
    for frame in frames.drain(..) {
        frame.write_header(buffer);
        if buffer.len() + frame.body.len() <= JOINED_BYTES_MAX {
            buffer.extend_from_slice(&frame.body);
        } else {
            write_bytes(stream, buffer).await?;
            write_bytes(stream, &frame.body).await?;
            buffer.clear();
        }
    }
    write_bytes(stream, buffer).await?;
    timeout(FRAME_TIMEOUT, stream.flush()).await.ok()?.ok()
}

async fn write_bytes(stream: &mut (impl AsyncWrite + Unpin), mut rest: &[u8]) -> Option<()> {
    while !rest.is_empty() {
        let written = timeout(FRAME_TIMEOUT, stream.write_buf(&mut rest)).await;
        if !matches!(written, Ok(Ok(1..))) {
            return None;
        }
    }
    Some(())
}

/// Writes queued frames until the queue is closed or the stream breaks; frames that wait together go out together.
pub(super) async fn write_all<S>(
    mut stream: S,
    mut queue: mpsc::Receiver<Frame>,
    priority: ConnectionKind,
) where
    S: AsyncWrite + Unpin,
{
    let mut waiting = Vec::new();
    let mut bytes = Vec::new();
    while queue.recv_many(&mut waiting, WRITES_MAX).await > 0 {
        if priority == ConnectionKind::Forward {
            // Yield so that more frames can be queued and written together. Tokio runs a woken task next, so each
            // request would otherwise get its own system call.
            tokio::task::yield_now().await;
            let space_left = WRITES_MAX - waiting.len();
            waiting.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(space_left));
        }
        if write_frames(&mut stream, &mut waiting, &mut bytes)
            .await
            .is_none()
        {
            return;
        }
    }
    let _peer_may_be_gone = stream.shutdown().await;
}
