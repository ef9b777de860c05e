//! Finds jobs for a worker when a ready queue has more job classes (groups of similar jobs) than fit in memory.
//!
//! A *search* reads on from the queue's *boundary* (the position up to which it has been read), loads only the classes
//! that match one filter, and keeps its own boundary. So a worker's first claim costs one scan of the queue, and later
//! jobs for that worker cost one page.
//!
//! Invariant: a class that is not in memory has no job before the boundary of any search that matches it.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::ready_queue::allowance::label_bytes;
use crate::ready_queue::evicted_keys::EvictedKeys;
use crate::ready_queue::{
    ClaimFilter, JobClass, QueuePosition, ReadBoundary, ReadyJob, ReadyQueue,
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
    /// Whether this search is for the jobs of evicted keys, or for all other jobs.
    pub(super) is_for_evicted_keys: bool,
}

impl JobClassSearch {
    /// Approximate memory of the search and its boundary.
    pub(super) fn bytes(&self) -> usize {
        let filter = self.filter.as_ref();
        let kinds = filter
            .and_then(|it| it.kinds.as_ref())
            .into_iter()
            .flatten();
        let kinds = kinds.chain(&self.held).map(|kind| 32 + kind.as_str().len());
        256 + kinds.sum::<usize>() + filter.map_or(0, |it| label_bytes(&it.labels))
    }

    fn admits(&self, class: &JobClass, keys: &EvictedKeys) -> bool {
        let is_in_scope = match self.is_for_evicted_keys {
            true => keys.is_released(class),
            false => keys.boundary(class).is_none(),
        };
        let takes = |filter: &ClaimFilter| {
            let mut kept = class.prefers.iter().filter(|_| self.is_kept_waiting);
            filter.admits_class(class) && kept.all(|to| filter.admits(&class.kind, &to.labels))
        };
        is_in_scope && self.filter.as_ref().is_none_or(takes) && !self.held.contains(&class.kind)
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
    keys: &EvictedKeys,
    class: &JobClass,
    order: &QueuePosition,
) -> bool {
    let meets = |walk: &SearchProgress| {
        walk.stopped.is_none() && !walk.from.covers(order) && walk.search.admits(class, keys)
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
        self.search_among(false, filter, before);
        if !self.evicted_keys.released.is_empty() {
            self.search_among(true, filter, before);
        }
    }

    fn search_among(
        &mut self,
        is_for_evicted_keys: bool,
        filter: Option<&ClaimFilter>,
        before: Option<&QueuePosition>,
    ) {
        // With ageing, a released key's job may be next although it is stored further back.
        let until = before.filter(|_| !is_for_evicted_keys || self.ageing.is_none());
        let is_known =
            |edge: &ReadBoundary| until.map_or(*edge == ReadBoundary::End, |at| edge.covers(at));
        let start = self.search_start(is_for_evicted_keys);
        if is_known(start) {
            return;
        }
        let has_space = match is_for_evicted_keys {
            true => self.can_add_keyed_class(),
            false => self.can_add_class(),
        };
        if has_space {
            return self.want(Some(start.clone()));
        }
        let search = JobClassSearch {
            filter: filter.cloned(),
            held: self.held_kinds().cloned().collect(),
            is_for_evicted_keys,
            is_kept_waiting: before.is_none() && filter.is_some_and(|f| self.opens_at(f).is_some()),
        };
        let edge = self.boundary_of(&search);
        if !is_known(&edge) && self.pending_searches.len() < SEARCHES_OF_PAGE {
            self.pending_searches.insert(search);
            self.want(Some(edge));
        }
    }

    fn search_start(&self, is_for_evicted_keys: bool) -> &ReadBoundary {
        match is_for_evicted_keys {
            true => self
                .evicted_keys
                .released
                .values()
                .min()
                .unwrap_or(&ReadBoundary::End),
            false => &self.boundary,
        }
    }

    fn boundary_of(&self, search: &JobClassSearch) -> ReadBoundary {
        let start = self.search_start(search.is_for_evicted_keys);
        self.searched
            .get(search)
            .unwrap_or(start)
            .max(start)
            .clone()
    }

    /// Whether an evicted job that matches `filter` may precede the job at `order` with the same concurrency key.
    pub(super) fn may_overtake(
        &self,
        class: &JobClass,
        order: &QueuePosition,
        filter: &ClaimFilter,
    ) -> bool {
        let has_passed = |(search, edge): (&JobClassSearch, &ReadBoundary)| {
            edge.covers(order)
                && search.filter.as_ref().is_none_or(|it| it == filter)
                && search.admits(class, &self.evicted_keys)
        };
        let edge = self.evicted_keys.boundary(class);
        edge.is_some_and(|edge| !edge.covers(order) && !self.searched.iter().any(has_passed))
    }

    /// For a job group that is not in memory, returns the position before which it is known to have no stored jobs.
    pub(super) fn uncached_boundary(&self, class: &JobClass) -> &ReadBoundary {
        let keys = &self.evicted_keys;
        let searches = self.searched.iter().filter(|(s, _)| s.admits(class, keys));
        searches
            .map(|(_, edge)| edge)
            .fold(keys.boundary(class).unwrap_or(&self.boundary), Ord::max)
    }

    /// Moves the boundaries that apply to an uncached `class` back to `place`. Returns whether any moved.
    pub(super) fn rewind(&mut self, class: &JobClass, place: &ReadBoundary) -> bool {
        let own = self.evicted_keys.boundary_mut(class);
        let mut has_moved = own.unwrap_or(&mut self.boundary).move_back_to(place);
        for (search, edge) in &mut self.searched {
            has_moved |= search.admits(class, &self.evicted_keys) && edge.move_back_to(place);
        }
        has_moved
    }

    /// Handles a new job whose group does not fit in memory: moves the read positions back before it, so that a later
    /// read of the store finds it.
    pub(super) fn leave_uncached(&mut self, class: &JobClass, offer: ReadyJob) {
        if self.rewind(class, &ReadBoundary::At(offer.order.clone(), false)) {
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
        let keys_start = self.search_start(true).clone();
        self.searched
            .retain(|search, edge| match search.is_for_evicted_keys {
                true => *edge > keys_start,
                false => *edge > self.boundary,
            });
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
        let classes = self.classes.iter();
        let classes = classes.filter(|(class, _)| class.key.is_none() && !telling.contains(class));
        let mut places: Vec<_> = classes
            .map(|(c, w)| (w.first_place(), Arc::clone(c)))
            .collect();
        places.sort();
        for (place, class) in places.into_iter().skip(self.limits.classes) {
            self.boundary = place.min(self.boundary.clone());
            self.drop_class(&class);
        }
    }
}
