//! Lists schedules, executions and history from one snapshot of the store, with filters and keyset pagination.
//!
//! Invariants:
//! 1. One call examines at most [`EXAMINED_MAX`] rows, so a page may be short or empty and still have a next position.
//!    Pages also have a byte limit, because row sizes vary by a factor of 100,000.
//! 2. All items in a page reflect the same applied entry.
//! 3. History buckets are merged by key suffix (id or scheduled time), newest first.

mod audit;
mod batches;
mod bucket_merge;
mod dead_letter_groups;
mod dead_letters;
mod labels;
mod page;
mod prefix_scan;
mod problem_rows;
mod provider_steps;
mod ready_counts;
mod schedule_groups;
mod schedule_names;
mod search;
mod selector;
mod sequences;
mod succeeded_times;

pub use audit::{AuditRange, IndexedAuditRecord};
pub use dead_letters::{ExcessDeadLetters, UngroupedDeadLetters};
pub use page::{EXAMINED_MAX, ListPage, PageLimits};
pub use schedule_groups::{GroupSummary, ScheduleScope};
pub use search::ExecutionSearch;
pub use selector::{JobSelector, has_label};
pub use sequences::SequenceBacklog;

use std::sync::Arc;

use self::prefix_scan::ScanStart;
use crate::history::HistoryBucket;
use crate::memory::read;
use crate::reader::StoredExecution;
use crate::reader::lists::bucket_merge::BucketCursor;
use crate::reader::lists::page::{PageBuilder, SizedItem, with_size};
use crate::replica::{Replica, log_index_of};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::cluster::ClusterState;
use punctual_model::execution::Execution;
use punctual_model::history::LedgerRow;
use punctual_model::lease::Lease;
use punctual_model::retention::RetentionClass;
use punctual_model::schedule::{Schedule, ScheduleStatus, SkipRecord};
use punctual_store::value::{self, StoredRow};
use punctual_store::{Family, View, keys};

/// Rows fetched at a time while filtering.
const CHUNK: usize = 256;
/// Approximate maximum number of bytes fetched at a time while filtering.
const CHUNK_BYTES: usize = 1 << 20;
/// Number of executions fetched at a time by id.
const NAMED_CHUNK: usize = 32;

/// Reads paginated lists from one snapshot of the store.
#[derive(Clone)]
pub struct ListReader {
    view: Arc<dyn View>,
    cluster: ClusterState,
    now: Timestamp,
    log_index: u64,
}

/// An undecoded row: its key suffix and value.
type Row = (Vec<u8>, Vec<u8>);
/// Key suffixes, each with data extracted from its row's value.
type Rows<V> = Vec<(Vec<u8>, V)>;

impl ListReader {
    /// Takes a snapshot of `replica`'s current state.
    #[must_use]
    pub fn of(replica: &Replica) -> Self {
        // Entries are applied under the write lock, so the in-memory state and the snapshot match.
        let memory = replica.memory();
        Self {
            view: replica.store().snapshot(),
            cluster: memory.cluster.clone(),
            now: memory.applied.now,
            log_index: log_index_of(&memory),
        }
    }

    /// The replicated clock's time when the snapshot was taken.
    #[must_use]
    pub const fn now(&self) -> Timestamp {
        self.now
    }

    /// Log index of the last entry in the snapshot.
    #[must_use]
    pub const fn log_index(&self) -> u64 {
        self.log_index
    }

    /// Lists a tenant's schedules whose names start with `beginning`, in name order. The position `after` is a name
    /// without that prefix.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn schedules(
        &self,
        tenant: TenantNo,
        beginning: &str,
        after: Option<&[u8]>,
        size: PageLimits,
        mut keep: impl FnMut(&Schedule, &ScheduleStatus) -> bool,
    ) -> Result<ListPage<(Schedule, ScheduleStatus)>, Fault> {
        let range = |tag| [&named_prefix(tag, tenant), beginning.as_bytes()].concat();
        let (prefix, statuses) = (range(keys::SCHEDULE), range(keys::STATUS));
        let page = PageBuilder::new(size);
        self.filtered(&prefix, ScanStart::after(after), page, |rows| {
            let values = self.related_rows(&statuses, rows)?;
            let mut out = Vec::with_capacity(rows.len());
            for ((_, bytes), status) in rows.iter().zip(values) {
                let mut schedule: Schedule = value::decode(bytes)?;
                let status = status.ok_or_else(|| {
                    Fault::invariant(format!("schedule {} has no status row", schedule.id))
                })?;
                let stored = bytes.len() + status.len();
                let status: ScheduleStatus = value::decode(&status)?;
                out.push(keep(&schedule, &status).then(|| {
                    let weight = size.weigh(&mut schedule.spec.template, stored);
                    (weight, (schedule, status))
                }));
            }
            Ok(out)
        })
    }

    /// Lists a schedule's current and earlier definitions, newest first, from position `before`. Returns `None` if the
    /// schedule does not exist.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn generations(
        &self,
        tenant: TenantNo,
        id: &ScheduleId,
        before: Option<&[u8]>,
        size: PageLimits,
    ) -> Result<Option<ListPage<Schedule>>, Fault> {
        let convert = |bytes: &[u8]| -> Result<SizedItem<Schedule>, Fault> {
            let mut schedule: Schedule = value::decode(bytes)?;
            let weight = size.weigh(&mut schedule.spec.template, bytes.len());
            Ok((weight, schedule))
        };
        let present = self.view.get(Family::Live, &keys::schedule(tenant, id))?;
        let Some(present) = present else {
            return Ok(None);
        };
        let present = convert(&present)?;
        let prefix = keys::generations(tenant, id, present.1.incarnation);
        let newest = present.1.generation.to_be_bytes();
        let mut page = PageBuilder::new(size);
        if before.is_none() {
            page.try_push(present);
        }
        let start = Some(before.unwrap_or(&newest));
        let page = self.filtered(&prefix, ScanStart::before(start), page, |rows| {
            rows.iter()
                .map(|(_, bytes)| convert(bytes).map(Some))
                .collect()
        });
        page.map(Some)
    }

    /// Lists a tenant's open executions in descending id order, from position `before`.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn open_executions(
        &self,
        tenant: TenantNo,
        before: Option<&[u8]>,
        size: PageLimits,
        keep: impl FnMut(&StoredExecution) -> bool,
    ) -> Result<ListPage<StoredExecution>, Fault> {
        self.search_open(tenant, &ExecutionSearch::default(), before, size, keep)
    }

    fn walk_open(
        &self,
        tenant: TenantNo,
        beginning: &str,
        before: Option<&[u8]>,
        page: PageBuilder<StoredExecution>,
        mut keep: impl FnMut(&StoredExecution) -> bool,
    ) -> Result<ListPage<StoredExecution>, Fault> {
        let range = |tag| [&named_prefix(tag, tenant), beginning.as_bytes()].concat();
        let (prefix, leases) = (range(keys::EXECUTION), range(keys::LEASE));
        let size = page.size;
        self.filtered(&prefix, ScanStart::before(before), page, |rows| {
            let values = self.related_rows(&leases, rows)?;
            let mut out = Vec::with_capacity(rows.len());
            for ((_, bytes), lease) in rows.iter().zip(values) {
                let stored = bytes.len() + lease.as_ref().map_or(0, Vec::len);
                let found = open(bytes, lease.as_deref())?;
                out.push(keep(&found).then(|| with_size(found, stored, size)));
            }
            Ok(out)
        })
    }

    /// Lists the open executions of every schedule that has or had this name, newest first, from position `before`.
    ///
    /// The current schedule's status lists its own executions, at most a thousand. Those of deleted schedules have no
    /// such list, so they are found by scanning the tenant's executions that are older than the current schedule.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn open_executions_of(
        &self,
        tenant: TenantNo,
        schedule: &ScheduleId,
        before: Option<&[u8]>,
        size: PageLimits,
        mut keep: impl FnMut(&StoredExecution) -> bool,
    ) -> Result<ListPage<StoredExecution>, Fault> {
        let present: Option<Schedule> =
            self.row(Family::Live, &keys::schedule(tenant, schedule))?;
        let status: Option<ScheduleStatus> =
            self.row(Family::Live, &keys::status(tenant, schedule))?;
        // A schedule's executions have generated ids, which sort by log index. The log entry that created the schedule
        // may also have created executions for a deleted schedule with the same name.
        let newest = present.map_or(self.log_index, |present| present.incarnation);
        let older = ExecutionId::mint(newest.saturating_add(1), 0, TenantNo(0));
        let mut ids = status.map(|s| s.open).unwrap_or_default();
        ids.sort_unstable_by(|a, b| b.cmp(a));
        ids.retain(|id| *id >= older && before.is_none_or(|b| id.as_str().as_bytes() < b));
        let mut page = PageBuilder::new(size);
        let mut last = None;
        for ids in ids.chunks(NAMED_CHUNK) {
            for (stored, found) in self.stored_by_id(tenant, ids)? {
                if !keep(&found) {
                    continue;
                }
                let id = found.execution().id.as_str().as_bytes().to_vec();
                if !page.try_push(with_size(found, stored, size)) {
                    return Ok(page.ends_at(last));
                }
                last = Some(id);
            }
        }
        let older = older.as_str().as_bytes();
        let start = before.map_or(older, |before| before.min(older));
        self.walk_open(tenant, "", Some(start), page, |found| {
            let occurrence = found.execution().occurrence.as_ref();
            occurrence.is_some_and(|o| o.schedule == *schedule) && keep(found)
        })
    }

    /// Lists a schedule's occurrence history, latest scheduled time first, from position `before`. `lapsed` holds
    /// skipped times that will only be stored when the schedule next fires. They are listed under the keys that they
    /// will get, so page positions stay valid.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn occurrence_history(
        &self,
        schedule: (TenantNo, &ScheduleId),
        incarnation: u64,
        lapsed: &[SkipRecord],
        before: Option<&[u8]>,
        size: PageLimits,
    ) -> Result<ListPage<LedgerRow>, Fault> {
        self.filtered_history(schedule, incarnation, lapsed, (before, size), false)
    }

    /// Like [`Self::occurrence_history`]. With `only_skips`, it leaves out executions, and reads only the buckets that
    /// can hold skip records.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn filtered_history(
        &self,
        (tenant, schedule): (TenantNo, &ScheduleId),
        incarnation: u64,
        lapsed: &[SkipRecord],
        (before, size): (Option<&[u8]>, PageLimits),
        only_skips: bool,
    ) -> Result<ListPage<LedgerRow>, Fault> {
        let mut buckets =
            self.buckets(|class, bucket| keys::occurrence_prefix(class, bucket, tenant, schedule));
        let of_skips = RetentionClass::for_span(crate::history::KEEP_OTHER);
        buckets.retain(|bucket| !only_skips || bucket.place.0 == of_skips);
        let class = RetentionClass::for_span(Millis::ZERO);
        let mut unwritten = BucketCursor::new(
            (class, 0),
            keys::occurrence_prefix(class, 0, tenant, schedule),
        );
        unwritten.is_done = true;
        for record in lapsed {
            let at = keys::OccurrenceTime {
                at: record.from,
                incarnation,
            };
            let key = keys::skipped_occurrence(class, 0, tenant, schedule, at, record.reason);
            let end = key.get(unwritten.prefix.len()..).unwrap_or_default();
            if before.is_none_or(|before| end < before) {
                let record = record.clone();
                let row = value::encode(&LedgerRow::Skipped {
                    incarnation,
                    record,
                })?;
                unwritten.rows.push_back((end.to_vec(), Some(row)));
            }
        }
        let rows = unwritten.rows.make_contiguous();
        rows.sort_unstable_by(|a, b| b.cmp(a));
        buckets.push(unwritten);
        self.merged(buckets, before, size, |_, _, bytes| {
            let row: LedgerRow = value::decode(bytes)?;
            let is_wanted = !only_skips || matches!(row, LedgerRow::Skipped { .. });
            Ok(is_wanted.then_some((bytes.len(), row)))
        })
    }

    /// Lists a schedule's finished executions through its occurrence history, latest scheduled time first, from
    /// position `before`.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn final_executions_of(
        &self,
        tenant: TenantNo,
        schedule: &ScheduleId,
        before: Option<&[u8]>,
        size: PageLimits,
        mut keep: impl FnMut(&StoredExecution) -> bool,
    ) -> Result<ListPage<StoredExecution>, Fault> {
        let prefixes =
            self.buckets(|class, bucket| keys::occurrence_prefix(class, bucket, tenant, schedule));
        self.merged(prefixes, before, size, |(class, bucket), _, bytes| {
            let LedgerRow::Ran { execution, .. } = value::decode(bytes)? else {
                return Ok(None);
            };
            let key = keys::final_execution(class, bucket, tenant, &execution);
            // A deleted execution keeps its row in the occurrence history.
            let Some(bytes) = self.view.get(Family::History, &key)? else {
                return Ok(None);
            };
            let found = StoredExecution::Final(Box::new(value::decode(&bytes)?));
            Ok(keep(&found).then(|| with_size(found, bytes.len(), size)))
        })
    }

    /// Reads open executions by id, each with its stored size.
    fn stored_by_id(
        &self,
        tenant: TenantNo,
        ids: &[ExecutionId],
    ) -> Result<Vec<SizedItem<StoredExecution>>, Fault> {
        let rows: Vec<Row> = ids
            .iter()
            .map(|id| (id.as_str().as_bytes().to_vec(), Vec::new()))
            .collect();
        let executions = self.related_rows(&named_prefix(keys::EXECUTION, tenant), &rows)?;
        let leases = self.related_rows(&named_prefix(keys::LEASE, tenant), &rows)?;
        let mut out = Vec::with_capacity(ids.len());
        for (bytes, lease) in executions.into_iter().zip(leases) {
            let Some(bytes) = bytes else { continue };
            let stored = bytes.len() + lease.as_ref().map_or(0, Vec::len);
            out.push((stored, open(&bytes, lease.as_deref())?));
        }
        Ok(out)
    }

    /// Reads a large payload that is stored outside its execution's row.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn body(&self, tenant: TenantNo, id: &ExecutionId) -> Result<Option<Vec<u8>>, Fault> {
        self.view.get(Family::Body, &keys::body(tenant, id))
    }

    fn row<T: StoredRow>(&self, family: Family, key: &[u8]) -> Result<Option<T>, Fault> {
        read(self.view.as_ref(), family, key)
    }

    /// For each of `rows`, reads the row with the same key suffix under `prefix`, such as a schedule's status.
    fn related_rows(&self, prefix: &[u8], rows: &[Row]) -> Result<Vec<Option<Vec<u8>>>, Fault> {
        let mut keys: Vec<(usize, Vec<u8>)> = rows
            .iter()
            .map(|(name, _)| [prefix, name.as_slice()].concat())
            .enumerate()
            .collect();
        keys.sort_by(|a, b| a.1.cmp(&b.1));
        keys.dedup_by(|a, b| a.1 == b.1);
        let sorted: Vec<&[u8]> = keys.iter().map(|(_, key)| key.as_slice()).collect();
        let values = self.view.multi_get(Family::Live, &sorted)?;
        let mut out = vec![None; rows.len()];
        for ((place, _), value) in keys.iter().zip(values) {
            if let Some(slot) = out.get_mut(*place) {
                *slot = value;
            }
        }
        Ok(out)
    }
}

/// Decodes an open execution and its lease.
fn open(execution: &[u8], lease: Option<&[u8]>) -> Result<StoredExecution, Fault> {
    let execution: Execution = value::decode(execution)?;
    let lease: Option<Lease> = lease.map(value::decode).transpose()?;
    Ok(StoredExecution::Open(
        Box::new(execution),
        lease.map(Box::new),
    ))
}

fn named_prefix(tag: u8, tenant: TenantNo) -> Vec<u8> {
    let mut prefix = vec![tag];
    prefix.extend_from_slice(&tenant.0.to_be_bytes());
    prefix
}

#[cfg(test)]
mod tests;
