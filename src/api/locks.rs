//! Provides a lock for each named object on the leader, so that concurrent edits of one schedule, queue or tenant take
//! turns instead of conflicting.
//!
//! Invariants: correctness never depends on these locks, because two nodes may briefly both act as leader; the state
//! machine compares and swaps. A lock without a holder or waiter uses no memory.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

type SharedLock = Arc<tokio::sync::Mutex<()>>;

#[derive(Debug, Default)]
pub struct ObjectLocks {
    slots: Arc<Mutex<BTreeMap<String, SharedLock>>>,
}

/// Holds the lock on one object until dropped.
#[derive(Debug)]
pub struct ObjectLockGuard {
    slots: Arc<Mutex<BTreeMap<String, SharedLock>>>,
    name: String,
    guard: Option<OwnedMutexGuard<()>>,
}

impl ObjectLocks {
    /// Locks the object `name`. Waiters are served in order of arrival. Dropping the future cancels the wait.
    pub async fn hold(&self, name: String) -> ObjectLockGuard {
        let slot = {
            let mut slots = self.slots.lock();
            Arc::clone(slots.entry(name.clone()).or_default())
        };
        // Create the guard before waiting, so that a cancelled waiter also cleans up the map entry.
        let mut held = ObjectLockGuard {
            slots: Arc::clone(&self.slots),
            name,
            guard: None,
        };
        held.guard = Some(slot.lock_owned().await);
        held
    }
}

impl Drop for ObjectLockGuard {
    fn drop(&mut self) {
        drop(self.guard.take());
        let mut slots = self.slots.lock();
        // No clone can be made while the map is locked, so a single reference means that the lock is unused.
        if slots
            .get(&self.name)
            .is_some_and(|slot| Arc::strong_count(slot) == 1)
        {
            slots.remove(&self.name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn holders_of_one_name_take_turns_and_leave_nothing_behind() {
        let locks = Arc::new(ObjectLocks::default());
        let first = locks.hold("a".into()).await;
        let other = locks.hold("b".into()).await;
        let waiting = {
            let locks = Arc::clone(&locks);
            async move { drop(locks.hold("a".into()).await) }
        };
        let mut waiting = Box::pin(waiting);
        assert!(futures::poll!(&mut waiting).is_pending());
        drop(first);
        waiting.await;
        drop(other);
        assert!(locks.slots.lock().is_empty());
    }

    #[tokio::test]
    async fn a_waiter_that_gives_up_is_forgotten() {
        let locks = ObjectLocks::default();
        let first = locks.hold("a".into()).await;
        {
            let mut waiting = Box::pin(locks.hold("a".into()));
            assert!(futures::poll!(&mut waiting).is_pending());
        }
        drop(first);
        assert!(locks.slots.lock().is_empty());
    }
}
