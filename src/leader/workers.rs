//! Tracks the workers that this leader has seen, their last claims, and whether they are draining. The list is in
//! memory only, so a new leader starts with an empty one.
//!
//! Invariants:
//! 1. Clients choose worker ids freely, so a worker is identified by its id and its [`WorkerOwner`]. Using another
//!    tenant's worker id has no effect on that tenant's worker.
//! 2. The list holds at most [`WORKERS`] entries. When it is full, the tenant with the most entries loses its oldest
//!    one.
//! 3. Workers that have been silent for [`FORGET_AFTER`] leave the list while it has more than [`KEPT_MIN`] entries.

mod hosts;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::ready_queue::ClaimFilter;
use crate::{Claim, KnownWorker};
use punctual_base::ids::{QueueId, QueueNo, TenantNo, WorkerId};
use punctual_base::limits::WORKERS;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::host::{FORGET_AFTER, NoteHosts};
use punctual_model::lease::Lease;

/// For the worker list's size limit, a worker counts as one extra entry per this many bytes of its queues, kinds and
/// labels.
const ENTRY_BYTES: usize = 1_024;
/// Approximate memory of a name in a set, besides its text.
const NAME_OVERHEAD: usize = 32;
/// Workers that have stopped sending requests are removed from the worker list only while it has more entries than
/// this. A shorter list uses little memory, so dead workers stay in it for users to see.
const KEPT_MIN: usize = 100;
/// How often the list is searched for workers to forget.
const FORGET_EVERY: Millis = Millis::minutes(10);

/// The scope of the token that a worker uses. `None`: it uses no token, like a node's built-in worker.
pub type WorkerOwner = Option<Arc<TokenScope>>;

/// The tenants and queues that a token can access.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct TokenScope {
    /// The name under which this token's workers are counted, when space in the worker list is divided among tenants.
    /// `None` for tokens that can access all tenants.
    pub share: Option<Arc<str>>,
    /// Tenant names and name prefixes. `None` means all tenants.
    pub tenants: Option<Vec<String>>,
    /// Queue names and name prefixes. `None` means all queues.
    pub queues: Option<Vec<String>>,
}

/// Identifies a worker.
pub type WorkerKey = (WorkerId, WorkerOwner);

/// Restricts which leases are released when a worker shuts down, to those that the caller may access. The default
/// covers all leases.
#[derive(Clone, Debug, Default)]
pub struct LeaseScope {
    /// `None` means all tenants.
    pub tenants: Option<BTreeSet<TenantNo>>,
    /// `None` means all queues.
    pub queues: Option<BTreeSet<QueueNo>>,
}

impl LeaseScope {
    /// Whether a lease is in the scope.
    #[must_use]
    pub fn covers(&self, lease: &Lease) -> bool {
        let (tenants, queues) = (self.tenants.as_ref(), self.queues.as_ref());
        tenants.is_none_or(|all| all.contains(&lease.tenant))
            && queues.is_none_or(|all| all.contains(&lease.queue))
    }
}

/// The queues and filter of a worker's last claim.
#[derive(Debug, Default, PartialEq, Eq, Hash)]
struct LastClaim {
    has_claimed: bool,
    queues: Vec<QueueId>,
    filter: ClaimFilter,
}

impl LastClaim {
    fn weight(&self) -> usize {
        let queues = self.queues.iter().map(|queue| queue.as_str().len());
        let kinds = self.filter.kinds.iter().flatten();
        let labels = self.filter.labels.iter();
        let names = queues
            .chain(kinds.map(|kind| kind.as_str().len()))
            .chain(labels.map(|(name, value)| name.len() + value.len()));
        1 + names.map(|bytes| bytes + NAME_OVERHEAD).sum::<usize>() / ENTRY_BYTES
    }
}

/// One worker's entry in the list. It must be cheap to clone, because the leader waits while the list is copied.
#[derive(Clone, Debug)]
pub struct WorkerEntry {
    last_claim: Arc<LastClaim>,
    first_seen_at: Timestamp,
    last_seen_at: Timestamp,
    polling: u32,
    draining: bool,
}

impl WorkerEntry {
    /// Whether the worker is polling, or has made a request within `span`.
    pub(crate) fn is_seen_within(&self, span: Millis, now: Timestamp) -> bool {
        self.polling > 0 || now.since(self.last_seen_at) < span
    }

    /// Converts the entry to its public type. The caller fills in `leased`.
    pub(crate) fn describe(&self, (worker, owner): WorkerKey) -> KnownWorker {
        KnownWorker {
            worker,
            owner,
            queues: self.last_claim.queues.clone(),
            first_seen_at: self.first_seen_at,
            last_seen_at: self.last_seen_at,
            leased: 0,
            polling: self.polling,
            draining: self.draining,
            filter: self.last_claim.filter.clone(),
            has_claimed: self.last_claim.has_claimed,
        }
    }
}

/// One tenant's entries in the list of workers.
#[derive(Debug, Default)]
struct TenantWorkers {
    weight: usize,
    by_time: BTreeSet<(Timestamp, WorkerKey)>,
}

#[derive(Debug, Default)]
pub struct WorkerRegistry {
    seen: BTreeMap<WorkerKey, WorkerEntry>,
    shares: BTreeMap<Option<Arc<str>>, TenantWorkers>,
    hosts: hosts::HostReports,
    bytes_max: Option<usize>,
    weight: usize,
    searched_at: Timestamp,
}

fn share_of((_, owner): &WorkerKey) -> Option<Arc<str>> {
    owner.as_ref().and_then(|scope| scope.share.clone())
}

impl WorkerRegistry {
    /// Creates a list that uses at most about `bytes_max`.
    pub(crate) fn within(bytes_max: Option<usize>) -> Self {
        Self {
            bytes_max,
            ..Self::default()
        }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.weight * ENTRY_BYTES
    }

    /// Records a request from a worker. Returns whether the worker is draining.
    pub fn record_request(&mut self, key: &WorkerKey, now: Timestamp) -> bool {
        self.update(key, now, None, 0)
    }

    /// Records the start of a claim and what it asks for. Returns whether the worker is draining.
    pub fn claim_started(&mut self, claim: &Claim, now: Timestamp) -> bool {
        let asked = LastClaim {
            has_claimed: true,
            queues: claim.queues.clone(),
            filter: ClaimFilter::of(claim),
        };
        self.update(&claim.worker_key(), now, Some(asked), 1)
    }

    fn update(
        &mut self,
        key: &WorkerKey,
        now: Timestamp,
        asked: Option<LastClaim>,
        polls: u32,
    ) -> bool {
        // Fast path: do not reorder an unchanged entry that was updated within the last second.
        if let Some(seen) = self.seen.get_mut(key)
            && now.since(seen.last_seen_at).0 < 1_000
            && asked
                .as_ref()
                .is_none_or(|asked| *asked == *seen.last_claim)
        {
            seen.polling = seen.polling.saturating_add(polls);
            return seen.draining;
        }
        let mut seen = self.remove(key).unwrap_or_else(|| WorkerEntry {
            last_claim: Arc::default(),
            first_seen_at: now,
            last_seen_at: now,
            polling: 0,
            draining: false,
        });
        // An unchanged claim keeps sharing its memory with a waiting host report.
        let changed = asked.filter(|asked| *asked != *seen.last_claim);
        seen.last_claim = changed.map_or(seen.last_claim, Arc::new);
        seen.last_seen_at = now;
        let hosts_max =
            self.bytes_max.unwrap_or(usize::MAX) / 4 / ENTRY_BYTES / seen.last_claim.weight();
        self.hosts.note(&seen.last_claim, now, hosts_max);
        seen.polling = seen.polling.saturating_add(polls);
        let (weight, draining) = (seen.last_claim.weight(), seen.draining);
        let affordable = self.bytes_max.unwrap_or(usize::MAX) / ENTRY_BYTES;
        while self.weight + weight > WORKERS.longest().min(affordable) && self.evict() {}
        let share = self.shares.entry(share_of(key)).or_default();
        share.by_time.insert((now, key.clone()));
        share.weight += weight;
        self.weight += weight;
        self.seen.insert(key.clone(), seen);
        draining
    }

    /// Removes the least recently seen worker of the tenant that uses most of the list. Returns `false` if the list is
    /// empty.
    fn evict(&mut self) -> bool {
        let largest = self.shares.values().max_by_key(|share| share.weight);
        let oldest = largest.and_then(|share| share.by_time.first().cloned());
        oldest.is_some_and(|(_, key)| self.remove(&key).is_some())
    }

    /// Removes the workers that have been silent for `FORGET_AFTER`, oldest first. Their leases have all expired by
    /// then.
    pub(crate) fn forget_silent(&mut self, now: Timestamp) {
        if now.since(self.searched_at) < FORGET_EVERY {
            return;
        }
        self.searched_at = now;
        let dead = self
            .seen
            .iter()
            .filter(|(_, it)| !it.is_seen_within(FORGET_AFTER, now));
        let mut dead = Vec::from_iter(dead.map(|(key, it)| (it.last_seen_at, key.clone())));
        dead.sort_unstable();
        dead.truncate(self.seen.len().saturating_sub(KEPT_MIN));
        for (_, key) in dead {
            self.remove(&key);
        }
    }

    /// Removes a worker from the list.
    pub fn remove(&mut self, key: &WorkerKey) -> Option<WorkerEntry> {
        let seen = self.seen.remove(key)?;
        let (name, weight) = (share_of(key), seen.last_claim.weight());
        self.weight -= weight;
        if let Some(share) = self.shares.get_mut(&name) {
            share.weight -= weight;
            share.by_time.remove(&(seen.last_seen_at, key.clone()));
            if share.by_time.is_empty() {
                self.shares.remove(&name);
            }
        }
        Some(seen)
    }

    /// Records the end of a claim.
    pub fn claim_ended(&mut self, key: &WorkerKey) {
        if let Some(seen) = self.seen.get_mut(key) {
            seen.polling = seen.polling.saturating_sub(1);
        }
    }

    /// Tells a worker to stop claiming. Returns `false` if it is not in the list.
    pub fn drain(&mut self, key: &WorkerKey) -> bool {
        let seen = self.seen.get_mut(key);
        seen.map(|seen| seen.draining = true).is_some()
    }

    /// Whether a worker was told to stop claiming.
    #[must_use]
    pub fn is_draining(&self, key: &WorkerKey) -> bool {
        self.seen.get(key).is_some_and(|seen| seen.draining)
    }

    /// The next commands that record the hosts of workers.
    pub fn host_reports(&mut self) -> Vec<NoteHosts> {
        self.hosts.take()
    }

    /// Empties the list.
    pub fn clear(&mut self) {
        *self = Self::within(self.bytes_max);
    }

    fn named<'a>(
        &'a self,
        id: &'a WorkerId,
    ) -> impl Iterator<Item = (&'a WorkerKey, &'a WorkerEntry)> {
        let from = self.seen.range((id.clone(), None)..);
        from.take_while(move |((worker, _), _)| worker == id)
    }

    /// The workers with this id, or all workers, in order of their ids.
    #[must_use]
    pub fn list(&self, id: Option<&WorkerId>) -> Vec<(WorkerKey, WorkerEntry)> {
        let copy = |(key, seen): (&WorkerKey, &WorkerEntry)| (key.clone(), seen.clone());
        match id {
            Some(id) => self.named(id).map(copy).collect(),
            None => self.seen.iter().map(copy).collect(),
        }
    }

    /// The entries of the workers that claim `tenant`'s jobs from `queue`, or from any queue if that is `None`.
    pub(crate) fn claiming(
        &self,
        tenant: TenantNo,
        queue: Option<&str>,
    ) -> Vec<(WorkerKey, WorkerEntry)> {
        let is_wanted = |(_, seen): &(&WorkerKey, &WorkerEntry)| {
            let LastClaim {
                has_claimed,
                queues,
                filter,
            } = &*seen.last_claim;
            *has_claimed
                && filter
                    .tenants
                    .as_ref()
                    .is_none_or(|all| all.contains(&tenant))
                && (queues.is_empty()
                    || queue.is_none_or(|name| queues.iter().any(|it| it.as_str() == name)))
        };
        let wanted = self.seen.iter().filter(is_wanted);
        wanted
            .map(|(key, seen)| (key.clone(), seen.clone()))
            .collect()
    }

    /// Tenants that run a worker of their own under this worker's id. Leases record only the id, so the leases of those
    /// tenants must not use up this worker's slots.
    #[must_use]
    pub fn other_tenants(&self, (id, owner): &WorkerKey) -> BTreeSet<TenantNo> {
        let mut tenants = BTreeSet::new();
        for (_, seen) in self.named(id).filter(|((_, other), _)| other != owner) {
            tenants.extend(seen.last_claim.filter.tenants.iter().flatten());
        }
        tenants
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::a_claim;

    fn key(tenant: &str, n: usize) -> WorkerKey {
        let scope = TokenScope {
            share: Some(tenant.into()),
            tenants: Some(vec![tenant.to_owned()]),
            queues: None,
        };
        let id = WorkerId::new(&format!("w{n}")).expect("a good name");
        (id, Some(Arc::new(scope)))
    }

    fn at(n: usize) -> Timestamp {
        Timestamp::EPOCH.plus(Millis(2_000 * n as u64))
    }

    #[test]
    fn a_full_list_drops_the_oldest_worker_of_the_largest_tenant() {
        let (mut workers, most) = (WorkerRegistry::default(), WORKERS.longest());
        workers.record_request(&key("quiet", 0), at(0));
        for n in 0..most - 1 {
            workers.record_request(&key("noisy", n), at(n + 1));
        }
        workers.record_request(&key("noisy", 0), at(most));
        workers.record_request(&key("noisy", most), at(most));
        assert_eq!(workers.seen.len(), most);
        assert!(!workers.drain(&key("noisy", 1)));
        assert!(workers.drain(&key("noisy", 0)));
        assert!(!workers.is_draining(&key("quiet", 0)));
        assert!(workers.drain(&key("quiet", 0)));
    }

    #[test]
    fn dead_workers_leave_a_long_list_after_a_week() {
        let mut workers = WorkerRegistry::default();
        let polling = a_claim(&key("a", 9_999).0, "q", 1, Millis::ZERO);
        workers.claim_started(&polling, at(0));
        for n in 0..300 {
            workers.record_request(&key("a", n), at(n));
        }
        workers.forget_silent(at(49).plus(FORGET_AFTER));
        assert_eq!(workers.seen.len(), 251);
        workers.forget_silent(at(0).plus(Millis::days(400)));
        assert_eq!((workers.seen.len(), workers.weight), (KEPT_MIN, KEPT_MIN));
        assert!(workers.drain(&key("a", 299)) && workers.drain(&polling.worker_key()));
    }

    #[test]
    fn a_worker_with_many_labels_counts_as_several() {
        let (mut workers, (id, owner)) = (WorkerRegistry::default(), key("a", 0));
        let claim = Claim {
            owner,
            labels: (0..32).map(|n| (n.to_string(), "x".repeat(255))).collect(),
            ..a_claim(&id, "q", 1, Millis::ZERO)
        };
        workers.claim_started(&claim, at(0));
        assert_eq!(workers.weight, 10);
        assert!(workers.remove(&claim.worker_key()).is_some());
        assert_eq!((workers.weight, workers.shares.len()), (0, 0));
    }

    #[test]
    fn every_listed_host_of_a_burst_is_reported() {
        let reported = |hosts| {
            let mut workers = WorkerRegistry::within(Some(100 * ENTRY_BYTES));
            for n in 0..hosts {
                let claim = Claim {
                    labels: [("host".to_owned(), format!("h{n}"))].into(),
                    ..a_claim(&key("a", n).0, "q", 1, Millis::ZERO)
                };
                workers.claim_started(&claim, at(0));
                workers.claim_started(&claim, at(1));
            }
            let reports = std::iter::from_fn(|| workers.host_reports().pop());
            reports.map(|it| it.workers.len()).sum::<usize>()
        };
        assert_eq!(reported(100), 100);
        assert_eq!(reported(900), 125, "evicted workers' reports are limited");
    }

    #[test]
    fn the_memory_limit_survives_a_change_of_leader() {
        let mut workers = WorkerRegistry::within(Some(10 * ENTRY_BYTES));
        workers.clear();
        for n in 0..20 {
            workers.record_request(&key("a", n), at(0));
        }
        assert_eq!(workers.seen.len(), 10);
    }
}
