//! Defines the API types for appending to and reading the logs of jobs.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{LeaseRef, ReportStatus};

/// Output of a job. Each lease has one log, in which stdout and stderr are merged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LogItem {
    /// The lease's execution id.
    #[schema(required)]
    pub execution_id: String,
    /// The lease's attempt number.
    #[schema(required)]
    pub attempt: u32,
    /// The lease's fencing token. If that lease has ended, nothing is stored.
    #[schema(required)]
    pub fencing_token: u64,
    /// Bytes that the job wrote under this lease before this item. The server ignores bytes that it already has, and shows
    /// skipped bytes as dropped.
    #[schema(required, nullable = false)]
    pub offset: Option<u64>,
    /// The output as text. Give either `text` or `data`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub text: Option<String>,
    /// The output in base64, for any bytes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub data: Option<String>,
}

impl LogItem {
    /// Creates an empty piece of a job's output at byte `offset`. Set `text` or `data` to fill it.
    #[must_use]
    pub fn new(lease: &LeaseRef, offset: u64) -> Self {
        Self {
            execution_id: lease.execution_id.clone(),
            attempt: lease.attempt,
            fencing_token: lease.fencing_token,
            offset: Some(offset),
            text: None,
            data: None,
        }
    }
}

/// Request body of `leases:log`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct AppendLogs {
    /// Id of the worker, as in its claims.
    #[schema(required)]
    pub worker_id: String,
    /// The output, at most 1,000 items. Items of one lease must be in order.
    #[schema(required)]
    pub logs: Vec<LogItem>,
}

/// Response body of `leases:log`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct AppendLogsResult {
    /// One result for each item, in request order.
    pub results: Vec<LogItemResult>,
    /// Above 0 if a rate limit left some output unstored. Wait this long before the next append.
    pub retry_after_ms: u64,
}

/// The result of one item of `leases:log`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LogItemResult {
    /// Id of the execution, from the request.
    pub execution_id: String,
    /// Number of the attempt, from the request.
    pub attempt: u32,
    /// Fencing token, from the request.
    pub fencing_token: u64,
    /// Whether the lease is still live.
    pub status: ReportStatus,
    /// Output before this offset need not be sent again; 0 if nothing of the item was accepted.
    pub next_offset: u64,
}

/// A page of an execution's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LogPage {
    /// The output, in order.
    pub entries: Vec<LogEntry>,
    /// Where the next page starts. It is valid on every node.
    pub next_cursor: String,
    /// Whether more output can be read at once.
    pub more: bool,
    /// The log is complete: nothing will follow this page.
    pub finished: bool,
}

/// Consecutive output of one attempt. It need not end at the end of a line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LogEntry {
    /// Number of the attempt.
    pub attempt: u32,
    /// Position in the output of its lease, in bytes.
    pub offset: u64,
    /// Bytes that were dropped directly before this entry, because of a size or rate limit.
    pub dropped_bytes: u64,
    /// The output, safe for a terminal: it has no control characters except newline, tab and colour codes. It is not escaped
    /// for HTML.
    pub text: String,
}

impl LogEntry {
    /// Returns the line to display in place of dropped output, if any was dropped.
    #[must_use]
    pub fn marker(&self) -> Option<String> {
        (self.dropped_bytes > 0).then(|| Self::marker_for(self.dropped_bytes))
    }

    /// Returns the line to display in place of `bytes` bytes of dropped output.
    #[must_use]
    pub fn marker_for(bytes: u64) -> String {
        format!("[punctual: {bytes} bytes dropped by the log's size or rate limit]")
    }
}

/// How much of each attempt's log a queue keeps.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct LogLimit {
    /// Maximum size of an attempt's log. Of a longer log, the start and the end are kept. 0 turns logs off; `null` means the
    /// default, 1 MiB.
    pub max_bytes: Option<u64>,
}
