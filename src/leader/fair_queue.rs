//! Provides a queue that serves tenants round-robin, so that one tenant's backlog of due work cannot delay the others.
//!
//! Invariant: each tenant's items come out in the order in which they went in.

use std::collections::{BTreeMap, VecDeque};

use punctual_base::ids::TenantNo;

/// Maximum number of items taken from one tenant per turn.
const TURN: usize = 10;

#[derive(Debug)]
pub struct FairQueue<T, K = TenantNo> {
    by_tenant: BTreeMap<K, VecDeque<T>>,
    ring: VecDeque<K>,
    len: usize,
}

impl<T, K> Default for FairQueue<T, K> {
    fn default() -> Self {
        Self {
            by_tenant: BTreeMap::new(),
            ring: VecDeque::new(),
            len: 0,
        }
    }
}

impl<T, K: Copy + Ord> FairQueue<T, K> {
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn contains(&self, tenant: K) -> bool {
        self.by_tenant.contains_key(&tenant)
    }

    /// Counts the items of the tenants that match.
    pub(crate) fn count(&self, matches: impl Fn(K) -> bool) -> usize {
        let matching = self
            .by_tenant
            .iter()
            .filter(|(tenant, _)| matches(**tenant));
        matching.map(|(_, items)| items.len()).sum()
    }

    /// Appends an item to its tenant's queue.
    pub fn push(&mut self, tenant: K, item: T) {
        let priority = self.by_tenant.entry(tenant).or_default();
        if priority.is_empty() {
            self.ring.push_back(tenant);
        }
        priority.push_back(item);
        self.len += 1;
    }

    /// Removes up to `max` items, visiting tenants round-robin.
    pub fn take(&mut self, max: usize) -> Vec<T> {
        self.take_except(max, |_| false)
    }

    /// Like [`Self::take`], but takes nothing from the tenants that `is_skipped` matches.
    pub(crate) fn take_except(&mut self, max: usize, is_skipped: impl Fn(K) -> bool) -> Vec<T> {
        let mut skipped = Vec::new();
        let mut taken = Vec::with_capacity(max.min(self.len));
        while taken.len() < max {
            let Some(tenant) = self.ring.pop_front() else {
                break;
            };
            if is_skipped(tenant) {
                skipped.push(tenant);
                continue;
            }
            let Some(priority) = self.by_tenant.get_mut(&tenant) else {
                continue;
            };
            let turn = TURN.min(max - taken.len()).min(priority.len());
            taken.extend(priority.drain(..turn));
            if priority.is_empty() {
                self.by_tenant.remove(&tenant);
            } else {
                self.ring.push_back(tenant);
            }
        }
        self.ring.extend(skipped);
        self.len -= taken.len();
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_tenant_comes_out_beside_a_large_one() {
        let mut queue = FairQueue::default();
        for n in 0..1_000 {
            queue.push(TenantNo(1), (1, n));
        }
        for n in 0..10 {
            queue.push(TenantNo(2), (2, n));
        }
        let taken = queue.take(40);
        assert_eq!(taken.iter().filter(|(t, _)| *t == 2).count(), 10);
        let first: Vec<i32> = taken
            .iter()
            .filter(|(t, _)| *t == 1)
            .map(|(_, n)| *n)
            .collect();
        assert_eq!(first, (0..30).collect::<Vec<_>>());
        assert_eq!(queue.len(), 970);
        assert_eq!(queue.take(5_000).len(), 970);
        assert!(queue.is_empty());
    }
}
