//! Reads a page of a ready queue from the store.
//!
//! Invariant: among rows with equal values, a page returns only the first ones, and marks where it began to skip. So a
//! long run of blocked jobs costs a scan but no memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use crate::lines::{Edge, Offer, Order};
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_model::command::outcome::LineValue;
use punctual_store::{Direction, Family, KeyRange, View, keys, value};

/// Maximum number of rows with equal values in a page.
const ALIKE: usize = 1_024;
/// Maximum total number of rows in a page.
const ITEMS: usize = 8_192;

/// The part of a stored ready queue to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// Where the read starts.
    pub from: Edge,
    /// Maximum number of rows to scan.
    pub rows: usize,
}

/// The result of reading part of a stored ready queue.
#[derive(Debug, Default)]
pub struct Page {
    /// Jobs in queue order. The caller must set `is_limited`, because the stored rows do not record it.
    pub items: Vec<Offer>,
    /// Positions from which (inclusive) the page skipped rows with the same value.
    pub passed_by: BTreeSet<Order>,
    /// Number of rows scanned.
    pub looked: usize,
    /// Position of the last scanned row, or `None` if the scan reached the end of the queue.
    pub last: Option<Order>,
}

/// Maps a row's bytes to its decoded value and its count in this page. A backlog usually has few distinct values.
type Seen = BTreeMap<Vec<u8>, (LineValue, usize)>;

/// Reads a page. Blocks on the disk.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
pub fn read(
    view: &dyn View,
    queue: QueueNo,
    tenant: TenantNo,
    wanted: &Wanted,
) -> Result<Page, Fault> {
    let prefix = keys::ready_line(queue, tenant);
    let mut range = KeyRange::prefix(&prefix);
    if let Edge::At((rank, at, id), with) = &wanted.from {
        range.from = keys::ready(queue, tenant, 9_u8.saturating_sub(*rank), *at, id);
        if *with {
            range.from.push(0);
        }
    }
    let mut page = Page::default();
    let mut fault = None;
    let (mut last, mut seen) = (Vec::new(), Seen::new());
    let mut is_whole = true;
    view.scan(
        Family::Lines,
        &range,
        Direction::Forward,
        &mut |key, bytes| {
            if page.looked >= wanted.rows || page.items.len() >= ITEMS {
                is_whole = false;
                return ControlFlow::Break(());
            }
            page.looked += 1;
            if last.first() != key.get(prefix.len()) {
                // Restart the counts for each priority, because its jobs may form separate classes.
                seen.clear();
            }
            last.clear();
            last.extend_from_slice(key.get(prefix.len()..).unwrap_or_default());
            match look_at(&last, bytes, &mut seen, &mut page) {
                Ok(()) => ControlFlow::Continue(()),
                Err(why) => {
                    fault = Some(why);
                    ControlFlow::Break(())
                }
            }
        },
    )?;
    if let Some(fault) = fault {
        return Err(fault);
    }
    if !is_whole {
        page.last = Some(order_of(&last)?);
    }
    Ok(page)
}

/// Adds a row to the page, unless the page has enough rows with the same value.
fn look_at(order: &[u8], bytes: &[u8], seen: &mut Seen, page: &mut Page) -> Result<(), Fault> {
    if !seen.contains_key(bytes) {
        seen.insert(bytes.to_vec(), (value::decode(bytes)?, 0));
    }
    let Some((value, count)) = seen.get_mut(bytes) else {
        return Ok(());
    };
    *count += 1;
    if *count > ALIKE + 1 {
        return Ok(());
    }
    let order = order_of(order)?;
    if *count > ALIKE {
        page.passed_by.insert(order.clone());
    }
    page.items.push(Offer {
        order,
        value: value.clone(),
        is_limited: false,
    });
    Ok(())
}

fn order_of(key: &[u8]) -> Result<Order, Fault> {
    let (priority, at, id) = keys::decode_line_order(key)
        .ok_or_else(|| Fault::corrupt("a key in a ready queue cannot be decoded"))?;
    Ok((9_u8.saturating_sub(priority), at, id))
}
