//! Evicts the job classes of concurrency keys under a memory limit, and keeps one boundary for each key instead.
//!
//! A scan passes the jobs of a blocked key without caching them. When the key is released, only its own jobs are read
//! again, so a busy key does not delay the jobs behind its backlog.
//!
//! Invariants:
//! 1. An evicted key's jobs are only in classes with that key. The queue's own boundary says nothing about them.
//! 2. A class of an evicted key that is not in memory has no job before the key's boundary.
//! 3. Searches for evicted keys cover only released keys, so a release moves them back to the key's boundary.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::ready_queue::{JobClass, JobClassBlocker, ReadBoundary, ReadyQueue};

/// The boundary of each evicted key.
#[derive(Debug, Default)]
pub(super) struct EvictedKeys {
    pub(super) blocked: BTreeMap<String, ReadBoundary>,
    pub(super) released: BTreeMap<String, ReadBoundary>,
}

impl EvictedKeys {
    pub(super) fn len(&self) -> usize {
        self.blocked.len() + self.released.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The boundary of the key of `class`, if that key is evicted.
    pub(super) fn boundary(&self, class: &JobClass) -> Option<&ReadBoundary> {
        let key = class.key.as_ref()?;
        self.blocked.get(key).or_else(|| self.released.get(key))
    }

    pub(super) fn boundary_mut(&mut self, class: &JobClass) -> Option<&mut ReadBoundary> {
        let key = class.key.as_ref()?;
        let blocked = self.blocked.get_mut(key);
        blocked.or_else(|| self.released.get_mut(key))
    }

    pub(super) fn is_released(&self, class: &JobClass) -> bool {
        let key = class.key.as_ref();
        key.is_some_and(|key| self.released.contains_key(key))
    }

    pub(super) fn block(&mut self, key: &str) {
        self.blocked.extend(self.released.remove_entry(key));
    }
}

impl ReadyQueue {
    /// Whether a released key may load another class without a search.
    pub(super) const fn can_add_keyed_class(&self) -> bool {
        self.keyed < self.limits.classes
    }

    /// Evicts classes with a concurrency key if there are too many: blocked ones first, and from the back of the queue.
    pub(super) fn evict_keyed_classes(&mut self) {
        let max = self.limits.classes + self.limits.found;
        if self.allowance.is_none()
            || self.keyed <= max
            || self.keyed <= max + self.held_kinds().count()
        {
            return;
        }
        // Keep one class of each blocked kind, so that searches go on skipping that kind.
        let kinds = self.held.values().take(self.held_kinds().count());
        let kept: BTreeSet<_> = kinds.filter_map(BTreeSet::first).collect();
        let mut ranked: Vec<_> = (self.classes.iter())
            .filter(|(class, _)| class.key.is_some() && !kept.contains(class))
            .map(|(class, w)| (w.held.is_some(), w.first_place(), Arc::clone(class)))
            .collect();
        ranked.sort();
        let evicted = ranked.split_off(ranked.len().min(self.limits.classes / 2));
        let new_keys = (evicted.iter())
            .filter(|(.., class)| self.evicted_keys.boundary(class).is_none())
            .filter_map(|(.., class)| class.key.clone());
        self.add_key_boundaries(new_keys.collect());
        for (_, place, class) in evicted {
            self.rewind(&class, &place);
            self.drop_class(&class);
        }
        self.invalidate_page();
        self.refill_empty_classes(|_| true);
    }

    /// Gives each key a boundary, and removes its jobs from the classes without a key.
    fn add_key_boundaries(&mut self, keys: Vec<String>) {
        let read = self.shared_boundaries().fold(&self.boundary, Ord::min);
        let mut edges: BTreeMap<_, _> = keys.into_iter().map(|key| (key, read.clone())).collect();
        let shared = self.classes.keys().filter(|class| class.key.is_none());
        for class in shared.cloned().collect::<Vec<_>>() {
            self.change(&class, |w| {
                w.items.retain(|order, job| {
                    let key = job.concurrency_key.as_ref();
                    let Some(edge) = key.and_then(|key| edges.get_mut(key)) else {
                        return true;
                    };
                    edge.move_back_to(&ReadBoundary::At(order.clone(), false));
                    false
                });
            });
        }
        for (key, edge) in edges {
            self.evicted_keys.blocked.insert(key.clone(), edge);
            if !self.held.contains_key(&JobClassBlocker::Key(key.clone())) {
                self.release_key(&key);
            }
        }
    }

    /// The boundaries of the classes without a key.
    fn shared_boundaries(&self) -> impl Iterator<Item = &ReadBoundary> {
        let shared = self.classes.iter().filter(|(class, _)| class.key.is_none());
        shared.map(|(_, w)| &w.boundary)
    }

    /// Lets reads of the store load the jobs of `key` again, if it is evicted.
    pub(super) fn release_key(&mut self, key: &str) {
        let Some((key, place)) = self.evicted_keys.blocked.remove_entry(key) else {
            return;
        };
        for (search, edge) in &mut self.searched {
            if search.is_for_evicted_keys {
                edge.move_back_to(&place);
            }
        }
        self.evicted_keys.released.insert(key, place);
    }

    /// Drops the boundaries of the released keys that have been read as far as the rest of the queue.
    pub(super) fn drop_key_boundaries(&mut self) {
        if self.evicted_keys.released.is_empty() {
            return;
        }
        let edges = self.shared_boundaries().chain(self.searched.values());
        let furthest = edges.fold(&self.boundary, Ord::max).clone();
        let released = &mut self.evicted_keys.released;
        released.retain(|_, edge| *edge < furthest);
    }
}
