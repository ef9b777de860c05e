//! Chooses a worker's next job in a ready queue, by priority, age and the job's preferred workers.
//!
//! Invariant: all jobs age equally fast, so their order never changes, and nothing needs rewriting or sorting again.

use std::borrow::Cow;

use crate::ready_queue::{ClaimFilter, JobClass, QueuePosition, ReadyQueue};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::LineValue;

/// The sort key for comparing the first jobs of different job groups. With ageing (waiting raises priority), a job
/// sorts as if it had top priority but arrived one ageing interval later for each priority level that it lacks.
pub(super) fn aged(order: &QueuePosition, ageing: Option<Millis>) -> Cow<'_, QueuePosition> {
    let (rank, at, id) = order;
    ageing.map_or(Cow::Borrowed(order), |span| {
        Cow::Owned((
            0,
            at.plus(Millis(span.0.saturating_mul(u64::from(*rank)))),
            id.clone(),
        ))
    })
}

/// If the job prefers other workers than this one, returns the time until which it is reserved for them.
fn reserved_until(
    class: &JobClass,
    order: &QueuePosition,
    filter: &ClaimFilter,
) -> Option<Timestamp> {
    let prefers = class.prefers.as_ref()?;
    (!filter.admits(&class.kind, &prefers.labels)).then(|| order.1.plus(prefers.wait))
}

impl ReadyQueue {
    /// The first job of an unblocked class, if it matches `filter`.
    fn first_of(
        &self,
        class: &JobClass,
        filter: &ClaimFilter,
    ) -> Option<(&QueuePosition, &LineValue)> {
        if !filter.admits_class(class) || self.is_in_first_scan() {
            return None;
        }
        let first = self.classes.get(class)?.items.first_key_value();
        first.filter(|(order, _)| !self.may_overtake(class, order, filter))
    }

    /// The first job of an unblocked class, if a worker with `filter` may lease it at `now`.
    pub(super) fn first_for(
        &self,
        class: &JobClass,
        filter: &ClaimFilter,
        now: Timestamp,
    ) -> Option<(&QueuePosition, &LineValue)> {
        self.first_of(class, filter)
            .filter(|(order, _)| reserved_until(class, order, filter).is_none_or(|at| at <= now))
    }

    /// Returns the next cached job that a worker with `filter` may lease at `now`.
    #[must_use]
    pub fn find(
        &self,
        filter: &ClaimFilter,
        now: Timestamp,
    ) -> Option<(&QueuePosition, &LineValue)> {
        let mut heads = self.heads.values();
        let (order, job) = heads.find_map(|class| self.first_for(class, filter, now))?;
        self.find_in_turn(order.0, filter, now)
            .or(Some((order, job)))
    }

    /// The earliest time at which a job reserved for preferred workers becomes available to this worker.
    #[must_use]
    pub fn opens_at(&self, filter: &ClaimFilter) -> Option<Timestamp> {
        self.heads
            .values()
            .filter_map(|class| reserved_until(class, self.first_of(class, filter)?.0, filter))
            .min()
    }

    /// Rank of the first unblocked job, for comparison with the queue's other tenants. The lowest rank goes first.
    #[must_use]
    pub fn head_rank(&self) -> Option<u64> {
        let ((rank, at, _), _) = self.heads.first_key_value()?;
        Some(self.ageing.map_or(u64::from(*rank), |span| {
            at.since(Timestamp::MIN).0 / span.0.max(1)
        }))
    }

    /// Sets how long a job must wait to gain one priority level. The grouping of cached jobs depends on this, so a
    /// change makes a non-empty queue reload.
    pub fn age_by(&mut self, ageing: Option<Millis>) {
        if ageing != self.ageing && !self.is_idle() {
            self.evict();
        }
        self.ageing = ageing;
    }
}
