//! Which item of a line is next for a worker: by priority, by age, and by what it prefers.
//!
//! Invariant: all items age equally fast, so their order does not change with time, and nothing is written or sorted again.

use std::borrow::Cow;

use crate::lines::{Class, Edge, Filter, Line, Order};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::LineValue;

/// The place of an item among the heads of classes. With ageing: as if it had the highest priority, and had come one span later
/// for each priority that it lacks.
pub(super) fn aged(order: &Order, ageing: Option<Millis>) -> Cow<'_, Order> {
    let (rank, at, id) = order;
    ageing.map_or(Cow::Borrowed(order), |span| {
        Cow::Owned((
            0,
            at.plus(Millis(span.0.saturating_mul(u64::from(*rank)))),
            id.clone(),
        ))
    })
}

/// Until when an item is kept from a worker, for those that it prefers.
fn kept_until(class: &Class, order: &Order, filter: &Filter) -> Option<Timestamp> {
    let prefers = class.prefers.as_ref()?;
    (!filter.admits(&class.kind, &prefers.labels)).then(|| order.1.plus(prefers.wait))
}

impl Line {
    /// The first item of each class that `filter` admits and nothing holds.
    fn firsts(&self, filter: &Filter) -> impl Iterator<Item = (&Class, (&Order, &LineValue))> {
        let admitted = self
            .heads
            .values()
            .filter(|class| filter.admits(&class.kind, &class.requires));
        admitted
            .filter_map(|class| Some((&**class, self.classes.get(class)?.items.first_key_value()?)))
    }

    /// The first item that a worker may have at `now`.
    #[must_use]
    pub fn find(&self, filter: &Filter, now: Timestamp) -> Option<(&Order, &LineValue)> {
        self.firsts(filter).find_map(|(class, item)| {
            kept_until(class, item.0, filter)
                .is_none_or(|at| at <= now)
                .then_some(item)
        })
    }

    /// When a worker that finds nothing may have what is kept for others.
    #[must_use]
    pub fn opens_at(&self, filter: &Filter) -> Option<Timestamp> {
        self.firsts(filter)
            .filter_map(|(class, item)| kept_until(class, item.0, filter))
            .min()
    }

    /// Rank of the first item that may go, to compare with other lines of the queue; the lowest goes first.
    #[must_use]
    pub fn head_rank(&self) -> Option<u64> {
        let ((rank, at, _), _) = self.heads.first_key_value()?;
        Some(self.ageing.map_or(u64::from(*rank), |span| {
            at.since(Timestamp::MIN).0 / span.0.max(1)
        }))
    }

    /// Follows the setting of the queue. Another one makes other classes, so a line that holds anything is read again.
    pub fn age_by(&mut self, ageing: Option<Millis>) {
        if ageing != self.ageing && !self.is_idle() {
            self.void_page();
            *self = Self {
                wanted: Some(Edge::Start),
                loading: self.loading.take(),
                ..Self::default()
            };
        }
        self.ageing = ageing;
    }
}
