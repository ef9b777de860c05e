//! Unloads whole ready queues when there are too many for the memory budget. Even the smallest cache takes a few KiB,
//! and each tenant has one in every queue that it uses.
//!
//! Invariants:
//! 1. A tenant's ready queue is either loaded, or unloaded, or has no ready or leased jobs.
//! 2. An unloaded queue is loaded for a new job, for a claim that names it, or in its turn. Claims on all queues wait
//!    for the turns, because they would otherwise load every queue again at once.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::admission::memory::ALLOWANCE_MIN;
use crate::admission::{Admission, TenantQueueState};
use crate::fair_queue::FairQueue;
use crate::ready_queue::{ClaimFilter, ReadyQueue};
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_state::memory::MemoryState;

/// Memory of a loaded ready queue, besides its cached jobs.
pub(super) const QUEUE_BYTES: usize = 2_048;
const TURN_INTERVAL: Duration = Duration::from_millis(200);
const LOADS_PER_TURN: usize = 200;
const LOADS_PER_CLAIM: usize = 16;

type QueueKey = (QueueNo, TenantNo);

#[derive(Debug, Default)]
pub(super) struct UnloadedQueues {
    /// The number of leases in each unloaded queue. The state's count can be ahead of the changes seen so far.
    pub(super) leased: BTreeMap<QueueKey, u64>,
    turns: FairQueue<QueueKey>,
    /// The members of `turns`, which include queues that were loaded early.
    in_turns: BTreeSet<QueueKey>,
    last_turn: Option<Instant>,
}

impl UnloadedQueues {
    pub(super) fn insert(&mut self, key: QueueKey, leased: u64) {
        if self.last_turn.is_none() {
            self.last_turn = Some(Instant::now());
            tracing::warn!(
                "more queues have ready jobs than fit in memory, so some jobs start late; raise memory_limit"
            );
        }
        self.leased.insert(key, leased);
        if self.in_turns.insert(key) {
            self.turns.push(key.1, key);
        }
    }
}

impl TenantQueueState {
    /// The memory that only unloading frees. Larger caches are evicted instead.
    fn loaded_bytes(&self) -> usize {
        QUEUE_BYTES + self.ready.bytes() - self.evictable_bytes()
    }
}

impl Admission {
    /// Loaded queues get two thirds of [`punctual_budget::Part::Queues`], less their growth between two measurements.
    pub(super) fn loaded_bytes_max(&self) -> usize {
        self.bytes_max.map_or(usize::MAX, |max| max / 4 * 7)
    }

    pub(crate) fn loaded_bytes(&self) -> usize {
        let all = self.queues.values().flat_map(|it| it.tenants.values());
        all.map(|state| state.loaded_bytes()).sum()
    }

    /// Unloads the least recently used queues of the tenants that have the most, until the others fit.
    pub(super) fn unload_excess(&mut self) {
        let mut excess = self.loaded_bytes().saturating_sub(self.loaded_bytes_max());
        if excess > 0 {
            let mut loaded = Vec::new();
            for (queue, admission) in &self.queues {
                loaded.extend(admission.tenants.iter().map(|(tenant, state)| {
                    (
                        0,
                        Reverse(state.last_used),
                        *queue,
                        *tenant,
                        state.loaded_bytes(),
                    )
                }));
            }
            loaded.sort_unstable();
            let mut counts = BTreeMap::<TenantNo, usize>::new();
            for (rank, _, _, tenant, _) in &mut loaded {
                let count = counts.entry(*tenant).or_default();
                *count += 1;
                *rank = *count;
            }
            loaded.sort_unstable();
            while excess > 0
                && let Some((_, _, queue, tenant, bytes)) = loaded.pop()
            {
                if self.unload(queue, tenant) {
                    excess = excess.saturating_sub(bytes);
                }
            }
        }
        self.queues
            .retain(|_, it| !it.tenants.is_empty() || it.granting > 0 || it.reading > 0);
    }

    /// Returns `false` if the queue must stay loaded for a read or a grant that is in progress.
    pub(super) fn unload(&mut self, queue: QueueNo, tenant: TenantNo) -> bool {
        let is_granting = self.is_granting(tenant);
        let Some(admission) = self.queues.get_mut(&queue) else {
            return false;
        };
        let is_granting = is_granting && admission.granting > 0;
        let state = admission.tenants.get(&tenant);
        let Some(state) = state.filter(|it| !is_granting && it.ready.can_unload()) else {
            return false;
        };
        if let Some(key) = &state.sort_key {
            admission.tenant_order.remove(key);
        }
        self.unloaded.insert((queue, tenant), state.leased);
        admission.needs_page.remove(&tenant);
        admission.tenants.remove(&tenant);
        true
    }

    /// Loads a queue if it is unloaded, and returns whether it did. The jobs are read when a worker asks for them.
    pub(super) fn load(&mut self, memory: &MemoryState, key: QueueKey) -> bool {
        let leased = self.unloaded.leased.remove(&key);
        let Some(leased) = leased.filter(|it| *it > 0 || memory.counts.contains_key(&key)) else {
            return false;
        };
        self.open(memory, key.0, key.1, ReadyQueue::unread());
        self.with(key.0, key.1, |state| {
            state.leased = leased;
            state.ready.allow(ALLOWANCE_MIN);
            // The queue might be unloaded again before a scan for its keys ends.
            state.ready.end_first_scan();
        });
        true
    }

    /// Loads some of a queue's tenants for a claim that finds no job in it.
    pub(crate) fn load_for(&mut self, memory: &MemoryState, queue: QueueNo, filter: &ClaimFilter) {
        let all = (queue, TenantNo(0))..=(queue, TenantNo(u32::MAX));
        let keys = self.unloaded.leased.range(all).map(|(key, _)| *key);
        let keys = keys.filter(|key| filter.tenants.as_ref().is_none_or(|it| it.contains(&key.1)));
        for key in Vec::from_iter(keys.take(LOADS_PER_CLAIM)) {
            self.load(memory, key);
        }
    }

    /// When to call [`Self::load_in_turn`].
    pub(crate) fn next_load(&self) -> Option<Instant> {
        let last = self.unloaded.last_turn?;
        (!self.unloaded.turns.is_empty()).then(|| last + TURN_INTERVAL)
    }

    /// Loads the queues that have waited longest, with tenants taking turns. Returns those queues.
    pub(crate) fn load_in_turn(&mut self, memory: &MemoryState) -> Vec<QueueKey> {
        self.unloaded.last_turn = Some(Instant::now());
        let mut queues = Vec::new();
        for key in self.unloaded.turns.take(LOADS_PER_TURN) {
            self.unloaded.in_turns.remove(&key);
            queues.extend(self.load(memory, key).then_some(key));
        }
        queues
    }
}
