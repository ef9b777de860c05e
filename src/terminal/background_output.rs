//! Writes a worker's standard output and error from background threads, so that a blocked pipe cannot delay lease renewals.
//!
//! A slow reader slows the commands down, and loses nothing. If the reader stops, the commands continue, and output that
//! does not fit into the buffer is dropped.

use std::io::{self, Write};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use nix::sys::signal::{SigSet, Signal};
use parking_lot::{Condvar, Mutex};
use tokio::time::Instant;

/// Commands are paused while this much output waits for a reader that still makes progress.
const PAUSE_BYTES: usize = 256 << 10;
const BUFFER_BYTES_MAX: usize = 8 << 20;
/// A reader that takes nothing for this long counts as stopped.
const STALL: Duration = Duration::from_secs(5);
/// Writes are small, so that even a slow reader shows progress.
const WRITE_BYTES: usize = 4096;

static STDOUT: OnceLock<BackgroundWriter> = OnceLock::new();
static STDERR: OnceLock<BackgroundWriter> = OnceLock::new();

pub fn stdout() -> BackgroundWriter {
    STDOUT
        .get_or_init(|| BackgroundWriter::start(io::stdout()))
        .clone()
}

pub fn stderr() -> BackgroundWriter {
    STDERR
        .get_or_init(|| BackgroundWriter::start(io::stderr()))
        .clone()
}

fn started() -> impl Iterator<Item = &'static BackgroundWriter> {
    STDOUT.get().into_iter().chain(STDERR.get())
}

/// Whether commands should pause until the reader has caught up.
pub fn is_behind() -> bool {
    started().any(|writer| writer.buffer.lock().is_draining(PAUSE_BYTES))
}

/// Waits until all output is written, or its reader has stopped.
pub fn finish() {
    for writer in started() {
        let mut buffer = writer.buffer.lock();
        while buffer.is_draining(0) {
            writer.changed.wait_for(&mut buffer, STALL);
        }
    }
}

#[derive(Default)]
struct Buffer {
    queued: Vec<u8>,
    /// Includes the bytes that the thread has taken from `queued`.
    unwritten: usize,
    dropped: usize,
    /// A job's output has left its last line unfinished.
    is_in_job_line: bool,
    /// When the write that is in progress began.
    writing_since: Option<Instant>,
}

impl Buffer {
    fn is_draining(&self, more_than: usize) -> bool {
        self.unwritten > more_than && self.writing_since.is_none_or(|at| at.elapsed() < STALL)
    }

    fn push(&mut self, bytes: &[u8]) {
        self.queued.extend_from_slice(bytes);
        self.unwritten += bytes.len();
    }
}

/// A writer that never blocks or fails.
#[derive(Clone, Default)]
pub struct BackgroundWriter {
    buffer: Arc<Mutex<Buffer>>,
    changed: Arc<Condvar>,
}

impl BackgroundWriter {
    fn start(sink: impl Write + Send + 'static) -> Self {
        let writer = Self::default();
        let shared = writer.clone();
        std::thread::spawn(move || shared.copy_to(sink));
        writer
    }

    fn copy_to(&self, mut sink: impl Write) {
        // A starting node keeps SIGHUP pending, which works only if no thread accepts it.
        let _cannot_fail = SigSet::from(Signal::SIGHUP).thread_block();
        let mut buffer = self.buffer.lock();
        loop {
            self.changed
                .wait_while(&mut buffer, |it| it.queued.is_empty() && it.dropped == 0);
            if let dropped @ 1.. = std::mem::take(&mut buffer.dropped) {
                let note = serde_json::json!({"warning": format!("dropped {dropped} bytes of output, because nothing read them")});
                // The note is JSON, so that it also fits into `--output json`.
                buffer.push(format!("\n{note}\n").as_bytes());
            }
            for piece in std::mem::take(&mut buffer.queued).chunks(WRITE_BYTES) {
                buffer.writing_since = Some(Instant::now());
                drop(buffer);
                let _closed = sink.write_all(piece).and_then(|()| sink.flush());
                buffer = self.buffer.lock();
                buffer.unwritten -= piece.len();
            }
            buffer.writing_since = None;
            self.changed.notify_all();
        }
    }

    /// Writes a job's output unchanged. The worker's next message starts on a new line.
    pub fn pass_on(&self, bytes: &[u8]) {
        self.queue(bytes, true);
    }

    fn queue(&self, bytes: &[u8], is_of_job: bool) {
        let mut buffer = self.buffer.lock();
        if buffer.is_in_job_line && !is_of_job && buffer.dropped == 0 {
            buffer.push(b"\n");
        }
        buffer.is_in_job_line = is_of_job && !bytes.ends_with(b"\n");
        if buffer.dropped > 0 || buffer.unwritten + bytes.len() > BUFFER_BYTES_MAX {
            buffer.dropped += bytes.len();
        } else {
            buffer.push(bytes);
        }
        self.changed.notify_all();
    }
}

impl Write for BackgroundWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.queue(bytes, false);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufRead;

    use super::*;

    #[test]
    fn unread_output_blocks_nothing_and_its_loss_is_reported() {
        let (reader, sink) = io::pipe().unwrap();
        let mut writer = BackgroundWriter::start(sink);
        for _ in 0..2 * BUFFER_BYTES_MAX / WRITE_BYTES {
            writer.write_all(&[b'x'; WRITE_BYTES]).unwrap();
        }
        let mut lines = io::BufReader::new(reader).lines().map(Result::unwrap);
        assert!(lines.next().unwrap().len() >= BUFFER_BYTES_MAX);
        assert!(lines.next().unwrap().contains("dropped"));
    }
}
