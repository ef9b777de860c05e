//! Defines the stored rows for job output, and the commands that limit and delete it.
//!
//! Each lease has one log, a stream of bytes that its worker numbers from 0. Offsets that no chunk covers were dropped.

use serde::{Deserialize, Serialize};

use crate::execution::Execution;
use punctual_base::ids::{ExecutionId, QueueId, TenantNo};

/// Bytes that a log keeps unless its queue sets another limit.
pub const DEFAULT_MAX_BYTES: u64 = 1 << 20;
/// Maximum uncompressed size of a chunk, in bytes.
pub const CHUNK_BYTES_MAX: usize = 16 * 1024;
/// A shorter chunk counts as this many bytes, so that a limit on bytes also limits the number of rows.
pub const CHUNK_COST_MIN: u64 = 64;

/// A part of a log. A chunk that was sent twice may overlap the one before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogChunk {
    /// Position of its first byte in the log.
    pub offset: u64,
    /// Uncompressed length. 0: the chunk only records that the log has reached `offset`, and is not stored.
    pub len: u32,
    /// An LZ4 block.
    #[serde(with = "serde_bytes")]
    pub compressed: Vec<u8>,
}

impl LogChunk {
    /// Position after its last byte.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.offset.saturating_add(self.len.into())
    }

    /// The number of bytes that the chunk counts as against the log limits.
    #[must_use]
    pub fn cost(&self) -> u64 {
        u64::from(self.len).max(CHUNK_COST_MIN)
    }
}

/// Tracks the stored output of a running attempt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogState {
    /// Bytes that the job has written, dropped ones included. It only grows.
    pub end: u64,
    /// Bytes that the stored chunks count against the log's size limit; see [`LogChunk::cost`].
    pub kept: u64,
    /// When the log is full, the oldest chunk that ends after this byte offset is deleted. Earlier output is kept.
    pub tail_from: u64,
}

/// Says when to delete the output of a range of an execution's attempts.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogExpiry {
    pub tenant: TenantNo,
    pub execution: ExecutionId,
    /// The first and last fencing token of the leases. A later execution with the same id has larger tokens.
    pub tokens: (u64, u64),
    /// The retention period and time bucket of the history with which the logs expire; `None`: delete them now.
    pub place: Option<(u8, u32)>,
}

impl LogExpiry {
    /// The expiry of all logs of a finished execution; `None` if it has no logs.
    #[must_use]
    pub fn of(execution: &Execution, place: Option<(u8, u32)>) -> Option<Self> {
        let logged = execution.attempts.iter().filter(|a| a.log_bytes > 0);
        let mut tokens = logged.map(|attempt| attempt.fencing_token);
        let first = tokens.next()?;
        Some(Self {
            tenant: execution.tenant,
            execution: execution.id.clone(),
            tokens: (first, tokens.next_back().unwrap_or(first)),
            place,
        })
    }
}

/// Sets how many bytes of each log an existing queue keeps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutLogLimit {
    pub queue: QueueId,
    /// `None`: [`DEFAULT_MAX_BYTES`].
    pub max_bytes: Option<u64>,
}

/// Deletes a limited number of chunks of expired logs, in order. The leader repeats it for what is left.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteLogs {
    pub logs: Vec<LogExpiry>,
}
