//! Indexes waiting claims (workers' long-poll requests for jobs), so that the leader can find a claim for a job without
//! trying all of them.
//!
//! Invariants:
//! 1. Claims with the same queue and filter form a list in order of arrival. Only the first is tried, because the
//!    others accept the same jobs. Claims for all queues have separate lists, which are tried along with each queue's
//!    own.
//! 2. A claim is either waiting, has a grant in flight, or has ended. Each job goes to only one claim.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::BuildHasher;
use std::sync::Arc;

use tokio::time::Instant;

use crate::command_queues::EncodedCommand;
use crate::inbox::Reply;
use crate::ready_queue::ClaimFilter;
use crate::{Claim, ClaimOutcome};
use punctual_base::ids::{ExecutionId, QueueId, WorkerId};
use punctual_model::command::outcome::ReportResult;
use punctual_model::lease::Lease;
use punctual_state::memory::MemoryState;

/// A worker's request for jobs that has just arrived.
#[derive(Debug)]
pub struct NewClaim {
    /// Sequence number, in order of arrival.
    pub id: u64,
    pub claim: Claim,
    /// The worker's reports on earlier jobs, such as completions, moved out of `claim.reports` and encoded.
    pub reports: Vec<EncodedCommand>,
    /// Execution id and fencing token of each lease that the reports end.
    pub ended_leases: Vec<(ExecutionId, u64)>,
    /// Latest time for the response.
    pub deadline: Instant,
    pub reply: Reply<ClaimOutcome>,
}

/// A worker's request for jobs that has not had its response yet.
#[derive(Debug)]
pub struct PendingClaim {
    pub claim: Claim,
    /// Selects the jobs that the worker accepts.
    pub filter: Arc<ClaimFilter>,
    /// Latest time for the response.
    pub deadline: Instant,
    pub reply: Reply<ClaimOutcome>,
    /// Execution id and fencing token of each lease that the claim's reports end.
    pub ended_leases: Vec<(ExecutionId, u64)>,
    /// Results of the job reports, such as completions, that the worker sent with this request. Filled in once they are
    /// applied.
    pub reports: Vec<ReportResult>,
    /// Whether the claim's reports are in flight. The response must wait for their results.
    pub reporting: bool,
    /// Whether leases have been proposed for this request and await their outcome.
    pub granting: bool,
    /// Whether to respond as soon as no report or grant is in flight.
    pub ending: bool,
    /// The worker's total number of slots, if each tenant gets only a share of them.
    pub shared_slots: Option<u64>,
    /// The memory reserved for the leases that are being granted.
    pub memory: Option<punctual_budget::Permit>,
    filter_no: u32,
    waiting: bool,
}

impl PendingClaim {
    /// Whether the caller has stopped waiting for the response.
    #[must_use]
    pub fn is_gone(&self) -> bool {
        self.reply.is_closed()
    }

    /// Returns the live leases of an earlier claim with the same worker id and request id. The caller chooses both ids,
    /// so the result is limited to this claim's queues and tenants, which its token may access.
    pub fn earlier_leases<'a>(
        &'a self,
        memory: &'a MemoryState,
    ) -> impl Iterator<Item = &'a Lease> {
        let claim = &self.claim;
        let request = claim.request_id.as_deref();
        let keys = request.map(|id| memory.leases_of_claim(&claim.worker, id));
        let is_asked = move |lease: &Lease| {
            let is_its_queue = |id| memory.queue_numbers.get(id) == Some(&lease.queue);
            let tenants = claim.tenants.as_ref();
            (claim.queues.is_empty() || claim.queues.iter().any(is_its_queue))
                && !claim.passes_over(memory, lease.queue)
                && tenants.is_none_or(|tenants| tenants.contains(&lease.tenant))
        };
        let keys = keys.into_iter().flatten();
        keys.filter_map(move |key| memory.lease(key.1, &key.0).filter(|it| is_asked(it)))
    }
}

/// Maps a filter's number to the ids of its claims, in order of arrival.
type ClaimsByFilter = BTreeMap<u32, BTreeSet<u64>>;

#[derive(Debug, Default)]
pub struct Claims {
    by_id: foldhash::HashMap<u64, Box<PendingClaim>>,
    by_queue: BTreeMap<QueueId, ClaimsByFilter>,
    /// Waiting claims that accept jobs from any queue.
    everywhere: ClaimsByFilter,
    filters: BTreeMap<Arc<ClaimFilter>, (u32, u64)>,
    next_filter: u32,
    deadlines: BTreeSet<(Instant, u64)>,
    /// The latest claim for each [`Claims::request_hash`].
    by_request: foldhash::HashMap<u64, u64>,
    by_worker: foldhash::HashMap<WorkerId, BTreeSet<u64>>,
    waiting: usize,
}

impl Claims {
    /// Registers a claim without adding it to the waiting lists. Returns its encoded reports.
    pub fn admit(&mut self, new: NewClaim) -> Vec<EncodedCommand> {
        let claim = new.claim;
        let filter = Arc::new(ClaimFilter::of(&claim));
        let next = &mut self.next_filter;
        let (no, count) = self.filters.entry(Arc::clone(&filter)).or_insert_with(|| {
            *next = next.wrapping_add(1);
            (*next, 0)
        });
        *count += 1;
        let filter_no = *no;
        if let Some(name) = self.request_hash(&claim) {
            self.by_request.insert(name, new.id);
        }
        let of_worker = self.by_worker.entry(claim.worker.clone()).or_default();
        of_worker.insert(new.id);
        self.deadlines.insert((new.deadline, new.id));
        let waiter = PendingClaim {
            claim,
            filter,
            deadline: new.deadline,
            reply: new.reply,
            ended_leases: new.ended_leases,
            reports: Vec::new(),
            reporting: !new.reports.is_empty(),
            granting: false,
            ending: false,
            shared_slots: None,
            memory: None,
            filter_no,
            waiting: false,
        };
        self.by_id.insert(new.id, Box::new(waiter));
        new.reports
    }

    /// Hashes a claim's worker and request id. The hash key is random, so that a client cannot craft a collision with
    /// another client's claim.
    fn request_hash(&self, claim: &Claim) -> Option<u64> {
        let name = (&claim.worker, claim.request_id.as_ref()?);
        Some(self.by_request.hasher().hash_one(name))
    }

    #[must_use]
    pub fn get(&self, id: u64) -> Option<&PendingClaim> {
        self.by_id.get(&id).map(Box::as_ref)
    }

    pub fn get_mut(&mut self, id: u64) -> Option<&mut PendingClaim> {
        self.by_id.get_mut(&id).map(Box::as_mut)
    }

    /// The claim that `claim` repeats, if it is still being served: the same worker, request id, queues and tenants.
    #[must_use]
    pub fn repeated_by(&self, claim: &Claim) -> Option<u64> {
        let id = *self.by_request.get(&self.request_hash(claim)?)?;
        let earlier = &self.by_id.get(&id)?.claim;
        let is_same = earlier.worker == claim.worker
            && earlier.request_id == claim.request_id
            && earlier.queues == claim.queues
            && earlier.tenants == claim.tenants;
        is_same.then_some(id)
    }

    /// Returns the ids of a worker's pending requests for jobs.
    #[must_use]
    pub fn of_worker(&self, worker: &WorkerId) -> Vec<u64> {
        let ids = self.by_worker.get(worker);
        ids.map(|ids| ids.iter().copied().collect())
            .unwrap_or_default()
    }

    /// Adds a claim to the waiting lists of its queues, in order of arrival.
    pub fn wait(&mut self, id: u64) {
        let Some(waiter) = self.by_id.get_mut(&id).filter(|w| !w.waiting) else {
            return;
        };
        waiter.waiting = true;
        self.waiting += 1;
        let no = waiter.filter_no;
        if waiter.claim.queues.is_empty() {
            self.everywhere.entry(no).or_default().insert(id);
        }
        for queue in &waiter.claim.queues {
            let filters = self.by_queue.entry(queue.clone()).or_default();
            filters.entry(no).or_default().insert(id);
        }
    }

    /// Removes a claim from the waiting lists, but keeps it registered.
    pub fn leave(&mut self, id: u64) {
        let Some(waiter) = self.by_id.get_mut(&id).filter(|w| w.waiting) else {
            return;
        };
        waiter.waiting = false;
        self.waiting = self.waiting.saturating_sub(1);
        for queue in &waiter.claim.queues {
            let Some(filters) = self.by_queue.get_mut(queue) else {
                continue;
            };
            take_out(filters, waiter.filter_no, id);
            if filters.is_empty() {
                self.by_queue.remove(queue);
            }
        }
        if waiter.claim.queues.is_empty() {
            take_out(&mut self.everywhere, waiter.filter_no, id);
        }
    }

    /// Ends a claim.
    pub fn remove(&mut self, id: u64) -> Option<PendingClaim> {
        self.leave(id);
        let waiter = self.by_id.remove(&id)?;
        self.deadlines.remove(&(waiter.deadline, id));
        if let Some((_, count)) = self.filters.get_mut(&waiter.filter) {
            *count -= 1;
            if *count == 0 {
                self.filters.remove(&waiter.filter);
            }
        }
        let worker = &waiter.claim.worker;
        if let Some(name) = self.request_hash(&waiter.claim)
            && self.by_request.get(&name) == Some(&id)
        {
            self.by_request.remove(&name);
        }
        if let Some(ids) = self.by_worker.get_mut(worker) {
            ids.remove(&id);
            if ids.is_empty() {
                self.by_worker.remove(worker);
            }
        }
        Some(*waiter)
    }

    /// For each distinct job filter, returns the oldest claim that waits on `queue`. The result is in order of arrival.
    #[must_use]
    pub fn first_per_filter(&self, queue: &QueueId) -> Vec<u64> {
        let lists = self.lists_for(queue).flat_map(BTreeMap::values);
        let mut ids: Vec<u64> = lists.filter_map(|list| list.first().copied()).collect();
        ids.sort_unstable();
        ids
    }

    /// The waiting lists of claims that accept jobs from `queue`.
    fn lists_for(&self, queue: &QueueId) -> impl Iterator<Item = &ClaimsByFilter> {
        let own = self.by_queue.get(queue).into_iter();
        own.chain(std::iter::once(&self.everywhere))
    }

    /// Returns the next claim after `id` that waits on `queue` with the same filter.
    #[must_use]
    pub fn next_after(&self, queue: &QueueId, id: u64, filter: &ClaimFilter) -> Option<u64> {
        let (no, _) = self.filters.get(filter)?;
        let lists = self.lists_for(queue).filter_map(|lists| lists.get(no));
        lists
            .filter_map(|list| list.range(id + 1..).next().copied())
            .min()
    }

    /// Whether any claim is waiting for jobs from `queue`.
    #[must_use]
    pub fn is_awaited(&self, queue: &QueueId) -> bool {
        !self.everywhere.is_empty() || self.by_queue.contains_key(queue)
    }

    /// Returns the claims whose deadline has passed. Each is returned only once.
    pub fn overdue(&mut self, now: Instant) -> Vec<u64> {
        let over = self.deadlines.extract_if(..(now, u64::MAX), |_| true);
        over.map(|(_, id)| id).collect()
    }

    /// Gives a claim more time.
    pub fn postpone(&mut self, id: u64, deadline: Instant) {
        if let Some(waiter) = self.by_id.get_mut(&id) {
            self.deadlines.remove(&(waiter.deadline, id));
            waiter.deadline = deadline;
            self.deadlines.insert((deadline, id));
        }
    }

    /// The earliest deadline of any claim.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|(at, _)| *at)
    }

    /// Number of waiting claims.
    #[must_use]
    pub fn waiting(&self) -> usize {
        self.waiting
    }

    /// Removes and returns all claims, in order of arrival.
    pub fn drain(&mut self) -> impl Iterator<Item = PendingClaim> + use<> {
        let by_id = BTreeMap::from_iter(std::mem::take(self).by_id);
        by_id.into_values().map(|waiter| *waiter)
    }
}

fn take_out(filters: &mut ClaimsByFilter, no: u32, id: u64) {
    if let Some(list) = filters.get_mut(&no) {
        list.remove(&id);
        if list.is_empty() {
            filters.remove(&no);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use tokio::sync::oneshot;

    use super::*;
    use punctual_base::ids::Kind;
    use punctual_base::time::Millis;

    fn queue(name: &str) -> QueueId {
        QueueId::new(name).expect("a good name")
    }

    fn claim(id: u64, queues: &[&str], kind: Option<&str>) -> NewClaim {
        let kinds = kind.map(|k| vec![Kind::new(k).expect("a good kind")]);
        NewClaim {
            id,
            claim: Claim {
                tenants: None,
                owner: None,
                shares_slots: false,
                worker: WorkerId::new(&format!("w{id}")).expect("a good name"),
                request_id: Some(format!("r{id}")),
                queues: queues.iter().map(|q| queue(q)).collect(),
                max: 1,
                max_bytes: 1 << 20,
                wait: Millis::secs(1),
                lease: Millis::secs(30),
                slots: None,
                kinds,
                labels: BTreeMap::new(),
                start_confirmation: None,
                last_attempt_confirmation: None,
                reports: Vec::new(),
            },
            reports: Vec::new(),
            ended_leases: Vec::new(),
            deadline: Instant::now() + std::time::Duration::from_secs(id),
            reply: oneshot::channel().0,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_claim_of_each_filter_is_tried_first() {
        let mut claims = Claims::default();
        for (id, kind) in [(1, Some("a")), (2, None), (3, Some("a")), (4, None)] {
            claims.admit(claim(id, &["q", "r"], kind));
            claims.wait(id);
        }
        assert_eq!(claims.first_per_filter(&queue("q")), [1, 2]);
        let filter = Arc::clone(&claims.get(1).expect("it waits").filter);
        assert_eq!(claims.next_after(&queue("q"), 1, &filter), Some(3));
        claims.leave(1);
        assert_eq!(claims.first_per_filter(&queue("r")), [2, 3]);
        claims.wait(1);
        assert_eq!(
            claims.first_per_filter(&queue("q")),
            [1, 2],
            "it keeps its place"
        );
        assert_eq!(claims.first_per_filter(&queue("none")), Vec::<u64>::new());
    }

    #[tokio::test(start_paused = true)]
    async fn claims_for_all_queues_are_ordered_with_claims_for_one() {
        let mut claims = Claims::default();
        for (id, queues) in [(1, &["q"][..]), (2, &[]), (3, &["q"]), (4, &[])] {
            claims.admit(claim(id, queues, None));
            claims.wait(id);
        }
        let filter = Arc::clone(&claims.get(1).expect("it waits").filter);
        assert_eq!(claims.first_per_filter(&queue("q")), [1, 2]);
        assert_eq!(claims.first_per_filter(&queue("new")), [2]);
        let behind = |queue_name, id| claims.next_after(&queue(queue_name), id, &filter);
        let order = [
            behind("q", 1),
            behind("q", 2),
            behind("q", 3),
            behind("q", 4),
        ];
        assert_eq!(order, [Some(2), Some(3), Some(4), None]);
        assert_eq!(behind("new", 2), Some(4));
        for id in [2, 4] {
            assert!(claims.remove(id).is_some());
        }
        assert!(!claims.is_awaited(&queue("new")) && claims.is_awaited(&queue("q")));
    }

    #[tokio::test(start_paused = true)]
    async fn nothing_is_left_of_claims_that_ended() {
        let mut claims = Claims::default();
        for id in 1..5 {
            claims.admit(claim(id, &["q"], Some("a")));
            claims.wait(id);
        }
        assert_eq!(claims.repeated_by(&claim(2, &["q"], None).claim), Some(2));
        assert_eq!(claims.repeated_by(&claim(2, &["r"], None).claim), None);
        let later = Instant::now() + std::time::Duration::from_secs(2);
        assert_eq!(claims.overdue(later), [1, 2]);
        for id in 1..5 {
            assert!(claims.remove(id).is_some());
        }
        assert_eq!(claims.waiting(), 0);
        assert!(!claims.is_awaited(&queue("q")));
        assert_eq!(claims.next_deadline(), None);
        assert!(claims.filters.is_empty() && claims.by_worker.is_empty());
        assert!(claims.by_request.is_empty());
    }
}
