//! Remembers the timers whose rows were read before their own window, so that they are not read twice.
//!
//! This is only a hint. After a collision of two hashes, planning reads the missing rows when they are due.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;

use crate::due_index::DuePage;
use punctual_base::time::Timestamp;
use punctual_model::due::{DueEntry, Level};
use punctual_store::due_keys;

/// A part of the stored timers that is sorted by due time.
pub(super) type Shard = (Level, u8);

pub(super) fn shard_of(timer: &DueEntry) -> Shard {
    (timer.key.level, due_keys::shard(timer.tenant))
}

#[derive(Default)]
pub(super) struct EarlyTimers {
    /// A span of time would not do, because timers may be added to it afterwards.
    timers: BTreeSet<(Timestamp, u64)>,
    scanned_until: BTreeMap<Shard, Timestamp>,
}

impl EarlyTimers {
    /// Records the first page of a scan of `shard` that ends at `end`. Returns the timers that are new.
    pub(super) fn add(&mut self, shard: Shard, page: DuePage, end: Timestamp) -> Vec<DueEntry> {
        let mut timers = page.entries;
        let until = page.rest.and(timers.last()).map_or(end, |last| last.key.at);
        self.scanned_until.insert(shard, until);
        timers.retain(|timer| self.timers.insert(fingerprint(timer)));
        timers
    }

    pub(super) fn contains(&self, timer: &DueEntry) -> bool {
        self.timers.contains(&fingerprint(timer))
    }

    pub(super) fn has_scanned(&self, shard: Shard, at: Timestamp) -> bool {
        (self.scanned_until.get(&shard)).is_some_and(|until| at <= *until)
    }

    pub(super) fn count_before(&self, end: Timestamp) -> usize {
        self.timers.range(..(end, 0)).count()
    }

    pub(super) fn forget_before(&mut self, start: Timestamp) {
        self.timers = self.timers.split_off(&(start, 0));
    }
}

fn fingerprint(timer: &DueEntry) -> (Timestamp, u64) {
    let hasher = foldhash::quality::FixedState::default();
    (timer.key.at, hasher.hash_one(timer))
}
