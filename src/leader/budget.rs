//! Divides a node's memory limit into parts, and tracks the use of each. A node without a limit has no budget.
//!
//! A request holds a [`MemoryPermit`] of a [`MemoryPool`] while it runs. Replicated state is measured ([`StateUsage`]),
//! and the leader proposes no more of it when its part is full. Caches evict, and report their size.
//!
//! Invariants:
//! 1. Applying a command never depends on the budget, so nodes may have different limits.
//! 2. A request that needs two pools takes [`Part::Bodies`] first, so requests never wait for each other in a circle.

mod pool;
mod state_usage;

use std::sync::Arc;

pub use pool::{MemoryPermit, MemoryPool};
pub use state_usage::StateUsage;

const MIB: usize = 1 << 20;
/// A smaller limit is divided like this one, because smaller parts could not serve requests.
const DIVIDED_MIN: usize = 128 * MIB;

/// A part of the budget. `docs/concepts/scaling.md` describes each one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Store,
    Raft,
    Connections,
    Waiting,
    Bodies,
    Requests,
    Reports,
    Claims,
    Leases,
    Definitions,
    Ready,
    Timers,
    Workers,
    Pages,
}

impl Part {
    /// Every part in order of declaration, with its label in metrics.
    pub const ALL: [(Self, &'static str); 14] = [
        (Self::Store, "store"),
        (Self::Raft, "raft"),
        (Self::Connections, "connections"),
        (Self::Waiting, "waiting"),
        (Self::Bodies, "bodies"),
        (Self::Requests, "requests"),
        (Self::Reports, "reports"),
        (Self::Claims, "claims"),
        (Self::Leases, "leases"),
        (Self::Definitions, "definitions"),
        (Self::Ready, "ready"),
        (Self::Timers, "timers"),
        (Self::Workers, "workers"),
        (Self::Pages, "pages"),
    ];

    /// The parts that borrow from the store's cache as they fill.
    const BORROWERS: [Self; 4] = [
        Self::Connections,
        Self::Waiting,
        Self::Leases,
        Self::Definitions,
    ];

    #[must_use]
    pub const fn name(self) -> &'static str {
        Self::ALL[self as usize].1
    }
}

/// A node's memory limit and the store's settings, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryLimit {
    pub total: usize,
    pub store_cache: usize,
    pub write_buffer: usize,
}

impl MemoryLimit {
    /// A limit with the default settings of the store.
    #[cfg(any(test, feature = "testing"))]
    #[must_use]
    pub const fn of_mebibytes(total: usize) -> Self {
        Self {
            total: total * MIB,
            store_cache: total * MIB / 4,
            write_buffer: total * MIB / 16,
        }
    }

    /// The size of a part in bytes.
    #[must_use]
    pub fn size(&self, part: Part) -> usize {
        let total = self.total.max(DIVIDED_MIN);
        let borrowable = || self.unassigned() + self.store_cache / 2;
        match part {
            Part::Store => self.store_cache + self.write_buffer,
            Part::Raft => (total / 32).min(64 * MIB),
            Part::Bodies => total / 16,
            Part::Requests => (total / 8).min(16 * MIB + total / 16),
            Part::Reports | Part::Claims | Part::Ready | Part::Timers => total / 32,
            Part::Workers => total / 64,
            Part::Pages => (total / 256).min(16 * MIB),
            Part::Connections => borrowable() / 8 * 3,
            Part::Waiting | Part::Leases => borrowable() / 4,
            Part::Definitions => borrowable() / 8,
        }
    }

    /// Memory in no part: the program's own data, thread stacks, compactions, and pages that the allocator keeps.
    const fn overhead(&self) -> usize {
        32 * MIB + self.total / 8
    }

    /// What [`Part::BORROWERS`] may use before the store's cache shrinks.
    fn unassigned(&self) -> usize {
        let fixed = Part::ALL
            .iter()
            .filter(|(part, _)| !Part::BORROWERS.contains(part));
        let assigned: usize = fixed.map(|(part, _)| self.size(*part)).sum();
        let left = self.total.saturating_sub(assigned + self.overhead());
        left.max(self.total.max(DIVIDED_MIN) / 16)
    }
}

#[derive(Debug)]
pub struct MemoryBudget {
    limit: MemoryLimit,
    pools: [Arc<MemoryPool>; Part::ALL.len()],
    pub state: StateUsage,
}

impl MemoryBudget {
    #[must_use]
    pub fn new(limit: MemoryLimit) -> Self {
        Self {
            limit,
            pools: Part::ALL.map(|(part, _)| MemoryPool::new(limit.size(part))),
            state: StateUsage::new(limit.size(Part::Leases), limit.size(Part::Definitions)),
        }
    }

    #[must_use]
    pub const fn pool(&self, part: Part) -> &Arc<MemoryPool> {
        &self.pools[part as usize]
    }

    /// By how many bytes the store's cache must shrink for other parts, and for a request that exceeds its part.
    #[must_use]
    pub fn borrowed(&self) -> usize {
        let used: usize = Part::BORROWERS
            .iter()
            .map(|part| self.pool(*part).used())
            .sum();
        (used + self.pool(Part::Store).lent())
            .saturating_sub(self.limit.unassigned())
            .min(self.limit.store_cache / 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_parts_fit_into_every_supported_limit() {
        for mebibytes in [256, 300, 512, 1_024, 65_536] {
            let limit = MemoryLimit::of_mebibytes(mebibytes);
            let budget = MemoryBudget::new(limit);
            assert_eq!(budget.borrowed(), 0);
            let mut used = limit.overhead();
            for (part, name) in Part::ALL {
                assert_eq!(part.name(), name);
                budget.pool(part).set_measured(limit.size(part));
                used += limit.size(part);
            }
            assert!(used - budget.borrowed() <= limit.total, "{mebibytes}");
        }
    }
}
