//! Defines list pages and their limits on items, examined rows and bytes. The byte limit is needed because row sizes
//! vary by a factor of 100,000.
//!
//! Invariant: an empty page accepts one item of any size, so that pagination always makes progress.

use punctual_base::command_job;
use punctual_base::{limits, width};
use punctual_model::execution::{Execution, StoredPayload};
use punctual_model::schedule::JobTemplate;

use crate::reader::StoredExecution;

/// Maximum number of rows examined for one page.
pub const EXAMINED_MAX: usize = limits::PAGE_ROWS.longest();

/// A page of items, with the position of the next page.
#[derive(Clone, Debug)]
pub struct ListPage<T> {
    pub items: Vec<T>,
    /// Key suffix of the last row examined, or `None` at the end of the list.
    pub next: Option<Vec<u8>>,
    /// Total size of the items, as counted for [`PageLimits::bytes`].
    pub bytes: usize,
}

impl<T> ListPage<T> {
    #[must_use]
    pub const fn empty() -> Self {
        Self {
            items: Vec::new(),
            next: None,
            bytes: 0,
        }
    }
}

/// Limits on a page's size and on the work to fill it.
#[derive(Clone, Copy, Debug)]
pub struct PageLimits {
    /// Maximum number of items.
    pub items: usize,
    /// Maximum number of rows examined.
    pub examined: usize,
    /// Maximum total stored size of the items, in bytes.
    pub bytes: usize,
    /// Whether to include payloads. If not, they are dropped when read and do not count towards `bytes`.
    pub payloads: bool,
}

impl PageLimits {
    /// The default limits for a page of up to `items` items, without payloads.
    #[must_use]
    pub const fn of(items: usize) -> Self {
        Self {
            items,
            examined: EXAMINED_MAX,
            bytes: limits::PAGE_BYTES.longest(),
            payloads: false,
        }
    }

    /// Returns the limits that remain after subtracting `page`.
    #[must_use]
    pub fn remaining_after<T>(self, page: &ListPage<T>) -> Self {
        Self {
            items: self.items.saturating_sub(page.items.len()),
            bytes: self.bytes.saturating_sub(page.bytes),
            ..self
        }
    }

    /// Whether no more items fit.
    #[must_use]
    pub const fn is_used_up(&self) -> bool {
        self.items == 0 || self.bytes == 0
    }

    /// Returns how many bytes an item of `stored` bytes counts towards the page's limit. If payloads were not
    /// requested, clears the job's payload and does not count it. A command keeps its payload, because lists name its program.
    pub(super) fn weigh(&self, job: &mut JobTemplate, stored: usize) -> usize {
        match self.payloads || job.kind.as_str() == command_job::KIND {
            true => stored,
            false => stored.saturating_sub(std::mem::take(&mut job.payload).len()),
        }
    }

    fn weigh_execution(&self, execution: &mut Execution, stored: usize) -> usize {
        let apart = match execution.payload {
            StoredPayload::Body { len } if self.payloads => width::to_usize(len.into()),
            _ => 0,
        };
        self.weigh(&mut execution.template, stored) + apart
    }
}

/// An item's size in bytes, and the item.
pub(super) type SizedItem<T> = (usize, T);

/// Pairs an execution with the number of bytes that it counts towards the page's limit. `stored` is the size of its
/// row.
pub(super) fn with_size(
    mut found: StoredExecution,
    stored: usize,
    size: PageLimits,
) -> SizedItem<StoredExecution> {
    let weight = match &mut found {
        StoredExecution::Open(execution, _) => size.weigh_execution(execution, stored),
        StoredExecution::Final(done) => size.weigh_execution(&mut done.execution, stored),
    };
    (weight, found)
}

/// Collects items into a page until a limit is reached.
pub(super) struct PageBuilder<T> {
    pub(super) size: PageLimits,
    page: ListPage<T>,
}

impl<T> PageBuilder<T> {
    pub(super) const fn new(size: PageLimits) -> Self {
        let page = ListPage::empty();
        Self { size, page }
    }

    pub(super) fn is_full(&self) -> bool {
        self.size.remaining_after(&self.page).is_used_up()
    }

    /// Adds the item if it fits, and returns whether it did.
    pub(super) fn try_push(&mut self, (weight, item): SizedItem<T>) -> bool {
        let bytes = self.page.bytes.saturating_add(weight);
        if self.is_full() || (bytes > self.size.bytes && !self.page.items.is_empty()) {
            return false;
        }
        self.page.bytes = bytes;
        self.page.items.push(item);
        true
    }

    /// Finishes the page, with `next` as the position of the next page.
    pub(super) fn ends_at(mut self, next: Option<Vec<u8>>) -> ListPage<T> {
        self.page.next = next;
        self.page
    }
}
