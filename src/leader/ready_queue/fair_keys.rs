//! Gives concurrency keys turns in a queue with `fair_keys`.
//!
//! In such a queue, a job class has one key and one priority. The classes that have a runnable job in memory form a
//! rotation, which a class joins at the back. Priority and ageing choose a priority as in any queue. The rotation then
//! chooses the key, and that key's oldest job starts.
//!
//! Keys that do not fit in memory are ordinary [overflow](super::overflow): they are loaded in the order of their oldest
//! jobs. [`fair_reads`](super::fair_reads) keeps the rotation supplied.
//!
//! Invariant: a class is in the rotation exactly while it is in [`ReadyQueue::heads`].

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use crate::ready_queue::fair_reads::FairReads;
use crate::ready_queue::overflow::JobClassLimits;
use crate::ready_queue::{ClaimFilter, JobClass, QueuePosition, ReadyQueue};
use punctual_base::limits::FAIR_CLASSES;
use punctual_base::time::Timestamp;
use punctual_model::command::outcome::LineValue;

/// A priority rank, and the hash of a concurrency key or of its absence. The jobs with the same value share a turn.
pub(super) type FairKey = (u8, u64);

pub(super) fn fair_key(rank: u8, job: &LineValue) -> FairKey {
    let mut hasher = DefaultHasher::new();
    job.concurrency_key.hash(&mut hasher);
    (rank, hasher.finish())
}

/// The state that only a queue with `fair_keys` has.
#[derive(Debug, Default)]
pub(super) struct FairKeys {
    /// The classes by rank and ticket. Tickets only grow, and the lowest is served next.
    rotation: BTreeMap<(u8, u64), Arc<JobClass>>,
    tickets: BTreeSet<(FairKey, u64)>,
    last_ticket: u64,
    pub(super) reads: FairReads,
}

impl FairKeys {
    /// The classes of a key, each with its ticket.
    fn classes_of(&self, key: FairKey) -> impl Iterator<Item = (u64, &Arc<JobClass>)> {
        let tickets = self.tickets.range((key, 0)..=(key, u64::MAX));
        tickets.filter_map(|(key, ticket)| Some((*ticket, self.rotation.get(&(key.0, *ticket))?)))
    }

    pub(super) fn join(&mut self, class: Arc<JobClass>) {
        self.last_ticket += 1;
        self.tickets.insert((class.fair_key, self.last_ticket));
        self.rotation
            .insert((class.fair_key.0, self.last_ticket), class);
    }

    pub(super) fn leave(&mut self, class: &Arc<JobClass>) {
        let found = self.classes_of(class.fair_key).find(|(_, it)| *it == class);
        if let Some((ticket, _)) = found {
            self.remove(class.fair_key, ticket);
        }
    }

    fn remove(&mut self, key: FairKey, ticket: u64) -> Option<Arc<JobClass>> {
        self.tickets.remove(&(key, ticket));
        self.rotation.remove(&(key.0, ticket))
    }
}

impl ReadyQueue {
    /// Turns `fair_keys` on or off. The classes depend on it, so a change makes a non-empty queue reload.
    pub fn set_fair_keys(&mut self, is_fair: bool) {
        if is_fair == self.fair.is_some() {
            return;
        }
        self.fair = is_fair.then(Box::default);
        self.limits = self.largest_limits();
        if let Some(bytes) = self.allowance() {
            self.allow(bytes);
        }
        if !self.is_idle() {
            self.evict();
            self.begin_first_scan();
        }
    }

    /// The limits without a memory limit. Merging a page visits every class, and with `fair_keys` it is normal to have
    /// the maximum number, so that number is lower.
    pub(super) fn largest_limits(&self) -> JobClassLimits {
        let mut limits = JobClassLimits::default();
        if self.fair.is_some() {
            limits.classes = FAIR_CLASSES.longest();
        }
        limits
    }

    /// Whether a new job may exceed the limit on classes. Leaving out a job before the boundary, such as an urgent one,
    /// would make the queue read everything after that job again.
    pub(super) fn may_exceed_classes(&self, class: &JobClass, order: &QueuePosition) -> bool {
        self.fair.is_some()
            && class.key.is_none()
            && self.boundary.covers(order)
            && self.classes.len() - self.keyed < self.limits.classes / 2 * 3
    }

    /// The oldest job of the first key in the rotation that has a job of this rank for the worker.
    pub(super) fn find_in_turn(
        &self,
        rank: u8,
        filter: &ClaimFilter,
        now: Timestamp,
    ) -> Option<(&QueuePosition, &LineValue)> {
        let fair = self.fair.as_ref()?;
        let mut rotation = fair.rotation.range((rank, 0)..=(rank, u64::MAX));
        let (_, next) = rotation.find(|(_, class)| self.first_for(class, filter, now).is_some())?;
        fair.classes_of(next.fair_key)
            .filter_map(|(_, class)| self.first_for(class, filter, now))
            .min_by_key(|(order, _)| *order)
    }

    /// Moves the key of a job that was just taken to the back. Its jobs that this worker cannot run keep their place, or
    /// a fast worker could keep them behind the other keys for ever.
    pub fn end_key_turn(&mut self, filter: &ClaimFilter, rank: u8, job: &LineValue) {
        let Some(fair) = &mut self.fair else {
            return;
        };
        let key = fair_key(rank, job);
        let served = fair.classes_of(key).filter(|it| filter.admits_class(it.1));
        for ticket in Vec::from_iter(served.map(|it| it.0)) {
            if let Some(class) = fair.remove(key, ticket) {
                fair.join(class);
            }
        }
    }
}
