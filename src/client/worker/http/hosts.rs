//! Limits the number of concurrent HTTP jobs for each target host.
//!
//! Invariant: a host that hangs uses no more worker slots than its limit, so other hosts are still served.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// How long requests wait for a permit, counted from when the host's last permit was granted. With a separate timeout
/// for each request, a thousand requests to a hanging host would block the other slots for a thousand seconds.
const PATIENCE: Duration = Duration::from_secs(1);
/// Number of tracked hosts above which idle ones are forgotten.
const IDLE_MAX: usize = 256;

/// Limits concurrent requests with one semaphore for each host.
#[derive(Debug)]
pub(super) struct Hosts {
    /// Maximum number of concurrent requests to one host.
    share: usize,
    free: Mutex<BTreeMap<String, Host>>,
}

#[derive(Clone, Debug)]
struct Host {
    places: Arc<Semaphore>,
    /// When a request to this host last got a permit.
    entered: Instant,
}

impl Hosts {
    /// Creates a limiter that allows `share` concurrent requests to each host.
    pub(super) fn new(share: u32) -> Self {
        Self {
            share: usize::try_from(share).unwrap_or(usize::MAX).max(1),
            free: Mutex::default(),
        }
    }

    /// Waits for a permit. Returns `None` if the host is at its limit, and no request finished in time.
    pub(super) async fn enter(&self, host: &str) -> Option<OwnedSemaphorePermit> {
        let Host { places, entered } = {
            let mut free = self.free.lock();
            if free.len() > IDLE_MAX {
                free.retain(|_, host| host.places.available_permits() < self.share);
            }
            let new = || Host {
                places: Arc::new(Semaphore::new(self.share)),
                entered: Instant::now(),
            };
            free.entry(host.to_owned()).or_insert_with(new).clone()
        };
        let place = match Arc::clone(&places).try_acquire_owned() {
            Ok(place) => place,
            Err(_) => tokio::time::timeout_at(entered + PATIENCE, places.acquire_owned())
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
    async fn a_host_that_hangs_leaves_room_for_others() {
        let hosts = Hosts::new(6);
        let mut held = Vec::new();
        for _ in 0..6 {
            held.extend(hosts.enter("slow").await);
        }
        assert_eq!(held.len(), 6);
        let began = Instant::now();
        for _ in 0..100 {
            assert!(hosts.enter("slow").await.is_none());
        }
        assert!(began.elapsed() < 2 * PATIENCE, "only the first one waits");
        assert!(hosts.enter("other").await.is_some());
        held.pop();
        assert!(hosts.enter("slow").await.is_some());
        for n in 0..1_000 {
            assert!(hosts.enter(&format!("host-{n}")).await.is_some());
        }
        assert!(hosts.free.lock().len() <= IDLE_MAX + 1);
        assert!(
            hosts.free.lock().contains_key("slow"),
            "it has calls under way"
        );
    }

    #[tokio::test]
    async fn every_host_may_have_one() {
        assert!(Hosts::new(0).enter("a").await.is_some());
    }
}
