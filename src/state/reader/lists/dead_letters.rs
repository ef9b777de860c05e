//! Finds the dead letters that need maintenance: those over their queue's limit, and those not yet grouped by error.
//!
//! Invariant: a dead letter is reported as over the limit only after `max` newer ones of its tenant and queue were
//! read.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};
use std::ops::ControlFlow;

use super::{ExecutionSearch, ListReader, PageLimits};
use crate::dead_letter_groups::OVERFLOW_GROUP;
use crate::history::{HistoryBucket, first_row, is_kept, kept_range};
use crate::reader::StoredExecution;
use crate::sequences;
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_base::width;
use punctual_model::command::admin::DeadLetterRef;
use punctual_model::execution::{ExecutionState, FinalExecution};
use punctual_model::history::DeadGroup;
use punctual_model::retention::RetentionClass;
use punctual_store::keys::HistoryKey;
use punctual_store::value::{self, StoredRow};
use punctual_store::{Direction, Family, KeyRange, keys};

/// Maximum number of dead letters that one search returns, so that a single command can handle them all.
const FOUND_MAX: usize = 500;
const FOUND_BYTES: usize = 2 << 20;
/// Rows that one search for ungrouped dead letters reads.
const ROWS_MAX: usize = 5_000;

/// Dead letters over their queue's limit.
#[derive(Debug, Default)]
pub struct ExcessDeadLetters {
    /// The dead letters, each with the limit that it exceeds.
    pub items: Vec<(DeadLetterRef, u64)>,
    /// Rows read, where a large row counts once for each KiB.
    pub cost: usize,
    bytes: usize,
}

impl ExcessDeadLetters {
    /// Whether the search stopped early, so that there may be more.
    #[must_use]
    pub const fn is_full(&self) -> bool {
        self.items.len() >= FOUND_MAX || self.bytes >= FOUND_BYTES
    }
}

/// The dead letters that are not yet grouped by error, as found in one part of the history.
#[derive(Debug, Default)]
pub struct UngroupedDeadLetters {
    pub items: Vec<DeadLetterRef>,
    /// The key at which the search continues, or `None` if it reached the end of the history.
    pub next: Option<Vec<u8>>,
    /// Whether the scanned part of the history has any finished execution.
    pub has_history: bool,
}

/// For each tenant and queue, an upper estimate of the number of dead letters, and the buckets that hold them.
type DeadLetterCounts = BTreeMap<(TenantNo, QueueNo), (u64, BTreeSet<HistoryBucket>)>;

fn reference(done: FinalExecution, (class, bucket): HistoryBucket) -> DeadLetterRef {
    DeadLetterRef {
        tenant: done.execution.tenant,
        id: done.execution.id,
        class: class.0,
        bucket,
    }
}

fn lacks_group(done: &FinalExecution) -> bool {
    done.execution.state == ExecutionState::DeadLettered && done.error_group.is_none()
}

impl ListReader {
    /// Finds the dead letters that exceed their queue's limit. Each tenant keeps its newest `limits[queue]` dead
    /// letters in each queue, besides those that hold a sequence.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn over_limit(&self, limits: &BTreeMap<QueueNo, u64>) -> Result<ExcessDeadLetters, Fault> {
        let mut found = ExcessDeadLetters::default();
        for ((tenant, queue), (count, places)) in
            self.count_dead_letters(limits, &mut found.cost)?
        {
            let Some(max) = limits.get(&queue).copied().filter(|max| count > *max) else {
                continue;
            };
            let mut newest = BinaryHeap::new();
            for place in places {
                let prefix = keys::final_prefix(place.0, place.1, tenant);
                self.each_row(&prefix, |_, len, done: FinalExecution| {
                    found.cost += 1 + len / 1024;
                    let row = &done.execution;
                    if row.state == ExecutionState::DeadLettered
                        && row.queue == queue
                        && !sequences::is_holder(&done)
                    {
                        newest.push(Reverse((done.finished_at, reference(done, place), len)));
                    }
                    if width::to_u64(newest.len()) > max
                        && let Some(Reverse((_, oldest, len))) = newest.pop()
                    {
                        found.items.push((oldest, max));
                        found.bytes += len;
                    }
                    !found.is_full()
                })?;
                if found.is_full() {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    /// Counts dead letters by summing the counters of their error groups, with two seeks per tenant and time bucket.
    /// The catch-all group for excess errors has no queue, so it counts towards every queue with a limit.
    fn count_dead_letters(
        &self,
        limits: &BTreeMap<QueueNo, u64>,
        cost: &mut usize,
    ) -> Result<DeadLetterCounts, Fault> {
        let mut census = DeadLetterCounts::new();
        for class in RetentionClass::all() {
            let mut range = kept_range(&self.cluster, class);
            while let Some((key, _)) = first_row(self.view.as_ref(), Family::History, &range)? {
                let Some(HistoryKey { bucket, tenant, .. }) = HistoryKey::read(&key) else {
                    return Err(Fault::corrupt("a history key is too short"));
                };
                let prefix = keys::dead_groups(class, bucket, tenant);
                *cost += 2;
                self.each_row(&prefix, |group, _, row: DeadGroup| {
                    *cost += 1;
                    let is_others = group == OVERFLOW_GROUP.to_be_bytes();
                    let own = limits.get_key_value(&row.queue).map(|(queue, _)| queue);
                    let all = limits.keys().take_while(|_| is_others && row.count > 0);
                    for queue in own.into_iter().chain(all) {
                        let (count, places) = census.entry((tenant, *queue)).or_default();
                        *count = count.saturating_add(row.count);
                        places.insert((class, bucket));
                    }
                    true
                })?;
                let next = tenant.0.saturating_add(1).to_be_bytes();
                range.from = [keys::history_bucket(class, bucket).as_slice(), &next].concat();
            }
        }
        Ok(census)
    }

    /// Calls `visit` with the rest of the key, the size and the value of each history row under `prefix`, while it returns true.
    fn each_row<T: StoredRow>(
        &self,
        prefix: &[u8],
        mut visit: impl FnMut(&[u8], usize, T) -> bool,
    ) -> Result<(), Fault> {
        let (range, mut outcome) = (KeyRange::prefix(prefix), Ok(true));
        self.view.scan(
            Family::History,
            &range,
            Direction::Forward,
            &mut |key, bytes| {
                let rest = key.get(prefix.len()..).unwrap_or_default();
                outcome = value::decode(bytes).map(|row| visit(rest, bytes.len(), row));
                match outcome {
                    Ok(true) => ControlFlow::Continue(()),
                    _ => ControlFlow::Break(()),
                }
            },
        )?;
        outcome.map(drop)
    }

    /// Scans a limited number of history rows, starting at key `from`, for dead letters that are not yet grouped by
    /// error.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn ungrouped(&self, from: Vec<u8>) -> Result<UngroupedDeadLetters, Fault> {
        let (mut found, mut fault) = (UngroupedDeadLetters::default(), None);
        let (range, mut rows, mut bytes_found) = (KeyRange { from, to: None }, 0, 0);
        self.view.scan(
            Family::History,
            &range,
            Direction::Forward,
            &mut |key, bytes| {
                if rows >= ROWS_MAX || found.items.len() >= FOUND_MAX || bytes_found >= FOUND_BYTES
                {
                    found.next = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                rows += 1 + bytes.len() / 1024;
                let place = key.first().zip(HistoryKey::read(key));
                let place = place
                    .filter(|(_, key)| key.tag == keys::FINAL)
                    .map(|(class, key)| (RetentionClass(*class), key.bucket));
                if let Some(place) =
                    place.filter(|(class, bucket)| is_kept(&self.cluster, *class, *bucket))
                {
                    found.has_history = true;
                    match value::decode(bytes) {
                        Ok(done) if lacks_group(&done) => {
                            found.items.push(reference(done, place));
                            bytes_found += bytes.len();
                        }
                        Ok(_) => {}
                        Err(why) => fault = Some(why),
                    }
                }
                ControlFlow::Continue(())
            },
        )?;
        fault.map_or(Ok(found), Err)
    }

    /// Whether all of a tenant's dead letters are known to be grouped by error. Until the leader has grouped those from
    /// older versions, this reads one page of the tenant's history, and returns `false` if that is inconclusive.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn all_grouped(&self, tenant: TenantNo) -> Result<bool, Fault> {
        if self.cluster.dead_letters_grouped {
            return Ok(true);
        }
        let keep = |found: &StoredExecution| matches!(found, StoredExecution::Final(done) if lacks_group(done));
        let page = self.search_final(
            tenant,
            &ExecutionSearch::default(),
            None,
            PageLimits::of(1),
            keep,
        )?;
        Ok(page.items.is_empty() && page.next.is_none())
    }
}
