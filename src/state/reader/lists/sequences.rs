//! Lists the members of a sequence in the order in which they run. A page's position is that of its last member.

use super::page::{PageBuilder, SizedItem, with_size};
use super::prefix_scan::ScanStart;
use super::{ListPage, ListReader, PageLimits};
use crate::history::probe;
use crate::reader::StoredExecution;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::retention::RetentionClass;
use punctual_model::sequence::{Sequence, WaitingMember};
use punctual_store::{Family, keys, value};

impl ListReader {
    /// Lists a sequence from position `after`: its first member, and then the waiting members. The first member of a held
    /// sequence is a dead letter, and is left out once it has left the history.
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
        // Start just before the earliest waiting member, so that the scan passes none of the members that have run.
        let earliest = row.next.saturating_sub(1).to_be_bytes();
        let from = ScanStart::after(after.max(Some(earliest.as_slice())));
        self.filtered(&keys::sequence_members(tenant, key), from, page, |rows| {
            let (mut items, mut count, mut bytes) = (Vec::new(), 0, 0);
            // Stop reading once the page will be full. The remaining members are never reached.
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
