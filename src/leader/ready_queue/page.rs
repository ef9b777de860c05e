//! Reads a page of a ready queue from the store.
//!
//! Invariant: among jobs with identical attributes (the row's value), a page returns only the first ones, and marks
//! where it began to skip. So a long run of blocked jobs costs a scan but no memory.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;

use crate::ready_queue::allowance::job_bytes;
use crate::ready_queue::{QueuePosition, ReadBoundary, ReadyJob};
use punctual_base::fault::Fault;
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_model::command::outcome::LineValue;
use punctual_store::{Direction, Family, KeyRange, View, keys, value};

/// Maximum number of jobs with identical attributes, such as kind and labels, in one page.
const EQUAL_ROWS_MAX: usize = 1_024;
/// Maximum total number of rows in a page.
const ITEMS: usize = 8_192;
/// Number of rows that a page may have, whatever their size.
const ITEMS_MIN: usize = 4;

/// The part of a stored ready queue to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadyPageRequest {
    /// Where the read starts.
    pub from: ReadBoundary,
    /// Maximum number of rows to scan.
    pub rows: usize,
}

/// The result of reading part of a stored ready queue.
#[derive(Debug, Default)]
pub struct ReadyPage {
    /// Jobs in queue order. The caller must set `is_limited`, because the stored rows do not record it.
    pub items: Vec<ReadyJob>,
    /// The positions of the first jobs left out because the page already had enough with identical attributes.
    pub skipped_from: BTreeSet<QueuePosition>,
    /// Number of rows scanned.
    pub scanned: usize,
    /// Position of the last scanned row, or `None` if the scan reached the end of the queue.
    pub last: Option<QueuePosition>,
}

/// Maps a row's bytes to its decoded value and its count in this page. A backlog usually has few distinct values.
type ValueCounts = BTreeMap<Vec<u8>, (LineValue, usize)>;

/// Reads a page that takes about `bytes_max` of memory at most. Blocks on the disk.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
pub fn read(
    view: &dyn View,
    queue: QueueNo,
    tenant: TenantNo,
    wanted: &ReadyPageRequest,
    bytes_max: usize,
) -> Result<ReadyPage, Fault> {
    let prefix = keys::ready_prefix(queue, tenant);
    let mut range = KeyRange::prefix(&prefix);
    if let ReadBoundary::At((rank, at, id), with) = &wanted.from {
        range.from = keys::ready(queue, tenant, 9_u8.saturating_sub(*rank), *at, id);
        if *with {
            range.from.push(0);
        }
    }
    let mut page = ReadyPage::default();
    let mut fault = None;
    let (mut last, mut seen) = (Vec::new(), ValueCounts::new());
    let mut is_whole = true;
    let mut used = 0;
    view.scan(
        Family::Queues,
        &range,
        Direction::Forward,
        &mut |key, bytes| {
            if page.scanned >= wanted.rows
                || page.items.len() >= ITEMS
                || (used > bytes_max && page.items.len() >= ITEMS_MIN)
            {
                is_whole = false;
                return ControlFlow::Break(());
            }
            page.scanned += 1;
            if last.first() != key.get(prefix.len()) {
                // Restart the counts for each priority, because jobs of different priorities may be cached separately.
                seen.clear();
            }
            last.clear();
            last.extend_from_slice(key.get(prefix.len()..).unwrap_or_default());
            match add_row(&last, bytes, &mut seen, &mut page, bytes_max) {
                Ok(added) => {
                    used += added;
                    ControlFlow::Continue(())
                }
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

/// Adds a job to the page, unless the page has enough jobs with identical attributes. Returns the bytes added.
fn add_row(
    order: &[u8],
    bytes: &[u8],
    seen: &mut ValueCounts,
    page: &mut ReadyPage,
    bytes_max: usize,
) -> Result<usize, Fault> {
    if !seen.contains_key(bytes) {
        seen.insert(bytes.to_vec(), (value::decode(bytes)?, 0));
    }
    let Some((value, count)) = seen.get_mut(bytes) else {
        return Ok(0);
    };
    *count += 1;
    let size = job_bytes(value);
    let equal_max = (bytes_max / 2 / size).clamp(2, EQUAL_ROWS_MAX);
    if *count > equal_max + 1 {
        return Ok(0);
    }
    let order = order_of(order)?;
    if *count > equal_max {
        page.skipped_from.insert(order.clone());
    }
    page.items.push(ReadyJob {
        order,
        value: value.clone(),
        is_limited: false,
    });
    Ok(size)
}

fn order_of(key: &[u8]) -> Result<QueuePosition, Fault> {
    let (priority, at, id) = keys::decode_queue_order(key)
        .ok_or_else(|| Fault::corrupt("a key in a ready queue cannot be decoded"))?;
    Ok((9_u8.saturating_sub(priority), at, id))
}
