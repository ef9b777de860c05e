//! Lends a limited amount, such as bytes, connections or threads, to requests, with a share for each tenant.
//!
//! Invariants:
//! 1. An eighth of a pool of bytes is kept for small amounts, which never wait behind large ones.
//! 2. Waiting tenants take turns, however many requests each has queued.
//! 3. An amount that exceeds the pool is granted when no other large amount is held.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};

use crate::thresholds::SMALL_AMOUNT;
use punctual_base::limits::tenant_share;
use punctual_base::width;

/// The tenants of a token, or `None` for all tokens that can access every tenant.
pub type Share = Option<Arc<str>>;
/// Tokio's mutex serves waiters in order of arrival.
type Turn = tokio::sync::Mutex<()>;

/// How much of `size` a tenant may use while other tenants use `others`.
pub(super) const fn share_of(size: usize, others: usize) -> usize {
    width::to_usize(tenant_share(width::to_u64(size), width::to_u64(others)))
}

/// How a pool is divided.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sharing {
    /// Each share may use most of what the others leave free.
    Fair,
    /// Like `Fair`, but tokens that can access every tenant may use all of it.
    AmongTenants,
    /// Each share may use the whole size, whatever the others use.
    Separate,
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

#[derive(Debug)]
struct Lane {
    size: usize,
    sharing: Sharing,
    usage: Mutex<LaneUsage>,
    tenant_turns: Mutex<BTreeMap<Share, Weak<Turn>>>,
    /// Held by the request that is served next. Each tenant has at most one request waiting for it.
    turn: Semaphore,
    freed: Notify,
}

impl Lane {
    fn new(size: usize, sharing: Sharing) -> Arc<Self> {
        Arc::new(Self {
            size,
            sharing,
            usage: Mutex::default(),
            tenant_turns: Mutex::default(),
            turn: Semaphore::new(1),
            freed: Notify::new(),
        })
    }

    fn available(&self, usage: &LaneUsage, share: &Share) -> usize {
        let own = usage.of(share);
        let free = self.size.saturating_sub(usage.total);
        match self.sharing {
            Sharing::Separate => self.size.saturating_sub(own),
            Sharing::AmongTenants if share.is_none() => free,
            _ if own == 0 => free,
            _ => share_of(self.size, usage.total - own).saturating_sub(own),
        }
    }

    fn add(self: &Arc<Self>, usage: &mut LaneUsage, share: &Share, amount: usize) -> Permit {
        usage.total += amount;
        *usage.by_share.entry(share.clone()).or_default() += amount;
        Permit {
            lane: Arc::clone(self),
            share: share.clone(),
            amount,
        }
    }

    fn try_take(self: &Arc<Self>, share: &Share, amount: usize) -> Option<Permit> {
        let mut usage = self.usage.lock();
        (amount <= self.available(&usage, share)).then(|| self.add(&mut usage, share, amount))
    }

    fn has_waiters(&self) -> bool {
        self.turn.available_permits() == 0
    }

    fn is_waiting(&self, share: &Share) -> bool {
        let turns = self.tenant_turns.lock();
        turns.get(share).is_some_and(|turn| turn.strong_count() > 0)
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

    /// Repeats `attempt` whenever a permit is dropped, until it succeeds.
    async fn until<T>(&self, attempt: impl Fn() -> Option<T>) -> T {
        loop {
            let freed = self.freed.notified();
            if let Some(result) = attempt() {
                return result;
            }
            freed.await;
        }
    }

    async fn take(self: &Arc<Self>, share: &Share, amount: usize) -> Permit {
        let amount = amount.min(self.size);
        if !self.is_waiting(share)
            && !self.has_waiters()
            && let Some(permit) = self.try_take(share, amount)
        {
            return permit;
        }
        // Boxed, because every request's future would otherwise include the space for waiting.
        Box::pin(self.take_in_turn(share, amount)).await
    }

    async fn take_in_turn(self: &Arc<Self>, share: &Share, amount: usize) -> Permit {
        let own_turn = self.turn_of(share);
        let _first_of_tenant = own_turn.lock().await;
        if self.sharing == Sharing::Separate {
            return self.until(|| self.try_take(share, amount)).await;
        }
        // A tenant that only waits for its own requests must not hold up the others.
        let own_max = share_of(self.size, 0).saturating_sub(amount);
        self.until(|| (self.usage.lock().of(share) <= own_max).then_some(()))
            .await;
        let _first = self.turn.acquire().await;
        self.until(|| self.try_take(share, amount)).await
    }
}

/// A part of the memory budget, or a limit on concurrent requests.
#[derive(Debug)]
pub struct Pool {
    small: Arc<Lane>,
    large: Arc<Lane>,
    pub(crate) measured: AtomicUsize,
}

impl Pool {
    #[must_use]
    pub fn of_bytes(size: usize) -> Arc<Self> {
        Self::new(size, size / 8, Sharing::Fair)
    }

    /// Creates a pool that keeps `reserved` of its size for small amounts.
    #[must_use]
    pub fn new(size: usize, reserved: usize, sharing: Sharing) -> Arc<Self> {
        Arc::new(Self {
            small: Lane::new(reserved, sharing),
            large: Lane::new(size - reserved, sharing),
            measured: AtomicUsize::new(0),
        })
    }

    fn is_large(&self, amount: usize) -> bool {
        amount > SMALL_AMOUNT || self.small.size == 0
    }

    #[must_use]
    pub fn size(&self) -> usize {
        self.small.size + self.large.size
    }

    #[must_use]
    pub fn used(&self) -> usize {
        self.lent() + self.measured.load(Ordering::Relaxed)
    }

    /// The amount that permits hold.
    #[must_use]
    pub fn lent(&self) -> usize {
        let small = self.small.usage.lock().total;
        small + self.large.usage.lock().total
    }

    /// Takes `amount` if that needs no waiting.
    #[must_use]
    pub fn try_take(&self, share: &Share, amount: usize) -> Option<Permit> {
        let lanes = [&self.small, &self.large].into_iter();
        let lanes = lanes.skip(usize::from(self.is_large(amount)));
        lanes
            .filter(|lane| !lane.has_waiters())
            .find_map(|lane| lane.try_take(share, amount))
    }

    /// Like [`Self::try_take`], but leaves the lane for small amounts to others.
    #[must_use]
    pub fn try_take_large(&self, share: &Share, amount: usize) -> Option<Permit> {
        self.large.try_take(share, amount)
    }

    /// The largest amount that leaves `room` for others. Two such amounts never fit together.
    #[must_use]
    pub fn largest_leaving(&self, room: usize) -> usize {
        self.large
            .size
            .saturating_sub(room)
            .max(self.large.size / 2 + 1)
    }

    /// Waits for `amount`, without a timeout.
    pub async fn take(&self, share: &Share, amount: usize) -> Permit {
        match self.is_large(amount) {
            true => self.large.take(share, amount).await,
            false => self.small.take(share, amount).await,
        }
    }

    /// Counts memory that is already in use, even if the pool is full.
    #[must_use]
    pub fn charge(&self, share: &Share, amount: usize) -> Permit {
        self.large.add(&mut self.large.usage.lock(), share, amount)
    }

    /// What a tenant holds in large or charged amounts, and how much more it could take now.
    #[must_use]
    pub fn held_and_available(&self, share: &Share) -> (usize, usize) {
        let usage = self.large.usage.lock();
        (usage.of(share), self.large.available(&usage, share))
    }

    /// Whether charges have overfilled the pool, and this tenant holds more than a small amount of it.
    #[must_use]
    pub fn is_overdrawn_by(&self, share: &Share) -> bool {
        let usage = self.large.usage.lock();
        usage.total > self.size() && usage.of(share) > SMALL_AMOUNT
    }

    /// Waits until [`Pool::is_overdrawn_by`] is false.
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

/// Holds an amount of a [`Pool`] until dropped.
#[derive(Debug)]
pub struct Permit {
    lane: Arc<Lane>,
    share: Share,
    amount: usize,
}

impl Permit {
    #[must_use]
    pub const fn amount(&self) -> usize {
        self.amount
    }
}

impl PartialEq for Permit {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Permit {}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut usage = self.lane.usage.lock();
        usage.total -= self.amount;
        if let Some(own) = usage.by_share.get_mut(&self.share) {
            *own -= self.amount;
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
        let (pool, served) = (Pool::of_bytes(8 * MIB), Mutex::new(Vec::new()));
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
    fn every_tenant_leaves_slots_for_the_next() {
        let fill = |pool: &Pool, share: Option<&str>| {
            Vec::from_iter(std::iter::from_fn(|| {
                pool.try_take(&share.map(Arc::from), 1)
            }))
        };
        let pool = Pool::new(1_000, 0, Sharing::AmongTenants);
        let taken = [Some("a"), Some("b"), Some("c"), None].map(|share| fill(&pool, share));
        assert_eq!(taken.each_ref().map(Vec::len), [900, 90, 9, 1]);
        drop(taken);
        assert!(pool.large.usage.lock().by_share.is_empty());
        assert_eq!(fill(&pool, None).len(), 1_000);
        assert_eq!(
            fill(&Pool::new(1, 0, Sharing::AmongTenants), Some("a")).len(),
            1
        );
    }

    #[tokio::test]
    async fn separate_shares_wait_only_for_their_own_requests_in_order() {
        let pool = Pool::new(4, 0, Sharing::Separate);
        let share = Some("a".into());
        let held = pool.take(&share, 3).await;
        let mut large = Box::pin(pool.take(&share, usize::MAX));
        let mut small = Box::pin(pool.take(&share, 1));
        assert!(futures::poll!(&mut large).is_pending());
        assert!(futures::poll!(&mut small).is_pending());
        assert_eq!(pool.take(&Some("b".into()), 4).await.amount(), 4);
        drop(held);
        assert_eq!(large.await.amount(), 4);
        assert_eq!(small.await.amount(), 1);
    }

    #[test]
    fn the_largest_amount_leaves_room_but_not_for_its_like() {
        let (pool, other) = (Pool::of_bytes(32 * MIB), Some("b".into()));
        let largest = pool.largest_leaving(13 * MIB);
        let _held = pool.try_take(&None, largest).unwrap();
        assert!(pool.try_take(&other, 13 * MIB).is_some());
        assert!(pool.try_take(&other, largest).is_none());
    }

    #[test]
    fn a_tenant_leaves_memory_for_the_next_and_pays_for_its_own_overdraft() {
        let (pool, a, b) = (Pool::of_bytes(80 * MIB), Some("a".into()), Some("b".into()));
        let held: Vec<_> = std::iter::from_fn(|| pool.try_take(&a, MIB)).collect();
        assert_eq!(held.len(), 63);
        assert!(pool.try_take(&b, 7 * MIB).is_some());
        let _unread = pool.charge(&a, 20 * MIB);
        assert!(pool.is_overdrawn_by(&a) && !pool.is_overdrawn_by(&b));
    }
}
