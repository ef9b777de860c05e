//! Lists the audit log of one or more tenants in pages, newest first.
//!
//! Invariants:
//! 1. Records are in reverse log order. Later buckets hold only later entries, and the tenants within a bucket are
//!    merged by log position.
//! 2. Seeking to one tenant's records in one bucket counts as an examined row. This limits a page's cost even with ten
//!    thousand tenants, but the page may be short.

use super::prefix_scan::ScanStart;
use super::{BucketCursor, EXAMINED_MAX, ListPage, ListReader, PageLimits};
use crate::audit::{self, AuditCheckItem};
use crate::history::kept_buckets;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_model::history::{AuditRecord, DeletedTenant};
use punctual_store::{Family, keys, value};

/// Length in bytes of the time bucket number at the start of a pagination position.
const BUCKET_LEN: usize = 4;

/// The tenants and time range of an audit log query.
#[derive(Clone, Debug, Default)]
pub struct AuditRange {
    /// The tenants whose records are searched. Number 0 holds the records without a tenant.
    pub owners: Vec<TenantNo>,
    /// Inclusive start of the time range.
    pub since: Option<Timestamp>,
    /// Exclusive end of the time range.
    pub until: Option<Timestamp>,
}

/// An audit record with its log index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexedAuditRecord {
    /// Log index of the entry that wrote the record.
    pub log_index: u64,
    pub record: AuditRecord,
}

impl ListReader {
    /// Verifies one page of the audit log's hash chain; see [`audit::check`].
    #[must_use]
    pub fn audit_chain(
        &self,
        position: Option<&[u8]>,
        size: PageLimits,
    ) -> Option<ListPage<AuditCheckItem>> {
        audit::check(
            self.view.as_ref(),
            &self.cluster,
            self.log_index,
            position,
            size,
        )
    }

    /// Lists the deleted tenants that may still have audit records, limited to about the latest [`EXAMINED_MAX`].
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn deleted_tenants(&self) -> Result<Vec<DeletedTenant>, Fault> {
        let mut found = Vec::new();
        for bucket in kept_buckets(&self.cluster, audit::class(), self.now) {
            let prefix = keys::deleted_tenants(audit::class(), bucket);
            let (all, want) = (
                ScanStart::before(None),
                EXAMINED_MAX.saturating_sub(found.len()),
            );
            for (_, row) in self
                .chunk(
                    Family::History,
                    &prefix,
                    all,
                    want,
                    value::decode::<DeletedTenant>,
                )?
                .0
            {
                found.push(row?);
            }
        }
        Ok(found)
    }

    /// Lists the audit records in `range` for which `keep` returns true, continuing from the previous page's
    /// `position`.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`].
    pub fn audit(
        &self,
        range: &AuditRange,
        position: Option<&[u8]>,
        size: PageLimits,
        mut keep: impl FnMut(&AuditRecord) -> bool,
    ) -> Result<ListPage<IndexedAuditRecord>, Fault> {
        let class = audit::class();
        let (first, mut before) = match position.and_then(|p| p.split_first_chunk::<BUCKET_LEN>()) {
            Some((bucket, before)) => (u32::from_be_bytes(*bucket), before),
            None => (u32::MAX, Default::default()),
        };
        let newest = range.until.map_or(first, |at| class.bucket(at).min(first));
        let oldest = range.since.map_or(0, |at| class.bucket(at));
        let in_range = |at: Timestamp| {
            range.since.is_none_or(|since| at >= since)
                && range.until.is_none_or(|until| at < until)
        };
        let mut found = ListPage::empty();
        let mut examined = 0;
        for bucket in kept_buckets(&self.cluster, class, self.now) {
            if bucket > newest || bucket < oldest {
                continue;
            }
            let left = size.remaining_after(&found);
            if left.is_used_up() || examined >= size.examined {
                found.next = Some(place(bucket, &[]));
                return Ok(found);
            }
            let owners = range.owners.iter();
            let lines = owners.map(|owner| {
                BucketCursor::new((class, bucket), keys::audit_prefix(class, bucket, *owner))
            });
            examined += range.owners.len();
            let left = PageLimits {
                examined: size.examined.saturating_sub(examined).max(1),
                ..left
            };
            let start =
                Some(std::mem::take(&mut before)).filter(|b| bucket == first && !b.is_empty());
            let page = self.merged(lines.collect(), start, left, |_, end, bytes| {
                examined += 1;
                let record: AuditRecord = value::decode(bytes)?;
                let token = log_index_in_key(end)?;
                let wanted = in_range(record.at) && keep(&record);
                Ok(wanted.then_some((
                    bytes.len(),
                    IndexedAuditRecord {
                        log_index: token,
                        record,
                    },
                )))
            })?;
            found.bytes += page.bytes;
            found.items.extend(page.items);
            if let Some(end) = page.next {
                found.next = Some(place(bucket, &end));
                return Ok(found);
            }
        }
        Ok(found)
    }
}

fn place(bucket: u32, before: &[u8]) -> Vec<u8> {
    [&bucket.to_be_bytes(), before].concat()
}

/// Extracts the log index from an audit record's key suffix, which holds the log index and a sequence number.
fn log_index_in_key(end: &[u8]) -> Result<u64, Fault> {
    let token = end.first_chunk().copied().map(u64::from_be_bytes);
    token.ok_or_else(|| Fault::corrupt("the key of an audit record cannot be decoded"))
}
