//! Stores, trims and deletes the output logs of jobs. [`read`] reads them.
//!
//! Invariants:
//! 1. A log only grows at its end. A gap is never filled later, so every reader sees the same order.
//! 2. A chunk never moves. It belongs to a live lease, to a retained attempt of an open execution, or to one
//!    [`LogExpiry`] row.
//! 3. The state machine neither compresses nor decompresses, and does no work for a job without a log.

pub mod read;

use std::ops::ControlFlow;

use crate::admin::written;
use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::Context;
use crate::history::{HistoryBucket, first_row, is_kept};
use crate::memory::{LeaseKey, MemoryState};
use crate::prefetch::PrefetchKeys;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo};
use punctual_model::command::outcome::{Outcome, Refusal, ReportResult, Written};
use punctual_model::execution::{Attempt, Execution, ExecutionState};
use punctual_model::log::{
    CHUNK_COST_MIN, DEFAULT_MAX_BYTES, DeleteLogs, LogChunk, LogExpiry, LogState, PutLogLimit,
};
use punctual_model::retention::RetentionClass;
use punctual_store::{Direction, Family, KeyRange, View, keys, value};

/// Maximum number of stored bytes that one [`DeleteLogs`] deletes. Each row counts as at least [`DELETE_ROW_MIN`], so
/// at most 800 chunks are deleted.
const DELETE_BYTES: usize = 800 * DELETE_ROW_MIN;
const DELETE_ROW_MIN: usize = 512;

/// Returns the maximum number of bytes kept of each job log in this queue.
#[must_use]
pub fn max_bytes(memory: &MemoryState, queue: QueueNo) -> u64 {
    let own = memory.queues.get(&queue).and_then(|q| q.log_max_bytes);
    own.unwrap_or(DEFAULT_MAX_BYTES)
}

/// The key range of an execution's log chunks for the fencing tokens from `first` to `last`.
fn chunks_of(tenant: TenantNo, id: &ExecutionId, first: u64, last: u64) -> KeyRange {
    KeyRange::new(
        keys::log_chunk(tenant, id, first, 0),
        keys::log_chunk(tenant, id, last.saturating_add(1), 0),
    )
}

/// Appends a chunk to the log of a live lease. The chunk is ignored if the log already extends to the chunk's end.
pub(crate) fn append(
    context: &mut Context<'_>,
    place: &LeaseKey,
    chunk: &LogChunk,
) -> Result<ReportResult, Fault> {
    let (id, tenant) = (&place.0, place.1);
    let no_lease = || Fault::invariant(format!("{id} has no lease"));
    let lease = context.state.lease(tenant, id).ok_or_else(no_lease)?;
    let (token, mut log) = (lease.fencing_token, lease.log.unwrap_or_default());
    let max = max_bytes(context.state, lease.queue);
    let result = ReportResult::Ok {
        replayed: false,
        state: ExecutionState::Leased,
        expires_in: None,
        cancel_requested: lease.cancel_requested,
        next_attempt_at: None,
        final_reason: None,
    };
    if chunk.end() <= log.end {
        return Ok(result);
    }
    if chunk.len > 0 {
        if log.tail_from == log.end && log.kept < max / 2 {
            log.tail_from = chunk.end();
        }
        log.kept = log.kept.saturating_add(chunk.cost());
        let key = keys::log_chunk(tenant, id, token, chunk.end());
        context.put(Family::Body, key, chunk)?;
        // Delete enough old chunks to fit this one, but no more, so that a lowered limit cannot stall the state
        // machine.
        for _ in 0..=chunk.cost() / CHUNK_COST_MIN {
            if log.kept <= max || !trim(context, place, token, &mut log)? {
                break;
            }
        }
    }
    log.end = chunk.end();
    let lease = context.state.lease_mut(place).ok_or_else(no_lease)?;
    lease.log = Some(log);
    let row = value::encode(&*lease)?;
    context.txn.put(Family::Live, keys::lease(tenant, id), row);
    Ok(result)
}

/// Deletes the oldest chunk after the log's preserved beginning. Returns whether there was one.
fn trim(
    context: &mut Context<'_>,
    (id, tenant): &LeaseKey,
    token: u64,
    log: &mut LogState,
) -> Result<bool, Fault> {
    let tail = KeyRange {
        from: keys::log_chunk(*tenant, id, token, log.tail_from.saturating_add(1)),
        ..chunks_of(*tenant, id, token, token)
    };
    let Some((key, bytes)) = first_row(&context.txn, Family::Body, &tail)? else {
        return Ok(false);
    };
    let oldest: LogChunk = value::decode(&bytes)?;
    log.kept = log.kept.saturating_sub(oldest.cost());
    log.tail_from = oldest.end();
    context.delete(Family::Body, key);
    Ok(true)
}

fn put_expiry(context: &mut Context<'_>, row: &LogExpiry) -> Result<(), Fault> {
    context.put(Family::Body, keys::log_expiry(row), row)
}

/// Lets the logs of an execution that has just ended expire with its history row.
pub(crate) fn expire_with(
    context: &mut Context<'_>,
    execution: &Execution,
    (class, bucket): HistoryBucket,
) -> Result<(), Fault> {
    let row = LogExpiry::of(execution, Some((class.0, bucket)));
    row.map_or(Ok(()), |row| put_expiry(context, &row))
}

/// Marks the logs of a deleted execution for immediate deletion.
pub(crate) fn discard(
    context: &mut Context<'_>,
    execution: &Execution,
    (class, bucket): HistoryBucket,
) -> Result<(), Fault> {
    let Some(row) = LogExpiry::of(execution, Some((class.0, bucket))) else {
        return Ok(());
    };
    context.delete(Family::Body, keys::log_expiry(&row));
    put_expiry(context, &LogExpiry { place: None, ..row })
}

/// Marks an attempt's log for immediate deletion, after the attempt was dropped from its execution.
pub(crate) fn discard_attempt(
    context: &mut Context<'_>,
    execution: &Execution,
    attempt: &Attempt,
) -> Result<(), Fault> {
    if attempt.log_bytes == 0 {
        return Ok(());
    }
    let row = LogExpiry {
        tenant: execution.tenant,
        execution: execution.id.clone(),
        tokens: (attempt.fencing_token, attempt.fencing_token),
        place: None,
    };
    put_expiry(context, &row)
}

impl Apply for DeleteLogs {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let (mut budget, mut done) = (DELETE_BYTES, 0);
        for row in &self.logs {
            let key = keys::log_expiry(row);
            let is_needed = row.place.is_some_and(|(class, bucket)| {
                is_kept(&context.state.cluster, RetentionClass(class), bucket)
            });
            if is_needed || context.get::<LogExpiry>(Family::Body, &key)?.as_ref() != Some(row) {
                continue;
            }
            let mut chunks = Vec::new();
            let range = chunks_of(row.tenant, &row.execution, row.tokens.0, row.tokens.1);
            let mut collect = |key: &[u8], bytes: &[u8]| {
                chunks.push(key.to_vec());
                budget = budget.saturating_sub(bytes.len().max(DELETE_ROW_MIN));
                match budget {
                    0 => ControlFlow::Break(()),
                    _ => ControlFlow::Continue(()),
                }
            };
            let txn = &context.txn;
            txn.scan(Family::Body, &range, Direction::Forward, &mut collect)?;
            for chunk in chunks {
                context.delete(Family::Body, chunk);
            }
            if budget == 0 {
                break;
            }
            context.delete(Family::Body, key);
            done += 1;
        }
        Ok(Outcome::Processed { done })
    }
}

/// Sets a queue's log size limit. The queue's revision does not change, because the limit is not part of its
/// definition.
impl Apply for PutLogLimit {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let Some(queue) = context.queue(&self.queue) else {
            return Err(Refusal::QueueNotFound.into());
        };
        let row = context.state.queues.get(&queue);
        if row.and_then(|row| row.log_max_bytes) == self.max_bytes {
            return Ok(written(Written::Unchanged, context.revision()));
        }
        if let Some(row) = context.queue_mut(queue) {
            row.log_max_bytes = self.max_bytes;
        }
        context.audit(NO_TENANT, "queue.limit_logs", self.queue.to_string())?;
        Ok(written(Written::Updated, context.revision()))
    }
}

#[cfg(test)]
mod tests;
