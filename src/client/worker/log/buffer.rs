//! Buffers a job's log output until the server acknowledges it. A full buffer keeps the start and the end of the log,
//! and drops the middle.

use std::collections::VecDeque;
use std::sync::Arc;

use base64::Engine;
use tokio::sync::Notify;
use tokio::time::Instant;

use punctual_wire::{LeaseRef, LogItem};

const BUFFER_BYTES: usize = 1 << 20;
/// This many bytes at the start of a job's log are kept even when the buffer overflows.
const HEAD_BYTES: u64 = 1 << 19;
/// Maximum bytes of output in one `LogItem`, so that a long log can be spread over several requests.
const ITEM_BYTES: usize = 64 * 1024;

/// A contiguous part of the log, with its offset.
#[derive(Debug, Default)]
struct LogSegment {
    offset: u64,
    bytes: VecDeque<u8>,
}

impl LogSegment {
    fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    fn forget(&mut self, count: usize) {
        let count = count.min(self.bytes.len());
        self.bytes.drain(..count);
        self.offset += count as u64;
    }
}

/// One job's unacknowledged log output. Until `open` is called, it discards everything, because the server may not
/// store logs.
#[derive(Debug, Default)]
pub(in crate::worker) struct LogBuffer {
    /// Wakes the task that sends logs to the server. While it is `None`, output is discarded.
    wake: Option<Arc<Notify>>,
    head: LogSegment,
    tail: LogSegment,
    /// When the pending output started waiting. Each acknowledgement resets this time.
    since: Option<Instant>,
}

impl LogBuffer {
    pub(in crate::worker) fn open(&mut self, wake: Arc<Notify>) {
        self.wake = Some(wake);
        self.tail.offset = HEAD_BYTES;
    }

    pub(in crate::worker) fn write(&mut self, bytes: &[u8]) {
        let Some(wake) = self.wake.as_ref().filter(|_| !bytes.is_empty()) else {
            return;
        };
        if self.since.is_none() {
            self.since = Some(Instant::now());
            wake.notify_one();
        }
        let head_space = usize::try_from(HEAD_BYTES - self.head.end()).unwrap_or(0);
        let (head, rest) = bytes.split_at(head_space.min(bytes.len()));
        self.head.bytes.extend(head);
        let space_left = BUFFER_BYTES - self.head.bytes.len();
        let (skipped, tail) = rest.split_at(rest.len().saturating_sub(space_left));
        self.tail
            .forget((self.tail.bytes.len() + tail.len()).saturating_sub(space_left));
        self.tail.offset += skipped.len() as u64;
        self.tail.bytes.extend(tail);
    }

    /// Returns when the pending output started waiting, and its size in bytes.
    pub(in crate::worker) fn pending(&self) -> Option<(Instant, usize)> {
        Some((self.since?, self.head.bytes.len() + self.tail.bytes.len()))
    }

    /// Returns the first `max` bytes as log items. They stay in the buffer until they are acknowledged.
    pub(in crate::worker) fn peek(&mut self, lease: &LeaseRef, mut max: usize) -> Vec<LogItem> {
        let mut items = Vec::new();
        for run in [&self.head, &self.tail] {
            let (front, back) = run.bytes.as_slices();
            let mut offset = run.offset;
            for part in front.chunks(ITEM_BYTES).chain(back.chunks(ITEM_BYTES)) {
                let Some(part) = part
                    .get(..max.min(part.len()))
                    .filter(|part| !part.is_empty())
                else {
                    break;
                };
                let mut item = LogItem::new(lease, offset);
                item.data = Some(base64::engine::general_purpose::STANDARD.encode(part));
                items.push(item);
                offset += part.len() as u64;
                max -= part.len();
            }
        }
        items
    }

    /// Forgets the bytes before `offset`.
    pub(in crate::worker) fn acknowledge(&mut self, offset: u64) {
        if offset == 0 {
            return;
        }
        for run in [&mut self.head, &mut self.tail] {
            run.forget(usize::try_from(offset.saturating_sub(run.offset)).unwrap_or(usize::MAX));
        }
        let is_empty = self.head.bytes.is_empty() && self.tail.bytes.is_empty();
        self.since = if is_empty {
            None
        } else {
            self.since.map(|_| Instant::now())
        };
    }

    /// Returns all buffered output, and discards any that is written later.
    pub(in crate::worker) fn close(&mut self, lease: &LeaseRef) -> Vec<LogItem> {
        std::mem::take(self).peek(lease, usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn opened() -> LogBuffer {
        let mut buffer = LogBuffer::default();
        buffer.open(Arc::default());
        buffer
    }

    /// Merges adjacent log items into (offset, bytes) segments.
    fn runs(items: Vec<LogItem>) -> Vec<(u64, Vec<u8>)> {
        let mut runs: Vec<(u64, Vec<u8>)> = Vec::new();
        for item in items {
            let bytes = base64::engine::general_purpose::STANDARD
                .decode(item.data.unwrap())
                .unwrap();
            match runs.last_mut() {
                Some((at, run)) if Some(*at + run.len() as u64) == item.offset => run.extend(bytes),
                _ => runs.push((item.offset.unwrap(), bytes)),
            }
        }
        runs
    }

    #[test]
    fn output_stays_until_it_is_acknowledged() {
        let (mut buffer, lease) = (opened(), LeaseRef::default());
        buffer.write(b"one two");
        assert_eq!(runs(buffer.peek(&lease, 4)), [(0, b"one ".to_vec())]);
        buffer.acknowledge(4);
        assert_eq!(runs(buffer.close(&lease)), [(4, b"two".to_vec())]);
        buffer.write(b"late");
        assert_eq!(buffer.pending(), None);
    }

    #[test]
    fn a_full_buffer_keeps_head_and_tail_at_their_offsets() {
        let all: Vec<u8> = (0..3 << 20).map(|n: u32| (n % 251) as u8).collect();
        for size in [1_000, all.len()] {
            let mut buffer = opened();
            all.chunks(size).for_each(|part| buffer.write(part));
            let half = BUFFER_BYTES / 2;
            let tail_at = all.len() - half;
            let expected = [
                (0, all[..half].to_vec()),
                (tail_at as u64, all[tail_at..].to_vec()),
            ];
            assert!(
                runs(buffer.close(&LeaseRef::default())) == expected,
                "writes of {size}"
            );
        }
    }
}
