//! Chooses which ready jobs a worker gets next. It shares each queue fairly among tenants, and skips jobs that a limit
//! or pause blocks, so that the state machine will accept the proposed leases (grants).
//!
//! Invariants:
//! 1. Within a queue, the tenant with the fewest leases per weight goes first. Virtual time breaks ties: each pick
//!    costs 1 / weight, which is deficit round robin with a quantum of one. With `priority_first`, priority comes
//!    before both.
//! 2. Blocked work is skipped as a group. A blocked tenant, queue, kind or concurrency key is not considered again
//!    until an event or a timer unblocks it.
//! 3. Grants in flight count as leases, so that no slot is used twice. The state machine checks everything again.

mod blocked_jobs;
mod grant_conditions;
mod grant_outcomes;
pub(crate) mod http_jobs;
pub(crate) mod memory;
mod tenant_order;
mod tenant_slot_limits;
mod unloading;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use crate::admission::grant_conditions::{
    CircuitBreakerUsage, GrantCheck, ageing, has_fair_keys, is_limited, is_priority_first, weight,
};
use crate::ready_queue::page::{ReadyPage, ReadyPageRequest};
use crate::ready_queue::{ClaimFilter, JobClassBlocker, QueuePosition, ReadyJob, ReadyQueue};
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::{LineValue, ReadyItem};
use punctual_model::suspicion::Suspicion;
use punctual_state::memory::MemoryState;

/// Fixed-point scale for fair queueing: the cost of one lease at weight 1.
const UNIT: u64 = 1 << 20;
/// How long to skip a queue or tenant after the state machine unexpectedly rejected a grant for it.
const REJECTION_BACKOFF: Millis = Millis(100);

/// Sort key that decides which tenant of a queue is served next: priority rank, leases per weight, virtual time,
/// tenant.
type TenantSortKey = (u64, u64, u64, TenantNo);

#[derive(Debug, Default)]
struct TenantQueueState {
    ready: ReadyQueue,
    sort_key: Option<TenantSortKey>,
    leased: u64,
    /// Executions counted in `leased` whose lease has been reported as ended, although the report is not applied yet.
    ending: foldhash::HashSet<ExecutionId>,
    virtual_time: u64,
    weight: u64,
    blocked: bool,
    /// The value of [`Admission::picks`] when the queue was last loaded or picked from.
    last_used: u64,
}

#[derive(Debug, Default)]
struct QueueAdmission {
    /// Boxed, because a map allocates eleven values at a time, and most queues have one tenant.
    tenants: BTreeMap<TenantNo, Box<TenantQueueState>>,
    tenant_order: BTreeSet<TenantSortKey>,
    priority_first: bool,
    granting: u64,
    /// Sequence number of the last pick from this queue (see [`Admission::picks`]). The least recently served queue has
    /// the lowest.
    last_pick: u64,
    virtual_time: u64,
    blocked_until: Option<Timestamp>,
    /// Tenants whose ready queue needs another page from the store.
    needs_page: BTreeSet<TenantNo>,
    /// Number of page reads in progress.
    reading: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WakeTarget {
    Queue(QueueNo),
    Tenant(TenantNo),
    Held(QueueNo, TenantNo, JobClassBlocker),
    /// The ready queues in [`Admission::taking_turns`].
    Turns,
}

pub use tenant_slot_limits::TenantSlotUsage;

/// The filter and remaining limits of a worker's request for jobs, while the leader picks jobs for it.
pub struct JobPickRequest<'a> {
    /// Selects the jobs that the worker accepts. It narrows when a crash suspect is picked.
    pub filter: Cow<'a, ClaimFilter>,
    /// Leases still wanted.
    pub max: usize,
    /// Payload bytes still allowed.
    pub bytes: u64,
    /// Whether no job has been picked for the claim yet. The first job may exceed the byte limit.
    pub first: bool,
    /// Each tenant's share of the worker's slots. With `None`, any tenant may use all slots.
    pub shares: Option<TenantSlotUsage>,
    /// The memory left for this grant, if the node has a memory limit.
    pub memory: Option<memory::GrantMemory<'a>>,
}

#[derive(Debug, Default)]
pub struct Admission {
    queues: BTreeMap<QueueNo, QueueAdmission>,
    tenant_granting: BTreeMap<TenantNo, u64>,
    /// For each tenant, the queues in which its own pause or limit blocks it.
    blocked: BTreeMap<TenantNo, BTreeSet<QueueNo>>,
    tenant_blocked_until: BTreeMap<TenantNo, Timestamp>,
    /// For each concurrency key, the queues in which it blocks jobs.
    key_holds: BTreeMap<(TenantNo, String), BTreeSet<QueueNo>>,
    wakes: BTreeSet<(Timestamp, WakeTarget)>,
    picked: CircuitBreakerUsage,
    picks: u64,
    /// Queues that a cluster-wide limit blocks until any lease ends.
    behind_cluster: BTreeSet<QueueNo>,
    under_way: blocked_jobs::GrantsInFlight,
    /// Ready queues with more blocked keys or kinds than fit in memory.
    taking_turns: BTreeSet<(QueueNo, TenantNo)>,
    unloaded: unloading::UnloadedQueues,
    bytes_max: Option<usize>,
    /// How much the caches may have grown since they were last measured.
    bytes_added: usize,
}

impl Admission {
    /// Creates an in-memory ready queue for each queue and tenant with ready or leased jobs. Does not read the store.
    /// `bytes_max` limits the large caches, and the pages that are being read need a quarter of it.
    #[must_use]
    pub fn rebuild(memory: &MemoryState, bytes_max: Option<usize>) -> Self {
        let mut new = Self {
            bytes_max,
            ..Self::default()
        };
        for ((queue, tenant), counts) in &memory.counts {
            if new.bytes_added > new.loaded_bytes_max() && counts.ready + counts.leased > 0 {
                new.unloaded.insert((*queue, *tenant), counts.leased);
            } else if counts.ready > 0 {
                new.open(memory, *queue, *tenant, ReadyQueue::unread());
            } else if counts.leased > 0 {
                // Track these leases from now on. If the count were read later, it could already exclude leases whose
                // end the leader has not been told about yet, and those would be subtracted twice.
                new.open(memory, *queue, *tenant, ReadyQueue::empty());
            }
        }
        new
    }

    fn open(
        &mut self,
        memory: &MemoryState,
        queue: QueueNo,
        tenant: TenantNo,
        mut ready: ReadyQueue,
    ) {
        ready.age_by(ageing(memory, queue));
        ready.set_fair_keys(has_fair_keys(memory, queue));
        if let Some(bytes) = self.bytes_max {
            ready.allow(bytes / 4);
            // Its first job takes as much again.
            self.bytes_added += 2 * unloading::QUEUE_BYTES;
            self.picks += 1;
        }
        let state = self.queues.entry(queue).or_insert_with(|| QueueAdmission {
            priority_first: is_priority_first(memory, queue),
            ..QueueAdmission::default()
        });
        let counts = memory.counts.get(&(queue, tenant));
        let sharer = TenantQueueState {
            ready,
            last_used: self.picks,
            leased: counts.map_or(0, |c| c.leased),
            virtual_time: state.virtual_time,
            weight: weight(memory, queue, tenant),
            ..TenantQueueState::default()
        };
        if sharer.ready.wants_page() {
            state.needs_page.insert(tenant);
        }
        state.tenants.insert(tenant, Box::new(sharer));
    }

    /// Adds a job that became ready.
    pub fn offer(&mut self, memory: &MemoryState, item: ReadyItem) {
        let (queue, tenant) = (item.queue, item.tenant);
        let known = self
            .queues
            .get(&queue)
            .is_some_and(|q| q.tenants.contains_key(&tenant));
        if !known && !self.load(memory, (queue, tenant)) {
            // An untracked ready queue was empty until now, so there is nothing to read from the store.
            self.open(memory, queue, tenant, ReadyQueue::empty());
        }
        let is_notification = item.hint.kind.as_str() == punctual_model::channel::KIND;
        let offer = offer_of(memory, item);
        let mut added = 0;
        self.with(queue, tenant, |sharer| {
            // A pause may have blocked the whole tenant before it had a channel.
            sharer.blocked &= !is_notification;
            added = sharer.ready.prepare_for(&offer.value);
            sharer.ready.offer(offer);
        });
        self.bytes_added += added;
    }

    /// Removes a job that is no longer ready.
    pub fn withdraw(&mut self, queue: QueueNo, tenant: TenantNo, order: &QueuePosition) {
        self.with(queue, tenant, |sharer| sharer.ready.withdraw(order));
    }

    /// Picks up to `want.max` jobs from `queue`. They count as in flight until [`Admission::granted`] or
    /// [`Admission::rejected`] is called.
    pub fn pick(
        &mut self,
        memory: &MemoryState,
        now: Timestamp,
        queue: QueueNo,
        want: &mut JobPickRequest<'_>,
    ) -> Vec<ReadyItem> {
        let mut picked = Vec::new();
        let mut after: Option<TenantSortKey> = None;
        while want.max > 0 {
            match self.check_queue(memory, now, queue) {
                GrantCheck::Allowed => {}
                GrantCheck::Blocked => break,
                GrantCheck::BlockedUntil(at) => {
                    self.wakes.insert((at, WakeTarget::Queue(queue)));
                    break;
                }
            }
            let Some(seat) = self.next_tenant(queue, after) else {
                break;
            };
            let tenant = seat.3;
            match self.check_tenant(memory, now, queue, tenant) {
                GrantCheck::Allowed => {}
                condition => {
                    self.block_tenant(queue, tenant, condition);
                    continue;
                }
            }
            match self.pick_from_tenant(memory, now, queue, tenant, want) {
                JobPickResult::Item(item) => {
                    self.count_pick(memory, now, &item);
                    if let Some(shares) = &mut want.shares {
                        shares.take(tenant);
                    }
                    if item.hint.suspicion > want.filter.holds {
                        want.filter.to_mut().holds = item.hint.suspicion;
                    }
                    if item.hint.suspicion == Some(Suspicion::Isolated) {
                        want.max = 0;
                    }
                    picked.push(item);
                }
                JobPickResult::Held => {}
                JobPickResult::Nothing => after = Some(seat),
                JobPickResult::TooLarge => break,
            }
        }
        picked
    }

    fn next_tenant(&self, queue: QueueNo, after: Option<TenantSortKey>) -> Option<TenantSortKey> {
        let seats = &self.queues.get(&queue)?.tenant_order;
        match after {
            None => seats.first().copied(),
            Some(seat) => {
                let from = (std::ops::Bound::Excluded(seat), std::ops::Bound::Unbounded);
                seats.range(from).next().copied()
            }
        }
    }

    fn pick_from_tenant(
        &mut self,
        memory: &MemoryState,
        now: Timestamp,
        queue: QueueNo,
        tenant: TenantNo,
        want: &mut JobPickRequest<'_>,
    ) -> JobPickResult {
        let mut taken = JobPickResult::Nothing;
        let tenants = want.filter.tenants.as_ref();
        if tenants.is_some_and(|tenants| !tenants.contains(&tenant))
            || want
                .shares
                .as_ref()
                .is_some_and(|shares| shares.is_used_up(tenant))
        {
            return taken;
        }
        let (mut held, mut opens_at, picks) = (None, None, self.picks);
        let mut under_way = std::mem::take(&mut self.under_way);
        let picked = std::mem::take(&mut self.picked);
        self.with(queue, tenant, |sharer| {
            let Some((order, value)) = sharer.ready.find(&want.filter, now) else {
                opens_at = sharer.ready.opens_at(&want.filter);
                sharer.ready.look_deeper(&want.filter);
                return;
            };
            let order = order.clone();
            held = picked
                .held_by(memory, now, queue, tenant, value)
                .or_else(|| under_way.held_by(memory, now, queue, tenant, value));
            if let Some((by, _)) = &held {
                let value = value.clone();
                sharer.ready.hold(by.clone(), order.0, &value);
                taken = JobPickResult::Held;
                return;
            }
            let bytes = u64::from(value.payload_len);
            if bytes > want.bytes && !want.first {
                taken = JobPickResult::TooLarge;
                return;
            }
            let left = want.memory.as_mut();
            if left.is_some_and(|left| !left.admit(memory, tenant, &order.2, value)) {
                return;
            }
            let Some(hint) = sharer.ready.take(&order) else {
                return;
            };
            sharer.ready.end_key_turn(&want.filter, order.0, &hint);
            sharer.ready.look_before(&want.filter, &order);
            want.bytes = want.bytes.saturating_sub(bytes);
            want.first = false;
            sharer.last_used = picks;
            want.max -= 1;
            sharer.leased = sharer.leased.saturating_add(1);
            sharer.virtual_time = sharer
                .virtual_time
                .saturating_add(UNIT / sharer.weight.max(1));
            taken = JobPickResult::Item(item_of(queue, tenant, order, hint));
        });
        (self.picked, self.under_way) = (picked, under_way);
        self.wakes
            .extend(opens_at.map(|at| (at, WakeTarget::Queue(queue))));
        if let Some((by, until)) = held {
            self.note_hold(now, queue, tenant, by, until);
        }
        taken
    }

    fn count_pick(&mut self, memory: &MemoryState, now: Timestamp, item: &ReadyItem) {
        let Some(state) = self.queues.get_mut(&item.queue) else {
            return;
        };
        state.granting += 1;
        self.picks += 1;
        state.last_pick = self.picks;
        self.picked.add(memory, now, item);
        self.under_way.add(memory, item);
        // Advance the queue's virtual time, its fair queueing clock. A tenant that has jobs again starts from this
        // time, and so gets no credit for being idle.
        let spent = state
            .tenants
            .get(&item.tenant)
            .map_or(0, |s| s.virtual_time);
        state.virtual_time = state.virtual_time.max(spent.saturating_sub(UNIT));
        *self.tenant_granting.entry(item.tenant).or_default() += 1;
    }

    /// Re-evaluates all blocked work after limits, weights, pauses or queues changed. Returns all queues with work.
    pub fn review(&mut self, memory: &MemoryState) -> BTreeSet<QueueNo> {
        self.blocked.clear();
        self.tenant_blocked_until.clear();
        self.key_holds.clear();
        self.wakes.clear();
        if !self.taking_turns.is_empty() {
            self.wakes.insert((Timestamp::EPOCH, WakeTarget::Turns));
        }
        self.picked = CircuitBreakerUsage::default();
        for (queue, state) in &mut self.queues {
            state.blocked_until = None;
            state.priority_first = is_priority_first(memory, *queue);
            state.tenant_order.clear();
            for (tenant, sharer) in &mut state.tenants {
                sharer.blocked = false;
                sharer.sort_key = None;
                sharer.weight = weight(memory, *queue, *tenant);
                sharer.ready.release_all();
                sharer.ready.age_by(ageing(memory, *queue));
                sharer.ready.set_fair_keys(has_fair_keys(memory, *queue));
                if sharer.ready.wants_page() {
                    state.needs_page.insert(*tenant);
                }
                sharer.update_order(*tenant, state.priority_first, &mut state.tenant_order);
            }
        }
        self.queues.keys().copied().collect()
    }

    /// Unblocks work whose waiting time has ended by `now`. Returns the queues that may have jobs to grant again.
    pub fn wake(&mut self, now: Timestamp) -> BTreeSet<QueueNo> {
        let mut queues = BTreeSet::new();
        while self.wakes.first().is_some_and(|(at, _)| *at <= now) {
            let Some((_, wake)) = self.wakes.pop_first() else {
                break;
            };
            match wake {
                WakeTarget::Queue(queue) => {
                    queues.insert(queue);
                }
                WakeTarget::Tenant(tenant) => queues.extend(self.unblock_tenant(tenant)),
                WakeTarget::Turns => queues.extend(self.next_turns(now)),
                WakeTarget::Held(queue, tenant, by) => {
                    self.end_hold((queue, tenant), by);
                    queues.insert(queue);
                }
            }
        }
        queues
    }

    /// Asserts that the leader's lease counts match the state machine's, in every queue without a grant in flight.
    #[cfg(any(test, feature = "testing"))]
    pub fn check_leased(&self, memory: &MemoryState) {
        for (queue, state) in self.queues.iter().filter(|(_, state)| state.granting == 0) {
            for (tenant, sharer) in &state.tenants {
                let counts = memory.counts.get(&(*queue, *tenant));
                let leased = counts.map_or(0, |c| c.leased);
                assert_eq!(
                    sharer.leased, leased,
                    "leases of {tenant:?} in {queue:?}, as the leader and the state count them"
                );
            }
        }
    }

    /// When to call [`Admission::wake`] next.
    #[must_use]
    pub fn next_wake(&self) -> Option<Timestamp> {
        self.wakes.first().map(|(at, _)| *at)
    }

    /// Returns up to `max` page reads that the tenants of `queue` need, and starts tracking changes made during the
    /// reads.
    pub fn pages_wanted(
        &mut self,
        queue: QueueNo,
        max: usize,
    ) -> Vec<(TenantNo, ReadyPageRequest)> {
        let Some(state) = self.queues.get_mut(&queue) else {
            return Vec::new();
        };
        let mut wanted = Vec::new();
        while wanted.len() < max {
            let Some(tenant) = state.needs_page.pop_first() else {
                break;
            };
            let sharer = state.tenants.get_mut(&tenant);
            let sharer = sharer.filter(|s| s.ready.wants_page());
            if let Some(page) = sharer.and_then(|s| s.ready.begin_page()) {
                wanted.push((tenant, page));
                state.reading += 1;
            }
        }
        wanted
    }

    /// Whether more of `queue`'s ready jobs need to be read from the store, or are being read.
    #[must_use]
    pub fn is_loading(&self, queue: QueueNo) -> bool {
        self.queues
            .get(&queue)
            .is_some_and(|q| !q.needs_page.is_empty() || q.reading > 0)
    }

    /// Merges a page read from the store into the tenant's ready queue.
    pub fn merge_page(
        &mut self,
        memory: &MemoryState,
        queue: QueueNo,
        tenant: TenantNo,
        mut page: ReadyPage,
    ) {
        for item in &mut page.items {
            item.is_limited = is_limited(memory, tenant, &item.value);
        }
        if let Some(state) = self.queues.get_mut(&queue) {
            state.reading = state.reading.saturating_sub(1);
        }
        let mut added = 0;
        self.with(queue, tenant, |sharer| {
            added = page
                .items
                .iter()
                .map(|job| sharer.ready.prepare_for(&job.value))
                .sum();
            sharer.ready.end_page(page);
        });
        self.bytes_added += added;
    }

    /// Whether any leases for the tenant have been proposed and still await their outcome.
    #[must_use]
    pub fn is_granting(&self, tenant: TenantNo) -> bool {
        self.tenant_granting.contains_key(&tenant)
    }

    /// Queues that have ready or leased jobs.
    pub fn queues(&self) -> impl Iterator<Item = QueueNo> {
        let open = self.queues.iter().filter(|(_, q)| !q.tenants.is_empty());
        open.map(|(queue, _)| *queue)
    }

    /// Whether `queue` has a tenant with a ready job that is not known to be blocked.
    #[must_use]
    pub fn has_work(&self, queue: QueueNo) -> bool {
        self.queues
            .get(&queue)
            .is_some_and(|q| !q.tenant_order.is_empty())
    }

    /// Returns the number of jobs and the number of ready queues in memory.
    #[must_use]
    pub fn size(&self) -> (usize, usize) {
        let all = self.queues.values().flat_map(|q| q.tenants.values());
        all.fold((0, 0), |(items, count), s| {
            (items + s.ready.len(), count + 1)
        })
    }
}

enum JobPickResult {
    Item(ReadyItem),
    Held,
    Nothing,
    TooLarge,
}

fn offer_of(memory: &MemoryState, item: ReadyItem) -> ReadyJob {
    let rank = 9_u8.saturating_sub(item.priority);
    ReadyJob {
        order: (rank, item.line_at, item.execution),
        is_limited: is_limited(memory, item.tenant, &item.hint),
        value: item.hint,
    }
}

fn item_of(queue: QueueNo, tenant: TenantNo, order: QueuePosition, hint: LineValue) -> ReadyItem {
    ReadyItem {
        queue,
        tenant,
        priority: 9_u8.saturating_sub(order.0),
        line_at: order.1,
        execution: order.2,
        hint,
    }
}

#[cfg(test)]
mod tests;
