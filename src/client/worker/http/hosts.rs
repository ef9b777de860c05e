//! The share of a worker that one host may take.
//!
//! Callers: `worker::http`. Invariant: a host that hangs leaves the slots beyond its share to the others.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Calls wait for a host that has taken one within this time. If each waited as long by itself, a thousand calls of a host that
/// hangs would keep all other slots for as many seconds.
const PATIENCE: Duration = Duration::from_secs(1);
/// Hosts without a call under way that are remembered.
const IDLE_MAX: usize = 256;

/// Calls under way, by host.
#[derive(Debug)]
pub(super) struct Hosts {
    /// Calls that one host may have at a time.
    share: usize,
    free: Mutex<BTreeMap<String, Host>>,
}

#[derive(Clone, Debug)]
struct Host {
    places: Arc<Semaphore>,
    /// When a call got a place last.
    entered: Instant,
}

impl Hosts {
    /// `share`: calls that one host may have at a time.
    pub(super) fn new(share: u32) -> Self {
        Self {
            share: usize::try_from(share).unwrap_or(usize::MAX).max(1),
            free: Mutex::default(),
        }
    }

    /// Waits for a place; `None`: the host has its share, and none ended in time.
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
