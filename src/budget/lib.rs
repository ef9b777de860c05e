//! Divides a node's memory limit into parts, and tracks the use of each. Without a limit, the parts never fill.
//!
//! A request holds a [`Permit`] of a [`Pool`] while it runs. Replicated state is measured ([`StateUsage`]),
//! and the leader proposes no more of it when its part is full. Caches evict, and report their size.
//! All of these sizes are estimates, so large requests and the store's cache also follow the process's measured memory.
//!
//! Invariants:
//! 1. Applying a command never reads the node's own budget. It enforces only the replicated limits that the leader derives
//!    from its budget, so all nodes should have the same memory limit.
//! 2. A request that needs two pools takes [`Part::Bodies`] first, so requests never wait for each other in a circle.

mod pool;
mod state_usage;
pub mod thresholds;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

pub use pool::{Permit, Pool, Share, Sharing};
use punctual_base::time::Millis;
use punctual_base::width::to_u64;
pub use state_usage::StateUsage;

const MIB: usize = 1 << 20;
/// A smaller limit is divided like this one, because smaller parts could not serve requests.
const DIVIDED_MIN: usize = 128 * MIB;
/// The bytes of new large jobs that all tenants together may add each millisecond while compaction is behind.
const BACKLOG_WRITE_RATE: usize = 512;
/// How often a node measures its memory.
pub const MEASURE_INTERVAL: Duration = Duration::from_millis(50);

/// A part of the budget. `docs/reference/memory.md` describes each one.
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
    Queues,
}

impl Part {
    /// Every part in order of declaration, with its label in metrics.
    pub const ALL: [(Self, &'static str); 15] = [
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
        (Self::Queues, "queues"),
    ];

    /// The parts that borrow from the store's cache as they fill.
    const BORROWERS: [Self; 5] = [
        Self::Connections,
        Self::Waiting,
        Self::Leases,
        Self::Definitions,
        Self::Queues,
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
    /// The smallest `total` that a node can keep.
    pub minimum: usize,
    pub store_cache: usize,
    pub write_buffer: usize,
}

impl MemoryLimit {
    /// No limit: more memory than any machine has, but little enough that sums cannot overflow.
    pub const UNLIMITED: Self = Self::of_mebibytes(usize::MAX / 128 / MIB);

    #[must_use]
    pub fn is_limited(&self) -> bool {
        *self != Self::UNLIMITED
    }

    /// A limit with the default settings of the store.
    #[must_use]
    pub const fn of_mebibytes(total: usize) -> Self {
        Self {
            total: total * MIB,
            minimum: 2 * DIVIDED_MIN,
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
            Part::Queues => total / 32 * 3,
            Part::Workers => total / 64,
            Part::Pages => (total / 256).min(16 * MIB),
            Part::Connections => borrowable() / 8 * 3,
            Part::Waiting | Part::Leases => borrowable() / 4,
            Part::Definitions => borrowable() / 8,
        }
    }

    /// The size of a part, for a cache that uses its own defaults on a node without a limit.
    #[must_use]
    pub fn bound(&self, part: Part) -> Option<usize> {
        (*self != Self::UNLIMITED).then(|| self.size(part))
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
    pools: [Arc<Pool>; Part::ALL.len()],
    pub state: StateUsage,
    /// The anonymous memory of this process, or 0 where the system does not report it.
    resident: AtomicUsize,
    /// The number of files by which compaction is behind.
    compaction_backlog: AtomicU64,
    /// When each tenant may add its next large job, if compaction is still behind.
    next_large_write: Mutex<BTreeMap<Share, Instant>>,
}

impl MemoryBudget {
    #[must_use]
    pub fn new(limit: MemoryLimit) -> Self {
        Self {
            limit,
            pools: Part::ALL.map(|(part, _)| Pool::of_bytes(limit.size(part))),
            state: StateUsage::new(&limit),
            resident: AtomicUsize::new(0),
            compaction_backlog: AtomicU64::new(0),
            next_large_write: Mutex::default(),
        }
    }

    /// Whether the node has a memory limit. Without one, it skips measurements and keeps its batches large.
    #[must_use]
    pub fn is_limited(&self) -> bool {
        self.limit.is_limited()
    }

    /// Returns `size`, or without a memory limit a size that nothing reaches.
    #[must_use]
    pub fn threshold(&self, size: usize) -> usize {
        if self.is_limited() { size } else { usize::MAX }
    }

    /// Records the use of a part that is measured instead of lent.
    pub fn set_measured(&self, part: Part, bytes: usize) {
        self.pool(part).measured.store(bytes, Ordering::Relaxed);
    }

    #[must_use]
    pub const fn pool(&self, part: Part) -> &Arc<Pool> {
        &self.pools[part as usize]
    }

    /// The memory of one copy of the in-memory state.
    #[must_use]
    pub fn state_bytes(&self) -> usize {
        self.pool(Part::Leases).used() + self.pool(Part::Definitions).used()
    }

    /// The memory for the HTTP jobs that one node runs. The node borrows it from the store's cache.
    #[must_use]
    pub fn http_jobs_max(&self) -> usize {
        self.pool(Part::Leases).size()
    }

    /// The memory of a running HTTP job: its connection and response, and its payload as text, parsed and as a request.
    #[must_use]
    pub const fn http_job_bytes(payload: usize) -> usize {
        128 * 1024 + 3 * payload
    }

    pub fn set_compaction_backlog(&self, files: u64) {
        self.compaction_backlog.store(files, Ordering::Relaxed);
    }

    #[must_use]
    pub fn compaction_backlog(&self) -> u64 {
        self.compaction_backlog.load(Ordering::Relaxed)
    }

    /// The delay after each MiB of large rows that the leader writes. RocksDB stalls all writes at a backlog of 45 files,
    /// so the delay grows steeply before that.
    pub fn large_write_delay(&self) -> Millis {
        Millis(self.compaction_backlog().min(45).pow(2) / 4)
    }

    /// Waits until compaction has caught up or it is this tenant's turn, without a timeout. Small write buffers make many
    /// small files, and RocksDB stalls all writes when too many of them wait for compaction.
    pub async fn admit_large_write(&self, share: &Share, bytes: usize) {
        while self.compaction_backlog() > 0 && !self.take_write_turn(share, bytes) {
            tokio::time::sleep(MEASURE_INTERVAL).await;
        }
    }

    fn take_write_turn(&self, share: &Share, bytes: usize) -> bool {
        let (mut next, now) = (self.next_large_write.lock(), Instant::now());
        next.retain(|_, at| *at > now);
        if next.contains_key(share) {
            return false;
        }
        let pause = to_u64(bytes / BACKLOG_WRITE_RATE * (next.len() + 1));
        next.insert(share.clone(), now + Duration::from_millis(pause));
        true
    }

    pub fn set_resident(&self, bytes: usize) {
        // A smaller limit cannot be kept, so holding requests back for it would only stop the node from serving them.
        if self.limit.total >= self.limit.minimum {
            self.resident.store(bytes, Ordering::Relaxed);
        }
    }

    /// The measured memory and the limit, for messages.
    #[must_use]
    pub fn describe_use(&self) -> String {
        let resident = self.resident.load(Ordering::Relaxed);
        format!("{} of {} MiB", resident / MIB, self.limit.total / MIB)
    }

    /// By how much `bytes` more would exceed the limit, less a reserve for small requests, workers and Raft. Ordinary
    /// lists and batches may use more of the reserve than the cache and the largest requests.
    fn excess(&self, bytes: usize, is_ordinary: bool) -> usize {
        let reserve = (self.limit.total / 6).min(256 * MIB);
        let ceiling = self.limit.total - if is_ordinary { reserve / 2 } else { reserve };
        match self.resident.load(Ordering::Relaxed) {
            0 => 0,
            resident => (resident + bytes).saturating_sub(ceiling),
        }
    }

    /// Whether the process has room for `bytes` more, of which the caller has permits for `held`. An otherwise idle node
    /// always has: its allocator may keep freed memory, and no amount of waiting would return that.
    #[must_use]
    pub fn has_room(&self, bytes: usize, held: usize) -> bool {
        use Part::{Connections, Requests, Store, Waiting};
        let busy = [Store, Requests, Waiting, Connections].map(|part| self.pool(part));
        let lent = || busy.iter().map(|pool| pool.lent()).sum::<usize>();
        self.excess(bytes, bytes <= 16 * MIB) == 0 || lent() <= held + self.limit.total / 64
    }

    /// Waits until [`Self::has_room`], without a timeout. The caller's permits shrink the store's cache meanwhile.
    pub async fn room_for(&self, bytes: usize, held: usize) {
        while !self.has_room(bytes, held) {
            tokio::time::sleep(MEASURE_INTERVAL).await;
        }
    }

    /// The memory that the rows of a burst may use, of which they now use `held`. They grow until the process uses two
    /// thirds of its limit. Returns `None` if other work needs the memory, or if the process is not measured.
    #[must_use]
    pub fn burst_loan(&self, held: usize) -> Option<usize> {
        let (resident, wanted) = (self.resident.load(Ordering::Relaxed), self.wanted());
        let unused = (self.limit.total / 3 * 2).saturating_sub(resident + wanted);
        (resident > 0 && self.excess(wanted, false) == 0).then_some(held + unused)
    }

    /// The memory that large requests have permits for, and may not have allocated yet.
    fn wanted(&self) -> usize {
        self.pool(Part::Store).lent() + self.pool(Part::Requests).lent()
    }

    /// The capacity for a block cache of at most `max` bytes, which now holds `used` bytes.
    #[must_use]
    pub fn cache_capacity(&self, max: usize, used: usize) -> usize {
        // Shrink in steps, because evicted blocks leave the process only after a delay.
        let fitting = match self.excess(self.wanted(), false) {
            0 => max,
            excess => used.saturating_sub(excess / 4),
        };
        fitting
            .min(max.saturating_sub(self.borrowed()))
            .max(max / 8)
    }

    /// By how many bytes the store's cache must shrink for other parts, and for a request that exceeds its part.
    fn borrowed(&self) -> usize {
        let used: usize = Part::BORROWERS
            .iter()
            .map(|part| self.pool(*part).used())
            .sum();
        (used + self.pool(Part::Store).lent())
            .saturating_sub(self.limit.unassigned())
            .min(self.limit.store_cache / 2 + self.pool(Part::Queues).used())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn measured_memory_shrinks_the_cache_unless_the_limit_cannot_be_kept() {
        let capacity = |limit, resident| {
            let budget = MemoryBudget::new(MemoryLimit::of_mebibytes(limit));
            budget.set_resident(resident * MIB);
            budget.cache_capacity(40 * MIB, 30 * MIB) / MIB
        };
        assert_eq!([250, 290, 900].map(|it| capacity(300, it)), [40, 20, 5]);
        assert_eq!(capacity(128, 900), 40);
    }

    #[test]
    fn a_burst_borrows_unused_memory_and_returns_it_for_other_work() {
        let budget = MemoryBudget::new(MemoryLimit::of_mebibytes(600));
        let loan = |resident| {
            budget.set_resident(resident * MIB);
            budget.burst_loan(50 * MIB).map(|bytes| bytes / MIB)
        };
        assert_eq!(
            [0, 100, 490, 510].map(loan),
            [None, Some(350), Some(50), None]
        );
        let _request = budget
            .pool(Part::Requests)
            .try_take(&None, 15 * MIB)
            .unwrap();
        assert_eq!([100, 490].map(loan), [Some(335), None]);
    }

    #[test]
    fn an_unlimited_budget_admits_any_amount() {
        let budget = MemoryBudget::new(MemoryLimit::UNLIMITED);
        let tebibyte = MIB * MIB;
        budget.set_resident(tebibyte);
        // These two are caches with a fixed maximum.
        let parts = Part::ALL
            .iter()
            .filter(|(part, _)| ![Part::Raft, Part::Pages].contains(part));
        let held =
            Vec::from_iter(parts.map(|(part, _)| budget.pool(*part).try_take(&None, tebibyte)));
        assert!(held.iter().all(Option::is_some));
        assert!(budget.has_room(tebibyte, 0));
        assert_eq!(budget.threshold(1), usize::MAX);
        assert_eq!(budget.pool(Part::Pages).size(), 16 * MIB);
        assert_eq!(StateUsage::limits(&MemoryLimit::UNLIMITED), None);
    }

    #[test]
    fn the_manual_lists_every_part_with_its_size() {
        let page = include_str!("../../docs/reference/memory.md");
        for (part, name) in Part::ALL {
            let [small, large] =
                [256, 1_024].map(|it| (MemoryLimit::of_mebibytes(it).size(part) + MIB / 2) / MIB);
            let row = format!("\n| `{name}` | {small} | {large} | ");
            assert!(page.contains(&row), "memory.md needs the row{row}");
        }
        assert_eq!(page.matches("\n| `").count(), Part::ALL.len());
    }

    #[test]
    fn full_parts_fit_into_every_supported_limit() {
        for mebibytes in [256, 300, 512, 1_024, 65_536] {
            let limit = MemoryLimit::of_mebibytes(mebibytes);
            let budget = MemoryBudget::new(limit);
            assert_eq!(budget.borrowed(), 0);
            let mut used = limit.overhead();
            for (part, name) in Part::ALL {
                assert_eq!(part.name(), name);
                budget.set_measured(part, limit.size(part));
                used += limit.size(part);
            }
            assert!(used - budget.borrowed() <= limit.total, "{mebibytes}");
        }
    }
}
