//! Keeps the next few minutes of the due index (the stored timers) in memory, and reads further entries ahead from the
//! store. The index is divided into *levels*, by how far ahead each timer was set.
//!
//! Invariants:
//! 1. Every stored entry earlier than its level's [`DueIndex::loaded_until`] is in memory, left out for lack of space
//!    (see 3), or in a page that is being read. That time is raised before the page's snapshot is taken, and the state
//!    machine reports new entries that are due before it. So either the page or such a report delivers an entry that is
//!    written meanwhile.
//! 2. Adding an entry is idempotent. Its level, time, tenant, kind and id identify it.
//! 3. Memory holds only a tenant's earliest entries, up to [`DueIndex::tenant_max`]. A *spill cursor* marks where the
//!    rest begin. Reading resumes there once the entries in memory have been processed.

mod scan;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::timing_wheel::{TimerKey, TimingWheel};
use punctual_base::ids::TenantNo;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::due::{DueEntry, DueKey, DueKind, Level};

pub use scan::{DuePage, DueScan, PAGE_ENTRIES, count_timers};

/// How far ahead stored timers are loaded into memory. Must be within the timing wheel's range.
pub const AHEAD: Millis = Millis::minutes(5);
/// More timers are loaded when those in memory cover less than this much time ahead.
pub const AHEAD_LOW: Millis = Millis::minutes(4);
/// Maximum number of timers in memory for one tenant.
const TENANT_MAX: usize = 50_000;
/// Number of timers that each tenant may always have in memory. It shrinks with the memory limit.
const TENANT_MIN: usize = 500;
/// Target for the total number of timers in memory. Each tenant's limit is derived from it.
const TOTAL_MAX: usize = 1_000_000;
/// Memory of a timer, with a margin for the cached rules that share its part of the budget.
const TIMER_BYTES: usize = 320;

/// Maximum number of timer backlogs (a tenant's timers that did not fit in memory) that one call of `begin_refill`
/// checks.
const SPILLS_STEP: usize = 16;

#[derive(Debug)]
enum DueEntryState {
    /// The entry is waiting in the timing wheel.
    Waiting(TimerKey),
    /// The entry is due and being processed. `again` is set if the same key was written again meanwhile.
    InProgress { again: bool },
}

type TenantEntries = BTreeMap<Arc<DueEntry>, DueEntryState>;

#[derive(Debug)]
pub struct DueIndex {
    wheel: TimingWheel<Arc<DueEntry>>,
    tenants: BTreeMap<TenantNo, TenantEntries>,
    len: usize,
    /// Number of occurrences being processed, by due time.
    occurrences: BTreeMap<Timestamp, usize>,
    loaded_until: [Timestamp; Level::ALL.len()],
    /// The first entry that was left out. With only its time, each read of a burst would scan the tombstones of all
    /// timers that have fired.
    spills: BTreeMap<(TenantNo, Level), DueEntry>,
    /// The backlog in `spills` that was checked last. Backlogs of timers that did not fit in memory are checked
    /// round-robin.
    spill_turn: (TenantNo, Level),
    /// The backlogs of tenants that are running out of timers in memory, earliest first. Among many backlogs, their
    /// turn would come seconds too late. This is only a hint, and is checked again before a read.
    running_low: BTreeSet<(Timestamp, (TenantNo, Level))>,
    /// Whether `running_low` gets the next read.
    is_earliest_next: bool,
    tenant_max: usize,
    total_max: usize,
}

impl DueIndex {
    /// Creates an index with no timers loaded. Loading starts at `watermarks`, the times before which the store has no
    /// timers.
    #[must_use]
    pub fn new(now: Timestamp, watermarks: [Timestamp; Level::ALL.len()], tick: Millis) -> Self {
        Self {
            wheel: TimingWheel::new(now, tick),
            tenants: BTreeMap::new(),
            len: 0,
            occurrences: BTreeMap::new(),
            loaded_until: watermarks,
            spills: BTreeMap::new(),
            spill_turn: (TenantNo(0), Level::Minute),
            running_low: BTreeSet::new(),
            is_earliest_next: false,
            tenant_max: TENANT_MAX,
            total_max: TOTAL_MAX,
        }
    }

    /// Limits the timers in memory to about `bytes`.
    pub(crate) fn within(mut self, bytes: usize) -> Self {
        self.total_max = (bytes / TIMER_BYTES).min(TOTAL_MAX);
        self.tenant_max = self.tenant_max.min(self.total_max / 4);
        self
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.len * TIMER_BYTES
    }

    /// Overrides the limit on entries per tenant.
    #[cfg(test)]
    pub(crate) fn with_tenant_max(mut self, max: usize) -> Self {
        self.tenant_max = max;
        self
    }

    /// The current limit on entries in memory for one tenant.
    #[must_use]
    pub fn tenant_max(&self) -> usize {
        let fair = self.total_max / self.tenants.len().max(1);
        // While memory is mostly free, a tenant may exceed its share. Loading many simultaneous timers in small parts
        // is slow, because each part needs its own read.
        let spare = (self.total_max / 4).saturating_sub(self.len);
        let guaranteed = TENANT_MIN * self.total_max / TOTAL_MAX;
        self.tenant_max.min(fair.max(spare).max(guaranteed))
    }

    /// Number of entries in memory.
    #[must_use]
    pub fn len(&self) -> usize {
        self.len
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Number of backlogs of timers that did not fit in memory. A tenant can have one for each [`Level`] of the index.
    #[must_use]
    pub fn spill_count(&self) -> usize {
        self.spills.len()
    }

    /// Returns the time up to which timers are loaded from the index partition `level`.
    #[must_use]
    pub fn loaded_until(&self, level: Level) -> Timestamp {
        self.loaded_until
            .get(level.index())
            .copied()
            .unwrap_or(Timestamp::MIN)
    }

    /// Whether the timers in memory end so soon after `now` that more should be loaded.
    #[must_use]
    pub fn is_low(&self, now: Timestamp) -> bool {
        let wanted = now.plus(AHEAD_LOW);
        self.loaded_until.iter().any(|until| *until < wanted)
    }

    /// Extends the loaded range to `now` + [`AHEAD`], and returns the scans to run. Take snapshots only after this
    /// call.
    pub fn begin_fill(&mut self, now: Timestamp) -> Vec<DueScan> {
        let to = now.plus(AHEAD);
        let mut scans = Vec::new();
        for level in Level::ALL {
            if let Some(until) = self.loaded_until.get_mut(level.index())
                && *until < to
            {
                scans.push(DueScan::new(level, *until, to));
                *until = to;
            }
        }
        scans
    }

    /// Makes the next read reload all timers, starting at `watermarks`. Used after the leader has missed updates from
    /// the state machine.
    pub fn reload_from(&mut self, watermarks: [Timestamp; Level::ALL.len()]) {
        self.loaded_until = watermarks;
        self.spills.clear();
    }

    /// Finds a tenant whose timers did not all fit in memory and should be loaded now, because there is space again or
    /// they are earlier than timers in memory. Returns the scan to run. Take the store snapshot only after this call.
    pub fn begin_refill(&mut self) -> Option<DueScan> {
        // The two orders take turns. A busy tenant must not wait for a round of all others, and one that is always
        // behind must not take every read.
        let scan = if self.is_earliest_next {
            self.refill_earliest().or_else(|| self.refill_in_turn())
        } else {
            self.refill_in_turn().or_else(|| self.refill_earliest())
        };
        self.is_earliest_next ^= scan.is_some();
        scan
    }

    fn refill_in_turn(&mut self) -> Option<DueScan> {
        let after = (Bound::Excluded(self.spill_turn), Bound::Unbounded);
        let round = self.spills.range(after).chain(&self.spills);
        for (&backlog, first) in round.take(SPILLS_STEP.min(self.spills.len())) {
            self.spill_turn = backlog;
            if self.needs_refill(first) {
                return self.refill(backlog);
            }
        }
        None
    }

    fn refill_earliest(&mut self) -> Option<DueScan> {
        loop {
            let (_, backlog) = self.running_low.pop_first()?;
            if (self.spills.get(&backlog)).is_some_and(|first| self.needs_refill(first)) {
                return self.refill(backlog);
            }
        }
    }

    /// Whether the backlog that starts with `first` should be loaded now.
    fn needs_refill(&self, first: &DueEntry) -> bool {
        let last = || self.tenants.get(&first.tenant).and_then(last_waiting);
        self.is_half_empty(first.tenant) || last().is_some_and(|last| last.key.at > first.key.at)
    }

    fn refill(&mut self, backlog: (TenantNo, Level)) -> Option<DueScan> {
        let first = self.spills.remove(&backlog)?;
        self.running_low.remove(&(first.key.at, backlog));
        let until = self.loaded_until(first.key.level);
        Some(DueScan::starting_at(&first, until, self.tenant_max()))
    }

    fn is_half_empty(&self, tenant: TenantNo) -> bool {
        self.tenants.get(&tenant).map_or(0, BTreeMap::len) <= self.tenant_max() / 2
    }

    /// Whether a tenant's scan can stop at `last`, because no further entries of the tenant fit in memory.
    #[must_use]
    pub fn is_spilled(&self, scan: &DueScan, last: Option<&DueEntry>) -> bool {
        let spill = scan.tenant.and_then(|t| self.spills.get(&(t, scan.level)));
        spill
            .zip(last)
            .is_some_and(|(first, last)| stored_order(first) <= stored_order(last))
    }

    /// Sets a timer for the entry. Entries beyond the loaded range are ignored, because a later scan will find them.
    pub fn arm(&mut self, entry: DueEntry) {
        let level = entry.key.level;
        let (tenant, at) = (entry.tenant, entry.key.at);
        if at >= self.loaded_until(level) {
            return;
        }
        let max = self.tenant_max();
        // A burst's timers arrive in order, so most need no search.
        let held = (self.tenants.get_mut(&tenant)).filter(|held| {
            held.last_key_value()
                .is_some_and(|(last, _)| **last >= entry)
        });
        if let Some(armed) = held.and_then(|held| held.get_mut(&entry)) {
            if let DueEntryState::InProgress { again } = armed {
                *again = true;
            }
            return;
        }
        let spill = self.spills.get(&(tenant, level));
        if spill.is_some_and(|first| at >= first.key.at) {
            return self.spill(&entry);
        }
        let held = self.tenants.entry(tenant).or_default();
        if held.len() >= max {
            let last = last_waiting(held).filter(|last| last.key.at > at);
            let Some(last) = last else {
                return self.spill(&entry);
            };
            self.disarm(&last);
            self.spill(&last);
        }
        let entry = Arc::new(entry);
        let key = self.wheel.insert(at, Arc::clone(&entry));
        let held = self.tenants.entry(tenant).or_default();
        held.insert(entry, DueEntryState::Waiting(key));
        self.len += 1;
    }

    fn spill(&mut self, entry: &DueEntry) {
        let backlog = (entry.tenant, entry.key.level);
        let first = self.spills.get(&backlog);
        if first.is_none_or(|first| stored_order(entry) < stored_order(first)) {
            self.spills.insert(backlog, entry.clone());
        }
    }

    /// Cancels the timer of an entry that was deleted before it was due.
    pub fn disarm(&mut self, entry: &DueEntry) {
        let armed = self
            .tenants
            .get(&entry.tenant)
            .and_then(|held| held.get(entry));
        if let Some(DueEntryState::Waiting(key)) = armed {
            self.wheel.cancel(*key);
            self.remove(entry);
        }
    }

    /// Returns the entries that are due. Each stays in progress until [`DueIndex::done`] is called.
    pub fn advance(&mut self, now: Timestamp) -> Vec<Arc<DueEntry>> {
        let mut due = Vec::new();
        self.wheel.advance(now, &mut due);
        for entry in &due {
            let held = self.tenants.get_mut(&entry.tenant);
            if let Some(armed) = held.and_then(|held| held.get_mut(entry)) {
                *armed = DueEntryState::InProgress { again: false };
                if entry.kind == DueKind::Occurrence {
                    *self.occurrences.entry(entry.key.at).or_default() += 1;
                }
            }
        }
        due
    }

    /// Finishes an entry that was in progress, after it was deleted from the store or found to be obsolete.
    pub fn done(&mut self, entry: &DueEntry) {
        let armed = self
            .tenants
            .get(&entry.tenant)
            .and_then(|held| held.get(entry));
        if let Some(DueEntryState::InProgress { again }) = armed {
            let again = *again;
            self.remove(entry);
            self.forget_occurrence(entry);
            if again {
                self.arm(entry.clone());
            }
        }
    }

    /// Due time of the oldest occurrence that is still being processed.
    #[must_use]
    pub fn oldest_occurrence(&self) -> Option<Timestamp> {
        self.occurrences.first_key_value().map(|(at, _)| *at)
    }

    fn forget_occurrence(&mut self, entry: &DueEntry) {
        if entry.kind != DueKind::Occurrence {
            return;
        }
        if let Some(count) = self.occurrences.get_mut(&entry.key.at) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                self.occurrences.remove(&entry.key.at);
            }
        }
    }

    fn remove(&mut self, entry: &DueEntry) {
        if let Some(held) = self.tenants.get_mut(&entry.tenant) {
            if held.remove(entry).is_some() {
                self.len = self.len.saturating_sub(1);
            }
            if held.is_empty() {
                self.tenants.remove(&entry.tenant);
            }
        }
        if self.is_half_empty(entry.tenant) {
            for backlog in Level::ALL.map(|level| (entry.tenant, level)) {
                if let Some(first) = self.spills.get(&backlog) {
                    self.running_low.insert((first.key.at, backlog));
                }
            }
        }
    }

    /// When to call [`DueIndex::advance`] next.
    #[must_use]
    pub fn next_at(&self) -> Option<Timestamp> {
        self.wheel.next_at()
    }

    /// Returns the time before which the index partition `level` has no pending timer, judging from memory. The store
    /// is checked too before earlier timers are treated as deleted.
    #[must_use]
    pub fn floor(&self, level: Level) -> Timestamp {
        let mut floor = self.loaded_until(level);
        let bound = bound_of(level, Timestamp::MIN);
        for held in self.tenants.values() {
            let first = held.range::<DueEntry, _>((Bound::Included(&bound), Bound::Unbounded));
            let first = first.map(|(e, _)| e.key).next();
            if let Some(key) = first.filter(|key| key.level == level) {
                floor = floor.min(key.at);
            }
        }
        for ((_, spilled), first) in &self.spills {
            if *spilled == level {
                floor = floor.min(first.key.at);
            }
        }
        floor
    }
}

/// The order of one tenant's stored keys within a level.
fn stored_order(entry: &DueEntry) -> (Timestamp, u8, &str) {
    (entry.key.at, entry.kind as u8, &entry.id)
}

/// Returns a range bound that sorts before all timers of `level` that are due at or after `at`.
fn bound_of(level: Level, at: Timestamp) -> DueEntry {
    DueEntry {
        key: DueKey { level, at },
        tenant: TenantNo(0),
        kind: DueKind::Occurrence,
        id: String::new(),
    }
}

/// Returns the tenant's latest timer that has not fired yet.
fn last_waiting(held: &TenantEntries) -> Option<Arc<DueEntry>> {
    let lowest = held.first_key_value()?.0.key.level;
    // Timers that have fired sort before waiting ones, so only the last timer of each level needs checking.
    let last_of_levels = std::iter::successors(held.last_key_value(), |(entry, _)| {
        let level = Some(entry.key.level).filter(|level| *level > lowest)?;
        held.range::<DueEntry, _>(..bound_of(level, Timestamp::MIN))
            .next_back()
    });
    last_of_levels
        .filter(|(_, state)| matches!(state, DueEntryState::Waiting(_)))
        .max_by_key(|(entry, _)| entry.key.at)
        .map(|(entry, _)| Arc::clone(entry))
}

#[cfg(test)]
mod tests;
