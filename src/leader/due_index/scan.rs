//! Reads the stored timers (the due index) in pages of limited size. Reads may block on the disk.

use std::ops::{ControlFlow, Range};

use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::due::{DueEntry, Level};
use punctual_store::due_keys::{self, SHARDS};
use punctual_store::{Direction, KeyRange, View};

/// Maximum number of entries in a page.
pub const PAGE_ENTRIES: usize = 2_000;
/// Maximum number of rows examined for one page.
const PAGE_ROWS: usize = 20_000;

/// A resumable scan of the stored timers.
#[derive(Clone, Debug)]
pub struct DueScan {
    pub level: Level,
    /// Restricts the scan to one tenant's timers. `None` means all tenants.
    pub tenant: Option<TenantNo>,
    /// The key ranges still to read, in reverse order.
    ranges: Vec<KeyRange>,
    page_entries: usize,
}

/// The result of one step of a [`DueScan`].
#[derive(Debug)]
pub struct DuePage {
    /// The entries, in the order of their keys.
    pub entries: Vec<DueEntry>,
    /// The remainder of the scan, or `None` if it is complete.
    pub rest: Option<DueScan>,
}

impl DuePage {
    /// Returns the time before which the scanned span `from..to` certainly has no timer. `self` must be the scan's
    /// first page.
    #[must_use]
    pub fn empty_until(&self, from: Timestamp, to: Timestamp) -> Timestamp {
        // Keys sort by shard before time, so an unread page may hold the earliest entry.
        let limit = if self.rest.is_some() { from } else { to };
        self.entries.iter().map(|e| e.key.at).fold(limit, Ord::min)
    }
}

impl DueScan {
    /// Creates a scan of the timers in `level` that are due in `from..to`. Keys sort by time bucket, shard and time, so
    /// whole buckets form one key range. A partly covered bucket needs one range per shard, so that rows outside the
    /// span (mostly tombstones) are never scanned.
    #[must_use]
    pub fn new(level: Level, from: Timestamp, to: Timestamp) -> Self {
        let mut ranges = Vec::new();
        let (first, last) = (level.bucket(from), level.bucket(to));
        if from < to {
            let whole = if due_keys::bucket_start(first) == prefix(level, from) {
                first
            } else {
                let end = if first == last { to } else { Timestamp::MAX };
                push_shard_ranges(level, from, end, 0..SHARDS, &mut ranges);
                first + 1
            };
            if whole < last {
                ranges.push(KeyRange::new(
                    due_keys::bucket_start(whole),
                    due_keys::bucket_start(last),
                ));
            }
            if whole <= last {
                let start = Timestamp::MIN.plus(Millis(u64::from(last) * level.width().0));
                push_shard_ranges(level, start, to, 0..SHARDS, &mut ranges);
            }
        }
        ranges.reverse();
        Self {
            level,
            tenant: None,
            ranges,
            page_entries: PAGE_ENTRIES,
        }
    }

    /// Creates a scan of one tenant's timers in `level` that are due in `from..to`.
    #[must_use]
    pub fn of_tenant(level: Level, tenant: TenantNo, from: Timestamp, to: Timestamp) -> Self {
        Self {
            tenant: Some(tenant),
            ..Self::of_shard(level, due_keys::shard(tenant), from..to, PAGE_ENTRIES)
        }
    }

    /// Creates a scan of one shard's timers in `level`, in the order of their due times.
    pub(crate) fn of_shard(
        level: Level,
        shard: u8,
        due: Range<Timestamp>,
        page_entries: usize,
    ) -> Self {
        let mut ranges = Vec::new();
        let (mut from, to) = (due.start, due.end);
        while from < to {
            let next = u64::from(level.bucket(from)) + 1;
            let end = Timestamp::MIN.plus(Millis(next * level.width().0));
            push_shard_ranges(level, from, end.min(to), shard..shard + 1, &mut ranges);
            from = end;
        }
        ranges.reverse();
        Self {
            level,
            tenant: None,
            ranges,
            page_entries,
        }
    }

    /// Like [`Self::of_tenant`], but begins at the key of `first`, which need not exist any more. A page has at most one
    /// entry more than `capacity`, which is enough to find the first that does not fit in memory.
    pub(super) fn starting_at(first: &DueEntry, to: Timestamp, capacity: usize) -> Self {
        let mut scan = Self::of_tenant(first.key.level, first.tenant, first.key.at, to);
        scan.page_entries = PAGE_ENTRIES.min(capacity.saturating_add(1));
        if let Some(range) = scan.ranges.last_mut() {
            range.from = due_keys::encode(first);
        }
        scan
    }

    /// Reads the next page. May block on the disk.
    ///
    /// # Errors
    /// Any read [`Fault`], or [`Fault::Corrupt`] for a key that does not belong to the index.
    pub fn read(mut self, view: &dyn View) -> Result<DuePage, Fault> {
        let mut entries = Vec::new();
        let mut rows = 0;
        let mut fault = None;
        let family = due_keys::family(self.level);
        while let Some(range) = self.ranges.pop() {
            let mut stopped = None;
            view.scan(family, &range, Direction::Forward, &mut |key, _| {
                if entries.len() >= self.page_entries || rows >= PAGE_ROWS {
                    stopped = Some(key.to_vec());
                    return ControlFlow::Break(());
                }
                rows += 1;
                match due_keys::decode(self.level, key) {
                    Some(entry) if self.tenant.is_none_or(|t| t == entry.tenant) => {
                        entries.push(entry);
                    }
                    Some(_) => {}
                    None => {
                        fault = Some(Fault::corrupt(
                            "a key in the index of due times cannot be decoded",
                        ));
                        return ControlFlow::Break(());
                    }
                }
                ControlFlow::Continue(())
            })?;
            if let Some(fault) = fault {
                return Err(fault);
            }
            if let Some(from) = stopped {
                self.ranges.push(KeyRange { from, ..range });
                let rest = Some(self);
                return Ok(DuePage { entries, rest });
            }
        }
        Ok(DuePage {
            entries,
            rest: None,
        })
    }
}

/// Counts the timers that are due in `span`, up to `max`. It reads the store, because a follower has no timers in memory,
/// and a leader only some. May block on the disk.
///
/// # Errors
/// Any read [`Fault`].
pub fn count_timers(view: &dyn View, span: Range<Timestamp>, max: usize) -> Result<usize, Fault> {
    let mut count = 0;
    for level in Level::ALL {
        for range in DueScan::new(level, span.start, span.end).ranges {
            if count >= max {
                return Ok(max);
            }
            view.scan(
                due_keys::family(level),
                &range,
                Direction::Forward,
                &mut |_, _| {
                    count += 1;
                    if count < max {
                        ControlFlow::Continue(())
                    } else {
                        ControlFlow::Break(())
                    }
                },
            )?;
        }
    }
    Ok(count)
}

/// Returns the bucket's start key if `at` is exactly the start of a bucket, and otherwise an empty key.
fn prefix(level: Level, at: Timestamp) -> Vec<u8> {
    let offset = at.since(Timestamp::MIN).0;
    if offset.is_multiple_of(level.width().0) {
        due_keys::bucket_start(level.bucket(at))
    } else {
        Vec::new()
    }
}

/// Appends one key range per shard, from `from` up to `to` or the end of the bucket, whichever comes first.
fn push_shard_ranges(
    level: Level,
    from: Timestamp,
    to: Timestamp,
    shards: std::ops::Range<u8>,
    out: &mut Vec<KeyRange>,
) {
    let bucket = level.bucket(from);
    for shard in shards {
        let end = if level.bucket(to) == bucket {
            due_keys::seek(level, shard, to)
        } else {
            let mut end = due_keys::bucket_start(bucket);
            end.push(shard + 1);
            end
        };
        let range = KeyRange::new(due_keys::seek(level, shard, from), end);
        if !range.is_empty() {
            out.push(range);
        }
    }
}
