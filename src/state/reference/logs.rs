//! Models job logs. Generated logs are small, so one command always deletes all the logs that it names.

use std::collections::BTreeMap;

use super::admin::wrote;
use super::executions::TenantAndId;
use super::{CommandResult, HistoryRow, Model};
use crate::testkit::rows;
use punctual_model::command::outcome::{Outcome, Refusal, ReportResult, Written};
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::log::{DeleteLogs, LogChunk, LogExpiry, PutLogLimit};
use punctual_store::{Family, View, value};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct JobLogs {
    /// Log chunks by tenant, execution, fencing token and end offset.
    pub(super) chunks: BTreeMap<(u32, String, u64, u64), LogChunk>,
    /// Expiry rows by tenant, execution and first fencing token.
    pub(super) expiries: BTreeMap<(u32, String, u64), LogExpiry>,
}

impl JobLogs {
    pub(super) fn of_store(view: &dyn View) -> Self {
        let mut logs = Self::default();
        let number = |bytes: &[u8]| bytes.iter().fold(0, |n, byte| n << 8 | u64::from(*byte));
        for (key, bytes) in rows(view, Family::Body, b"L") {
            let (name, numbers) = key.split_at(key.len() - 16);
            let id = String::from_utf8(name[5..name.len() - 1].to_vec()).expect("an id");
            let place = (
                number(&name[1..5]) as u32,
                id,
                number(&numbers[..8]),
                number(&numbers[8..]),
            );
            logs.chunks
                .insert(place, value::decode(&bytes).expect("a chunk"));
        }
        for bytes in rows(view, Family::Body, b"x").values() {
            let before = logs.expiries.len();
            logs.put(value::decode(bytes).expect("an expiry"));
            assert!(logs.expiries.len() > before, "a log expires once");
        }
        logs
    }

    fn put(&mut self, row: LogExpiry) {
        let name = (row.tenant.0, row.execution.to_string(), row.tokens.0);
        self.expiries.insert(name, row);
    }

    /// Records when the logs of `row` expire, for all attempts or for the one at index `only`.
    pub(super) fn expire(
        &mut self,
        row: &Execution,
        only: Option<usize>,
        place: Option<(u8, u32)>,
    ) {
        let attempts = only.map_or(&row.attempts[..], |at| &row.attempts[at..=at]);
        let logged = attempts.iter().filter(|attempt| attempt.log_bytes != 0);
        let tokens: Vec<u64> = logged.map(|attempt| attempt.fencing_token).collect();
        if let (Some(first), Some(last)) = (tokens.first(), tokens.last()) {
            self.put(LogExpiry {
                tenant: row.tenant,
                execution: row.id.clone(),
                tokens: (*first, *last),
                place,
            });
        }
    }
}

impl Model {
    /// Deletes a history row before it expires.
    pub(super) fn erase(&mut self, key: &[u8]) -> Option<HistoryRow> {
        let record = self.history.remove(key);
        if let Some(HistoryRow::Final(done)) = &record {
            self.logs.expire(&done.execution, None, None);
        }
        record
    }

    pub(super) fn append_log(&mut self, name: &TenantAndId, chunk: &LogChunk) -> ReportResult {
        let open = self.open.get_mut(name).expect("open");
        let lease = open.lease.as_mut().expect("leased");
        let max = self.queues[&lease.queue.0]
            .log_max_bytes
            .unwrap_or(1_048_576);
        let end = chunk.offset + u64::from(chunk.len);
        let key = |end| (name.0, name.1.clone(), lease.fencing_token, end);
        let cost = |chunk: &LogChunk| u64::from(chunk.len.max(64));
        let mut log = lease.log.unwrap_or_default();
        if end > log.end && chunk.len > 0 {
            if log.tail_from == log.end && log.kept < max / 2 {
                log.tail_from = end;
            }
            let chunks = &mut self.logs.chunks;
            chunks.insert(key(end), chunk.clone());
            let tail = chunks.range(key(log.tail_from + 1)..=key(u64::MAX));
            let mut tail: Vec<u64> = tail.map(|(key, _)| key.3).collect();
            tail.truncate(1 + cost(chunk) as usize / 64);
            let kept = |chunks: &BTreeMap<_, LogChunk>| -> u64 {
                chunks
                    .range(key(0)..=key(u64::MAX))
                    .map(|(_, chunk)| cost(chunk))
                    .sum()
            };
            for oldest in tail {
                if kept(chunks) > max {
                    chunks.remove(&key(oldest));
                    log.tail_from = oldest;
                }
            }
            log.kept = kept(chunks);
        }
        if end > log.end {
            log.end = end;
            lease.log = Some(log);
        }
        ReportResult::Ok {
            replayed: false,
            state: ExecutionState::Leased,
            expires_in: None,
            cancel_requested: lease.cancel_requested,
            next_attempt_at: None,
            final_reason: None,
        }
    }

    pub(super) fn put_log_limit(&mut self, command: &PutLogLimit) -> CommandResult {
        let no = self.queue(&command.queue).ok_or(Refusal::QueueNotFound)?;
        let row = self.queues.get_mut(&no).expect("there");
        if std::mem::replace(&mut row.log_max_bytes, command.max_bytes) == command.max_bytes {
            return wrote(Written::Unchanged, self.revision());
        }
        self.audit(0, "queue.limit_logs", command.queue.to_string());
        wrote(Written::Updated, self.revision())
    }

    pub(super) fn delete_logs(&mut self, command: &DeleteLogs) -> Outcome {
        let mut done = 0;
        for row in &command.logs {
            let name = (row.tenant.0, row.execution.to_string(), row.tokens.0);
            let is_over = row
                .place
                .is_none_or(|(class, bucket)| !self.is_kept(class, bucket));
            if is_over && self.logs.expiries.get(&name) == Some(row) {
                self.logs.expiries.remove(&name);
                self.logs.chunks.retain(|(tenant, id, token, _), _| {
                    (*tenant, id) != (name.0, &name.1)
                        || !(row.tokens.0..=row.tokens.1).contains(token)
                });
                done += 1;
            }
        }
        Outcome::Processed { done }
    }
}
