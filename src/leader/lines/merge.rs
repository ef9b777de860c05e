//! Merges a page read from the store into the in-memory ready queue.
//!
//! Invariant: a page only advances boundaries that lie inside it, and never past a job that it left out.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::lines::crowd::{Walk, lets_in};
use crate::lines::page::Page;
use crate::lines::{Class, Edge, Line, Offer, Order};

/// Working state for merging one page.
struct Merge {
    from: Edge,
    to: Edge,
    passed_by: BTreeSet<Order>,
    withdrawn: BTreeSet<Order>,
    walks: Vec<Walk>,
    /// Classes for which only part of the page fits in memory.
    full: BTreeSet<Arc<Class>>,
    /// Position of the first job whose class did not fit in memory.
    outside: Option<Edge>,
    brought: usize,
}

impl Merge {
    fn has_inside(&self, edge: &Edge) -> bool {
        self.from <= *edge && *edge < self.to
    }
}

impl Line {
    /// Merges the page that [`ReadyQueue::begin_page`] requested.
    pub fn end_page(&mut self, page: Page) {
        let Some(loading) = self.loading.take() else {
            return;
        };
        if loading.is_void {
            return self.want(Some(loading.from));
        }
        let mut merge = Merge {
            from: loading.from,
            to: page.last.map_or(Edge::End, |last| Edge::At(last, true)),
            passed_by: page.passed_by,
            withdrawn: loading.withdrawn,
            walks: Vec::new(),
            full: BTreeSet::new(),
            outside: None,
            brought: 0,
        };
        // Split classes first. A split can empty and drop a class, which is unsafe once the merge has skipped some of
        // its jobs.
        for offer in page.items.iter().filter(|offer| offer.is_limited) {
            let _split = self.class_for(offer.order.0, &offer.value, true);
        }
        merge.walks = self.begin_walks(|edge| merge.has_inside(edge));
        for offer in page.items {
            self.merge_item(offer, &mut merge);
        }
        self.move_edges(&mut merge);
        self.wanted.take_if(|edge| merge.has_inside(edge));
        self.barren = if merge.brought > 0 {
            0
        } else {
            self.barren + 1
        };
        if (self.barren > 0 || self.ageing.is_some()) && self.has_room() {
            // Keep reading, so that the rest of the queue is scanned once rather than for every claim.
            self.want(Some(self.edge.clone()));
        }
        for offer in loading.offered {
            self.offer(offer);
        }
        // Refill each empty class now, without waiting for the others to run out.
        self.want_short(|_| true);
        if self.heads.is_empty() {
            self.want_more(None);
        }
    }

    fn merge_item(&mut self, offer: Offer, merge: &mut Merge) {
        let class = match self.class_for(offer.order.0, &offer.value, offer.is_limited) {
            Ok(class) => class,
            Err(class) if lets_in(&mut merge.walks, &class, &offer.order) => self.let_in(class),
            Err(_) => {
                merge.outside.get_or_insert(Edge::At(offer.order, false));
                return;
            }
        };
        let share = self.share();
        let Some(window) = self.classes.get_mut(&class) else {
            return;
        };
        let is_known = window.edge.covers(&offer.order);
        let is_passed_by = merge.passed_by.contains(&offer.order);
        if is_known && is_passed_by {
            // The rows that the page skipped may extend beyond the class's boundary.
            merge.full.insert(Arc::clone(&class));
        }
        if is_known || !merge.has_inside(&window.edge) || merge.full.contains(&class) {
            return;
        }
        if window.items.len() >= share || is_passed_by {
            window.edge = Edge::At(offer.order, false);
            merge.full.insert(class);
        } else if !merge.withdrawn.contains(&offer.order) {
            window.items.insert(offer.order, offer.value);
            merge.brought += 1;
        }
    }

    fn move_edges(&mut self, merge: &mut Merge) {
        if merge.has_inside(&self.edge) {
            self.edge = merge.outside.take().unwrap_or_else(|| merge.to.clone());
        }
        self.end_walks(std::mem::take(&mut merge.walks), &merge.to);
        let classes: Vec<_> = self.classes.keys().cloned().collect();
        for class in classes {
            self.change(&class, |w| {
                if merge.has_inside(&w.edge) && !merge.full.contains(&class) {
                    w.edge = merge.to.clone();
                }
            });
        }
    }
}
