//! A line with more classes than memory has room for: those that a worker asks for are let in all the same.
//!
//! Callers: `leader::lines`. A search reads on from the line's edge for one filter, and keeps an edge of its own. So a worker's first
//! claim costs one reading of the line, and work that comes for it later one page.
//! Invariant: a class that is not in memory has nothing before the edge of any search that admits it.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::lines::{Class, Edge, Filter, HeldBy, Line, Offer, Order, Window};
use punctual_base::ids::Kind;

/// Searches that one page serves; the others ask again.
const SEARCHES_OF_PAGE: usize = 64;

/// Bounds of a line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bounds {
    /// Classes that come in by their place in the line; as many more may come in by searches. Also the searches that are remembered:
    /// while more different filters than that wait, the line is read again and again, a page at a time.
    pub(super) classes: usize,
    /// Classes that one search lets in from one page.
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

/// What is searched for. It never changes, so its edge stays true: when other kinds are held, that is another search.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Search {
    /// `None`: whatever some worker could take.
    filter: Option<Filter>,
    held: BTreeSet<Kind>,
    /// Its worker waits for work that is kept for others already, and needs no more of that.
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

/// A search on its way through a page.
pub(super) struct Walk {
    search: Search,
    from: Edge,
    may_find: usize,
    /// The first item for which it had no room left.
    stopped: Option<Edge>,
}

/// Whether one of `walks` lets in the class of the item at `order`.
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
    /// Wants what the store may hold for `filter` of classes that are not in memory: all of it, or what stands `before` an item.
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

    /// How far a class without key is known while it is not in memory.
    pub(super) fn known_outside(&self, class: &Class) -> &Edge {
        let searches = self.searched.iter().filter(|(s, _)| s.admits(class));
        searches.map(|(_, edge)| edge).fold(&self.edge, Ord::max)
    }

    /// An item is in the store only, because its class found no room.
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
        // The page under way may be older than the item, and would move the edges past it.
        self.note(|notes| notes.offered.push(offer));
        if self.heads.is_empty() {
            self.search(None, None);
        }
    }

    /// The searches that asked for a page and whose edge lies inside this one.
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

    /// Remembers how far they came in a page that ends at `to`.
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

    /// Forgets the classes furthest back when searches have let in too many that nobody took.
    pub(super) fn thin_out(&mut self) {
        if self.classes.len() - self.keyed <= 2 * self.bounds.classes + self.held.len() {
            return;
        }
        self.searched.clear();
        // One of each stays to tell which kinds are held, or searches would let them in again.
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
