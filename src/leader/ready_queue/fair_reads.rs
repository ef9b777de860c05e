//! Chooses the pages that a queue with `fair_keys` reads.
//!
//! Other queues read from the earliest position that any class needs. Here, that would supply only the oldest keys
//! whenever workers are faster than reads. So two kinds of page alternate: one reads on from the queue's boundary to find
//! more keys, and the other *refills* a class that runs low.
//!
//! Invariant: refills come in sweeps, and each class that was low at the start of a sweep gets a page in that sweep.

use std::sync::Arc;

use crate::ready_queue::page::ReadyPageRequest;
use crate::ready_queue::{JobClass, JobClassCache, PAGE, ReadBoundary, ReadyQueue};
use punctual_base::limits::FAIR_SCAN_JOBS;

/// How many times a page may double in size.
const DOUBLINGS_MAX: u8 = 8;

/// Adapts the size of pages to how far apart the wanted jobs are.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PageGrowth(u8);

impl PageGrowth {
    fn adapt(&mut self, was_too_short: bool) {
        self.0 = match was_too_short {
            true => (self.0 + 1).min(DOUBLINGS_MAX),
            false => self.0.saturating_sub(1),
        };
    }
}

#[derive(Debug, Default)]
pub(super) struct FairReads {
    /// Whether a class may be running low.
    needs_refill: bool,
    /// The class for which the latest page was requested, if that page is a refill.
    refilled: Option<Arc<JobClass>>,
    /// The growth of the pages that look for more keys.
    growth: PageGrowth,
    /// How many more rows may be scanned for keys before the first job starts.
    first_scan_rows: usize,
}

impl ReadyQueue {
    fn update_reads(&mut self, update: impl FnOnce(&mut FairReads)) {
        if let Some(fair) = &mut self.fair {
            update(&mut fair.reads);
        }
    }

    /// Holds all jobs back until the keys are known, so that the oldest key gets no head start after an election.
    pub(super) fn begin_first_scan(&mut self) {
        self.update_reads(|reads| reads.first_scan_rows = FAIR_SCAN_JOBS.longest());
    }

    pub(crate) fn end_first_scan(&mut self) {
        self.update_reads(|reads| reads.first_scan_rows = 0);
    }

    pub(super) fn is_in_first_scan(&self) -> bool {
        (self.fair.as_ref()).is_some_and(|it| it.reads.first_scan_rows > 0)
    }

    pub(super) fn needs_refill(&self) -> bool {
        self.fair.as_ref().is_some_and(|it| it.reads.needs_refill)
    }

    pub(super) fn is_refilling(&self) -> bool {
        (self.fair.as_ref()).is_some_and(|it| it.reads.refilled.is_some())
    }

    /// Requests more jobs for a class whose boundary is `edge`.
    pub(super) fn want_refill(&mut self, edge: Option<ReadBoundary>) {
        match &mut self.fair {
            Some(fair) => fair.reads.needs_refill |= edge.is_some_and(|it| it != ReadBoundary::End),
            None => self.want(edge),
        }
    }

    /// A class that has been read as far as the queue needs no refill, because the search for keys supplies it too.
    fn runs_low(&self, class: &JobClass, cache: &JobClassCache) -> bool {
        let is_behind = match cache.items.len() {
            0 => cache.boundary != ReadBoundary::End,
            jobs => cache.boundary < *self.uncached_boundary(class) && jobs <= self.share() / 2,
        };
        is_behind && cache.held.is_none()
    }

    /// Requests a page with more keys if a quarter of the classes is free, which makes it worth its cost. Returns whether
    /// it did.
    fn want_keys(&mut self) -> bool {
        let used = (self.classes.len() - self.keyed).max(self.heads.len());
        let is_wanted = self.boundary != ReadBoundary::End && 4 * used <= 3 * self.limits.classes;
        if is_wanted {
            self.want(Some(self.boundary.clone()));
        }
        is_wanted
    }

    /// Requests the pages that are needed after a job of `class` was taken.
    pub(super) fn read_ahead_fairly(&mut self, class: &JobClass) {
        let cache = self.classes.get(class);
        let is_low = cache.is_some_and(|cache| self.runs_low(class, cache));
        self.update_reads(|reads| reads.needs_refill |= is_low);
        self.want_keys();
    }

    /// The next class to refill. A sweep goes in stored order, so that classes share their pages.
    fn next_in_sweep(&mut self) -> Option<Arc<JobClass>> {
        let next = |ready: &Self| {
            (ready.classes.iter())
                .filter(|(class, cache)| cache.is_in_sweep && ready.runs_low(class, cache))
                .min_by(|a, b| a.1.boundary.cmp(&b.1.boundary))
                .map(|(class, _)| Arc::clone(class))
        };
        next(self).or_else(|| {
            for cache in self.classes.values_mut() {
                cache.is_in_sweep = true;
            }
            next(self)
        })
    }

    /// Returns the next page, if it is a refill.
    pub(super) fn begin_refill(&mut self) -> Option<ReadyPageRequest> {
        let reads = &mut self.fair.as_mut()?.reads;
        let must_alternate = reads.refilled.take().is_some() && self.wanted.is_some();
        if must_alternate || !std::mem::take(&mut reads.needs_refill) {
            return None;
        }
        let class = self.next_in_sweep()?;
        let rows = PAGE.max(2 * self.classes.len());
        let cache = self.classes.get_mut(&class)?;
        cache.is_in_sweep = false;
        let request = ReadyPageRequest {
            from: cache.boundary.clone(),
            rows: rows << cache.growth.0,
        };
        self.update_reads(|reads| reads.refilled = Some(class));
        Some(request)
    }

    /// How many rows are likely to hold enough keys for the free classes.
    pub(super) fn rows_for_keys(&self) -> usize {
        let used = self.classes.len() - self.keyed;
        let free = self.limits.classes.saturating_sub(used);
        self.fair.as_ref().map_or(0, |it| free << it.reads.growth.0)
    }

    /// Requests the pages that are needed after a page of `scanned` rows.
    pub(super) fn end_fair_page(&mut self, scanned: usize) {
        let Some(refilled) = self.fair.as_ref().map(|it| it.reads.refilled.clone()) else {
            return;
        };
        let wants_keys = self.want_keys();
        let low = self.share() / 2;
        if let Some(cache) = refilled.and_then(|class| self.classes.get_mut(&class)) {
            cache.growth.adapt(cache.items.len() <= low);
        }
        let needs_refill = (self.classes.iter()).any(|(class, cache)| self.runs_low(class, cache));
        self.update_reads(|reads| {
            reads.needs_refill = needs_refill;
            reads.first_scan_rows = reads.first_scan_rows.saturating_sub(scanned);
            if reads.refilled.is_none() {
                reads.growth.adapt(wants_keys);
            }
        });
        if !wants_keys {
            self.end_first_scan();
        }
    }
}
