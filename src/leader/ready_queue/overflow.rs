//! Finds jobs for a worker when a ready queue has more job classes (groups of similar jobs) than fit in memory.
//!
//! A *search* reads on from the queue's *boundary* (the position up to which it has been read), loads only the classes
//! that match one filter, and keeps its own boundary. So a worker's first claim costs one scan of the queue, and later
//! jobs for that worker cost one page.
//!
//! Invariant: a class that is not in memory has no job before the boundary of any search that matches it.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::ready_queue::{
    ClaimFilter, JobClass, JobClassBlocker, JobClassCache, QueuePosition, ReadBoundary, ReadyJob,
    ReadyQueue,
};
use punctual_base::ids::Kind;

/// Maximum number of filtered searches that share one page read from the store. Further searches request another page.
const SEARCHES_OF_PAGE: usize = 64;

/// Limits on the number of job classes (groups of similar jobs) that a ready queue keeps in memory.
#[derive(Clone, Copy, Debug)]
pub(super) struct JobClassLimits {
    /// Maximum number of job groups loaded in queue order. Searches for a worker's filter may add as many again. This
    /// also limits how many searches are remembered: if workers wait with more distinct filters, the queue is scanned
    /// repeatedly, one page at a time.
    pub(super) classes: usize,
    /// Maximum number of job groups that a search for one worker's filter loads from one page.
    pub(super) found: usize,
}

impl Default for JobClassLimits {
    fn default() -> Self {
        Self {
            classes: punctual_base::limits::READY_CLASSES.longest(),
            found: 64,
        }
    }
}

/// The criteria of a search for jobs that are not in memory. They never change, so the search's saved position stays
/// valid. A different set of blocked kinds makes a different search.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct JobClassSearch {
    /// The worker's filter. `None` matches jobs for any worker.
    filter: Option<ClaimFilter>,
    held: BTreeSet<Kind>,
    /// Whether to skip jobs that prefer other workers, because this worker is already waiting for such a job.
    is_kept_waiting: bool,
}

impl JobClassSearch {
    fn admits(&self, class: &JobClass) -> bool {
        let takes = |filter: &ClaimFilter| {
            let mut kept = class.prefers.iter().filter(|_| self.is_kept_waiting);
            filter.admits(&class.kind, &class.requires)
                && kept.all(|to| filter.admits(&class.kind, &to.labels))
        };
        self.filter.as_ref().is_none_or(takes) && !self.held.contains(&class.kind)
    }
}

/// The progress of one search within a page.
pub(super) struct SearchProgress {
    search: JobClassSearch,
    from: ReadBoundary,
    may_find: usize,
    /// Position of the first matching job that the search skipped because it had reached its limit.
    stopped: Option<ReadBoundary>,
}

/// Whether any search in `walks` wants the job at `order`, so that its group `class` must be loaded. Updates the
/// searches' progress.
pub(super) fn loads_class(
    walks: &mut [SearchProgress],
    class: &JobClass,
    order: &QueuePosition,
) -> bool {
    let meets = |walk: &SearchProgress| {
        walk.stopped.is_none() && !walk.from.covers(order) && walk.search.admits(class)
    };
    if let Some(walk) = walks.iter_mut().find(|w| w.may_find > 0 && meets(w)) {
        walk.may_find -= 1;
        return true;
    }
    for walk in walks.iter_mut().filter(|walk| meets(walk)) {
        walk.stopped = Some(ReadBoundary::At(order.clone(), false));
    }
    false
}

impl ReadyQueue {
    /// Requests a read of the store for jobs that match `filter` and whose group is not in memory. `before` limits how
    /// far to search.
    pub(super) fn search(&mut self, filter: Option<&ClaimFilter>, before: Option<&QueuePosition>) {
        let is_known =
            |edge: &ReadBoundary| before.map_or(*edge == ReadBoundary::End, |at| edge.covers(at));
        if is_known(&self.boundary) {
            return;
        }
        if self.can_add_class() {
            return self.want(Some(self.boundary.clone()));
        }
        let kinds = self.held.keys().map_while(|by| match by {
            JobClassBlocker::Kind(kind) => Some(kind.clone()),
            JobClassBlocker::Key(_) => None,
        });
        let search = JobClassSearch {
            filter: filter.cloned(),
            held: kinds.collect(),
            is_kept_waiting: before.is_none() && filter.is_some_and(|f| self.opens_at(f).is_some()),
        };
        let edge = self.boundary_of(&search);
        if !is_known(&edge) && self.pending_searches.len() < SEARCHES_OF_PAGE {
            self.pending_searches.insert(search);
            self.want(Some(edge));
        }
    }

    fn boundary_of(&self, search: &JobClassSearch) -> ReadBoundary {
        let own = self.searched.get(search).unwrap_or(&self.boundary);
        own.max(&self.boundary).clone()
    }

    /// For a job group that is not in memory, returns the position before which it is known to have no stored jobs.
    pub(super) fn uncached_boundary(&self, class: &JobClass) -> &ReadBoundary {
        let searches = self.searched.iter().filter(|(s, _)| s.admits(class));
        searches
            .map(|(_, edge)| edge)
            .fold(&self.boundary, Ord::max)
    }

    /// Handles a new job whose group does not fit in memory: moves the read positions back before it, so that a later
    /// read of the store finds it.
    pub(super) fn leave_uncached(&mut self, class: &JobClass, offer: ReadyJob) {
        let place = ReadBoundary::At(offer.order.clone(), false);
        let searches = self.searched.iter_mut().filter(|(s, _)| s.admits(class));
        let edges = searches.map(|(_, edge)| edge).chain([&mut self.boundary]);
        let mut has_moved = false;
        for edge in edges.filter(|edge| place < **edge) {
            edge.clone_from(&place);
            has_moved = true;
        }
        if has_moved {
            self.invalidate_page();
        }
        // The page being read may predate the job, and would mark its position as read.
        self.note(|notes| notes.offered.push(offer));
        if self.heads.is_empty() {
            self.search(None, None);
        }
    }

    /// Resumes the pending searches whose saved position lies inside the current page.
    pub(super) fn begin_searches(
        &mut self,
        lies_inside: impl Fn(&ReadBoundary) -> bool,
    ) -> Vec<SearchProgress> {
        let walks = std::mem::take(&mut self.pending_searches).into_iter();
        let walks = walks.map(|search| SearchProgress {
            from: self.boundary_of(&search),
            search,
            may_find: self.limits.found,
            stopped: None,
        });
        walks.filter(|walk| lies_inside(&walk.from)).collect()
    }

    /// Records how far each search got in a page that ends at `to`.
    pub(super) fn end_searches(&mut self, walks: Vec<SearchProgress>, to: &ReadBoundary) {
        if self.searched.len() >= self.limits.classes.max(SEARCHES_OF_PAGE) {
            self.searched.clear();
        }
        for walk in walks {
            let edge = walk.stopped.unwrap_or_else(|| to.clone());
            self.searched.insert(walk.search, edge);
        }
        self.searched.retain(|_, edge| *edge > self.boundary);
    }

    /// Evicts the job groups furthest from the front of the queue when searches have loaded too many.
    pub(super) fn evict_classes(&mut self) {
        if self.classes.len() - self.keyed <= 2 * self.limits.classes + self.held.len() {
            return;
        }
        self.searched.clear();
        // Keep one job group for each blocked kind or key. Otherwise the block would be forgotten, and searches would
        // load the blocked groups again.
        let telling: BTreeSet<_> = self.held.values().filter_map(BTreeSet::first).collect();
        let first_place = |w: &JobClassCache| {
            let first = w.items.keys().next();
            first.map_or_else(
                || w.boundary.clone(),
                |order| ReadBoundary::At(order.clone(), false),
            )
        };
        let classes = self.classes.iter();
        let classes = classes.filter(|(class, _)| class.key.is_none() && !telling.contains(class));
        let mut places: Vec<_> = classes
            .map(|(c, w)| (first_place(w), Arc::clone(c)))
            .collect();
        places.sort();
        for (place, class) in places.into_iter().skip(self.limits.classes) {
            self.boundary = place.min(self.boundary.clone());
            self.change(&class, |w| {
                w.items.clear();
                w.boundary = ReadBoundary::End;
            });
        }
    }
}
