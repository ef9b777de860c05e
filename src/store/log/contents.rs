//! Represents a Raft log in memory. Both log stores use it, so that appending, truncating and purging are defined once.
//!
//! Invariant: `records` are consecutive and begin right after `purged`.

use std::collections::VecDeque;

use super::{LogRecord, LogStatus, LogVote, LogWrite, Position};
use punctual_base::fault::Fault;
use punctual_base::width;

/// A log record with its byte offset in the log.
#[derive(Clone, Debug)]
pub struct RecordWithOffset {
    pub record: LogRecord,
    pub offset: u64,
}

/// A whole log in memory.
#[derive(Clone, Debug, Default)]
pub struct LogContents {
    /// The last vote.
    pub vote: Option<LogVote>,
    /// The last entry that was purged.
    pub purged: Option<Position>,
    /// The entries, oldest first.
    pub records: VecDeque<RecordWithOffset>,
    /// The byte offset at which the next record will start.
    pub end_offset: u64,
}

impl LogContents {
    /// Where the log begins and ends.
    pub fn status(&self) -> LogStatus {
        LogStatus {
            vote: self.vote,
            purged: self.purged,
            last: self
                .records
                .back()
                .map(|p| p.record.position)
                .or(self.purged),
        }
    }

    /// The index of the oldest record, or of the next one if the log is empty.
    pub fn first_index(&self) -> u64 {
        match self.records.front() {
            Some(first) => first.record.position.index,
            None => self.purged.map_or(0, |p| p.index.saturating_add(1)),
        }
    }

    fn next_index(&self) -> u64 {
        self.status()
            .last
            .map_or(0, |last| last.index.saturating_add(1))
    }

    /// The record at `index`, if it is held.
    pub fn get(&self, index: u64) -> Option<&RecordWithOffset> {
        let at = index.checked_sub(self.first_index())?;
        self.records.get(width::to_usize(at))
    }

    /// Checks `write` without applying it.
    pub fn check(&self, write: &LogWrite) -> Result<(), Fault> {
        if let LogWrite::Append(records) = write {
            // An empty log accepts any first index: the first entry of a cluster is 0, and a restored one starts
            // after its snapshot.
            let mut expected = match records.first() {
                Some(first) if self.status().last.is_none() => first.position.index,
                _ => self.next_index(),
            };
            for record in records {
                if record.position.index != expected {
                    return Err(Fault::invariant(format!(
                        "append of entry {} to a log whose next index is {expected}",
                        record.position.index
                    )));
                }
                expected = expected.saturating_add(1);
            }
        }
        Ok(())
    }

    /// Applies a write that [`LogContents::check`] accepted.
    pub fn apply(&mut self, write: &LogWrite) {
        match write {
            LogWrite::Vote(vote) => self.vote = Some(*vote),
            LogWrite::Append(records) => {
                for record in records {
                    self.push(record.clone());
                }
            }
            LogWrite::TruncateAfter(after) => self.truncate_after(*after),
            LogWrite::Purge(upto) => self.purge(*upto),
        }
    }

    /// Adds a record at the end.
    pub fn push(&mut self, record: LogRecord) {
        let offset = self.end_offset;
        self.end_offset = offset.saturating_add(record.weight());
        self.records.push_back(RecordWithOffset { record, offset });
    }

    /// Removes the records after index `after`, or all records if it is `None`.
    pub fn truncate_after(&mut self, after: Option<u64>) {
        while let Some(last) = self.records.back() {
            if after.is_some_and(|after| last.record.position.index <= after) {
                break;
            }
            self.end_offset = last.offset;
            self.records.pop_back();
        }
    }

    /// Removes the records up to and including `upto`. Does nothing if they are already purged.
    pub fn purge(&mut self, upto: Position) {
        if self.purged.is_some_and(|purged| purged.index >= upto.index) {
            return;
        }
        self.purged = Some(upto);
        while self
            .records
            .front()
            .is_some_and(|first| first.record.position.index <= upto.index)
        {
            self.records.pop_front();
        }
    }

    /// Returns the records in `from..to`, up to `max_bytes` in total. The first record may exceed that limit.
    pub fn read(&self, from: u64, to: u64, max_bytes: u64) -> Vec<LogRecord> {
        let mut taken = Vec::new();
        let mut bytes = 0u64;
        let start = from.max(self.first_index());
        for index in start..to {
            let Some(placed) = self.get(index) else {
                break;
            };
            bytes = bytes.saturating_add(placed.record.weight());
            if bytes > max_bytes && !taken.is_empty() {
                break;
            }
            taken.push(placed.record.clone());
        }
        taken
    }
}
