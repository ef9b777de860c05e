//! Lists batches and their members, and looks up the outcome of one scheduled time.

use super::page::PageBuilder;
use super::prefix_scan::ScanStart;
use super::{ListPage, ListReader, PageLimits};
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::batch::{BatchId, BatchTask, JobBatch, Member};
use punctual_model::execution::Cause;
use punctual_model::history::LedgerRow;
use punctual_store::keys;
use punctual_store::value::{self, StoredRow};

/// Maximum number of occurrence history rows searched for the outcome of one scheduled time.
const OCCURRENCE_ROWS: usize = 50;

impl ListReader {
    /// A tenant's batches before `before`, newest first.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn batches(
        &self,
        tenant: TenantNo,
        before: Option<&[u8]>,
        size: PageLimits,
        mut keep: impl FnMut(&JobBatch) -> bool,
    ) -> Result<ListPage<JobBatch>, Fault> {
        let keep = |batch: &JobBatch| !batch.has_task(BatchTask::Remove) && keep(batch);
        self.page_of(
            &keys::of_tenant(keys::BATCH, tenant),
            ScanStart::before(before),
            size,
            keep,
        )
    }

    /// Lists a batch's members from page position `after`, in the order in which they were added. The members of a run
    /// on every host are sorted by host name.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn members(
        &self,
        tenant: TenantNo,
        batch: &BatchId,
        after: Option<&[u8]>,
        size: PageLimits,
        keep: impl FnMut(&Member) -> bool,
    ) -> Result<ListPage<Member>, Fault> {
        self.page_of(
            &keys::member(tenant, batch, ""),
            ScanStart::after(after),
            size,
            keep,
        )
    }

    fn page_of<T: StoredRow>(
        &self,
        prefix: &[u8],
        from: ScanStart<'_>,
        size: PageLimits,
        mut keep: impl FnMut(&T) -> bool,
    ) -> Result<ListPage<T>, Fault> {
        self.filtered(prefix, from, PageBuilder::new(size), |rows| {
            let mut items = Vec::with_capacity(rows.len());
            for (_, bytes) in rows {
                let row: T = value::decode(bytes)?;
                items.push(keep(&row).then_some((bytes.len(), row)));
            }
            Ok(items)
        })
    }

    /// Returns the latest occurrence history row for a scheduled time, or the skipped range that contains the time.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn occurrence_at(
        &self,
        tenant: TenantNo,
        schedule: &ScheduleId,
        at: Timestamp,
    ) -> Result<Option<LedgerRow>, Fault> {
        let before = at.plus(Millis(1)).since(Timestamp::MIN).0.to_be_bytes();
        let page = self.occurrence_history(
            (tenant, schedule),
            0,
            &[],
            Some(&before),
            PageLimits::of(OCCURRENCE_ROWS),
        )?;
        Ok(page.items.into_iter().find(|row| match row {
            LedgerRow::Ran {
                nominal_at, cause, ..
            } => *nominal_at == at && *cause != Cause::Triggered,
            LedgerRow::Skipped { record, .. } => (record.from..=record.to).contains(&at),
        }))
    }
}
