//! Reads executions through a tenant's label index. Pages have the same order and positions as those of a scan.

use super::page::{PageBuilder, with_size};
use super::prefix_scan::ScanStart;
use super::{ListPage, ListReader, PageLimits, named_prefix, open};
use crate::reader::StoredExecution;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_store::{Family, keys};

/// Selects the executions that have a label, and whose ids start with `prefix`.
#[derive(Clone, Copy)]
pub(super) struct LabelSearch<'a> {
    pub(super) name: &'a str,
    pub(super) value: &'a str,
    pub(super) prefix: &'a str,
}

impl ListReader {
    /// Open executions that match `search`.
    pub(super) fn labelled_open(
        &self,
        tenant: TenantNo,
        search: LabelSearch<'_>,
        before: Option<&[u8]>,
        size: PageLimits,
        mut keep: impl FnMut(&StoredExecution) -> bool,
    ) -> Result<ListPage<StoredExecution>, Fault> {
        let start = search.prefix.as_bytes();
        let label = keys::label_prefix(None, tenant, search.name, search.value);
        let entries = [&label, start].concat();
        let row = |tag, rest: &[u8]| {
            let key = [&named_prefix(tag, tenant), start, rest].concat();
            self.view.get(Family::Live, &key)
        };
        let from = ScanStart::before(before);
        self.filtered(&entries, from, PageBuilder::new(size), |entries| {
            let (mut items, mut count, mut bytes) = (Vec::new(), 0, 0);
            // Stop reading once the page will be full. The remaining entries are never reached.
            for (rest, _) in entries {
                if count >= size.items || bytes > size.bytes {
                    break;
                }
                let execution = row(keys::EXECUTION, rest)?;
                let execution = execution
                    .ok_or_else(|| Fault::invariant("a label index entry has no execution"))?;
                let lease = row(keys::LEASE, rest)?;
                let stored = execution.len() + lease.as_ref().map_or(0, Vec::len);
                let found = open(&execution, lease.as_deref())?;
                let item = keep(&found).then(|| with_size(found, stored, size));
                count += usize::from(item.is_some());
                bytes += item.as_ref().map_or(0, |(weight, _)| *weight);
                items.push(item);
            }
            items.resize_with(entries.len(), || None);
            Ok(items)
        })
    }
}

#[cfg(test)]
impl ListReader {
    pub(crate) fn of_world(world: &crate::testkit::StateFixture) -> Self {
        use punctual_store::StateStore;
        Self {
            view: world.store.snapshot(),
            cluster: world.state.cluster.clone(),
            now: world.now,
            log_index: crate::replica::log_index_of(&world.state),
        }
    }
}
