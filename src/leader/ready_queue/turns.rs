//! Serves a ready queue in turns when it has more blocked concurrency keys or kinds than its memory can list.
//!
//! A turn serves the keys and kinds whose hashes lie in a range, and ignores other jobs. Each turn reads the queue from
//! its start, so the jobs of a key keep their order. Notifications belong to every turn.

use std::hash::{DefaultHasher, Hasher};

use crate::ready_queue::ReadyQueue;
use punctual_model::command::outcome::LineValue;

/// A turn may end after this many grants, although it has more jobs.
const TURN_GRANTS: usize = 256;
/// Number of blocked keys, and of blocked kinds, that a queue lists however little memory it has.
const BLOCKERS_MIN: usize = 8;

/// An inclusive range of hashes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct HashRange(u64, u64);

impl Default for HashRange {
    fn default() -> Self {
        Self::ALL
    }
}

impl HashRange {
    const ALL: Self = Self(0, u64::MAX);

    fn contains(self, name: &str) -> bool {
        self == Self::ALL || {
            let mut hasher = DefaultHasher::new();
            hasher.write(name.as_bytes());
            (self.0..=self.1).contains(&hasher.finish())
        }
    }

    const fn halve(&mut self) {
        self.1 = self.0.midpoint(self.1);
    }

    /// Moves on to all later hashes. Returns whether there were none, so that it starts again.
    fn advance(&mut self) -> bool {
        *self = Self(self.1.wrapping_add(1), u64::MAX);
        *self == Self::ALL
    }
}

/// The jobs that a ready queue serves now. By default, these are all jobs.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Turn {
    keys: HashRange,
    kinds: HashRange,
    pub(super) grants: usize,
    /// Whether a worker found no job, with nothing left to read.
    pub(super) is_exhausted: bool,
}

impl Turn {
    pub(super) fn includes(&self, job: &LineValue) -> bool {
        let (kind, key) = (job.kind.as_str(), job.concurrency_key.as_ref());
        (self.kinds.contains(kind) && key.is_none_or(|key| self.keys.contains(key)))
            || kind == punctual_model::channel::KIND
    }
}

impl ReadyQueue {
    /// Whether some jobs are ignored until [`Self::next_turn`].
    pub(crate) fn takes_turns(&self) -> bool {
        (self.turn.keys, self.turn.kinds) != (HashRange::ALL, HashRange::ALL)
    }

    /// Empties the cache if it lists too many keys or kinds, and serves fewer of them if they are blocked.
    pub(super) fn limit_blockers(&mut self) {
        let Some(keys_max) = self.affordable_keys() else {
            return;
        };
        let keys = &self.evicted_keys;
        if self.held_kinds().count() > self.limits.classes.max(BLOCKERS_MIN) {
            self.turn.kinds.halve();
        } else if keys.len() <= keys_max.max(BLOCKERS_MIN) {
            return;
        } else if keys.blocked.len() > keys.released.len() {
            self.turn.keys.halve();
        }
        self.evict();
    }

    /// Starts the next turn, if workers have had their chance in this one.
    pub(crate) fn next_turn(&mut self) {
        let is_served = !self.is_reading() && (self.turn.is_exhausted || self.heads.is_empty());
        if self.takes_turns() && (is_served || self.turn.grants >= TURN_GRANTS) {
            if self.turn.keys.advance() {
                self.turn.kinds.advance();
            }
            self.turn.grants = 0;
            self.evict();
        }
    }
}
