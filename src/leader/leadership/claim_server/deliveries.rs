//! Counts the responses that may have delivered each lease. A repeated claim gets the same leases again, so one dropped
//! response does not show that the worker lacks them.
//!
//! Invariants:
//! 1. A lease is released as undelivered only if every response with it was dropped.
//! 2. A lease that is being released is in no further response.

use std::collections::BTreeMap;

use crate::inbox::{LeaseIdentity, lease_identity};
use punctual_model::lease::Lease;
use punctual_state::memory::MemoryState;

/// Lists only live leases that were repeated or dropped. Every other lease counts as delivered once.
#[derive(Default)]
pub(super) struct Deliveries(BTreeMap<LeaseIdentity, u64>);

impl Deliveries {
    pub(super) fn note_repeated(&mut self, lease: &Lease) {
        *self.0.entry(lease_identity(lease)).or_insert(1) += 1;
    }

    /// Records a dropped response, and returns whether the lease must be released.
    pub(super) fn note_dropped(&mut self, memory: &MemoryState, lease: &LeaseIdentity) -> bool {
        if !is_live(memory, lease) {
            return false;
        }
        let count = self.0.entry(lease.clone()).or_insert(1);
        *count = count.saturating_sub(1);
        *count == 0
    }

    pub(super) fn is_releasing(&self, lease: &Lease) -> bool {
        self.0.get(&lease_identity(lease)) == Some(&0)
    }

    pub(super) fn forget(&mut self, lease: &LeaseIdentity) {
        self.0.remove(lease);
    }

    pub(super) fn forget_ended(&mut self, memory: &MemoryState) {
        self.0.retain(|lease, _| is_live(memory, lease));
    }
}

fn is_live(memory: &MemoryState, (tenant, execution, token): &LeaseIdentity) -> bool {
    memory
        .lease(*tenant, execution)
        .is_some_and(|lease| lease.fencing_token == *token)
}
