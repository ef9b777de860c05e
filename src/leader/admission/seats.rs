//! Maintains the order in which a queue's tenants are served. Blocked tenants leave the order until they are unblocked.

use std::collections::BTreeSet;

use crate::admission::gates::Gate;
use crate::admission::{Admission, Seat, Sharer, UNIT, Wake};
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_base::time::Timestamp;
use punctual_base::width;

impl Admission {
    /// Sequence number of the last pick from `queue`. The least recently served queue has the lowest.
    #[must_use]
    pub fn last_pick(&self, queue: QueueNo) -> u64 {
        self.queues.get(&queue).map_or(0, |lines| lines.last_pick)
    }

    /// Applies `change` to a tenant's entry and updates its place in the serving order. Removes the entry once it is
    /// idle.
    pub(super) fn with(
        &mut self,
        queue: QueueNo,
        tenant: TenantNo,
        change: impl FnOnce(&mut Sharer),
    ) {
        let Some(lines) = self.queues.get_mut(&queue) else {
            return;
        };
        let Some(sharer) = lines.tenants.get_mut(&tenant) else {
            return;
        };
        change(sharer);
        sharer.take_seat(tenant, lines.priority_first, &mut lines.seats);
        if sharer.line.wants_page() {
            lines.hungry.insert(tenant);
        }
        let unused = sharer.line.is_idle() && !sharer.gated && lines.granting == 0;
        if unused && sharer.leased == 0 {
            lines.tenants.remove(&tenant);
        }
    }

    pub(super) fn unseat(&mut self, queue: QueueNo, tenant: TenantNo, gate: Gate) {
        self.with(queue, tenant, |sharer| sharer.gated = true);
        self.gated.entry(tenant).or_default().insert(queue);
        if let Gate::Until(at) = gate {
            self.wakes.insert((at, Wake::Tenant(tenant)));
        }
    }

    pub(super) fn free_tenant(&mut self, tenant: TenantNo) -> BTreeSet<QueueNo> {
        let queues = self.gated.remove(&tenant).unwrap_or_default();
        for queue in &queues {
            self.with(*queue, tenant, |sharer| sharer.gated = false);
        }
        queues
    }

    pub(super) fn shut_queue(&mut self, queue: QueueNo, until: Timestamp) {
        if let Some(lines) = self.queues.get_mut(&queue) {
            lines.shut_until = Some(until);
        }
        self.wakes.insert((until, Wake::Queue(queue)));
    }

    pub(super) fn shut_tenant(&mut self, queue: QueueNo, tenant: TenantNo, until: Timestamp) {
        self.tenant_shut_until.insert(tenant, until);
        self.unseat(queue, tenant, Gate::Until(until));
    }
}

impl Sharer {
    pub(super) fn take_seat(
        &mut self,
        tenant: TenantNo,
        priority_first: bool,
        seats: &mut BTreeSet<Seat>,
    ) {
        let rank = self.line.head_rank().filter(|_| !self.gated);
        let seat = rank.map(|rank| {
            let outer = if priority_first { rank } else { 0 };
            let running = self.leased.saturating_sub(width::to_u64(self.ending.len()));
            let ratio = running.saturating_mul(UNIT) / self.weight.max(1);
            (outer, ratio, self.spent, tenant)
        });
        if seat == self.seat {
            return;
        }
        if let Some(old) = self.seat.take() {
            seats.remove(&old);
        }
        if let Some(new) = seat {
            seats.insert(new);
        }
        self.seat = seat;
    }
}
