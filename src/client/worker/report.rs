//! Queues job outcome reports until they are sent to the server.
//!
//! Invariant: a report leaves the queue only when the server has responded to it, or [`KEPT_AFTER`] after its lease has
//! ended.

use std::collections::VecDeque;
use std::time::Duration;

use tokio::time::Instant;

use super::active_leases::ActiveLease;
use super::log::size_of;
use super::{Outcome, RESULT_MAX, millis};
use punctual_wire::limits::{self, Bound};
use punctual_wire::{Json, LeaseRef, LogItem, ReportAction, ReportItem, WorkerError};

/// Maximum number of reports in one request.
const BATCH_MAX: usize = 500;
/// Maximum total size of the reports in one request. It is far below the body limit of 8 MiB.
const BATCH_BYTES: usize = 2 << 20;
/// How long a job's outcome report is still retried after its lease has ended. If an earlier copy of the report did
/// arrive, the server responds with `ok`.
const KEPT_AFTER: Duration = Duration::from_secs(60);

struct PendingReport {
    item: ReportItem,
    /// The job's log output that has not been sent yet.
    logs: Vec<LogItem>,
    bytes: usize,
    until: Instant,
    is_stripped: bool,
}

impl PendingReport {
    /// Removes the result or error details, so that the server can still accept the outcome. Returns `false` if there
    /// is nothing to remove.
    fn strip(&mut self) -> bool {
        let item = &mut self.item;
        match &mut item.error {
            _ if self.is_stripped => return false,
            Some(error) if !error.details.is_null() => error.details = Json::null(),
            None if !item.result.is_null() => item.result = left_out("the server rejected it"),
            _ => return false,
        }
        self.is_stripped = true;
        true
    }
}

/// The unsent reports, in the order in which their jobs ended.
#[derive(Default)]
pub(super) struct ReportQueue {
    waiting: VecDeque<PendingReport>,
    /// Number of reports to send individually after a batch was rejected, so that one invalid report cannot block the
    /// others.
    one_by_one: usize,
}

/// The reports in one request that is in flight.
#[derive(Default)]
pub(super) struct ReportBatch(Vec<PendingReport>);

impl ReportBatch {
    pub(super) fn items(&self) -> Vec<ReportItem> {
        self.0.iter().map(|w| w.item.clone()).collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &ReportItem> {
        self.0.iter().map(|w| &w.item)
    }

    pub(super) fn logs(&self) -> Vec<LogItem> {
        self.0.iter().flat_map(|w| w.logs.iter().cloned()).collect()
    }

    pub(super) fn references(&self) -> impl Iterator<Item = LeaseRef> + '_ {
        self.0.iter().map(|w| reference(&w.item))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

impl ReportQueue {
    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    pub(super) fn push(&mut self, held: &ActiveLease, outcome: Outcome) {
        let item = item(held.reference(), outcome);
        let logs = held.log().close(held.reference());
        super::outage::record_outcome(held, &item, &logs);
        self.waiting.push_back(PendingReport {
            bytes: item.result.text().len()
                + item.error.as_ref().map_or(0, error_bytes)
                + size_of(&logs)
                + 512,
            item,
            logs,
            until: held.deadline() + KEPT_AFTER,
            is_stripped: false,
        });
    }

    /// Removes and returns as many reports as fit into one request.
    pub(super) fn take(&mut self) -> ReportBatch {
        let max = if self.one_by_one > 0 { 1 } else { BATCH_MAX };
        let mut sent = Vec::new();
        let mut bytes = 0;
        while sent.len() < max {
            let Some(next) = self.waiting.pop_front() else {
                break;
            };
            bytes += next.bytes;
            if bytes > BATCH_BYTES && !sent.is_empty() {
                self.waiting.push_front(next);
                break;
            }
            sent.push(next);
        }
        self.one_by_one = self.one_by_one.saturating_sub(sent.len());
        ReportBatch(sent)
    }

    /// Requeues reports after a failed request. Drops those that are too old to retry, and returns them.
    pub(super) fn put_back(&mut self, sent: ReportBatch, now: Instant) -> Vec<ReportItem> {
        let mut dropped = Vec::new();
        for waiting in sent.0.into_iter().rev() {
            if waiting.until > now {
                self.waiting.push_front(waiting);
            } else {
                dropped.push(waiting.item);
            }
        }
        dropped
    }

    /// Handles a request that the server rejected as invalid. Several reports are retried individually. A single report
    /// is retried without its result or error details, and then dropped. Returns the dropped reports.
    pub(super) fn on_rejected(&mut self, mut sent: ReportBatch, now: Instant) -> Vec<ReportItem> {
        if let [only] = sent.0.as_mut_slice() {
            if !only.strip() {
                return sent.items();
            }
            self.one_by_one += 1;
            return self.put_back(sent, now);
        }
        self.one_by_one = sent.len();
        self.put_back(sent, now)
    }
}

/// Estimates an error's maximum size in a request body. JSON escapes can make its message six times longer.
fn error_bytes(error: &WorkerError) -> usize {
    6 * error.message.as_ref().map_or(0, String::len) + error.details.text().len()
}

pub(super) fn reference(item: &ReportItem) -> LeaseRef {
    LeaseRef {
        execution_id: item.execution_id.clone(),
        attempt: item.attempt,
        fencing_token: item.fencing_token,
    }
}

pub(super) fn item(lease: &LeaseRef, outcome: Outcome) -> ReportItem {
    let blank = ReportItem {
        execution_id: lease.execution_id.clone(),
        attempt: lease.attempt,
        fencing_token: lease.fencing_token,
        ..ReportItem::default()
    };
    match outcome {
        Outcome::Success { result } => ReportItem {
            action: Some(ReportAction::Complete),
            result: limit_result(result),
            ..blank
        },
        Outcome::Failure {
            error,
            retryable,
            retry_in,
        } => ReportItem {
            action: Some(ReportAction::Fail),
            error: Some(limit_error(error)),
            retryable: Some(retryable),
            retry_in_ms: retry_in.map(|d| millis(d).min(limits::BACKOFF_MS.max)),
            ..blank
        },
        Outcome::Release { delay, reason } => ReportItem {
            action: Some(ReportAction::Release),
            delay_ms: Some(millis(delay).min(limits::RELEASE_DELAY_MS.max)),
            reason: Some(truncate(reason, &limits::REASON_BYTES)),
            ..blank
        },
    }
}

/// Replaces an oversized result with a note, so that the finished job still counts as a success.
fn limit_result(result: Json) -> Json {
    let bytes = result.text().len();
    if bytes <= RESULT_MAX {
        return result;
    }
    let note = serde_json::json!({"result_left_out": true, "bytes": bytes, "max": RESULT_MAX});
    Json::from_value(&note).unwrap_or_default()
}

/// Builds the note that replaces a result that cannot be stored.
pub(crate) fn left_out(reason: &str) -> Json {
    let reason = truncate(reason.to_owned(), &limits::REASON_BYTES);
    let note = serde_json::json!({"result_left_out": true, "reason": reason});
    Json::from_value(&note).unwrap_or_default()
}

/// Truncates an error to the server's limits. A rejected report would let the lease expire, and the job would run again
/// although its outcome is known.
fn limit_error(error: WorkerError) -> WorkerError {
    let details = match fits(error.details.text(), &limits::ERROR_BYTES) {
        true => error.details,
        false => Json::null(),
    };
    WorkerError {
        kind: error
            .kind
            .filter(|kind| !kind.is_empty())
            .map(|kind| truncate(kind, &limits::ERROR_TYPE_BYTES)),
        message: error
            .message
            .map(|message| truncate(message, &limits::ERROR_BYTES)),
        details,
    }
}

fn fits(text: &str, bound: &Bound) -> bool {
    text.len() <= bound.longest()
}

/// Truncates `text` to the limit, and adds an ellipsis if anything was removed.
fn truncate(mut text: String, bound: &Bound) -> String {
    const MARK: &str = "…";
    if fits(&text, bound) {
        return text;
    }
    let max = bound.longest() - MARK.len();
    let end = (0..=max).rev().find(|at| text.is_char_boundary(*at));
    text.truncate(end.unwrap_or(0));
    text.push_str(MARK);
    text
}
