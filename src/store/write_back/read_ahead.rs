//! Reads rows on other threads before the state machine needs them.
//!
//! Invariant: a cached row is the current value of its key. The disk is read without the lock, so a row is dropped if
//! it may have changed meanwhile.

use std::sync::atomic::Ordering;

use super::paged_map::PagedMap;
use super::{CachedRows, WriteBackStore};
use crate::{
    Family, InlineKey, KeyRange, PerColumnFamily, ReadAheadUsage, Row, StateStore, WriteBatch,
};
use punctual_base::canary::planted;
use punctual_base::fault::Fault;

/// Maximum number of keys that read-ahead fetches from the store at once. Each row may hold a large payload.
const READ_AHEAD_KEYS: usize = 16;
/// Number of flushes until an unused row is dropped.
pub(super) const READ_AHEAD_FLUSHES: u64 = 30;
/// The usual memory of a decoded row, which is about three times that of an encoded one.
const DECODED_ROW_BYTES: usize = 2_560;

#[derive(Clone)]
struct AheadRow {
    row: Row,
    /// The row is dropped from the cache once the write buffer's total number of flushes reaches this value.
    expires_at: u64,
}

/// Rows that wait for their timers, or for the end of their leases. Each is removed when it is used or changed.
#[derive(Default)]
pub(super) struct ReadAheadCache {
    /// The cached rows. They are sorted because a burst of jobs reads them in key order, whereas a large hash table
    /// would cause a CPU cache miss on every lookup.
    rows: PerColumnFamily<PagedMap<AheadRow>>,
    count: usize,
    /// A bit set that records the first byte of every key cached since the cache was last empty. If the bit for a key's
    /// first byte is clear, the key is not cached and the search is skipped. That is the case for most jobs.
    first_bytes: u64,
    pub(super) bytes: usize,
    flushes: u64,
    /// No cached row expires until the write buffer has been flushed this many times.
    next_expiry: u64,
}

/// Estimates the bytes that one cached row uses, assuming that the map's pages are half full.
fn memory(key: &InlineKey, row: &Row) -> usize {
    2 * size_of::<(InlineKey, AheadRow)>() + key.heap_bytes() + row.memory()
}

fn bit_of(key: &InlineKey) -> u64 {
    1 << key.first().map_or(0, |byte| byte % 64)
}

impl ReadAheadCache {
    pub(super) fn get(&self, family: Family, key: &InlineKey) -> Option<&Row> {
        if self.first_bytes & bit_of(key) == 0 {
            return None;
        }
        self.rows.get(family).get(key).map(|ahead| &ahead.row)
    }

    /// Assumes that further rows are no smaller than these.
    pub(super) fn usage(&self, limit: usize) -> ReadAheadUsage {
        let rows = self.count;
        let row_bytes = (self.bytes / rows.max(1)).max(DECODED_ROW_BYTES / 3);
        let free_rows = limit.saturating_sub(self.bytes) / row_bytes;
        ReadAheadUsage { rows, free_rows }
    }

    pub(super) fn insert(&mut self, family: Family, key: InlineKey, row: Row) {
        let expires_at = self.flushes + READ_AHEAD_FLUSHES;
        if self.count == 0 {
            (self.next_expiry, self.first_bytes) = (expires_at, 0);
        }
        self.first_bytes |= bit_of(&key);
        self.set(family, key, Some(AheadRow { row, expires_at }));
    }

    fn set(&mut self, family: Family, key: InlineKey, new: Option<AheadRow>) {
        self.rows.get_mut(family).update(key, |key, old| {
            let bytes = |ahead: Option<&AheadRow>| ahead.map_or(0, |it| memory(key, &it.row));
            self.bytes = self.bytes + bytes(new.as_ref()) - bytes(old);
            self.count = self.count + usize::from(new.is_some()) - usize::from(old.is_some());
            new
        });
    }

    pub(super) fn remove_written(&mut self, batch: &WriteBatch) {
        for (family, key, _) in &batch.ops {
            self.remove(*family, key);
        }
    }

    pub(super) fn remove(&mut self, family: Family, key: &InlineKey) {
        if self.count > 0 && self.get(family, key).is_some() {
            self.set(family, key.clone(), None);
        }
    }

    /// Counts a flush, and drops the rows that stayed unused for too long.
    pub(super) fn expire(&mut self) {
        self.flushes += 1;
        // Skip the scan if no row can have expired. Scanning many rows takes milliseconds, and blocks log entries
        // meanwhile.
        if self.flushes < self.next_expiry {
            return;
        }
        self.next_expiry = self.flushes + READ_AHEAD_FLUSHES;
        let mut expired = Vec::new();
        for (family, rows) in self.rows.iter() {
            for (key, ahead) in rows.range(&KeyRange::prefix(&[])) {
                match ahead.expires_at > self.flushes {
                    true => self.next_expiry = self.next_expiry.min(ahead.expires_at),
                    false => expired.push((family, key.clone())),
                }
            }
        }
        for (family, key) in expired {
            self.set(family, key, None);
        }
    }
}

/// The values that some keys had at one moment.
pub(super) struct RowsAtVersion {
    version: u64,
    pub(super) rows: Vec<Option<Row>>,
    /// The keys that were not in the buffer, with their positions in `rows`.
    unbuffered: Vec<(usize, InlineKey)>,
}

impl RowsAtVersion {
    /// Returns an unbuffered row, unless it may have changed since it was read.
    fn current(
        &self,
        memory: &CachedRows,
        family: Family,
        (at, key): &(usize, InlineKey),
    ) -> Option<&Row> {
        let is_current = memory.version == self.version && memory.buffer.get(family, key).is_none();
        let row = self.rows.get(*at)?.as_ref();
        row.filter(|_| is_current || planted("outdated_read_ahead_kept"))
    }
}

impl<S: StateStore> WriteBackStore<S> {
    /// Reads `keys` at one moment, without making the state machine wait for the disk.
    pub(super) fn read_unlocked(
        &self,
        family: Family,
        keys: &[&[u8]],
        decode: bool,
    ) -> Result<RowsAtVersion, Fault> {
        let (mut rows, mut unbuffered) = (Vec::with_capacity(keys.len()), Vec::new());
        let (mut positions, mut missing) = (Vec::new(), Vec::new());
        let memory = self.memory.read();
        for (at, bytes) in keys.iter().enumerate() {
            let key = InlineKey::new(bytes);
            let known = memory.buffer.get(family, &key).or_else(|| {
                let known = memory.below_buffer(family, &key);
                unbuffered.push((at, key));
                known
            });
            if known.is_none() {
                positions.push(at);
                missing.push(*bytes);
            }
            rows.push(known.flatten().cloned());
        }
        let stored = (!missing.is_empty()).then(|| self.store.snapshot());
        let version = memory.version;
        drop(memory);
        if let Some(stored) = stored {
            for (at, row) in positions.into_iter().zip(stored.rows(family, &missing)?) {
                rows[at] = row;
            }
        }
        if decode {
            rows.iter_mut().flatten().for_each(Row::decode_in_place);
        }
        Ok(RowsAtVersion {
            version,
            rows,
            unbuffered,
        })
    }

    /// Implements [`StateStore::read_ahead`].
    pub(super) fn fill_ahead(
        &self,
        family: Family,
        mut keys: Vec<Vec<u8>>,
        total: usize,
    ) -> Result<bool, Fault> {
        keys.sort_unstable();
        keys.dedup();
        // Reading a row takes longer than decoding it, so scarce memory holds more rows rather than decoded ones.
        let decode = total.saturating_mul(DECODED_ROW_BYTES) <= self.read_ahead_limit();
        for keys in keys.chunks(READ_AHEAD_KEYS) {
            let keys: Vec<&[u8]> = keys.iter().map(Vec::as_slice).collect();
            if !self.keep_ahead(family, &self.read_unlocked(family, &keys, decode)?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Returns whether there is space for more rows.
    pub(super) fn keep_ahead(&self, family: Family, read: &RowsAtVersion) -> bool {
        let (limit, mut memory) = (self.read_ahead_limit(), self.memory.write());
        for one in &read.unbuffered {
            if memory.ahead.bytes >= limit {
                return false;
            }
            if let Some(row) = read.current(&memory, family, one) {
                memory.ahead.insert(family, one.1.clone(), row.clone());
                self.rows_read_ahead.fetch_add(1, Ordering::Relaxed);
            }
        }
        true
    }

    /// Moves rows that are about to be applied to the buffer, which frees space for reading further ahead.
    pub(super) fn keep_in_buffer(&self, family: Family, read: &RowsAtVersion) {
        if read.unbuffered.is_empty() {
            return;
        }
        let (limit, mut memory) = (self.buffer_limit(), self.memory.write());
        for one in &read.unbuffered {
            memory.ahead.remove(family, &one.1);
            // Only a write seals a full buffer, so allow for the rows that arrive before the next one.
            if memory.buffer.bytes <= limit + limit / 4
                && let Some(row) = read.current(&memory, family, one)
            {
                memory.buffer.keep(family, one.1.clone(), row.clone());
            }
        }
    }
}
