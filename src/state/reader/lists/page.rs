//! How much a page holds.
//!
//! Purpose: a page ends at a number of items, of rows examined and of bytes, because one row may be a hundred thousand times
//! as long as another. Callers: `lists`; `api` asks for a [`Size`].
//! Invariant: a page that has no item yet takes one whatever it weighs, so that every list comes to its end.

use punctual_base::{limits, width};
use punctual_model::execution::{Execution, StoredPayload};

use crate::reader::Found;

/// Most rows that one page examines.
pub const EXAMINED_MAX: usize = limits::PAGE_ROWS.longest();

/// A page with the place where the next one begins.
#[derive(Clone, Debug)]
pub struct PageOf<T> {
    /// In order.
    pub items: Vec<T>,
    /// End of the key of the last row examined; `None`: nothing is left.
    pub next: Option<Vec<u8>>,
    /// What the items weigh, as [`Size::bytes`] counts.
    pub bytes: usize,
}

impl<T> PageOf<T> {
    /// One without items.
    #[must_use]
    pub const fn empty() -> Self {
        Self {
            items: Vec::new(),
            next: None,
            bytes: 0,
        }
    }
}

/// How much a page may hold and cost.
#[derive(Clone, Copy, Debug)]
pub struct Size {
    /// Most items.
    pub items: usize,
    /// Most rows examined.
    pub examined: usize,
    /// Most bytes of the items, as they are stored.
    pub bytes: usize,
    /// Payloads are wanted. Else they are dropped as soon as they are read, and weigh nothing.
    pub payloads: bool,
}

impl Size {
    /// A page of `items`, without payloads.
    #[must_use]
    pub const fn of(items: usize) -> Self {
        Self {
            items,
            examined: EXAMINED_MAX,
            bytes: limits::PAGE_BYTES.longest(),
            payloads: false,
        }
    }

    /// What is left of it beside `page`.
    #[must_use]
    pub fn beside<T>(self, page: &PageOf<T>) -> Self {
        Self {
            items: self.items.saturating_sub(page.items.len()),
            bytes: self.bytes.saturating_sub(page.bytes),
            ..self
        }
    }

    /// Whether nothing more goes in.
    #[must_use]
    pub const fn is_used_up(&self) -> bool {
        self.items == 0 || self.bytes == 0
    }

    /// What an item weighs that takes `stored` bytes with this payload in it.
    pub(super) fn weigh(&self, payload: &mut Vec<u8>, stored: usize) -> usize {
        match self.payloads {
            true => stored,
            false => stored.saturating_sub(std::mem::take(payload).len()),
        }
    }

    fn weigh_execution(&self, execution: &mut Execution, stored: usize) -> usize {
        let apart = match execution.payload {
            StoredPayload::Body { len } if self.payloads => width::to_usize(len.into()),
            _ => 0,
        };
        self.weigh(&mut execution.template.payload, stored) + apart
    }
}

/// What an item weighs, and the item.
pub(super) type Weighed<T> = (usize, T);

/// An execution whose row has `stored` bytes, with what it weighs.
pub(super) fn weighed(mut found: Found, stored: usize, size: Size) -> Weighed<Found> {
    let weight = match &mut found {
        Found::Open(execution, _) => size.weigh_execution(execution, stored),
        Found::Final(done) => size.weigh_execution(&mut done.execution, stored),
    };
    (weight, found)
}

/// A page while it fills.
pub(super) struct Filling<T> {
    pub(super) size: Size,
    page: PageOf<T>,
}

impl<T> Filling<T> {
    pub(super) const fn new(size: Size) -> Self {
        let page = PageOf::empty();
        Self { size, page }
    }

    pub(super) fn is_full(&self) -> bool {
        self.size.beside(&self.page).is_used_up()
    }

    /// Whether it took the item.
    pub(super) fn takes(&mut self, (weight, item): Weighed<T>) -> bool {
        let bytes = self.page.bytes.saturating_add(weight);
        if self.is_full() || (bytes > self.size.bytes && !self.page.items.is_empty()) {
            return false;
        }
        self.page.bytes = bytes;
        self.page.items.push(item);
        true
    }

    /// The page, with the place where the next one begins.
    pub(super) fn ends_at(mut self, next: Option<Vec<u8>>) -> PageOf<T> {
        self.page.next = next;
        self.page
    }
}
