//! Limits each tenant's share of the slots of a worker that runs the HTTP jobs of all tenants.
//!
//! Fair queueing alone is not enough: one tenant's slow requests would eventually occupy every slot.

use std::collections::BTreeMap;

use punctual_base::ids::{TenantNo, WorkerId};
use punctual_base::limits::tenant_share;
use punctual_state::memory::MemoryState;

/// The slots of one worker, and which tenants use them.
#[derive(Debug)]
pub struct TenantSlotUsage {
    slots: u64,
    used: u64,
    by_tenant: BTreeMap<TenantNo, u64>,
}

impl TenantSlotUsage {
    /// Counts the leases that `worker` holds for each tenant. `slots` is its total number of slots.
    #[must_use]
    pub fn of(memory: &MemoryState, worker: &WorkerId, slots: u64) -> Self {
        let mut shares = Self {
            slots,
            used: 0,
            by_tenant: BTreeMap::new(),
        };
        for (_, tenant) in memory.leases_by_worker.get(worker).into_iter().flatten() {
            shares.take(*tenant);
        }
        shares
    }

    pub(super) fn is_used_up(&self, tenant: TenantNo) -> bool {
        let own = self.by_tenant.get(&tenant).copied().unwrap_or(0);
        // A tenant that uses no slot yet may always take one. The worker asked for work, so it has a free slot.
        own > 0 && own >= tenant_share(self.slots, self.used - own)
    }

    pub(super) fn take(&mut self, tenant: TenantNo) {
        self.used += 1;
        *self.by_tenant.entry(tenant).or_default() += 1;
    }
}
