//! Lends the bytes of one part of the memory budget to requests, with a share for each tenant.
//!
//! Invariants:
//! 1. An eighth of a pool is kept for small amounts, which never wait behind large ones.
//! 2. Waiting tenants take turns, however many requests each has queued.
//! 3. An amount that exceeds the pool is granted when no other large amount is held.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::Notify;

use punctual_base::limits::tenant_share;
use punctual_base::width;

/// Amounts up to this size may use the lane for small amounts.
const SMALL_BYTES: usize = 128 * 1024;

/// The tenants of a token, or `None` for all tokens that can access every tenant.
type Share = Option<Arc<str>>;
/// Tokio's mutex serves waiters in order of arrival.
type Turn = tokio::sync::Mutex<()>;

/// How much of `size` a tenant may use while other tenants use `others`.
pub(super) const fn share_of(size: usize, others: usize) -> usize {
    width::to_usize(tenant_share(width::to_u64(size), width::to_u64(others)))
}

#[derive(Debug, Default)]
struct LaneUsage {
    total: usize,
    by_share: BTreeMap<Share, usize>,
}

impl LaneUsage {
    fn of(&self, share: &Share) -> usize {
        self.by_share.get(share).copied().unwrap_or(0)
    }
}

#[derive(Debug, Default)]
struct Lane {
    size: usize,
    usage: Mutex<LaneUsage>,
    tenant_turns: Mutex<BTreeMap<Share, Weak<Turn>>>,
    /// Held by the request that is served next. Each tenant has at most one request waiting for it.
    turn: Turn,
    freed: Notify,
}

impl Lane {
    fn new(size: usize) -> Arc<Self> {
        Arc::new(Self {
            size,
            ..Self::default()
        })
    }

    fn available(&self, usage: &LaneUsage, share: &Share) -> usize {
        match usage.of(share) {
            0 => self.size.saturating_sub(usage.total),
            own => share_of(self.size, usage.total - own).saturating_sub(own),
        }
    }

    fn add(self: &Arc<Self>, usage: &mut LaneUsage, share: &Share, bytes: usize) -> MemoryPermit {
        usage.total += bytes;
        *usage.by_share.entry(share.clone()).or_default() += bytes;
        MemoryPermit {
            lane: Arc::clone(self),
            share: share.clone(),
            bytes,
        }
    }

    fn try_take(self: &Arc<Self>, share: &Share, bytes: usize) -> Option<MemoryPermit> {
        let mut usage = self.usage.lock();
        (bytes <= self.available(&usage, share)).then(|| self.add(&mut usage, share, bytes))
    }

    fn has_waiters(&self) -> bool {
        self.turn.try_lock().is_err()
    }

    fn turn_of(&self, share: &Share) -> Arc<Turn> {
        let mut turns = self.tenant_turns.lock();
        turns.get(share).and_then(Weak::upgrade).unwrap_or_else(|| {
            turns.retain(|_, turn| turn.strong_count() > 0);
            let turn = Arc::default();
            turns.insert(share.clone(), Arc::downgrade(&turn));
            turn
        })
    }

    /// Repeats `attempt` whenever memory is freed, until it succeeds.
    async fn until<T>(&self, attempt: impl Fn() -> Option<T>) -> T {
        loop {
            let freed = self.freed.notified();
            if let Some(result) = attempt() {
                return result;
            }
            freed.await;
        }
    }

    async fn take(self: &Arc<Self>, share: &Share, bytes: usize) -> MemoryPermit {
        let bytes = bytes.min(self.size);
        let own_turn = self.turn_of(share);
        let _first_of_tenant = own_turn.lock().await;
        // A tenant that only waits for its own requests must not hold up the others.
        let own_max = share_of(self.size, 0).saturating_sub(bytes);
        self.until(|| (self.usage.lock().of(share) <= own_max).then_some(()))
            .await;
        let _first = self.turn.lock().await;
        self.until(|| self.try_take(share, bytes)).await
    }
}

/// One part of the memory budget.
#[derive(Debug)]
pub struct MemoryPool {
    small: Arc<Lane>,
    large: Arc<Lane>,
    measured: AtomicUsize,
}

impl MemoryPool {
    #[must_use]
    pub fn new(size: usize) -> Arc<Self> {
        Arc::new(Self {
            small: Lane::new(size / 8),
            large: Lane::new(size - size / 8),
            measured: AtomicUsize::new(0),
        })
    }

    #[must_use]
    pub fn size(&self) -> usize {
        self.small.size + self.large.size
    }

    #[must_use]
    pub fn used(&self) -> usize {
        self.lent() + self.measured.load(Ordering::Relaxed)
    }

    /// The bytes that permits hold.
    #[must_use]
    pub fn lent(&self) -> usize {
        [&self.small, &self.large]
            .iter()
            .map(|lane| lane.usage.lock().total)
            .sum()
    }

    /// Records the use of a part that is measured instead of lent.
    pub fn set_measured(&self, bytes: usize) {
        self.measured.store(bytes, Ordering::Relaxed);
    }

    /// Takes `bytes` if that needs no waiting.
    #[must_use]
    pub fn try_take(&self, share: &Share, bytes: usize) -> Option<MemoryPermit> {
        let lanes = [&self.small, &self.large].into_iter();
        let lanes = lanes.skip(usize::from(bytes > SMALL_BYTES));
        lanes
            .filter(|lane| !lane.has_waiters())
            .find_map(|lane| lane.try_take(share, bytes))
    }

    /// Like [`Self::try_take`], but leaves the lane for small amounts to others.
    #[must_use]
    pub fn try_take_large(&self, share: &Share, bytes: usize) -> Option<MemoryPermit> {
        self.large.try_take(share, bytes)
    }

    /// The largest amount that leaves `room` for others. Two such amounts never fit together.
    #[must_use]
    pub fn largest_leaving(&self, room: usize) -> usize {
        self.large
            .size
            .saturating_sub(room)
            .max(self.large.size / 2 + 1)
    }

    /// Waits for `bytes`, without a timeout.
    pub async fn take(&self, share: &Share, bytes: usize) -> MemoryPermit {
        match bytes > SMALL_BYTES {
            true => self.large.take(share, bytes).await,
            false => self.small.take(share, bytes).await,
        }
    }

    /// Counts memory that is already in use, even if the pool is full.
    #[must_use]
    pub fn charge(&self, share: &Share, bytes: usize) -> MemoryPermit {
        self.large.add(&mut self.large.usage.lock(), share, bytes)
    }

    /// The bytes that a tenant holds in large or charged amounts, and how many more it could take now.
    #[must_use]
    pub fn held_and_available(&self, share: &Share) -> (usize, usize) {
        let usage = self.large.usage.lock();
        (usage.of(share), self.large.available(&usage, share))
    }

    /// Whether charges have overfilled the pool, and this tenant holds more than a small amount of it.
    #[must_use]
    pub fn is_overdrawn_by(&self, share: &Share) -> bool {
        let usage = self.large.usage.lock();
        usage.total > self.size() && usage.of(share) > SMALL_BYTES
    }

    /// Waits until [`MemoryPool::is_overdrawn_by`] is false.
    pub async fn repaid_by(&self, share: &Share) {
        self.large
            .until(|| (!self.is_overdrawn_by(share)).then_some(()))
            .await;
    }

    /// Whether a request waits for memory that other tenants hold.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        self.small.has_waiters() || self.large.has_waiters()
    }
}

/// Holds bytes of a [`MemoryPool`] until dropped.
#[derive(Debug)]
pub struct MemoryPermit {
    lane: Arc<Lane>,
    share: Share,
    bytes: usize,
}

impl MemoryPermit {
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes
    }
}

impl PartialEq for MemoryPermit {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for MemoryPermit {}

impl Drop for MemoryPermit {
    fn drop(&mut self) {
        let mut usage = self.lane.usage.lock();
        usage.total -= self.bytes;
        if let Some(own) = usage.by_share.get_mut(&self.share) {
            *own -= self.bytes;
            if *own == 0 {
                usage.by_share.remove(&self.share);
            }
        }
        drop(usage);
        self.lane.freed.notify_waiters();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn a_quiet_tenant_overtakes_a_backlog_and_small_amounts_never_wait() {
        let (pool, served) = (MemoryPool::new(8 * MIB), Mutex::new(Vec::new()));
        let request = async |name: &'static str| {
            let share = Some(name.into());
            let _permit = pool.take(&share, 20 * MIB).await;
            assert!(pool.try_take(&share, MIB).is_none());
            assert!(pool.try_take(&share, 1_024).is_some());
            served.lock().push(name);
            tokio::task::yield_now().await;
        };
        futures::future::join_all(["a", "a", "a", "a", "quiet"].map(&request)).await;
        assert_eq!(*served.lock(), ["a", "quiet", "a", "a", "a"]);
        assert_eq!(pool.used(), 0);
    }

    #[test]
    fn the_largest_amount_leaves_room_but_not_for_its_like() {
        let (pool, other) = (MemoryPool::new(32 * MIB), Some("b".into()));
        let largest = pool.largest_leaving(13 * MIB);
        let _held = pool.try_take(&None, largest).unwrap();
        assert!(pool.try_take(&other, 13 * MIB).is_some());
        assert!(pool.try_take(&other, largest).is_none());
    }

    #[test]
    fn a_tenant_leaves_memory_for_the_next_and_pays_for_its_own_overdraft() {
        let (pool, a, b) = (
            MemoryPool::new(80 * MIB),
            Some("a".into()),
            Some("b".into()),
        );
        let held: Vec<_> = std::iter::from_fn(|| pool.try_take(&a, MIB)).collect();
        assert_eq!(held.len(), 63);
        assert!(pool.try_take(&b, 7 * MIB).is_some());
        let _unread = pool.charge(&a, 20 * MIB);
        assert!(pool.is_overdrawn_by(&a) && !pool.is_overdrawn_by(&b));
    }
}
