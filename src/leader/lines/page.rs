//! Reading a stored line.
//!
//! Callers: the office, in jobs. Invariant: of rows that are alike a page brings the first ones, and says where it passed by
//! the rest; so a long stretch of work that cannot go costs a look at each row and no memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use crate::lines::{Edge, Offer, Order};
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_model::command::outcome::LineValue;
use punctual_store::{Direction, Family, KeyRange, View, keys, value};

/// Rows with equal values that a page brings.
const ALIKE: usize = 1_024;
/// Rows that a page brings in all.
const ITEMS: usize = 8_192;

/// What is to be read of a line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Wanted {
    /// From here on.
    pub from: Edge,
    /// Rows to look at.
    pub rows: usize,
}

/// What was read of a line.
#[derive(Debug, Default)]
pub struct Page {
    /// Items in order; the store does not know which keys have limits.
    pub items: Vec<Offer>,
    /// Those of them from which on, themselves included, rows with the same value were passed by.
    pub passed_by: BTreeSet<Order>,
    /// Rows that it looked at.
    pub looked: usize,
    /// The last of them; `None`: the line ended.
    pub last: Option<Order>,
}

/// Values seen in a page, by their bytes: a backlog repeats few.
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
                // Another priority may be another class.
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

/// Takes a row into the page, unless there are enough like it.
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
