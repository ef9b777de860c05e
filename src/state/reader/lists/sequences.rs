//! Lists the jobs of a sequence in the order in which they run, and finds the sequences in which due jobs are waiting.
//! A page's cursor is the position of its last job.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use super::page::{PageBuilder, SizedItem, with_size};
use super::prefix_scan::ScanStart;
use super::{ListPage, ListReader, PageLimits};
use crate::history::probe;
use crate::reader::StoredExecution;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo};
use punctual_base::time::Timestamp;
use punctual_model::execution::Execution;
use punctual_model::retention::RetentionClass;
use punctual_model::sequence::{Sequence, WaitingMember};
use punctual_store::{Direction, Family, KeyRange, keys, value};

/// Maximum number of a tenant's sequences that `sequence_backlogs` scans.
const SEQUENCES_EXAMINED: usize = 100_000;
/// `sequence_backlogs` picks this many of a tenant's longest sequences, and checks only those for a next job that is
/// due.
const LONGEST_EXAMINED: usize = 100;

/// A sequence whose next job is already due, but must wait for the job before it.
#[derive(Clone, Debug)]
pub struct SequenceBacklog {
    pub key: String,
    /// The number of members behind the first.
    pub waiting: u64,
    /// The next job to run in the sequence. The fields `queue` and `since` are that job's queue and due time.
    pub next: ExecutionId,
    pub queue: QueueNo,
    pub since: Timestamp,
}

impl ListReader {
    /// Finds a tenant's longest sequences whose next job is due at `now`. Sequences that a dead letter blocks are left
    /// out.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn sequence_backlogs(
        &self,
        tenant: TenantNo,
        now: Timestamp,
    ) -> Result<Vec<SequenceBacklog>, Fault> {
        let (mut longest, mut examined, mut result) = (BinaryHeap::new(), 0, Ok(()));
        let range = KeyRange::prefix(&keys::sequence(tenant, ""));
        let mut visit = |_: &[u8], bytes: &[u8]| {
            result = value::decode(bytes).map(|row: Sequence| {
                if row.waiting > 0 && row.hold.is_none() {
                    longest.push(Reverse((row.waiting, row.key, row.next)));
                }
            });
            if longest.len() > LONGEST_EXAMINED {
                longest.pop();
            }
            examined += 1;
            match result.is_ok() && examined < SEQUENCES_EXAMINED {
                true => ControlFlow::Continue(()),
                false => ControlFlow::Break(()),
            }
        };
        self.view
            .scan(Family::Live, &range, Direction::Forward, &mut visit)?;
        result?;
        let mut found = Vec::new();
        for Reverse((waiting, key, position)) in longest {
            let place = keys::sequence_member(tenant, &key, position);
            let Some(member) = self.row::<WaitingMember>(Family::Live, &place)? else {
                continue;
            };
            let next =
                self.row::<Execution>(Family::Live, &keys::execution(tenant, &member.execution))?;
            found.extend(
                next.filter(|it| it.due_at <= now)
                    .map(|next| SequenceBacklog {
                        key,
                        waiting,
                        queue: next.queue,
                        since: next.due_at.max(next.created_at),
                        next: next.id,
                    }),
            );
        }
        Ok(found)
    }

    /// Lists the jobs of a sequence in running order, resuming after the position `after`. If a dead letter blocks the
    /// sequence, it is listed first, unless retention has removed it from the history.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn sequence_members(
        &self,
        tenant: TenantNo,
        key: &str,
        after: Option<&[u8]>,
        size: PageLimits,
        mut keep: impl FnMut(&StoredExecution) -> bool,
    ) -> Result<ListPage<StoredExecution>, Fault> {
        let Some(row) = self.row::<Sequence>(Family::Live, &keys::sequence(tenant, key))? else {
            return Ok(ListPage::empty());
        };
        let mut wanted = |found: Option<SizedItem<StoredExecution>>| {
            let (stored, found) = found?;
            keep(&found).then(|| with_size(found, stored, size))
        };
        let mut page = PageBuilder::new(size);
        if after.is_none_or(|after| after < row.position.to_be_bytes().as_slice())
            && let Some(first) = wanted(self.first_member(tenant, &row)?)
        {
            page.try_push(first);
        }
        if row.waiting == 0 {
            return Ok(page.ends_at(None));
        }
        // Start just before the earliest waiting job, so that the scan need not step over the deleted rows of finished
        // jobs.
        let earliest = row.next.saturating_sub(1).to_be_bytes();
        let from = ScanStart::after(after.max(Some(earliest.as_slice())));
        self.filtered(&keys::sequence_members(tenant, key), from, page, |rows| {
            let (mut items, mut count, mut bytes) = (Vec::new(), 0, 0);
            // Stop reading once there are enough jobs to fill the page, because any further ones would not be returned.
            for (_, member) in rows {
                if count >= size.items || bytes > size.bytes {
                    break;
                }
                let member: WaitingMember = value::decode(member)?;
                let item = wanted(self.open_member(tenant, &member.execution)?);
                count += usize::from(item.is_some());
                bytes += item.as_ref().map_or(0, |(weight, _)| *weight);
                items.push(item);
            }
            items.resize_with(rows.len(), || None);
            Ok(items)
        })
    }

    fn open_member(
        &self,
        tenant: TenantNo,
        id: &ExecutionId,
    ) -> Result<Option<SizedItem<StoredExecution>>, Fault> {
        Ok(self.stored_by_id(tenant, std::slice::from_ref(id))?.pop())
    }

    fn first_member(
        &self,
        tenant: TenantNo,
        row: &Sequence,
    ) -> Result<Option<SizedItem<StoredExecution>>, Fault> {
        let Some(hold) = &row.hold else {
            return self.open_member(tenant, &row.first);
        };
        let mut get = |family, key: &[u8]| self.view.get(family, key);
        for class in RetentionClass::all() {
            let bucket = class.bucket(hold.since);
            let found = probe(&mut get, &self.cluster, class, bucket, tenant, &row.first)?;
            if let Some((_, _, done)) = found {
                let stored = value::encode(&done)?.len();
                return Ok(Some((stored, StoredExecution::Final(Box::new(done)))));
            }
        }
        Ok(None)
    }
}
