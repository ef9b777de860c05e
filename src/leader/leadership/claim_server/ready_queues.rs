//! Keeps the first jobs of each ready queue in memory: updates them as the state changes, and prefetches more from the
//! store.

use std::sync::Arc;

use tokio::time::Instant;

use crate::Claim;
use crate::admission::Admission;
use crate::inbox::{Message, TenantQueuePage};
use crate::leadership::claim_server::ClaimServer;
use crate::leadership::term::TermContext;
use crate::metrics::LeaderMetric;
use crate::ready_queue::{ClaimFilter, page};
use punctual_base::fault::Fault;
use punctual_base::time::Timestamp;
use punctual_budget::{Part, StateUsage};
use punctual_model::command::outcome::Effect;
use punctual_state::memory::MemoryState;

/// Maximum number of background tasks that read ready queues at once.
const PAGE_JOBS: usize = 4;
/// Maximum number of ready queues that one background task reads.
const QUEUES_PER_JOB: usize = 16;

impl ClaimServer {
    /// Updates the ready queues and the free slots after a change of the state.
    pub(crate) fn update_admission(&mut self, memory: &MemoryState, effect: Effect) {
        match effect {
            Effect::OfferReady(item) => {
                self.dirty.insert(item.queue);
                self.admission.offer(memory, *item);
            }
            Effect::WithdrawReady {
                queue,
                tenant,
                priority,
                line_at,
                execution,
            } => {
                let order = (9_u8.saturating_sub(priority), line_at, execution);
                self.admission.withdraw(queue, tenant, &order);
            }
            Effect::ForgetLease {
                tenant,
                queue,
                execution,
                fencing_token,
                worker,
                concurrency_key,
                ..
            } => {
                let key = concurrency_key.as_deref();
                let freed = self.admission.freed(queue, tenant, &execution, key);
                self.deliveries.forget(&(tenant, execution, fencing_token));
                self.dirty.insert(queue);
                self.dirty.extend(freed);
                self.dirty.extend(self.suspects.lease_ended(&worker));
                if let Some(key) = concurrency_key {
                    self.free_slots.freed(memory, tenant, key);
                }
                // Remember to check this worker for free slots. If several of its leases end in a row, one check is
                // enough.
                if self.freed_workers.last() != Some(&worker) {
                    self.freed_workers.push(worker);
                }
            }
            Effect::ReviewAdmission => {
                self.dirty.extend(self.admission.review(memory));
                self.free_slots.review(memory);
            }
            _ => {}
        }
    }

    /// For each worker that has just freed a slot, marks the queues of its waiting claims to be served again. Claims
    /// without a slot limit are skipped.
    pub(super) fn recheck_workers(&mut self, term: &TermContext) {
        let workers = std::mem::take(&mut self.freed_workers);
        for id in workers.iter().flat_map(|it| self.claims.of_worker(it)) {
            let Some(waiter) = self
                .claims
                .get(id)
                .filter(|w| w.claim.slots.is_some() || w.shared_slots.is_some())
            else {
                continue;
            };
            let queues = self.queues_of(&term.shared.replica.memory(), &waiter.claim);
            self.dirty.extend(queues);
        }
    }

    /// Starts reading the ready queue pages that waiting claims need.
    pub(crate) fn read_ready_pages(&mut self, term: &TermContext) {
        // Workers have just been served, so every page has had its chance before it is evicted.
        self.dirty.extend(self.admission.evict());
        while self.page_jobs < PAGE_JOBS {
            let Some(queue) = self.to_prefetch.pop_first() else {
                return;
            };
            let wanted = self.admission.pages_wanted(queue, QUEUES_PER_JOB);
            if wanted.is_empty() {
                continue;
            }
            if self.admission.is_loading(queue) {
                self.to_prefetch.insert(queue);
            }
            self.page_jobs += 1;
            let bytes =
                self.admission.bytes_max().unwrap_or(usize::MAX) / 4 / PAGE_JOBS / wanted.len();
            let reading = self.queue_generation;
            let replica = Arc::clone(&term.shared.replica);
            term.spawn_job(move || {
                let (view, _, _) = replica.view();
                let read = |(tenant, wanted)| {
                    let page = page::read(view.as_ref(), queue, tenant, &wanted, bytes)?;
                    Ok(TenantQueuePage {
                        queue,
                        tenant,
                        page,
                    })
                };
                let pages: Result<Vec<TenantQueuePage>, Fault> =
                    wanted.into_iter().map(read).collect();
                pages.map(|pages| Message::ReadyPages(reading, pages))
            });
        }
    }

    pub(crate) fn merge_ready_pages(
        &mut self,
        term: &TermContext,
        reading: u64,
        pages: Vec<TenantQueuePage>,
    ) {
        self.page_jobs = self.page_jobs.saturating_sub(1);
        if reading != self.queue_generation {
            // The ready queues were rebuilt during the read, so the changes needed to bring these pages up to date are
            // lost.
            return;
        }
        let replica = Arc::clone(&term.shared.replica);
        let memory = replica.memory();
        for TenantQueuePage {
            queue,
            tenant,
            page,
        } in pages
        {
            self.dirty.insert(queue);
            let board = &term.shared.metrics;
            board.add(LeaderMetric::LineRows, page.scanned);
            self.admission.merge_page(&memory, queue, tenant, page);
            if self.admission.is_loading(queue) {
                self.to_prefetch.insert(queue);
            }
        }
    }

    pub(crate) fn reload_queues(&mut self, memory: &MemoryState) {
        self.admission = Admission::rebuild(memory, self.admission.bytes_max());
        self.free_slots.review(memory);
        self.deliveries.forget_ended(memory);
        self.queue_generation += 1;
        self.dirty.extend(memory.queues.keys().copied());
    }

    /// When a rate limit or circuit breaker admits work again.
    pub(crate) fn next_admission(&self) -> Option<Timestamp> {
        self.admission.next_wake()
    }

    /// When unloaded ready queues get their next turn.
    pub(crate) fn next_load(&self) -> Option<Instant> {
        self.admission.next_load()
    }

    pub(super) fn load_in_turn(&mut self, term: &TermContext) {
        if self.next_load().is_some_and(|at| at <= Instant::now()) {
            let loaded = self.admission.load_in_turn(&term.shared.replica.memory());
            for (queue, tenant) in loaded {
                self.dirty.insert(queue);
                term.shared.budget.state.note_shortage(Part::Queues, tenant);
            }
        }
    }

    /// Reads the queues that a claim prefers to its first queue with work. Returns whether any read is unfinished.
    pub(super) fn load_preferred(&mut self, term: &TermContext, claim: &Claim) -> bool {
        if claim.queues.len() < 2 {
            return false;
        }
        let (memory, filter) = (term.shared.replica.memory(), ClaimFilter::of(claim));
        let mut is_loading = false;
        for queue in self.queues_of(&memory, claim) {
            if self.admission.has_work(queue) {
                break;
            }
            if !self.admission.is_loading(queue) {
                self.admission.load_for(&memory, queue, &filter);
            }
            if self.admission.is_loading(queue) {
                self.to_prefetch.insert(queue);
                is_loading = true;
            }
        }
        is_loading
    }

    pub(crate) fn set_queue_gauges(&self, term: &TermContext) {
        let (items, queues) = self.admission.size();
        let board = &term.shared.metrics;
        board.set(LeaderMetric::LineItems, items);
        board.set(LeaderMetric::Lines, queues);
        board.set(LeaderMetric::ClaimsWaiting, self.claims.waiting());
        let budget = &term.shared.budget;
        if budget.is_limited() {
            budget.set_measured(Part::Ready, self.admission.bytes());
            let counters = StateUsage::counter_bytes(&term.shared.replica.memory());
            budget.set_measured(Part::Queues, counters + self.admission.loaded_bytes());
            budget.set_measured(Part::Workers, term.shared.workers.lock().bytes());
        }
    }

    /// Checks the leader's lease counts. Skipped on a multi-threaded runtime, where the state may be ahead of the
    /// changes that the leader has processed, and once the state includes a successor's grants.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn check_leased(&self, term: &TermContext) {
        use tokio::runtime::{Handle, RuntimeFlavor};
        let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
        let memory = term.shared.replica.memory();
        if !matches!(flavor, Ok(RuntimeFlavor::MultiThread))
            && memory.cluster.office_term == term.number
        {
            self.admission.check_leased(&memory);
        }
    }
}
