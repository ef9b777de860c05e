//! Updates the leader's fairness and limit accounting when a proposed lease is granted or rejected, and when a lease
//! ends.

use std::collections::BTreeSet;

use crate::admission::{Admission, REJECTION_BACKOFF, offer_of};
use crate::ready_queue::JobClassBlocker;
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::{GrantRefusal, ReadyItem};
use punctual_model::lease::Lease;
use punctual_model::policy::RateLimit;
use punctual_state::memory::MemoryState;

impl Admission {
    /// Records that a picked job was granted. Returns the queues that may have jobs to grant again.
    pub fn granted(&mut self, queue: QueueNo, tenant: TenantNo) -> BTreeSet<QueueNo> {
        self.settle_one(queue, tenant)
    }

    /// Records that a picked job was not granted, and puts it back if it is still ready. Returns the queues that may
    /// have jobs to grant again.
    pub fn rejected(
        &mut self,
        memory: &MemoryState,
        now: Timestamp,
        item: ReadyItem,
        why: Option<GrantRefusal>,
    ) -> BTreeSet<QueueNo> {
        let (queue, tenant) = (item.queue, item.tenant);
        let mut queues = self.settle_one(queue, tenant);
        queues.insert(queue);
        let gone = matches!(why, Some(GrantRefusal::NotReady | GrantRefusal::KeyFull));
        let hint = item.hint.clone();
        let offer = offer_of(memory, item);
        let rank = offer.order.0;
        self.with(queue, tenant, |sharer| {
            sharer.leased = sharer.leased.saturating_sub(1);
            if !gone {
                sharer.ready.offer(offer);
            }
        });
        let soon = now.plus(REJECTION_BACKOFF);
        match why {
            None
            | Some(
                GrantRefusal::NotReady
                | GrantRefusal::KeyFull
                | GrantRefusal::Namesake
                | GrantRefusal::Braked
                | GrantRefusal::Throttled,
            ) => {}
            Some(GrantRefusal::QueueFull) => self.block_queue_until(queue, soon),
            Some(GrantRefusal::TenantFull) => self.block_tenant_until(queue, tenant, soon),
            Some(GrantRefusal::NotAllowed | GrantRefusal::Paused) => {
                self.block_tenant_until(queue, tenant, soon);
            }
            Some(GrantRefusal::RateLimited { until }) => {
                let until = until.max(now.plus(Millis(1)));
                let has_rate = |limit: Option<RateLimit>| limit.is_some();
                if memory
                    .queues
                    .get(&queue)
                    .is_some_and(|q| has_rate(q.spec.rate))
                {
                    self.block_queue_until(queue, until);
                } else if memory
                    .tenants
                    .get(&tenant)
                    .is_some_and(|t| has_rate(t.spec.rate))
                {
                    self.block_tenant_until(queue, tenant, until);
                } else if let Some(key) = &hint.concurrency_key {
                    let by = JobClassBlocker::Key(key.clone());
                    self.with(queue, tenant, |s| s.ready.hold(by.clone(), rank, &hint));
                    self.note_hold(now, queue, tenant, by, Some(until));
                }
            }
        }
        queues
    }

    /// Serves the waiting claims of `queue` again at the time `at`.
    pub fn wake_at(&mut self, queue: QueueNo, at: Timestamp) {
        self.wakes.insert((at, super::WakeTarget::Queue(queue)));
    }

    fn settle_one(&mut self, queue: QueueNo, tenant: TenantNo) -> BTreeSet<QueueNo> {
        if let Some(state) = self.queues.get_mut(&queue) {
            state.granting = state.granting.saturating_sub(1);
        }
        if let Some(granting) = self.tenant_granting.get_mut(&tenant) {
            *granting = granting.saturating_sub(1);
            if *granting == 0 {
                self.tenant_granting.remove(&tenant);
            }
        }
        // The job was briefly counted twice, as a live lease and as a pending one. That may have blocked the tenant at
        // its limit.
        self.unblock_tenant(tenant)
    }

    /// Stops counting a lease against its tenant's share once its worker reports the end while asking for more jobs.
    /// Otherwise the freed slot would go to another tenant, and tenants with slow jobs would get more than their
    /// weight.
    pub fn ending(&mut self, lease: &Lease) {
        self.with(lease.queue, lease.tenant, |s| {
            s.ending.insert(lease.execution.clone());
        });
    }

    /// Records that a lease with concurrency key `key` ended. Returns the queues that may have jobs to grant again,
    /// besides its own.
    pub fn freed(
        &mut self,
        queue: QueueNo,
        tenant: TenantNo,
        execution: &ExecutionId,
        key: Option<&str>,
    ) -> BTreeSet<QueueNo> {
        if let Some(leased) = self.unloaded.leased.get_mut(&(queue, tenant)) {
            *leased = leased.saturating_sub(1);
        }
        self.with(queue, tenant, |s| {
            s.leased = s.leased.saturating_sub(1);
            s.ending.remove(execution);
            if s.ending.is_empty() {
                s.ending.shrink_to_fit();
            }
        });
        let mut queues = self.unblock_tenant(tenant);
        queues.append(&mut self.behind_cluster);
        if let Some(key) = key {
            let held = self.key_holds.remove(&(tenant, key.to_owned()));
            for queue in held.unwrap_or_default() {
                let by = JobClassBlocker::Key(key.to_owned());
                self.with(queue, tenant, |s| s.ready.release(&by));
                queues.insert(queue);
            }
        }
        queues
    }
}
