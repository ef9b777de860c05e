//! Chooses which ready jobs a worker gets next. It shares each queue fairly among tenants, and skips jobs that a limit
//! or pause blocks, so that the state machine will accept the grants.
//!
//! Invariants:
//! 1. Within a queue, the tenant with the fewest leases per weight goes first. Virtual time breaks ties: each pick
//!    costs 1 / weight, which is deficit round robin with a quantum of one. With `priority_first`, priority comes
//!    before both.
//! 2. Blocked work is skipped as a group. A blocked tenant, queue, kind or concurrency key is not considered again
//!    until an event or a timer unblocks it.
//! 3. Grants in flight count as leases, so that no slot is used twice. The state machine checks everything again.

mod gates;
mod holds;
mod seats;
mod settled;
mod slots;

use std::collections::{BTreeMap, BTreeSet};

use crate::admission::gates::{Gate, Picked, ageing, is_limited, is_priority_first, weight};
use crate::lines::page::{Page, Wanted};
use crate::lines::{Filter, HeldBy, Line, Offer, Order};
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::{LineValue, ReadyItem};
use punctual_state::resident::Resident;

/// Fixed-point scale for fair queueing: the cost of one lease at weight 1.
const UNIT: u64 = 1 << 20;
/// How long to skip a queue or tenant after the state machine unexpectedly rejected a grant for it.
const SURPRISE: Millis = Millis(100);

/// Sort key that decides which tenant of a queue is served next: priority rank, leases per weight, virtual time,
/// tenant.
type Seat = (u64, u64, u64, TenantNo);

#[derive(Debug, Default)]
struct Sharer {
    line: Line,
    seat: Option<Seat>,
    leased: u64,
    /// Executions counted in `leased` whose lease has been reported as ended, although the report is not applied yet.
    ending: BTreeSet<ExecutionId>,
    spent: u64,
    weight: u64,
    gated: bool,
}

#[derive(Debug, Default)]
struct QueueLines {
    tenants: BTreeMap<TenantNo, Sharer>,
    seats: BTreeSet<Seat>,
    priority_first: bool,
    granting: u64,
    /// The value of [`Admission::picks`] when a job was last picked from this queue.
    last_pick: u64,
    spent: u64,
    shut_until: Option<Timestamp>,
    /// Tenants whose ready queue needs another page from the store.
    hungry: BTreeSet<TenantNo>,
    /// Number of page reads in progress.
    reading: usize,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Wake {
    Queue(QueueNo),
    Tenant(TenantNo),
    Held(QueueNo, TenantNo, HeldBy),
}

pub use slots::SlotShares;

/// The filter and remaining budget of a claim while jobs are picked for it.
#[derive(Debug)]
pub struct Want<'a> {
    /// Selects the jobs that the worker accepts.
    pub filter: &'a Filter,
    /// Leases still wanted.
    pub max: usize,
    /// Payload bytes still allowed.
    pub bytes: u64,
    /// Whether no job has been picked for the claim yet. The first job may exceed the byte limit.
    pub first: bool,
    /// Each tenant's share of the worker's slots. With `None`, any tenant may use all slots.
    pub shares: Option<SlotShares>,
}

#[derive(Debug, Default)]
pub struct Admission {
    queues: BTreeMap<QueueNo, QueueLines>,
    tenant_granting: BTreeMap<TenantNo, u64>,
    /// For each tenant, the queues in which its own pause or limit blocks it.
    gated: BTreeMap<TenantNo, BTreeSet<QueueNo>>,
    tenant_shut_until: BTreeMap<TenantNo, Timestamp>,
    /// For each concurrency key, the queues in which it blocks jobs.
    key_holds: BTreeMap<(TenantNo, String), BTreeSet<QueueNo>>,
    wakes: BTreeSet<(Timestamp, Wake)>,
    picked: Picked,
    picks: u64,
    /// Queues that wait for a lease to end anywhere in the cluster.
    behind_cluster: BTreeSet<QueueNo>,
    under_way: holds::UnderWay,
}

impl Admission {
    /// Creates an in-memory ready queue for each queue and tenant with ready or leased jobs. Does not read the store.
    #[must_use]
    pub fn rebuild(resident: &Resident) -> Self {
        let mut new = Self::default();
        for ((queue, tenant), counts) in &resident.counts {
            if counts.ready > 0 {
                new.open(resident, *queue, *tenant, Line::unread());
            } else if counts.leased > 0 {
                // Track these leases from now on. If the count were read later, it could already exclude leases whose
                // end effects are still to arrive, and those would be subtracted twice.
                new.open(resident, *queue, *tenant, Line::empty());
            }
        }
        new
    }

    fn open(&mut self, resident: &Resident, queue: QueueNo, tenant: TenantNo, mut line: Line) {
        line.age_by(ageing(resident, queue));
        let lines = self.queues.entry(queue).or_insert_with(|| QueueLines {
            priority_first: is_priority_first(resident, queue),
            ..QueueLines::default()
        });
        let counts = resident.counts.get(&(queue, tenant));
        let sharer = Sharer {
            line,
            leased: counts.map_or(0, |c| c.leased),
            spent: lines.spent,
            weight: weight(resident, queue, tenant),
            ..Sharer::default()
        };
        if sharer.line.wants_page() {
            lines.hungry.insert(tenant);
        }
        lines.tenants.insert(tenant, sharer);
    }

    /// Adds a job that became ready.
    pub fn offer(&mut self, resident: &Resident, item: ReadyItem) {
        let (queue, tenant) = (item.queue, item.tenant);
        let known = self
            .queues
            .get(&queue)
            .is_some_and(|q| q.tenants.contains_key(&tenant));
        if !known {
            // An untracked ready queue was empty until now, so there is nothing to read from the store.
            self.open(resident, queue, tenant, Line::empty());
        }
        let offer = offer_of(resident, item);
        self.with(queue, tenant, |sharer| sharer.line.offer(offer));
    }

    /// Removes a job that is no longer ready.
    pub fn withdraw(&mut self, queue: QueueNo, tenant: TenantNo, order: &Order) {
        self.with(queue, tenant, |sharer| sharer.line.withdraw(order));
    }

    /// Picks up to `want.max` jobs from `queue`. They count as in flight until [`Admission::granted`] or
    /// [`Admission::rejected`] is called.
    pub fn pick(
        &mut self,
        resident: &Resident,
        now: Timestamp,
        queue: QueueNo,
        want: &mut Want<'_>,
    ) -> Vec<ReadyItem> {
        let mut picked = Vec::new();
        let mut after: Option<Seat> = None;
        while want.max > 0 {
            match self.queue_gate(resident, now, queue) {
                Gate::Open => {}
                Gate::Shut => break,
                Gate::Until(at) => {
                    self.wakes.insert((at, Wake::Queue(queue)));
                    break;
                }
            }
            let Some(seat) = self.next_seat(queue, after) else {
                break;
            };
            let tenant = seat.3;
            match self.tenant_gate(resident, now, queue, tenant) {
                Gate::Open => {}
                gate => {
                    self.unseat(queue, tenant, gate);
                    continue;
                }
            }
            match self.take_of(resident, now, (queue, tenant), want) {
                Taken::Item(item) => {
                    self.count_pick(resident, now, &item);
                    if let Some(shares) = &mut want.shares {
                        shares.take(tenant);
                    }
                    picked.push(item);
                }
                Taken::Held => {}
                Taken::Nothing => after = Some(seat),
                Taken::TooLarge => break,
            }
        }
        picked
    }

    fn next_seat(&self, queue: QueueNo, after: Option<Seat>) -> Option<Seat> {
        let seats = &self.queues.get(&queue)?.seats;
        match after {
            None => seats.first().copied(),
            Some(seat) => {
                let from = (std::ops::Bound::Excluded(seat), std::ops::Bound::Unbounded);
                seats.range(from).next().copied()
            }
        }
    }

    fn take_of(
        &mut self,
        resident: &Resident,
        now: Timestamp,
        (queue, tenant): (QueueNo, TenantNo),
        want: &mut Want<'_>,
    ) -> Taken {
        let mut taken = Taken::Nothing;
        let tenants = want.filter.tenants.as_ref();
        if tenants.is_some_and(|tenants| !tenants.contains(&tenant))
            || want
                .shares
                .as_ref()
                .is_some_and(|shares| shares.is_used_up(tenant))
        {
            return taken;
        }
        let (mut held, mut opens_at) = (None, None);
        let mut under_way = std::mem::take(&mut self.under_way);
        let picked = std::mem::take(&mut self.picked);
        self.with(queue, tenant, |sharer| {
            let Some((order, value)) = sharer.line.find(want.filter, now) else {
                opens_at = sharer.line.opens_at(want.filter);
                sharer.line.look_deeper(want.filter);
                return;
            };
            let order = order.clone();
            held = picked
                .held_by(resident, now, (queue, tenant), value)
                .or_else(|| under_way.held_by(resident, now, (queue, tenant), value));
            if let Some((by, _)) = &held {
                let value = value.clone();
                sharer.line.hold(by.clone(), order.0, &value);
                taken = Taken::Held;
                return;
            }
            let bytes = u64::from(value.payload_len);
            if bytes > want.bytes && !want.first {
                taken = Taken::TooLarge;
                return;
            }
            let Some(hint) = sharer.line.take(&order) else {
                return;
            };
            sharer.line.look_before(want.filter, &order);
            want.bytes = want.bytes.saturating_sub(bytes);
            want.first = false;
            want.max -= 1;
            sharer.leased = sharer.leased.saturating_add(1);
            sharer.spent = sharer.spent.saturating_add(UNIT / sharer.weight.max(1));
            taken = Taken::Item(item_of(queue, tenant, order, hint));
        });
        (self.picked, self.under_way) = (picked, under_way);
        self.wakes
            .extend(opens_at.map(|at| (at, Wake::Queue(queue))));
        if let Some((by, until)) = held {
            self.note_hold((queue, tenant), by, until);
        }
        taken
    }

    fn count_pick(&mut self, resident: &Resident, now: Timestamp, item: &ReadyItem) {
        let Some(lines) = self.queues.get_mut(&item.queue) else {
            return;
        };
        lines.granting += 1;
        self.picks += 1;
        lines.last_pick = self.picks;
        self.picked.add(resident, now, item);
        self.under_way.add(resident, item);
        // Advance the queue's virtual time. A tenant that returns starts from it, and so gets no credit for being idle.
        let spent = lines.tenants.get(&item.tenant).map_or(0, |s| s.spent);
        lines.spent = lines.spent.max(spent.saturating_sub(UNIT));
        *self.tenant_granting.entry(item.tenant).or_default() += 1;
    }

    /// Re-evaluates all blocked work after limits, weights, pauses or queues changed. Returns all queues with work.
    pub fn review(&mut self, resident: &Resident) -> BTreeSet<QueueNo> {
        self.gated.clear();
        self.tenant_shut_until.clear();
        self.key_holds.clear();
        self.wakes.clear();
        self.picked = Picked::default();
        for (queue, lines) in &mut self.queues {
            lines.shut_until = None;
            lines.priority_first = is_priority_first(resident, *queue);
            lines.seats.clear();
            for (tenant, sharer) in &mut lines.tenants {
                sharer.gated = false;
                sharer.seat = None;
                sharer.weight = weight(resident, *queue, *tenant);
                sharer.line.release_all();
                sharer.line.age_by(ageing(resident, *queue));
                if sharer.line.wants_page() {
                    lines.hungry.insert(*tenant);
                }
                sharer.take_seat(*tenant, lines.priority_first, &mut lines.seats);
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
                Wake::Queue(queue) => {
                    queues.insert(queue);
                }
                Wake::Tenant(tenant) => queues.extend(self.free_tenant(tenant)),
                Wake::Held(queue, tenant, by) => {
                    self.end_hold((queue, tenant), by);
                    queues.insert(queue);
                }
            }
        }
        queues
    }

    /// Asserts that the leader's lease counts match the state machine's, in every queue without a grant in flight.
    #[cfg(any(test, feature = "testing"))]
    pub fn check_leased(&self, resident: &Resident) {
        for (queue, lines) in self.queues.iter().filter(|(_, lines)| lines.granting == 0) {
            for (tenant, sharer) in &lines.tenants {
                let counts = resident.counts.get(&(*queue, *tenant));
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
    pub fn pages_wanted(&mut self, queue: QueueNo, max: usize) -> Vec<(TenantNo, Wanted)> {
        let Some(lines) = self.queues.get_mut(&queue) else {
            return Vec::new();
        };
        let mut wanted = Vec::new();
        while wanted.len() < max {
            let Some(tenant) = lines.hungry.pop_first() else {
                break;
            };
            let sharer = lines.tenants.get_mut(&tenant);
            let sharer = sharer.filter(|s| s.line.wants_page());
            if let Some(page) = sharer.and_then(|s| s.line.begin_page()) {
                wanted.push((tenant, page));
                lines.reading += 1;
            }
        }
        wanted
    }

    /// Whether a page read for `queue` is needed or in progress.
    #[must_use]
    pub fn is_hungry(&self, queue: QueueNo) -> bool {
        self.queues
            .get(&queue)
            .is_some_and(|q| !q.hungry.is_empty() || q.reading > 0)
    }

    /// Merges a page read from the store into the tenant's ready queue.
    pub fn page(
        &mut self,
        resident: &Resident,
        (queue, tenant): (QueueNo, TenantNo),
        mut page: Page,
    ) {
        for item in &mut page.items {
            item.is_limited = is_limited(resident, tenant, &item.value);
        }
        if let Some(lines) = self.queues.get_mut(&queue) {
            lines.reading = lines.reading.saturating_sub(1);
        }
        self.with(queue, tenant, |sharer| sharer.line.end_page(page));
    }

    /// Whether grants for a tenant are under way.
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
        self.queues.get(&queue).is_some_and(|q| !q.seats.is_empty())
    }

    /// Returns the number of jobs and the number of ready queues in memory.
    #[must_use]
    pub fn size(&self) -> (usize, usize) {
        let lines = self.queues.values().flat_map(|q| q.tenants.values());
        lines.fold((0, 0), |(items, count), s| {
            (items + s.line.len(), count + 1)
        })
    }
}

enum Taken {
    Item(ReadyItem),
    Held,
    Nothing,
    TooLarge,
}

fn offer_of(resident: &Resident, item: ReadyItem) -> Offer {
    let rank = 9_u8.saturating_sub(item.priority);
    Offer {
        order: (rank, item.line_at, item.execution),
        is_limited: is_limited(resident, item.tenant, &item.hint),
        value: item.hint,
    }
}

fn item_of(queue: QueueNo, tenant: TenantNo, order: Order, hint: LineValue) -> ReadyItem {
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
