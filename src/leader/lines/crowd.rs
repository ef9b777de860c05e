//! Finds jobs for a worker when a ready queue has more job classes than fit in memory.
//!
//! A *search* reads on from the queue's boundary, loads only the classes that match one filter, and keeps its own
//! boundary. So a worker's first claim costs one scan of the queue, and later jobs for that worker cost one page.
//!
//! Invariant: a class that is not in memory has no job before the boundary of any search that matches it.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::lines::{Class, Edge, Filter, HeldBy, Line, Offer, Order, Window};
use punctual_base::ids::Kind;

/// Maximum number of searches that one page serves. Further searches request another page.
const SEARCHES_OF_PAGE: usize = 64;

/// Limits on the job classes that a ready queue keeps in memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Maximum number of classes loaded in queue order. Searches may add as many again. This also limits the remembered
    /// searches: if more distinct filters are waiting, the queue is scanned repeatedly, one page at a time.
    pub(super) classes: usize,
    /// Maximum number of classes that one search adds from one page.
    pub(super) found: usize,
}

impl Default for Bounds {
    fn default() -> Self {
        Self {
            classes: punctual_base::limits::READY_CLASSES.longest(),
            found: 64,
        }
    }
}

/// The criteria of a search. They are immutable, so its boundary stays valid: different blocked kinds make a different
/// search.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Search {
    /// The worker's filter. `None` matches jobs for any worker.
    filter: Option<Filter>,
    held: BTreeSet<Kind>,
    /// Whether to skip jobs that prefer other workers, because this worker is already waiting for such a job.
    is_kept_waiting: bool,
}

impl Search {
    fn admits(&self, class: &Class) -> bool {
        let takes = |filter: &Filter| {
            let mut kept = class.prefers.iter().filter(|_| self.is_kept_waiting);
            filter.admits(&class.kind, &class.requires)
                && kept.all(|to| filter.admits(&class.kind, &to.labels))
        };
        self.filter.as_ref().is_none_or(takes) && !self.held.contains(&class.kind)
    }
}

/// The progress of one search within a page.
pub(super) struct Walk {
    search: Search,
    from: Edge,
    may_find: usize,
    /// Position of the first matching job that the search skipped because it had reached its limit.
    stopped: Option<Edge>,
}

/// Whether one of the searches loads the class of the job at `order`. Updates their progress.
pub(super) fn lets_in(walks: &mut [Walk], class: &Class, order: &Order) -> bool {
    let meets = |walk: &Walk| {
        walk.stopped.is_none() && !walk.from.covers(order) && walk.search.admits(class)
    };
    if let Some(walk) = walks.iter_mut().find(|w| w.may_find > 0 && meets(w)) {
        walk.may_find -= 1;
        return true;
    }
    for walk in walks.iter_mut().filter(|walk| meets(walk)) {
        walk.stopped = Some(Edge::At(order.clone(), false));
    }
    false
}

impl Line {
    /// Requests a read for jobs that match `filter` in classes that are not in memory. `before` limits how far to
    /// search.
    pub(super) fn search(&mut self, filter: Option<&Filter>, before: Option<&Order>) {
        let is_known = |edge: &Edge| before.map_or(*edge == Edge::End, |at| edge.covers(at));
        if is_known(&self.edge) {
            return;
        }
        if self.has_room() {
            return self.want(Some(self.edge.clone()));
        }
        let kinds = self.held.keys().map_while(|by| match by {
            HeldBy::Kind(kind) => Some(kind.clone()),
            HeldBy::Key(_) => None,
        });
        let search = Search {
            filter: filter.cloned(),
            held: kinds.collect(),
            is_kept_waiting: before.is_none() && filter.is_some_and(|f| self.opens_at(f).is_some()),
        };
        let edge = self.edge_of(&search);
        if !is_known(&edge) && self.asking.len() < SEARCHES_OF_PAGE {
            self.asking.insert(search);
            self.want(Some(edge));
        }
    }

    fn edge_of(&self, search: &Search) -> Edge {
        let own = self.searched.get(search).unwrap_or(&self.edge);
        own.max(&self.edge).clone()
    }

    /// The boundary of a class that is not in memory: it has no jobs before this position.
    pub(super) fn known_outside(&self, class: &Class) -> &Edge {
        let searches = self.searched.iter().filter(|(s, _)| s.admits(class));
        searches.map(|(_, edge)| edge).fold(&self.edge, Ord::max)
    }

    /// Moves the boundaries back for a job that stays only in the store, because its class does not fit in memory.
    pub(super) fn leave_outside(&mut self, class: &Class, offer: Offer) {
        let place = Edge::At(offer.order.clone(), false);
        let searches = self.searched.iter_mut().filter(|(s, _)| s.admits(class));
        let edges = searches.map(|(_, edge)| edge).chain([&mut self.edge]);
        let mut has_moved = false;
        for edge in edges.filter(|edge| place < **edge) {
            edge.clone_from(&place);
            has_moved = true;
        }
        if has_moved {
            self.void_page();
        }
        // The page being read may predate the job, and would move the boundaries past it.
        self.note(|notes| notes.offered.push(offer));
        if self.heads.is_empty() {
            self.search(None, None);
        }
    }

    /// Starts the pending searches whose boundary lies inside the current page.
    pub(super) fn begin_walks(&mut self, lies_inside: impl Fn(&Edge) -> bool) -> Vec<Walk> {
        let walks = std::mem::take(&mut self.asking).into_iter();
        let walks = walks.map(|search| Walk {
            from: self.edge_of(&search),
            search,
            may_find: self.bounds.found,
            stopped: None,
        });
        walks.filter(|walk| lies_inside(&walk.from)).collect()
    }

    /// Records how far each search got in a page that ends at `to`.
    pub(super) fn end_walks(&mut self, walks: Vec<Walk>, to: &Edge) {
        if self.searched.len() >= self.bounds.classes.max(SEARCHES_OF_PAGE) {
            self.searched.clear();
        }
        for walk in walks {
            let edge = walk.stopped.unwrap_or_else(|| to.clone());
            self.searched.insert(walk.search, edge);
        }
        self.searched.retain(|_, edge| *edge > self.edge);
    }

    /// Evicts the classes furthest from the head when searches have loaded too many.
    pub(super) fn thin_out(&mut self) {
        if self.classes.len() - self.keyed <= 2 * self.bounds.classes + self.held.len() {
            return;
        }
        self.searched.clear();
        // Keep one class for each block. Otherwise the block would be forgotten, and searches would load its classes
        // again.
        let telling: BTreeSet<_> = self.held.values().filter_map(BTreeSet::first).collect();
        let first_place = |w: &Window| {
            let first = w.items.keys().next();
            first.map_or_else(|| w.edge.clone(), |order| Edge::At(order.clone(), false))
        };
        let classes = self.classes.iter();
        let classes = classes.filter(|(class, _)| class.key.is_none() && !telling.contains(class));
        let mut places: Vec<_> = classes
            .map(|(c, w)| (first_place(w), Arc::clone(c)))
            .collect();
        places.sort();
        for (place, class) in places.into_iter().skip(self.bounds.classes) {
            self.edge = place.min(self.edge.clone());
            self.change(&class, |w| {
                w.items.clear();
                w.edge = Edge::End;
            });
        }
    }
}
