//! Wakes requests that wait for an execution to finish (`wait_ms`), as soon as this node applies the final state.
//!
//! Invariants:
//! 1. A request registers before it reads the state, so it cannot miss the end of the execution.
//! 2. At most [`WAITERS_MAX`] requests wait at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use punctual_base::ids::{ExecutionId, TenantNo};

/// Maximum number of waiting requests on one node.
pub const WAITERS_MAX: usize = 50_000;

type ExecutionKey = (ExecutionId, TenantNo);

#[derive(Debug, Default)]
struct WaiterTable {
    by_name: BTreeMap<ExecutionKey, BTreeMap<u64, oneshot::Sender<()>>>,
    next: u64,
    count: usize,
}

/// The requests that wait for executions to finish. Clones share the same list.
#[derive(Clone, Debug, Default)]
pub struct CompletionWaiters(Arc<Mutex<WaiterTable>>);

/// One request's registration. Dropping it unregisters the request.
#[derive(Debug)]
pub struct WaiterRegistration {
    waiters: CompletionWaiters,
    name: ExecutionKey,
    number: u64,
    notified: oneshot::Receiver<()>,
}

impl CompletionWaiters {
    /// Registers a waiter, or returns `None` if there are too many. Read the execution's state only after this call.
    #[must_use]
    pub fn register(&self, tenant: TenantNo, execution: ExecutionId) -> Option<WaiterRegistration> {
        let (tell, told) = oneshot::channel();
        let name = (execution, tenant);
        let mut waiting = self.0.lock();
        if waiting.count >= WAITERS_MAX {
            return None;
        }
        let number = waiting.next;
        waiting.next += 1;
        waiting.count += 1;
        let places = waiting.by_name.entry(name.clone()).or_default();
        places.insert(number, tell);
        Some(WaiterRegistration {
            waiters: self.clone(),
            name,
            number,
            notified: told,
        })
    }

    /// Wakes the requests that wait for this execution.
    pub fn announce(&self, tenant: TenantNo, execution: &ExecutionId) {
        let mut waiting = self.0.lock();
        if waiting.count == 0 {
            return;
        }
        let places = waiting.by_name.remove(&(execution.clone(), tenant));
        let places = places.unwrap_or_default();
        waiting.count -= places.len();
        drop(waiting);
        for tell in places.into_values() {
            let _gone = tell.send(());
        }
    }

    /// Wakes all waiters, so that they read the state again.
    pub fn announce_all(&self) {
        let all = std::mem::take(&mut *self.0.lock()).by_name;
        for tell in all.into_values().flat_map(BTreeMap::into_values) {
            let _gone = tell.send(());
        }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.lock().count
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

impl WaiterRegistration {
    /// Waits until the execution has finished or all waiters are woken.
    pub async fn notified(&mut self) {
        let _told_or_dropped = (&mut self.notified).await;
    }
}

impl Drop for WaiterRegistration {
    fn drop(&mut self) {
        let mut waiting = self.waiters.0.lock();
        let Some(places) = waiting.by_name.get_mut(&self.name) else {
            return;
        };
        let was_there = places.remove(&self.number).is_some();
        let is_empty = places.is_empty();
        if is_empty {
            waiting.by_name.remove(&self.name);
        }
        if was_there {
            waiting.count = waiting.count.saturating_sub(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_waiters_of_the_finished_execution_are_woken() {
        let waiters = CompletionWaiters::default();
        let id = |name: &str| ExecutionId::new(name).expect("a good name");
        let mut a = waiters.register(TenantNo(1), id("a")).expect("a place");
        let mut b = waiters.register(TenantNo(1), id("a")).expect("a place");
        let other = waiters.register(TenantNo(2), id("a")).expect("a place");
        waiters.announce(TenantNo(1), &id("a"));
        a.notified().await;
        b.notified().await;
        assert_eq!(waiters.len(), 1);
        drop(other);
        assert!(waiters.is_empty());
    }
}
