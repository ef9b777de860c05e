//! Keeps the cached ready queues, the responses to claims and the live leases within the memory budget.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::admission::http_jobs::HttpJobs;
use crate::admission::{Admission, TenantQueueState};
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo};
use punctual_base::width;
use punctual_budget::thresholds::SMALL_ROW;
use punctual_budget::{MemoryBudget, Part, Permit};
use punctual_model::command::outcome::{Granted, LineValue};
use punctual_state::memory::MemoryState;
use punctual_store::{Family, StateStore, keys};

/// A ready queue's cache of this size is not evicted, but unloaded with its queue.
pub(super) const ALLOWANCE_MIN: usize = 8 * 1024;
/// After this many small rows in sequence, a tenant's rows are granted without reading their size.
const SMALL_ROWS_TRUSTED: u32 = 2_000;
/// A granted job is in memory as stored bytes, as a decoded value and as JSON.
const COPIES: usize = 3;

impl TenantQueueState {
    pub(super) fn evictable_bytes(&self) -> usize {
        let bytes = self.ready.bytes();
        if bytes > ALLOWANCE_MIN { bytes } else { 0 }
    }
}

impl Admission {
    pub(crate) const fn bytes_max(&self) -> Option<usize> {
        self.bytes_max
    }

    pub(crate) fn bytes(&self) -> usize {
        let all = self
            .queues
            .values()
            .flat_map(|queue| queue.tenants.values());
        all.map(|state| state.evictable_bytes()).sum()
    }

    /// Evicts the largest caches of the tenants that use the most memory, and halves their allowance. Allowances grow
    /// again while memory is free. Returns the evicted queues.
    pub(crate) fn evict(&mut self) -> Vec<QueueNo> {
        let Some(max) = self.bytes_max.filter(|max| self.bytes_added > max / 4) else {
            return Vec::new();
        };
        self.bytes_added = 0;
        self.unload_excess();
        self.drop_evicted_holds();
        let mut caches = Vec::new();
        for (queue, admission) in &self.queues {
            let tenants = admission.tenants.iter();
            caches
                .extend(tenants.map(|(tenant, state)| (state.evictable_bytes(), *tenant, *queue)));
        }
        caches.sort_unstable();
        let mut total: usize = caches.iter().map(|cache| cache.0).sum();
        if total < max / 4 {
            for state in self
                .queues
                .values_mut()
                .flat_map(|queue| queue.tenants.values_mut())
            {
                let doubled = state.ready.allowance().map_or(max, |bytes| 2 * bytes);
                state.ready.allow(doubled.min(max / 4));
            }
            return Vec::new();
        }
        // A cache's rank is what its tenant uses once the tenant's larger caches are gone.
        let (mut used, mut ranked) = (BTreeMap::<TenantNo, usize>::new(), Vec::new());
        for (bytes, tenant, queue) in caches {
            let own = used.entry(tenant).or_default();
            *own += bytes;
            ranked.extend((bytes > 0).then_some((*own, bytes, tenant, queue)));
        }
        ranked.sort_unstable();
        let mut evicted = Vec::new();
        while total > max / 4 * 3
            && let Some((_, bytes, tenant, queue)) = ranked.pop()
        {
            total -= bytes;
            let mut can_shrink = true;
            self.with(queue, tenant, |state| {
                can_shrink = state.ready.allowance().is_none_or(|it| it > bytes / 2);
                state.ready.evict();
                state
                    .ready
                    .allow((bytes / 2).clamp(ALLOWANCE_MIN / 2, max / 4));
            });
            // A cache that cannot shrink would be read and evicted again for as long as a worker waits.
            if can_shrink || !self.unload(queue, tenant) {
                evicted.push(queue);
            }
        }
        evicted
    }
}

/// For each tenant, the number of jobs granted since its last large row. A ready queue does not know the size of its
/// rows, and reading every row would slow claims down.
#[derive(Debug, Default)]
pub(crate) struct SmallRowCounts(BTreeMap<TenantNo, u32>);

impl SmallRowCounts {
    pub(crate) fn note(&mut self, budget: &MemoryBudget, granted: &Granted) {
        let (row, job) = (&granted.execution, &granted.execution.template);
        let preferred = job.prefers.iter().flat_map(|it| &it.labels);
        let labels = job.labels.iter().chain(&job.requires).chain(preferred);
        let labels = labels.map(|(name, value)| name.len() + value.len());
        let errors = row.attempts.iter().map(|attempt| attempt.error.len());
        let bytes = labels.chain(errors).sum::<usize>() + row.progress.len();
        let count = self.0.entry(row.tenant).or_default();
        *count = count.saturating_add(1);
        if bytes > SMALL_ROW {
            *count = 0;
            budget.state.note_large_row(&granted.lease, bytes);
        }
    }
}

/// The memory that one grant may use.
pub struct GrantMemory<'a> {
    budget: &'a MemoryBudget,
    store: &'a dyn StateStore,
    rows: &'a SmallRowCounts,
    /// The worker's jobs, if it runs inside a node.
    http: Option<&'a mut HttpJobs>,
    share: Option<Arc<str>>,
    available: usize,
    used: usize,
    /// A tenant with no response in memory gets one job, however full the part is.
    is_owed_a_job: bool,
    /// Whether a job was left out for lack of memory.
    pub(crate) is_short: bool,
}

impl<'a> GrantMemory<'a> {
    pub(crate) fn new(
        budget: &'a MemoryBudget,
        store: &'a dyn StateStore,
        rows: &'a SmallRowCounts,
        http: Option<&'a mut HttpJobs>,
        share: Option<Arc<str>>,
    ) -> Self {
        let pool = budget.pool(Part::Claims);
        let (held, available) = pool.held_and_available(&share);
        let available = available.min(pool.size() / 2);
        Self {
            budget,
            store,
            rows,
            http,
            share,
            available,
            used: 0,
            is_owed_a_job: held == 0,
            is_short: false,
        }
    }

    /// Counts a job and its lease, if they fit.
    pub(super) fn admit(
        &mut self,
        state: &MemoryState,
        tenant: TenantNo,
        id: &ExecutionId,
        job: &LineValue,
    ) -> bool {
        let row = match self.rows.0.get(&tenant) {
            Some(count) if *count >= SMALL_ROWS_TRUSTED => None,
            // Applying the grant reads the row again, and reports any fault.
            _ => self
                .store
                .row(Family::Live, &keys::execution(tenant, id))
                .ok()
                .flatten(),
        };
        // A row's memory is at least its encoded length, so most rows need not be encoded.
        let large_row = row
            .filter(|row| row.memory() > SMALL_ROW)
            .and_then(|row| Some(row.encoded().ok()?.len()))
            .filter(|bytes| *bytes > SMALL_ROW)
            .unwrap_or(0);
        let bytes = large_row + width::to_usize(job.payload_len.into());
        let used = self.used + COPIES * (1_024 + bytes);
        let max = self.budget.http_jobs_max();
        let can_run = || {
            if self
                .http
                .as_ref()
                .is_some_and(|jobs| !jobs.fits(max, tenant, bytes))
            {
                self.budget.state.note_shortage(Part::Leases, tenant);
                return false;
            }
            self.budget.state.admit_lease(state, tenant, large_row)
        };
        // Alerts must get out when memory is short. The nodes' HTTP slots limit their number.
        let is_alert = job.kind.as_str() == punctual_model::channel::KIND;
        let fits = (self.is_owed_a_job || used <= self.available) && (is_alert || can_run());
        if fits && let Some(jobs) = &mut self.http {
            jobs.add((id.clone(), tenant), bytes);
        }
        match fits {
            true => (self.used, self.is_owed_a_job) = (used, false),
            false => self.is_short = true,
        }
        fits
    }

    pub(crate) fn into_permit(self) -> Permit {
        self.budget
            .pool(Part::Claims)
            .charge(&self.share, self.used)
    }
}
