//! Pages of the audit log, newest first.
//!
//! Purpose: who changed what and why, over all owners or one. Callers: `api`. Invariants:
//! 1. Records come in the reverse order of the log: a later bucket holds later positions only, and inside a bucket the
//!    owners are merged by position.
//! 2. Looking for the first record of one owner in one bucket counts as a row examined, so that a page costs no more
//!    with ten thousand tenants; such a page may be short.

use super::{Bucket, EXAMINED_MAX, Listing, PageOf, Size};
use crate::audit::{self, Checked};
use crate::history::kept_buckets;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_model::history::{AuditRecord, DeletedTenant};
use punctual_store::{Direction, Family, keys, value};

/// Bytes of a bucket's number at the head of a position.
const BUCKET_LEN: usize = 4;

/// Where a page looks.
#[derive(Clone, Debug, Default)]
pub struct AuditRange {
    /// Tenants whose records are looked through; number 0 has those that belong to none.
    pub owners: Vec<TenantNo>,
    /// Not earlier than this.
    pub since: Option<Timestamp>,
    /// Earlier than this.
    pub until: Option<Timestamp>,
}

/// A record with its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audited {
    /// Token of the entry that wrote it.
    pub token: u64,
    pub record: AuditRecord,
}

impl Listing {
    /// A page of the chain, checked: see [`audit::check`].
    #[must_use]
    pub fn audit_chain(&self, position: Option<&[u8]>, size: Size) -> Option<PageOf<Checked>> {
        audit::check(
            self.view.as_ref(),
            (&self.cluster, self.token),
            position,
            size,
        )
    }

    /// Deleted tenants that may still have audit records: about the latest [`EXAMINED_MAX`].
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
    pub fn deleted_tenants(&self) -> Result<Vec<DeletedTenant>, Fault> {
        let mut found = Vec::new();
        for bucket in kept_buckets(&self.cluster, audit::class(), self.now) {
            let prefix = keys::deleted_tenants(audit::class(), bucket);
            let (all, want) = (
                (None, Direction::Backward),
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

    /// Audit records in `range` that `keep` wants, from `position` (of an earlier page) on.
    ///
    /// # Errors
    /// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
    pub fn audit(
        &self,
        range: &AuditRange,
        position: Option<&[u8]>,
        size: Size,
        mut keep: impl FnMut(&AuditRecord) -> bool,
    ) -> Result<PageOf<Audited>, Fault> {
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
        let mut found = PageOf::empty();
        let mut examined = 0;
        for bucket in kept_buckets(&self.cluster, class, self.now) {
            if bucket > newest || bucket < oldest {
                continue;
            }
            let left = size.beside(&found);
            if left.is_used_up() || examined >= size.examined {
                found.next = Some(place(bucket, &[]));
                return Ok(found);
            }
            let owners = range.owners.iter();
            let lines = owners.map(|owner| {
                Bucket::new((class, bucket), keys::audit_prefix(class, bucket, *owner))
            });
            examined += range.owners.len();
            let left = Size {
                examined: size.examined.saturating_sub(examined).max(1),
                ..left
            };
            let start =
                Some(std::mem::take(&mut before)).filter(|b| bucket == first && !b.is_empty());
            let page = self.merged(lines.collect(), start, left, |_, end, bytes| {
                examined += 1;
                let record: AuditRecord = value::decode(bytes)?;
                let token = token_of(end)?;
                let wanted = in_range(record.at) && keep(&record);
                Ok(wanted.then_some((bytes.len(), Audited { token, record })))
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

/// The entry of a record, from the end of its key: token, slot.
fn token_of(end: &[u8]) -> Result<u64, Fault> {
    let token = end.first_chunk().copied().map(u64::from_be_bytes);
    token.ok_or_else(|| Fault::corrupt("the key of an audit record cannot be decoded"))
}
