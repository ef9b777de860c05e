//! One ready line: what one tenant has ready in one queue, by class.
//!
//! Purpose: find the first item that a worker may take, however many stand before it that cannot go. Callers:
//! `leader::admission`.
//!
//! A class is what a claim's filter, a pause or the limit of a key can tell apart: of its items all may go, or none. So
//! what cannot go is passed by as a whole, and is counted once, not item by item. Memory holds the first items of each
//! class; the store holds them all, in one line, ordered by priority and time.
//! Invariants:
//! 1. Of each class memory holds every stored item before the class's edge that is neither gone nor in a grant under way.
//!    So the first one in memory is the first of its class, however long the line is.
//! 2. A class that is not in memory has nothing before the line's own edge ([`crowd`]: when there are too many for memory).
//!    So a line that was read to its end once (or
//!    was empty when this leader first saw it) takes new kinds of work in without reading, behind whatever backlog.
//! 3. A page is read from an edge, and moves every edge that lies in it. What happens to the line meanwhile is noted and
//!    merged, since the page's snapshot may be older.
//!
//! What reading costs: a line is read through once after an election, when a worker asks for what is not at its head. Later
//! on a class that runs low is read from the place of its first item that is in the store only. So a class of `n` items in a
//! line of `N` costs `N / n` rows a grant at most, and none while its items fit into memory ([`ROOM`]).

mod classes;
mod crowd;
mod filter;
mod merge;
mod order;
pub mod page;

pub use filter::Filter;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::lines::page::Wanted;

use punctual_base::ids::{ExecutionId, Kind};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::LineValue;
use punctual_model::execution::Labels;
use punctual_model::policy::Preference;

/// Rows that a page looks at.
const PAGE: usize = 256;
/// The same after many pages that brought nothing: each looks at four times as many as the one before, up to this.
const PAGE_MOST: usize = 65_536;
/// Items that a line of one class holds in memory; several classes share it.
const ROOM: usize = 2_048;
/// Items that each class may hold, however many classes there are.
const ROOM_LEAST: usize = 8;
/// Changes noted while a page is being read; with more of them the page is read again.
const NOTES_MAX: usize = 4_096;

/// Place in a line: rank (9 − priority), time in the key, id.
pub type Order = (u8, Timestamp, ExecutionId);

/// What holds a class back while others may go.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HeldBy {
    /// The pause or the brake of a kind.
    Kind(Kind),
    /// The limits of a concurrency key.
    Key(String),
}

/// An item as it comes from the store or from apply.
#[derive(Clone, Debug)]
pub struct Offer {
    pub order: Order,
    /// What is known of it.
    pub value: LineValue,
    /// Its concurrency key has limits: it may be held by them alone.
    pub is_limited: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Class {
    kind: Kind,
    requires: Labels,
    prefers: Option<Box<Preference>>,
    /// Priorities are told apart where waiting counts: with ageing, or with a preference.
    rank: Option<u8>,
    /// A concurrency key that has limits, or had some when the class was made.
    key: Option<String>,
}

/// How far something is known: every item before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Edge {
    /// Nothing was read yet.
    #[default]
    Start,
    /// Up to this place; `true`: with the item that stands there.
    At(Order, bool),
    /// Everything.
    End,
}

impl Edge {
    fn covers(&self, order: &Order) -> bool {
        match self {
            Self::Start => false,
            Self::At(edge, with) => order < edge || (*with && order == edge),
            Self::End => true,
        }
    }
}

/// The first items of a class.
#[derive(Debug, Default)]
struct Window {
    items: BTreeMap<Order, LineValue>,
    edge: Edge,
    held: Option<HeldBy>,
    /// Its place in [`Line::heads`].
    head: Option<Order>,
}

#[derive(Debug)]
struct Loading {
    from: Edge,
    offered: Vec<Offer>,
    withdrawn: BTreeSet<Order>,
    /// An edge moved back, or there was too much to note.
    is_void: bool,
}

#[derive(Debug, Default)]
pub struct Line {
    classes: BTreeMap<Arc<Class>, Window>,
    /// Those of them that have a key.
    keyed: usize,
    /// As the queue says it.
    ageing: Option<Millis>,
    /// The first item of each class that may go, by [`order::aged`].
    heads: BTreeMap<Order, Arc<Class>>,
    held: BTreeMap<HeldBy, BTreeSet<Arc<Class>>>,
    /// How far classes are known that are not in memory.
    edge: Edge,
    /// From where a page is wanted.
    wanted: Option<Edge>,
    /// Pages in a row that brought nothing.
    barren: u32,
    loading: Option<Loading>,
    bounds: crowd::Bounds,
    /// How far searches have come beyond the line's edge.
    searched: BTreeMap<crowd::Search, Edge>,
    /// Those that want a page.
    asking: BTreeSet<crowd::Search>,
}

impl Line {
    /// A line of which nothing is known: it wants to be read.
    #[must_use]
    pub fn unread() -> Self {
        Self {
            wanted: Some(Edge::Start),
            ..Self::default()
        }
    }

    /// A line of which the store holds nothing: it is known from the start.
    #[must_use]
    pub fn empty() -> Self {
        Self {
            edge: Edge::End,
            ..Self::default()
        }
    }

    /// An item entered the stored line, or was not granted after all and is still there.
    pub fn offer(&mut self, offer: Offer) {
        let class = match self.class_for(offer.order.0, &offer.value, offer.is_limited) {
            Ok(class) => class,
            Err(class) => return self.leave_outside(&class, offer),
        };
        if self
            .classes
            .get(&class)
            .is_some_and(|w| w.edge.covers(&offer.order))
        {
            self.change(&class, |w| w.items.insert(offer.order, offer.value));
            self.trim(&class);
        } else {
            self.note(|notes| notes.offered.push(offer));
            // It may have been made for this one.
            self.change(&class, |_| ());
            if self.heads.is_empty() && !self.has_room() {
                self.search(None, None);
            }
        }
    }

    /// An item left the stored line other than by a grant.
    pub fn withdraw(&mut self, order: &Order) {
        let holder = self
            .classes
            .iter()
            .find(|(_, w)| w.items.contains_key(order));
        if let Some(class) = holder.map(|(class, _)| Arc::clone(class)) {
            let edge = self.change(&class, |w| {
                w.items.remove(order);
                (w.items.is_empty() && w.held.is_none()).then(|| w.edge.clone())
            });
            self.want(edge.flatten());
        }
        self.note(|notes| {
            notes.offered.retain(|offer| offer.order != *order);
            notes.withdrawn.insert(order.clone());
        });
    }

    /// Takes the first item of a class out to grant it.
    pub fn take(&mut self, order: &Order) -> Option<LineValue> {
        let class = Arc::clone(self.heads.get(&order::aged(order, self.ageing))?);
        let low = self.share() / 8;
        let (value, edge) = self.change(&class, |w| {
            let edge = (w.items.len() <= low).then(|| w.edge.clone());
            (w.items.remove(order), edge)
        })?;
        self.want(edge);
        if !self.edge.covers(order) {
            // Its class may be forgotten, and made again by a page that still shows it.
            self.note(|notes| notes.withdrawn.extend([order.clone()]));
        }
        if self.heads.is_empty() {
            self.want_more(None);
        }
        value
    }

    /// Sets the class of an item aside until [`Line::release`]; for a key: what has the same key.
    pub fn hold(&mut self, by: HeldBy, rank: u8, value: &LineValue) {
        let is_limited = matches!(by, HeldBy::Key(_));
        let Ok(class) = self.class_for(rank, value, is_limited) else {
            return;
        };
        if let Some(before) = self.classes.get(&class).and_then(|w| w.held.clone()) {
            self.unlist(&before, &class);
        }
        let classes = self.held.entry(by.clone()).or_default();
        classes.insert(Arc::clone(&class));
        self.change(&class, |w| w.held = Some(by));
        if self.heads.is_empty() {
            // No worker is asked for a line of which nothing may go, so none would say that it found nothing.
            self.want_more(None);
        }
    }

    /// Lets go what `by` held.
    pub fn release(&mut self, by: &HeldBy) {
        for class in self.held.remove(by).unwrap_or_default() {
            let edge = self.change(&class, |w| {
                w.held = None;
                w.items.is_empty().then(|| w.edge.clone())
            });
            self.want(edge.flatten());
        }
    }

    /// Lets go everything held.
    pub fn release_all(&mut self) {
        let held: Vec<HeldBy> = self.held.keys().cloned().collect();
        for by in &held {
            self.release(by);
        }
    }

    /// A worker found nothing for its filter: what the store may still hold for it is wanted.
    pub fn look_deeper(&mut self, filter: &Filter) {
        self.want_more(Some(filter));
    }

    /// A worker found an item: older ones for it may be of classes that found no room.
    pub fn look_before(&mut self, filter: &Filter, found: &Order) {
        self.search(Some(filter), Some(found));
    }

    /// Whether a page should be read now.
    #[must_use]
    pub fn wants_page(&self) -> bool {
        self.wanted.is_some() && self.loading.is_none()
    }

    /// Starts to note changes, and says what to read. Take the snapshot only after this call.
    pub fn begin_page(&mut self) -> Option<Wanted> {
        let from = self.wanted.take()?;
        // Not when a page ends: workers have their turn at what it brought.
        self.thin_out();
        self.loading = Some(Loading {
            from: from.clone(),
            offered: Vec::new(),
            withdrawn: BTreeSet::new(),
            is_void: false,
        });
        let rows = PAGE.saturating_mul(4_usize.saturating_pow(self.barren));
        Some(Wanted {
            from,
            rows: rows.min(PAGE_MOST),
        })
    }

    /// Whether nothing is known of it that the store would not give again.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.edge == Edge::End && self.classes.is_empty() && self.loading.is_none()
    }

    /// Items in memory.
    #[must_use]
    pub fn len(&self) -> usize {
        self.classes.values().map(|w| w.items.len()).sum()
    }

    /// Whether nothing can be granted of it now.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.heads.is_empty()
    }

    // ---- pages ------------------------------------------------------------------------------------------------

    /// Wants what the store may still hold for `filter`, or for anybody.
    fn want_more(&mut self, filter: Option<&Filter>) {
        self.want_short(|class| filter.is_none_or(|f| f.admits(&class.kind, &class.requires)));
        self.search(filter, None);
    }

    fn want_short(&mut self, classes: impl Fn(&Class) -> bool) {
        let is_short = |(class, w): &(&Arc<Class>, &Window)| {
            w.items.is_empty() && w.held.is_none() && classes(class)
        };
        let short = self.classes.iter().filter(is_short);
        let known = short.map(|(_, w)| &w.edge).min().cloned();
        self.want(known);
    }

    fn want(&mut self, from: Option<Edge>) {
        let from = from.filter(|from| *from != Edge::End);
        self.wanted = match (self.wanted.take(), from) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
    }

    fn note(&mut self, note: impl FnOnce(&mut Loading)) {
        if let Some(loading) = &mut self.loading {
            note(loading);
            if loading.offered.len() + loading.withdrawn.len() > NOTES_MAX {
                loading.is_void = true;
            }
        }
    }

    /// An edge moved back: the page under way may lack what is now beyond it.
    fn void_page(&mut self) {
        if let Some(loading) = &mut self.loading {
            loading.is_void = true;
        }
    }
}

#[cfg(test)]
mod tests;
