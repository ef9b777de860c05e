//! Maintains the order in which a queue's tenants are served. Blocked tenants leave the order until they are unblocked.

use std::collections::BTreeSet;

use crate::admission::grant_conditions::GrantCheck;
use crate::admission::{Admission, TenantQueueState, TenantSortKey, UNIT, WakeTarget};
use punctual_base::ids::{QueueNo, TenantNo};
use punctual_base::time::Timestamp;
use punctual_base::width;

impl Admission {
    /// Sequence number of the last pick from `queue`. The least recently served queue has the lowest.
    #[must_use]
    pub fn last_pick(&self, queue: QueueNo) -> u64 {
        self.queues.get(&queue).map_or(0, |state| state.last_pick)
    }

    /// Applies `change` to a tenant's entry and updates its place in the serving order. Removes the entry once it is
    /// idle.
    pub(super) fn with(
        &mut self,
        queue: QueueNo,
        tenant: TenantNo,
        change: impl FnOnce(&mut TenantQueueState),
    ) {
        let Some(state) = self.queues.get_mut(&queue) else {
            return;
        };
        let Some(sharer) = state.tenants.get_mut(&tenant) else {
            return;
        };
        change(sharer);
        sharer.update_order(tenant, state.priority_first, &mut state.tenant_order);
        if sharer.ready.wants_page() {
            state.needs_page.insert(tenant);
        }
        let unused = sharer.ready.is_idle() && !sharer.blocked && state.granting == 0;
        if unused && sharer.leased == 0 {
            state.tenants.remove(&tenant);
        }
    }

    pub(super) fn block_tenant(&mut self, queue: QueueNo, tenant: TenantNo, condition: GrantCheck) {
        self.with(queue, tenant, |sharer| sharer.blocked = true);
        self.blocked.entry(tenant).or_default().insert(queue);
        if let GrantCheck::BlockedUntil(at) = condition {
            self.wakes.insert((at, WakeTarget::Tenant(tenant)));
        }
    }

    pub(super) fn unblock_tenant(&mut self, tenant: TenantNo) -> BTreeSet<QueueNo> {
        let queues = self.blocked.remove(&tenant).unwrap_or_default();
        for queue in &queues {
            self.with(*queue, tenant, |sharer| sharer.blocked = false);
        }
        queues
    }

    pub(super) fn block_queue_until(&mut self, queue: QueueNo, until: Timestamp) {
        if let Some(state) = self.queues.get_mut(&queue) {
            state.blocked_until = Some(until);
        }
        self.wakes.insert((until, WakeTarget::Queue(queue)));
    }

    pub(super) fn block_tenant_until(
        &mut self,
        queue: QueueNo,
        tenant: TenantNo,
        until: Timestamp,
    ) {
        self.tenant_blocked_until.insert(tenant, until);
        self.block_tenant(queue, tenant, GrantCheck::BlockedUntil(until));
    }
}

impl TenantQueueState {
    pub(super) fn update_order(
        &mut self,
        tenant: TenantNo,
        priority_first: bool,
        seats: &mut BTreeSet<TenantSortKey>,
    ) {
        let rank = self.ready.head_rank().filter(|_| !self.blocked);
        let seat = rank.map(|rank| {
            let outer = if priority_first { rank } else { 0 };
            let running = self.leased.saturating_sub(width::to_u64(self.ending.len()));
            let ratio = running.saturating_mul(UNIT) / self.weight.max(1);
            (outer, ratio, self.virtual_time, tenant)
        });
        if seat == self.sort_key {
            return;
        }
        if let Some(old) = self.sort_key.take() {
            seats.remove(&old);
        }
        if let Some(new) = seat {
            seats.insert(new);
        }
        self.sort_key = seat;
    }
}
