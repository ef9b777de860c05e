//! Reads job logs, and compresses and decompresses their chunks. None of this runs in the state machine.
//!
//! Chunks may be read from a later state than their [`LeaseLogRef`], because existing log bytes never change, except that
//! trimmed chunks become gaps.

use std::ops::ControlFlow;

use crate::reader::StoredExecution;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_base::terminal;
use punctual_base::width::{to_u64, to_usize};
use punctual_model::log::{CHUNK_BYTES_MAX, LogChunk};
use punctual_store::{Direction, Family, KeyRange, View, keys, value};

/// Number of bytes that [`last_lines`] reads from the end of a log.
const TAIL_BYTES: u64 = 16 * 1024;

/// Identifies the log written under one lease. Releasing a lease uses no attempt, so one attempt can have several logs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseLogRef {
    pub tenant: TenantNo,
    pub execution: ExecutionId,
    pub attempt: u32,
    pub token: u64,
    /// Bytes that the job has written, dropped ones included.
    pub end: u64,
    /// The lease is live, so the log may grow.
    pub is_open: bool,
}

/// Consecutive bytes of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSlice {
    pub offset: u64,
    /// Number of bytes missing immediately before this slice.
    pub dropped: u64,
    /// The slice's content. It is empty only if the log ends with a gap.
    pub bytes: Vec<u8>,
}

impl LogSlice {
    /// The log offset just after the slice's last byte.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.offset.saturating_add(to_u64(self.bytes.len()))
    }
}

/// Compresses up to [`CHUNK_BYTES_MAX`] bytes into a chunk that starts at `offset`.
#[must_use]
pub fn compress(offset: u64, bytes: &[u8]) -> LogChunk {
    LogChunk {
        offset,
        len: u32::try_from(bytes.len()).unwrap_or(u32::MAX),
        compressed: lz4_flex::block::compress(bytes),
    }
}

pub(crate) fn decompress(chunk: &LogChunk) -> Result<Vec<u8>, Fault> {
    let len = to_usize(chunk.len.into());
    let mut bytes = vec![0; len.min(CHUNK_BYTES_MAX)];
    match lz4_flex::block::decompress_into(&chunk.compressed, &mut bytes) {
        Ok(written) if written == len => Ok(bytes),
        _ => Err(Fault::corrupt(
            "a stored chunk of a job's log cannot be decompressed",
        )),
    }
}

/// The logs of an execution's kept attempts and of its live lease, oldest first. Empty ones are included.
#[must_use]
pub fn spans(found: &StoredExecution) -> Vec<LeaseLogRef> {
    let row = found.execution();
    let span = |attempt, token, end, is_open| LeaseLogRef {
        tenant: row.tenant,
        execution: row.id.clone(),
        attempt,
        token,
        end,
        is_open,
    };
    let ended = row.attempts.iter();
    let mut all: Vec<LeaseLogRef> = ended
        .map(|a| span(a.attempt, a.fencing_token, a.log_bytes, false))
        .collect();
    if let StoredExecution::Open(_, Some(lease)) = found {
        let end = lease.log.map_or(0, |log| log.end);
        all.push(span(lease.attempt, lease.fencing_token, end, true));
    }
    all
}

/// Reads a log from position `from`. It stops at the end of the log, or with the chunk that reaches `max_bytes`.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`].
pub fn segments(
    view: &dyn View,
    span: &LeaseLogRef,
    from: u64,
    max_bytes: usize,
) -> Result<Vec<LogSlice>, Fault> {
    let key = |end: u64| {
        keys::log_chunk(
            span.tenant,
            &span.execution,
            span.token,
            end.saturating_add(1),
        )
    };
    let mut found: Vec<LogSlice> = Vec::new();
    if from >= span.end {
        return Ok(found);
    }
    let (mut at, mut total, mut fault) = (from, 0, None);
    let mut add = |row: &[u8]| -> Result<bool, Fault> {
        let chunk: LogChunk = value::decode(row)?;
        let bytes = decompress(&chunk)?;
        let repeated = to_usize(at.saturating_sub(chunk.offset));
        let bytes = bytes.get(repeated..).unwrap_or_default();
        match found.last_mut() {
            Some(last) if chunk.offset <= at => last.bytes.extend_from_slice(bytes),
            _ => found.push(LogSlice {
                offset: at.max(chunk.offset),
                dropped: chunk.offset.saturating_sub(at),
                bytes: bytes.to_vec(),
            }),
        }
        at = chunk.end();
        total += to_usize(chunk.cost());
        Ok(total < max_bytes)
    };
    let range = KeyRange::new(key(from), key(span.end));
    view.scan(Family::Body, &range, Direction::Forward, &mut |_, row| {
        let has_space = add(row).unwrap_or_else(|error| {
            fault = Some(error);
            false
        });
        match has_space {
            true => ControlFlow::Continue(()),
            false => ControlFlow::Break(()),
        }
    })?;
    if total < max_bytes && at < span.end {
        found.push(LogSlice {
            offset: span.end,
            dropped: span.end - at,
            bytes: Vec::new(),
        });
    }
    fault.map_or(Ok(found), Err)
}

/// Returns the last lines of an attempt's output as plain text. If `attempt` is `None`, uses the latest attempt.
pub(crate) fn last_lines(
    view: &dyn View,
    found: &StoredExecution,
    attempt: Option<u32>,
    lines: usize,
) -> Result<String, Fault> {
    let spans = spans(found);
    let attempt = attempt.or_else(|| spans.last().map(|span| span.attempt));
    let is_meant = |span: &&LeaseLogRef| Some(span.attempt) == attempt && span.end > 0;
    let Some(span) = spans.iter().rfind(is_meant) else {
        return Ok(String::new());
    };
    let read = segments(view, span, span.end.saturating_sub(TAIL_BYTES), usize::MAX)?;
    let last = read.iter().rfind(|segment| !segment.bytes.is_empty());
    let text = last.map_or_else(String::new, |s| terminal::plain(&s.bytes));
    let mut tail: Vec<&str> = text.trim_end().lines().rev().take(lines).collect();
    tail.reverse();
    Ok(tail.join("\n"))
}
