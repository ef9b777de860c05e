//! Limits the bytes of the HTTP jobs that each node's built-in worker runs at once. Other jobs stay ready.

use std::collections::BTreeMap;

use crate::claims::PendingClaim;
use punctual_base::ids::{TenantNo, WorkerId};
use punctual_base::limits::tenant_share;
use punctual_base::width::{to_u64, to_usize};
use punctual_budget::MemoryBudget;
use punctual_budget::thresholds::GUARANTEED_BYTES;
use punctual_model::channel;
use punctual_model::execution::Execution;
use punctual_state::context::payload_len;
use punctual_state::memory::{LeaseKey, MemoryState};
use punctual_store::{Family, View, keys};

/// The HTTP jobs of each built-in worker.
#[derive(Debug, Default)]
pub(crate) struct HttpWorkers(BTreeMap<WorkerId, HttpJobs>);

impl HttpWorkers {
    /// Returns the jobs of the claim's worker, if it is a built-in one. `granting` lists the workers whose new leases
    /// may not be in `state` yet.
    pub(crate) fn of(
        &mut self,
        state: &MemoryState,
        store: &dyn View,
        waiter: &PendingClaim,
        granting: &BTreeMap<WorkerId, u32>,
    ) -> Option<&mut HttpJobs> {
        let (claim, worker) = (&waiter.claim, &waiter.claim.worker);
        let mut kinds = claim.kinds.iter().flatten();
        if !claim.shares_slots || !kinds.any(|kind| kind.as_str() == channel::KIND) {
            return None;
        }
        self.0
            .retain(|id, _| granting.contains_key(id) || state.leases_by_worker.contains_key(id));
        let ended: BTreeMap<_, _> = waiter.ended_leases.iter().map(|it| (&it.0, it.1)).collect();
        let jobs = self
            .0
            .entry(worker.clone())
            .or_insert_with(|| HttpJobs::running(state, store, worker));
        jobs.0.retain(|key, _| match state.leases.get(key) {
            Some(lease) => {
                lease.worker == *worker && ended.get(&key.0) != Some(&lease.fencing_token)
            }
            None => granting.contains_key(worker),
        });
        Some(jobs)
    }
}

/// The bytes of each job that one worker runs.
#[derive(Debug, Default)]
pub(crate) struct HttpJobs(BTreeMap<LeaseKey, usize>);

impl HttpJobs {
    /// Reads the sizes of the jobs that an earlier leader granted to `worker`.
    fn running(state: &MemoryState, store: &dyn View, worker: &WorkerId) -> Self {
        let mut jobs = Self::default();
        for key in state.leases_by_worker.get(worker).into_iter().flatten() {
            // Ending the lease reads the row again, and reports any fault.
            let row = store
                .row(Family::Live, &keys::execution(key.1, &key.0))
                .ok()
                .flatten();
            let job = row.and_then(|row| row.share::<Execution>().ok());
            jobs.add(
                key.clone(),
                job.map_or(0, |job| to_usize(payload_len(&job).into())),
            );
        }
        jobs
    }

    pub(super) fn fits(&self, max: usize, tenant: TenantNo, payload: usize) -> bool {
        let (mut own, mut others) = (0, 0);
        for (key, bytes) in &self.0 {
            match key.1 == tenant {
                true => own += bytes,
                false => others += bytes,
            }
        }
        let wanted = own + MemoryBudget::http_job_bytes(payload);
        // A tenant without a running job may start one of any size until the pool is overdrawn by half.
        (own == 0 && (payload <= GUARANTEED_BYTES || others <= max + max / 2))
            || to_u64(wanted) <= tenant_share(to_u64(max), to_u64(others))
    }

    pub(super) fn add(&mut self, key: LeaseKey, payload: usize) {
        self.0.insert(key, MemoryBudget::http_job_bytes(payload));
    }
}
