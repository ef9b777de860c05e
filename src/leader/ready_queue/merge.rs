//! Merges a page read from the store into the in-memory ready queue.
//!
//! Invariant: a page only advances the read positions ([`ReadBoundary`]) that lie inside it, and never past a job that
//! it left out.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::ready_queue::overflow::{SearchProgress, loads_class};
use crate::ready_queue::page::ReadyPage;
use crate::ready_queue::{JobClass, QueuePosition, ReadBoundary, ReadyJob, ReadyQueue};

/// Working state for merging one page.
struct PageMerge {
    from: ReadBoundary,
    to: ReadBoundary,
    skipped_from: BTreeSet<QueuePosition>,
    withdrawn: BTreeSet<QueuePosition>,
    searches: Vec<SearchProgress>,
    /// Groups of similar jobs for which only some of the page's jobs fit in memory.
    full: BTreeSet<Arc<JobClass>>,
    /// Position of the first job that was left out because no further job group fits in memory.
    outside: Option<ReadBoundary>,
    /// The same position for each evicted key.
    outside_by_key: BTreeMap<String, ReadBoundary>,
    added: usize,
}

impl PageMerge {
    fn has_inside(&self, edge: &ReadBoundary) -> bool {
        self.from <= *edge && *edge < self.to
    }
}

impl ReadyQueue {
    /// Merges the page that [`ReadyQueue::begin_page`] requested.
    pub fn end_page(&mut self, page: ReadyPage) {
        let scanned = page.scanned;
        self.merge_page(page);
        self.end_fair_page(scanned);
    }

    fn merge_page(&mut self, mut page: ReadyPage) {
        let Some(loading) = self.loading.take() else {
            return;
        };
        // The searches and the wanted position are left for the page after a refill.
        let is_refill = self.is_refilling();
        if loading.is_stale {
            return self.want((!is_refill).then_some(loading.from));
        }
        let mut merge = PageMerge {
            from: loading.from,
            to: page
                .last
                .map_or(ReadBoundary::End, |last| ReadBoundary::At(last, true)),
            skipped_from: page.skipped_from,
            withdrawn: loading.withdrawn,
            searches: Vec::new(),
            full: BTreeSet::new(),
            outside: None,
            outside_by_key: BTreeMap::new(),
            added: 0,
        };
        page.items.retain(|job| self.turn.includes(&job.value));
        // First give jobs with a limited concurrency key their own groups. That can empty and drop the original group,
        // which is unsafe once the merge has skipped some of its jobs.
        for offer in page.items.iter_mut().filter(|offer| offer.is_limited) {
            offer.is_limited = self.can_split_early();
            if offer.is_limited {
                let _split = self.class_for(offer.order.0, &offer.value, true);
            }
        }
        if !is_refill {
            merge.searches = self.begin_searches(|edge| merge.has_inside(edge));
        }
        let is_only_for_keys = self.fair.is_some()
            && !is_refill
            && merge.from == self.boundary
            && merge.searches.is_empty()
            && self.evicted_keys.is_empty();
        for offer in page.items {
            self.merge_item(offer, &mut merge);
            if is_only_for_keys && let Some(outside) = &merge.outside {
                // Later jobs would keep their keys in memory, ahead of the key that did not fit.
                merge.to = outside.clone();
                break;
            }
        }
        self.advance_boundaries(&mut merge);
        self.drop_key_boundaries();
        if !is_refill {
            self.wanted.take_if(|edge| merge.has_inside(edge));
            self.empty_pages = if merge.added > 0 {
                0
            } else {
                self.empty_pages + 1
            };
        }
        if (self.empty_pages > 0 || self.ageing.is_some())
            && self.can_add_class()
            && self.fair.is_none()
        {
            // Keep reading, so that the rest of the queue is scanned once rather than for every claim.
            self.want(Some(self.boundary.clone()));
        }
        for offer in loading.offered {
            self.offer(offer);
        }
        // Request more jobs for each empty job group now, without waiting for the other groups to run out.
        self.refill_empty_classes(|_| true);
        self.read_on_if_empty();
    }

    fn merge_item(&mut self, offer: ReadyJob, merge: &mut PageMerge) {
        let class = match self.class_for(offer.order.0, &offer.value, offer.is_limited) {
            Ok(class) => class,
            Err(class)
                if loads_class(
                    &mut merge.searches,
                    &self.evicted_keys,
                    &class,
                    &offer.order,
                ) =>
            {
                self.insert_class(class)
            }
            Err(class) => {
                let place = ReadBoundary::At(offer.order, false);
                match class.key {
                    Some(key) => merge.outside_by_key.entry(key).or_insert(place),
                    None => merge.outside.get_or_insert(place),
                };
                return;
            }
        };
        let share = self.share();
        let Some(window) = self.classes.get_mut(&class) else {
            return;
        };
        let is_known = window.boundary.covers(&offer.order);
        let is_passed_by = merge.skipped_from.contains(&offer.order);
        if is_known && is_passed_by {
            // The rows that the page skipped may include uncached jobs of this group, so the group must not count as
            // read any further.
            merge.full.insert(Arc::clone(&class));
        }
        if is_known || !merge.has_inside(&window.boundary) || merge.full.contains(&class) {
            return;
        }
        if window.items.len() >= share || is_passed_by {
            window.boundary = ReadBoundary::At(offer.order, false);
            merge.full.insert(class);
        } else if !merge.withdrawn.contains(&offer.order) {
            window.items.insert(offer.order, offer.value);
            merge.added += 1;
            window.is_in_sweep = false;
            if self.fair.is_some() && window.items.len() == 1 {
                // Keys join the rotation in the order of their oldest jobs.
                self.change(&class, |_| ());
            }
        }
    }

    fn advance_boundaries(&mut self, merge: &mut PageMerge) {
        if merge.has_inside(&self.boundary) {
            self.boundary = merge.outside.take().unwrap_or_else(|| merge.to.clone());
        }
        let keys = &mut self.evicted_keys;
        for (key, edge) in keys.blocked.iter_mut().chain(&mut keys.released) {
            if merge.has_inside(edge) {
                edge.clone_from(merge.outside_by_key.get(key).unwrap_or(&merge.to));
            }
        }
        self.end_searches(std::mem::take(&mut merge.searches), &merge.to);
        let classes: Vec<_> = self.classes.keys().cloned().collect();
        for class in classes {
            self.change(&class, |w| {
                if merge.has_inside(&w.boundary) && !merge.full.contains(&class) {
                    w.boundary = merge.to.clone();
                }
            });
        }
    }
}
