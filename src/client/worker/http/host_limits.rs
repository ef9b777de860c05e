//! Limits the number of concurrent HTTP jobs for each target host.
//!
//! Invariant: a host that hangs uses no more worker slots than its limit, so other hosts are still served.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// How long requests wait while their host is at its concurrency limit, counted from when a request to that host last
/// started. With a separate timeout for each request, a thousand requests to a hanging host would block the worker's
/// other slots for a thousand seconds.
const PERMIT_WAIT: Duration = Duration::from_secs(1);
/// Number of tracked hosts above which idle ones are forgotten.
const IDLE_MAX: usize = 256;

/// Limits concurrent requests with one semaphore for each host.
#[derive(Debug)]
pub(super) struct HostLimiter {
    /// Maximum number of concurrent requests to one host.
    share: usize,
    free: Mutex<BTreeMap<String, HostPermits>>,
}

#[derive(Clone, Debug)]
struct HostPermits {
    permits: Arc<Semaphore>,
    /// When a request to this host last got a permit.
    entered: Instant,
}

impl HostLimiter {
    /// Creates a limiter that allows `share` concurrent requests to each host.
    pub(super) fn new(share: u32) -> Self {
        Self {
            share: usize::try_from(share).unwrap_or(usize::MAX).max(1),
            free: Mutex::default(),
        }
    }

    /// Waits for a permit. Returns `None` if the host is at its limit, and no request finished in time.
    pub(super) async fn acquire(&self, host: &str) -> Option<OwnedSemaphorePermit> {
        let HostPermits {
            permits: places,
            entered,
        } = {
            let mut free = self.free.lock();
            if free.len() > IDLE_MAX {
                free.retain(|_, host| host.permits.available_permits() < self.share);
            }
            let new = || HostPermits {
                permits: Arc::new(Semaphore::new(self.share)),
                entered: Instant::now(),
            };
            free.entry(host.to_owned()).or_insert_with(new).clone()
        };
        let place = match Arc::clone(&places).try_acquire_owned() {
            Ok(place) => place,
            Err(_) => tokio::time::timeout_at(entered + PERMIT_WAIT, places.acquire_owned())
                .await
                .ok()?
                .ok()?,
        };
        if let Some(host) = self.free.lock().get_mut(host) {
            host.entered = Instant::now();
        }
        Some(place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hanging_host_does_not_block_other_hosts() {
        let hosts = HostLimiter::new(6);
        let mut held = Vec::new();
        for _ in 0..6 {
            held.extend(hosts.acquire("slow").await);
        }
        assert_eq!(held.len(), 6);
        let began = Instant::now();
        for _ in 0..100 {
            assert!(hosts.acquire("slow").await.is_none());
        }
        assert!(
            began.elapsed() < 2 * PERMIT_WAIT,
            "only the first one waits"
        );
        assert!(hosts.acquire("other").await.is_some());
        held.pop();
        assert!(hosts.acquire("slow").await.is_some());
        for n in 0..1_000 {
            assert!(hosts.acquire(&format!("host-{n}")).await.is_some());
        }
        assert!(hosts.free.lock().len() <= IDLE_MAX + 1);
        assert!(
            hosts.free.lock().contains_key("slow"),
            "it has calls under way"
        );
    }

    #[tokio::test]
    async fn the_limit_per_host_is_at_least_one() {
        assert!(HostLimiter::new(0).acquire("a").await.is_some());
    }
}
