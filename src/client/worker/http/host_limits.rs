//! Limits the number of concurrent HTTP jobs for each target host.
//!
//! Invariants:
//! 1. A host that hangs uses no more worker slots than its limit, so other hosts are still served.
//! 2. A tenant uses only its share of a host's slots, so other tenants still reach that host.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use punctual_wire::limits::tenant_share;

/// How long requests wait while their host is at its concurrency limit, counted from when a request to that host last
/// started. With a separate timeout for each request, a thousand requests to a hanging host would block the worker's
/// other slots for a thousand seconds.
const PERMIT_WAIT: Duration = Duration::from_secs(1);
/// Number of tracked pairs of host and tenant above which idle ones are forgotten.
const IDLE_MAX: usize = 256;

/// Limits the concurrent requests to each host, in total and for each tenant.
#[derive(Debug)]
pub(super) struct HostLimiter {
    /// Maximum number of concurrent requests to one host.
    per_host: u64,
    /// Whether each tenant is limited to a share of `per_host`.
    is_shared: AtomicBool,
    /// By host and tenant.
    users: Mutex<BTreeMap<(String, String), Arc<HostUser>>>,
}

/// One tenant's requests to one host.
#[derive(Debug)]
struct HostUser {
    /// Makes the tenant's requests wait in order of arrival.
    turn: tokio::sync::Mutex<()>,
    /// Changes only while `host` is locked.
    own: Mutex<Usage>,
    /// The requests of all tenants.
    host: watch::Sender<Usage>,
}

#[derive(Clone, Copy, Debug)]
struct Usage {
    running: u64,
    /// When a request last got a permit.
    entered: Instant,
}

/// Holds one of a host's slots until dropped.
#[derive(Debug)]
pub(super) struct HostPermit(Arc<HostUser>);

impl Drop for HostPermit {
    fn drop(&mut self) {
        self.0.host.send_modify(|all| {
            all.running -= 1;
            self.0.own.lock().running -= 1;
        });
    }
}

impl HostLimiter {
    pub(super) fn new(per_host: u32, is_shared: bool) -> Self {
        Self {
            per_host: u64::from(per_host).max(1),
            is_shared: is_shared.into(),
            users: Mutex::default(),
        }
    }

    pub(super) fn set_shared(&self, is_shared: bool) {
        self.is_shared.store(is_shared, Ordering::Relaxed);
    }

    /// Waits for a permit. Returns `None` if the tenant has no free slot at the host, and no request finished in time.
    pub(super) async fn acquire(&self, host: &str, tenant: &str) -> Option<HostPermit> {
        let user = self.user(host, tenant);
        let since = {
            let (all, own) = (user.host.borrow(), user.own.lock());
            match own.running {
                _ if self.has_slot(&all, &own) => Instant::now(),
                0 => all.entered,
                _ => own.entered,
            }
        };
        let waiting = async {
            let (_turn, mut changes) = (user.turn.lock().await, user.host.subscribe());
            while !user
                .host
                .send_if_modified(|all| self.take(all, &mut user.own.lock()))
            {
                changes.changed().await.ok()?;
            }
            Some(HostPermit(Arc::clone(&user)))
        };
        tokio::time::timeout_at(since + PERMIT_WAIT, waiting)
            .await
            .ok()?
    }

    fn has_slot(&self, all: &Usage, own: &Usage) -> bool {
        match self.is_shared.load(Ordering::Relaxed) {
            true => own.running < tenant_share(self.per_host, all.running - own.running),
            false => all.running < self.per_host,
        }
    }

    fn take(&self, all: &mut Usage, own: &mut Usage) -> bool {
        let has_slot = self.has_slot(all, own);
        if has_slot {
            for usage in [all, own] {
                usage.running += 1;
                usage.entered = Instant::now();
            }
        }
        has_slot
    }

    fn user(&self, host: &str, tenant: &str) -> Arc<HostUser> {
        let mut users = self.users.lock();
        if users.len() > IDLE_MAX {
            users.retain(|_, user| Arc::strong_count(user) > 1);
        }
        let idle = Usage {
            running: 0,
            entered: Instant::now(),
        };
        let all = match users.range((host.to_owned(), String::new())..).next() {
            Some(((name, _), other)) if name == host => other.host.clone(),
            _ => watch::Sender::new(idle),
        };
        let user = users.entry((host.to_owned(), tenant.to_owned()));
        Arc::clone(user.or_insert_with(|| {
            Arc::new(HostUser {
                turn: tokio::sync::Mutex::default(),
                own: Mutex::new(idle),
                host: all,
            })
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_hanging_host_does_not_block_other_hosts() {
        let hosts = HostLimiter::new(6, false);
        let mut held = Vec::new();
        for _ in 0..6 {
            held.extend(hosts.acquire("slow", "a").await);
        }
        assert_eq!(held.len(), 6);
        let began = Instant::now();
        for _ in 0..100 {
            assert!(hosts.acquire("slow", "a").await.is_none());
        }
        assert!(
            began.elapsed() < 2 * PERMIT_WAIT,
            "only the first one waits"
        );
        assert!(hosts.acquire("other", "a").await.is_some());
        held.pop();
        assert!(hosts.acquire("slow", "a").await.is_some());
        for n in 0..1_000 {
            assert!(hosts.acquire(&format!("host-{n}"), "a").await.is_some());
        }
        assert!(hosts.users.lock().len() <= IDLE_MAX + 1);
        assert!(
            hosts
                .users
                .lock()
                .contains_key(&("slow".into(), "a".into())),
            "it has calls under way"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn a_tenant_leaves_slots_of_a_host_for_others() {
        let (hosts, mut held) = (HostLimiter::new(32, true), Vec::new());
        for (tenant, total) in [("a", 28), ("b", 31), ("c", 32)] {
            while let Some(permit) = hosts.acquire("host", tenant).await {
                held.push(permit);
            }
            assert_eq!(held.len(), total);
        }
        held.pop();
        let last = hosts.acquire("host", "c").await;
        let (next, ()) = tokio::join!(hosts.acquire("host", "d"), async { drop(last) });
        assert!(next.is_some(), "a waiting request gets the freed slot");
    }

    #[tokio::test]
    async fn the_limit_per_host_is_at_least_one() {
        assert!(HostLimiter::new(0, true).acquire("a", "a").await.is_some());
    }
}
