//! Holds the live leases in a hash table, because every job looks its lease up several times.
//!
//! Invariants:
//! 1. Only [`LeaseTable::unordered`] shows the table's order, which differs between nodes.
//! 2. If several tenants have a lease on the same execution id, `first` holds the one with the
//!    lowest tenant number. So equal sets of leases give equal tables.

use std::cmp::{Ordering, Reverse};
use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, BinaryHeap};
use std::mem;
use std::sync::Arc;

use crate::memory::LeaseKey;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_model::lease::Lease;

/// The table shrinks only if it has at least this many unused slots, so that a small table is not reallocated.
const KEPT_CAPACITY: usize = 4_096;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseTable {
    /// The leases, keyed by execution id without the tenant, because workers' requests do not name the tenant. The
    /// map's hasher is randomly seeded.
    first: foldhash::HashMap<ExecutionId, Arc<Lease>>,
    /// The leases that do not fit into `first`, because another tenant has a lease on the same execution id. This is
    /// rare.
    namesakes: BTreeMap<LeaseKey, Arc<Lease>>,
}

impl LeaseTable {
    #[must_use]
    pub fn len(&self) -> usize {
        self.first.len() + self.namesakes.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.first.is_empty()
    }

    #[must_use]
    pub fn get(&self, (id, tenant): &LeaseKey) -> Option<&Arc<Lease>> {
        self.find(id, *tenant)
    }

    pub(crate) fn find(&self, id: &ExecutionId, tenant: TenantNo) -> Option<&Arc<Lease>> {
        match self.first.get(id)? {
            first if first.tenant == tenant => Some(first),
            _ => self.namesakes.get(&(id.clone(), tenant)),
        }
    }

    pub(crate) fn get_mut(&mut self, key: &LeaseKey) -> Option<&mut Arc<Lease>> {
        let first = self.first.get_mut(&key.0)?;
        match first.tenant == key.1 {
            true => Some(first),
            false => self.namesakes.get_mut(key),
        }
    }

    /// The leases on executions with this id, ordered by tenant.
    pub(crate) fn on<'a>(&'a self, id: &'a ExecutionId) -> impl Iterator<Item = &'a Arc<Lease>> {
        let others = (!self.namesakes.is_empty()).then(|| self.namesakes_on(id));
        let first = self.first.get(id).into_iter();
        first.chain(others.into_iter().flatten())
    }

    fn namesakes_on<'a>(&'a self, id: &'a ExecutionId) -> impl Iterator<Item = &'a Arc<Lease>> {
        let from = self.namesakes.range((id.clone(), TenantNo(0))..);
        from.map_while(move |(key, lease)| (key.0 == *id).then_some(lease))
    }

    /// All leases in no particular order. Use it only if the order cannot change the result, as for a sum.
    pub fn unordered(&self) -> impl Iterator<Item = &Arc<Lease>> {
        self.first.values().chain(self.namesakes.values())
    }

    /// The leases that `keep` selects, ordered by execution id and tenant. Sorting is lazy, so taking only a few is
    /// cheap.
    pub fn ordered(&self, keep: impl Fn(&Lease) -> bool) -> impl Iterator<Item = &Arc<Lease>> {
        let kept = self.unordered().filter(|lease| keep(lease));
        let mut keys: BinaryHeap<_> = kept.map(|it| Reverse((&it.execution, it.tenant))).collect();
        std::iter::from_fn(move || {
            let Reverse((id, tenant)) = keys.pop()?;
            self.find(id, tenant)
        })
    }

    /// All leases, ordered by execution id and tenant.
    pub fn values(&self) -> impl Iterator<Item = &Arc<Lease>> {
        self.ordered(|_| true)
    }

    /// Adds a lease, and returns the one that it replaces.
    pub(crate) fn insert(&mut self, mut lease: Arc<Lease>) -> Option<Arc<Lease>> {
        let first = match self.first.entry(lease.execution.clone()) {
            Entry::Occupied(first) => first.into_mut(),
            Entry::Vacant(free) => {
                free.insert(lease);
                return None;
            }
        };
        match lease.tenant.cmp(&first.tenant) {
            Ordering::Equal => return Some(mem::replace(first, lease)),
            Ordering::Less => mem::swap(first, &mut lease),
            Ordering::Greater => {}
        }
        let key = (lease.execution.clone(), lease.tenant);
        self.namesakes.insert(key, lease)
    }

    pub(crate) fn remove(&mut self, key: &LeaseKey) -> Option<Arc<Lease>> {
        let (id, first) = self.first.remove_entry(&key.0)?;
        if first.tenant != key.1 {
            self.first.insert(id, first);
            return self.namesakes.remove(key);
        }
        let next = self.namesakes_on(&id).next().cloned();
        if let Some(next) = next {
            self.namesakes.remove(&(id.clone(), next.tenant));
            self.first.insert(id, next);
        }
        if self.first.capacity() > KEPT_CAPACITY + 8 * self.first.len() {
            self.first.shrink_to(2 * self.first.len());
        }
        Some(first)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testkit::{StateFixture, submission};

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn the_table_equals_a_sorted_map_when_tenants_share_ids(
            changes in prop::collection::vec((0_u8..4, 1_u32..5, any::<bool>()), 1..80),
        ) {
            let mut world = StateFixture::new();
            let id = world.submit(submission(world.now));
            let model = world.grant("w", &id).lease;
            let (mut table, mut plain) = (LeaseTable::default(), BTreeMap::new());
            for (attempt, (id, tenant, is_added)) in (0..).zip(changes) {
                let (execution, tenant) = (ExecutionId::new(&id.to_string()).unwrap(), TenantNo(tenant));
                let key = (execution.clone(), tenant);
                let lease = Arc::new(Lease { execution, tenant, attempt, ..model.clone() });
                if is_added {
                    prop_assert_eq!(table.insert(Arc::clone(&lease)), plain.insert(key.clone(), lease));
                } else {
                    prop_assert_eq!(table.remove(&key), plain.remove(&key));
                }
                prop_assert_eq!(table.get_mut(&key), plain.get_mut(&key));
                prop_assert_eq!(table.len(), plain.len());
                prop_assert!(table.values().eq(plain.values()));
                prop_assert!(table.on(&key.0).eq(plain.values().filter(|it| it.execution == key.0)));
            }
            let mut loaded = LeaseTable::default();
            plain.into_values().for_each(|lease| drop(loaded.insert(lease)));
            prop_assert_eq!(table, loaded);
        }
    }
}
