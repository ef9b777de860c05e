//! Caches one tenant's ready jobs in one queue, and finds the first job that a worker may run, however many blocked
//! jobs precede it.
//!
//! Jobs are grouped into *classes*. No claim filter, pause or key limit distinguishes the jobs of a class, so a blocked
//! class is skipped as a whole. The store holds all jobs in one list, ordered by priority and time. Memory holds each
//! class's first jobs, up to a position called its *boundary*.
//!
//! Invariants:
//! 1. Memory holds every stored job of a class before the class's boundary, unless it was removed or is being granted.
//!    So the first job in memory is the first of its class, however long the queue is.
//! 2. A class that is not in memory has no job before the queue's own boundary ([`overflow`] handles too many classes).
//!    So a queue that was read to its end, or was empty when this leader first saw it, adds new classes without any
//!    read.
//! 3. A page is read from a boundary, and advances every boundary inside it. Changes during the read are recorded and
//!    merged, because the page's snapshot may predate them.
//!
//! Under a memory limit, [`evicted_keys`] and [`turns`] limit the memory for blocked jobs.
//! [`fair_keys`] lets concurrency keys take turns, in the queues that ask for it.
//!
//! Cost: after an election, the queue is scanned once if a worker asks for jobs that are not at its head. Later, a
//! class that runs low is read from its first uncached job. So a class of `n` jobs in a queue of `N` costs at most
//! `N / n` rows per grant, and none while its jobs fit in memory ([`CACHE_CAPACITY`]).

mod allowance;
mod evicted_keys;
mod fair_keys;
mod fair_reads;
mod filter;
mod job_classes;
mod merge;
mod order;
mod overflow;
pub mod page;
mod turns;

pub use filter::ClaimFilter;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::ready_queue::page::ReadyPageRequest;

use punctual_base::ids::{ExecutionId, Kind};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::LineValue;
use punctual_model::execution::Labels;
use punctual_model::policy::Preference;
use punctual_model::suspicion::Suspicion;

/// Initial number of rows scanned for a page.
const PAGE: usize = 256;
/// Maximum number of rows scanned for a page. Each page that adds no jobs makes the next one four times as large.
const PAGE_MAX: usize = 65_536;
/// Number of jobs that a ready queue caches, divided among its groups of similar jobs ([`JobClass`]).
const CACHE_CAPACITY: usize = 2_048;
/// Number of jobs that each group of similar jobs ([`JobClass`]) may cache, however many groups there are.
const CLASS_CAPACITY_MIN: usize = 8;
/// Maximum number of changes recorded during a page read. With more, the page is read again.
const CHANGES_MAX: usize = 4_096;

/// A job's position in a ready queue: rank (9 − priority), time and execution id.
pub type QueuePosition = (u8, Timestamp, ExecutionId);

/// The reason why some of a queue's jobs are blocked while others may run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum JobClassBlocker {
    /// A pause, throttle or circuit breaker on this job kind.
    Kind(Kind),
    /// The limits of a concurrency key.
    Key(String),
}

/// A ready job, read from the store or reported by the state machine.
#[derive(Clone, Debug)]
pub struct ReadyJob {
    pub order: QueuePosition,
    pub value: LineValue,
    /// Whether the job's concurrency key has limits, which can block it independently of other jobs.
    pub is_limited: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct JobClass {
    /// The turn that the jobs share. The same for all classes, unless the queue has `fair_keys`.
    fair_key: fair_keys::FairKey,
    kind: Kind,
    requires: Labels,
    prefers: Option<Box<Preference>>,
    suspicion: Option<Suspicion>,
    /// The priority rank. Set only if waiting time matters, which is with ageing or preferred workers.
    rank: Option<u8>,
    /// The jobs' concurrency key, if it has limits or had some when this group of jobs was created.
    key: Option<String>,
}

/// The position up to which a stored ready queue has been read.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReadBoundary {
    /// Nothing was read yet.
    #[default]
    Start,
    /// Read up to this position, inclusive if the flag is `true`.
    At(QueuePosition, bool),
    /// The whole queue has been read.
    End,
}

impl ReadBoundary {
    /// Moves this boundary to `place` if that is earlier. Returns whether it moved.
    fn move_back_to(&mut self, place: &Self) -> bool {
        let is_earlier = *place < *self;
        if is_earlier {
            self.clone_from(place);
        }
        is_earlier
    }

    fn covers(&self, order: &QueuePosition) -> bool {
        match self {
            Self::Start => false,
            Self::At(edge, with) => order < edge || (*with && order == edge),
            Self::End => true,
        }
    }
}

/// The cached first jobs of one class: a group with the same kind, required labels and limited concurrency key.
#[derive(Debug, Default)]
struct JobClassCache {
    items: BTreeMap<QueuePosition, LineValue>,
    boundary: ReadBoundary,
    held: Option<JobClassBlocker>,
    /// Position of this group's first job, under which the group is listed in [`ReadyQueue::heads`].
    head: Option<QueuePosition>,
    /// With `fair_keys`, whether the class may still get a page in the current sweep of refills.
    is_in_sweep: bool,
    growth: fair_reads::PageGrowth,
}

impl JobClassCache {
    /// The position before which this class has no job.
    fn first_place(&self) -> ReadBoundary {
        self.items.keys().next().map_or_else(
            || self.boundary.clone(),
            |order| ReadBoundary::At(order.clone(), false),
        )
    }
}

#[derive(Debug)]
struct PendingPageRead {
    from: ReadBoundary,
    offered: Vec<ReadyJob>,
    withdrawn: BTreeSet<QueuePosition>,
    /// Whether the page must be discarded, because the cached part of the queue shrank or too many jobs changed during
    /// the read.
    is_stale: bool,
}

#[derive(Debug, Default)]
pub struct ReadyQueue {
    classes: BTreeMap<Arc<JobClass>, Box<JobClassCache>>,
    /// Number of job groups in `classes` that have a concurrency key.
    keyed: usize,
    /// How long a job must wait to gain one priority level, if the queue has ageing enabled.
    ageing: Option<Millis>,
    /// The first job of each unblocked group of similar jobs, sorted by [`order::aged`].
    heads: BTreeMap<QueuePosition, Arc<JobClass>>,
    held: BTreeMap<JobClassBlocker, BTreeSet<Arc<JobClass>>>,
    /// How far the stored queue has been read. Job groups that are missing from `classes` have no jobs before this
    /// position.
    boundary: ReadBoundary,
    /// Where the next page should start, if one is needed.
    wanted: Option<ReadBoundary>,
    /// Number of consecutive pages that added no jobs.
    empty_pages: u32,
    loading: Option<PendingPageRead>,
    limits: overflow::JobClassLimits,
    allowance: Option<allowance::Allowance>,
    evicted_keys: evicted_keys::EvictedKeys,
    turn: turns::Turn,
    fair: Option<Box<fair_keys::FairKeys>>,
    /// How far each filtered search has read the stored queue, beyond `boundary`.
    searched: BTreeMap<overflow::JobClassSearch, ReadBoundary>,
    /// Filtered searches of the stored queue that need to read another page.
    pending_searches: BTreeSet<overflow::JobClassSearch>,
}

impl ReadyQueue {
    /// Creates a ready queue whose jobs must still be read from the store.
    #[must_use]
    pub fn unread() -> Self {
        Self {
            wanted: Some(ReadBoundary::Start),
            ..Self::default()
        }
    }

    /// Creates a ready queue that is known to be empty in the store.
    #[must_use]
    pub fn empty() -> Self {
        Self {
            boundary: ReadBoundary::End,
            ..Self::default()
        }
    }

    /// Adds a job that became ready, or puts back one whose grant failed.
    pub fn offer(&mut self, offer: ReadyJob) {
        if !self.turn.includes(&offer.value) {
            return;
        }
        let splits = offer.is_limited && self.can_split_early();
        let class = match self.class_for(offer.order.0, &offer.value, splits) {
            Ok(class) => class,
            Err(class) if self.may_exceed_classes(&class, &offer.order) => self.insert_class(class),
            Err(class) => return self.leave_uncached(&class, offer),
        };
        if self
            .classes
            .get(&class)
            .is_some_and(|w| w.boundary.covers(&offer.order))
        {
            self.change(&class, |w| w.items.insert(offer.order, offer.value));
            self.trim(&class);
        } else {
            self.note(|notes| notes.offered.push(offer));
            // The job was not cached, so drop its group again if the group was created only for this job.
            self.change(&class, |_| ());
            if self.heads.is_empty() && !self.can_add_class() {
                self.search(None, None);
            }
        }
    }

    /// Removes a job that left the stored queue without being granted.
    pub fn withdraw(&mut self, order: &QueuePosition) {
        let holder = self
            .classes
            .iter()
            .find(|(_, w)| w.items.contains_key(order));
        if let Some(class) = holder.map(|(class, _)| Arc::clone(class)) {
            let edge = self.change(&class, |w| {
                w.items.remove(order);
                (w.items.is_empty() && w.held.is_none()).then(|| w.boundary.clone())
            });
            self.want_refill(edge.flatten());
            self.read_on_if_empty();
        }
        self.note(|notes| {
            notes.offered.retain(|offer| offer.order != *order);
            notes.withdrawn.insert(order.clone());
        });
    }

    /// Removes the job at `order` so that it can be leased. It must be the first of its group of similar jobs.
    pub fn take(&mut self, order: &QueuePosition) -> Option<LineValue> {
        let class = Arc::clone(self.heads.get(&order::aged(order, self.ageing))?);
        let low = (self.share() / 8).max(1);
        let (value, edge) = self.change(&class, |w| {
            let edge = (w.items.len() <= low).then(|| w.boundary.clone());
            let first = w.items.first_entry().filter(|it| it.key() == order);
            (first.map(|it| it.remove()), edge)
        })?;
        match self.fair {
            Some(_) => self.read_ahead_fairly(&class),
            None => self.want(edge),
        }
        self.turn.grants = self.turn.grants.saturating_add(1);
        if !self.boundary.covers(order) || !self.evicted_keys.is_empty() {
            // Record the removal. Otherwise, if the job's group is evicted from memory, a page that is already being
            // read could bring the job back.
            self.note(|notes| notes.withdrawn.extend([order.clone()]));
        }
        self.read_on_if_empty();
        value
    }

    /// Blocks a job, and the similar jobs grouped with it, until [`ReadyQueue::release`]. A block by concurrency key
    /// only affects jobs with that key.
    pub fn hold(&mut self, by: JobClassBlocker, rank: u8, value: &LineValue) {
        let is_limited = matches!(by, JobClassBlocker::Key(_));
        let Ok(class) = self.class_for(rank, value, is_limited) else {
            return;
        };
        if let Some(before) = self.classes.get(&class).and_then(|w| w.held.clone()) {
            self.unlist(&before, &class);
        }
        if let JobClassBlocker::Key(key) = &by {
            self.evicted_keys.block(key);
        }
        let classes = self.held.entry(by.clone()).or_default();
        classes.insert(Arc::clone(&class));
        self.change(&class, |w| w.held = Some(by));
        self.evict_keyed_classes();
        self.limit_blockers();
        self.read_on_if_empty();
    }

    /// Whether any jobs wait for [`ReadyQueue::release`] of `by`.
    pub(crate) fn is_held(&self, by: &JobClassBlocker) -> bool {
        self.held.contains_key(by)
            || matches!(by, JobClassBlocker::Key(key) if self.evicted_keys.blocked.contains_key(key))
    }

    fn held_kinds(&self) -> impl Iterator<Item = &Kind> {
        self.held.keys().map_while(|by| match by {
            JobClassBlocker::Kind(kind) => Some(kind),
            JobClassBlocker::Key(_) => None,
        })
    }

    /// Unblocks the jobs that `by` blocked.
    pub fn release(&mut self, by: &JobClassBlocker) {
        self.unblock(by);
        self.read_on_if_empty();
    }

    fn unblock(&mut self, by: &JobClassBlocker) {
        if let JobClassBlocker::Key(key) = by {
            self.release_key(key);
        }
        for class in self.held.remove(by).unwrap_or_default() {
            let edge = self.change(&class, |w| {
                w.held = None;
                w.items.is_empty().then(|| w.boundary.clone())
            });
            self.want_refill(edge.flatten());
        }
    }

    /// Unblocks all jobs.
    pub fn release_all(&mut self) {
        let keys = self.evicted_keys.blocked.keys().cloned();
        let mut held: Vec<_> = keys.map(JobClassBlocker::Key).collect();
        held.extend(self.held.keys().cloned());
        for by in &held {
            self.unblock(by);
        }
        self.read_on_if_empty();
    }

    /// Requests more jobs from the store, after a worker found none in memory for its filter.
    pub fn look_deeper(&mut self, filter: &ClaimFilter) {
        self.want_more(Some(filter));
        self.turn.is_exhausted |= !self.is_reading();
    }

    /// Requests a search of the store for matching jobs that are ahead of `found` but did not fit in memory.
    pub fn look_before(&mut self, filter: &ClaimFilter, found: &QueuePosition) {
        self.search(Some(filter), Some(found));
    }

    /// Whether a page should be read now.
    #[must_use]
    pub fn wants_page(&self) -> bool {
        (self.wanted.is_some() || self.needs_refill()) && self.loading.is_none()
    }

    /// Returns the page to read, and starts recording changes. Take the snapshot only after this call.
    pub fn begin_page(&mut self) -> Option<ReadyPageRequest> {
        let refill = self.begin_refill();
        let from = match &refill {
            Some(refill) => refill.from.clone(),
            None => self.wanted.take()?,
        };
        // Evict now rather than after a page, so that workers first get a chance at the jobs that the page added.
        self.evict_classes();
        self.evict_keyed_classes();
        self.loading = Some(PendingPageRead {
            from: from.clone(),
            offered: Vec::new(),
            withdrawn: BTreeSet::new(),
            is_stale: false,
        });
        let mut rows = PAGE.saturating_mul(4_usize.saturating_pow(self.empty_pages));
        if self.classes.len() == 1 && from != ReadBoundary::Start {
            // A backlog of similar jobs is being drained, and each read has a fixed cost.
            rows = rows.max(self.share() / 2);
        }
        let rows = refill.map_or_else(|| rows.max(self.rows_for_keys()), |it| it.rows);
        Some(ReadyPageRequest {
            from,
            rows: rows.min(PAGE_MAX),
        })
    }

    /// Whether the queue is known to be empty and has no read in progress, so that it can be dropped.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.boundary == ReadBoundary::End
            && self.classes.is_empty()
            && self.loading.is_none()
            && self.evicted_keys.blocked.is_empty()
            && self
                .evicted_keys
                .released
                .values()
                .all(|edge| *edge == ReadBoundary::End)
            && !self.takes_turns()
    }

    /// Number of jobs in memory.
    #[must_use]
    pub fn len(&self) -> usize {
        self.classes.values().map(|w| w.items.len()).sum()
    }

    /// Whether no job in memory can be granted now.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    fn is_reading(&self) -> bool {
        self.wanted.is_some() || self.needs_refill() || self.loading.is_some()
    }

    /// A queue without a runnable job in memory is offered to no worker, so no claim would trigger the next read.
    fn read_on_if_empty(&mut self) {
        if self.heads.is_empty() {
            self.want_more(None);
        }
    }

    /// Requests more jobs from the store that match `filter`, or any jobs if it is `None`.
    fn want_more(&mut self, filter: Option<&ClaimFilter>) {
        self.refill_empty_classes(|class| filter.is_none_or(|f| f.admits_class(class)));
        self.search(filter, None);
    }

    fn refill_empty_classes(&mut self, classes: impl Fn(&JobClass) -> bool) {
        let short = self
            .classes
            .iter()
            .filter(|(class, w)| w.items.is_empty() && w.held.is_none() && classes(class));
        let known = short.map(|(_, w)| &w.boundary).min().cloned();
        self.want_refill(known);
    }

    fn want(&mut self, from: Option<ReadBoundary>) {
        let from = from.filter(|from| *from != ReadBoundary::End);
        self.wanted = match (self.wanted.take(), from) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
    }

    fn note(&mut self, note: impl FnOnce(&mut PendingPageRead)) {
        if let Some(loading) = &mut self.loading {
            note(loading);
            if loading.offered.len() + loading.withdrawn.len() > CHANGES_MAX {
                loading.is_stale = true;
            }
        }
    }

    /// Discards the page being read. Call this when the cached part of the queue shrinks, because the page may lack the
    /// jobs that were dropped.
    fn invalidate_page(&mut self) {
        if let Some(loading) = &mut self.loading {
            loading.is_stale = true;
        }
    }
}

#[cfg(test)]
mod tests;
