//! Keeps an in-memory timer for each lease's deadline. The stored lease remains the source of truth.
//!
//! Invariants:
//! 1. A renewal does not move the timer. When the timer fires, the leader checks the lease and sets a new timer if it
//!    is still valid. So renewals cost nothing here, and no lease expires early.
//! 2. A deadline earlier than the timer moves the timer immediately.

use std::collections::hash_map::Entry;

use crate::timing_wheel::{TimerKey, TimingWheel};
use punctual_base::time::{Millis, Timestamp};
use punctual_state::memory::{LeaseKey, MemoryState};

#[derive(Debug)]
struct LeaseTimer {
    token: u64,
    at: Timestamp,
    key: TimerKey,
}

#[derive(Debug)]
pub struct LeaseTimers {
    wheel: TimingWheel<LeaseKey>,
    watched: foldhash::HashMap<LeaseKey, LeaseTimer>,
}

impl LeaseTimers {
    /// Watches every live lease.
    #[must_use]
    pub fn rebuild(now: Timestamp, memory: &MemoryState, tick: Millis) -> Self {
        let mut new = Self {
            wheel: TimingWheel::new(now, tick),
            watched: foldhash::HashMap::default(),
        };
        for lease in memory.leases.values() {
            new.watch(
                (lease.execution.clone(), lease.tenant),
                lease.fencing_token,
                memory.lease_wakes_at(lease),
            );
        }
        new
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.watched.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.watched.is_empty()
    }

    /// Ensures that the lease's timer fires no later than `ends_at`.
    pub fn watch(&mut self, lease: LeaseKey, token: u64, ends_at: Timestamp) {
        let entry = self.watched.entry(lease.clone());
        if let Entry::Occupied(watched) = &entry {
            let watched = watched.get();
            if watched.token == token && watched.at <= ends_at {
                return;
            }
            self.wheel.cancel(watched.key);
        }
        let key = self.wheel.insert(ends_at, lease);
        let at = ends_at;
        entry.insert_entry(LeaseTimer { token, at, key });
    }

    /// Cancels the timer of a lease that ended.
    pub fn forget(&mut self, lease: &LeaseKey, token: u64) {
        if let Entry::Occupied(watched) = self.watched.entry(lease.clone())
            && watched.get().token == token
        {
            self.wheel.cancel(watched.remove().key);
        }
    }

    /// Leases whose timer has fired; they are no longer watched.
    pub fn advance(&mut self, now: Timestamp) -> Vec<LeaseKey> {
        let mut fired = Vec::new();
        self.wheel.advance(now, &mut fired);
        for lease in &fired {
            self.watched.remove(lease);
        }
        fired
    }

    /// When to call [`LeaseTimers::advance`] next.
    #[must_use]
    pub fn next_at(&self) -> Option<Timestamp> {
        self.wheel.next_at()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::timing_wheel::TICK;
    use punctual_base::ids::{ExecutionId, TenantNo};

    fn at(ms: u64) -> Timestamp {
        Timestamp::from_millis(1_800_000_000_000).plus(Millis(ms))
    }

    fn lease(name: &str) -> LeaseKey {
        (ExecutionId::new(name).expect("a good name"), TenantNo(1))
    }

    #[test]
    fn a_later_end_keeps_the_timer_and_an_earlier_one_moves_it() {
        let mut expiry = LeaseTimers::rebuild(at(0), &MemoryState::default(), TICK);
        expiry.watch(lease("a"), 1, at(1_000));
        expiry.watch(lease("a"), 1, at(9_000));
        assert_eq!(expiry.advance(at(1_000)), [lease("a")]);
        expiry.watch(lease("a"), 1, at(9_000));
        expiry.watch(lease("a"), 1, at(2_000));
        assert_eq!(expiry.advance(at(2_000)), [lease("a")]);
        assert!(expiry.is_empty());
    }

    #[test]
    fn a_new_lease_on_the_same_execution_replaces_the_old_one() {
        let mut expiry = LeaseTimers::rebuild(at(0), &MemoryState::default(), TICK);
        expiry.watch(lease("a"), 1, at(1_000));
        expiry.watch(lease("a"), 2, at(5_000));
        expiry.forget(&lease("a"), 1);
        assert!(expiry.advance(at(4_990)).is_empty());
        assert_eq!(expiry.advance(at(5_000)), [lease("a")]);
        expiry.watch(lease("b"), 3, at(6_000));
        expiry.forget(&lease("b"), 3);
        assert!(expiry.advance(at(9_000)).is_empty());
    }
}
