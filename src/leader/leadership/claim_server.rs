//! Serves claims: holds a worker's request until there is work for it, and responds with the leases.
//!
//! `grants` picks the work, `ready_queues` keeps the heads of the ready queues in memory, and `parked_jobs` finds work for free
//! slots of concurrency keys.

mod deliveries;
mod grants;
mod parked_jobs;
mod ready_queues;
mod suspects;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::admission::Admission;
use crate::admission::http_jobs::HttpWorkers;
use crate::admission::memory::SmallRowCounts;
use crate::claims::{Claims, NewClaim, PendingClaim};
use crate::inbox::{LeaseIdentity, lease_identity};
use crate::leadership::claim_server::deliveries::Deliveries;
use crate::leadership::claim_server::parked_jobs::KeysToUnpark;
use crate::leadership::leases;
use crate::leadership::term::{CommandGroupReply, TermContext};
use crate::workers::WorkerKey;
use crate::{Claim, ClaimOutcome, Unavailable};
use punctual_base::ids::{QueueNo, WorkerId};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width;
use punctual_model::command::outcome::{Granted, ReportResult};
use punctual_state::memory::MemoryState;
use punctual_state::reader::StoredExecution;

/// How long a claim with no wait time may still wait while ready jobs are being read from the store.
const LOAD_WAIT: Duration = Duration::from_millis(250);
/// The polling delay suggested to a worker when its claim with no wait time finds no work.
const POLL_AFTER: Millis = Millis(500);

/// The result of trying to serve a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GrantAttempt {
    /// Jobs were picked, and the command that leases them is queued.
    Granting,
    /// No ready job matches the claim.
    Nothing,
    /// The worker has no free slot.
    NoSlot,
}

pub(super) struct ClaimServer {
    admission: Admission,
    free_slots: KeysToUnpark,
    claims: Claims,
    deliveries: Deliveries,
    suspects: suspects::Suspects,
    /// Retried claims that wait because the original claim, with the same request id, is still being granted its
    /// leases. Keyed by the original's id.
    deferred: BTreeMap<u64, Vec<NewClaim>>,
    /// New claims that wait until a preferred queue is loaded, each with the end of its wait.
    awaiting_load: Vec<(Instant, NewClaim)>,
    /// For each worker, the leases that are proposed and not applied yet.
    granting: BTreeMap<WorkerId, u32>,
    /// Queues that have changed since their waiting claims were served.
    dirty: BTreeSet<QueueNo>,
    /// Workers that may have a free slot, because one of their leases ended after the waiting claims were last served.
    freed_workers: Vec<WorkerId>,
    /// Queues for which more ready jobs must be read from the store.
    to_prefetch: BTreeSet<QueueNo>,
    /// Counts grants, to rotate which queue is tried first for workers that accept jobs from all queues.
    turns: u64,
    page_jobs: usize,
    /// Rises when the ready queues are reloaded, so that pages which were read before are dropped.
    queue_generation: u64,
    small_rows: SmallRowCounts,
    http_workers: HttpWorkers,
    /// Queues with jobs that were not granted for lack of memory, and when to try them again.
    short_of_memory: Option<(Instant, BTreeSet<QueueNo>)>,
}

impl ClaimServer {
    pub(super) fn new(memory: &MemoryState, ready_bytes: Option<usize>) -> Self {
        Self {
            admission: Admission::rebuild(memory, ready_bytes),
            small_rows: SmallRowCounts::default(),
            http_workers: HttpWorkers::default(),
            short_of_memory: None,
            free_slots: KeysToUnpark::rebuild(memory),
            claims: Claims::default(),
            deliveries: Deliveries::default(),
            suspects: suspects::Suspects::default(),
            deferred: BTreeMap::new(),
            awaiting_load: Vec::new(),
            granting: BTreeMap::new(),
            dirty: BTreeSet::new(),
            freed_workers: Vec::new(),
            to_prefetch: BTreeSet::new(),
            turns: 0,
            page_jobs: 0,
            queue_generation: 0,
        }
    }

    /// Handles a new claim.
    pub(super) fn claim(&mut self, term: &mut TermContext, new: NewClaim) {
        match self.next_load().is_some() && self.load_preferred(term, &new.claim) {
            true => self.awaiting_load.push((Instant::now() + LOAD_WAIT, new)),
            false => self.admit_claim(term, new),
        }
    }

    fn admit_loaded_claims(&mut self, term: &mut TermContext) {
        for (until, new) in std::mem::take(&mut self.awaiting_load) {
            if Instant::now() < until && self.load_preferred(term, &new.claim) {
                self.awaiting_load.push((until, new));
            } else if !new.reply.is_closed() {
                self.admit_claim(term, new);
            }
        }
    }

    fn admit_claim(&mut self, term: &mut TermContext, new: NewClaim) {
        if term.ended.is_some() {
            // This node no longer leads, so a repeated claim could find leases here that ended long ago.
            return drop(new.reply.send(Err(term.shared.not_leader())));
        }
        let id = new.id;
        let worker = new.claim.worker_key();
        if let Some(earlier) = self.claims.repeated_by(&new.claim) {
            if self.claims.get(earlier).is_some_and(|w| w.granting) {
                // The repeated claim gets the same leases, once they are granted.
                self.deferred.entry(earlier).or_default().push(new);
                return;
            }
            // The worker may be waiting for either copy. After an empty response, it would never ask for the leases
            // that the other copy gets.
            self.fail_claim(earlier, Unavailable::Replaced);
        }
        let shared_slots = self.shared_slots(term, &new);
        let reports = self.claims.admit(new);
        if let Some(waiter) = self.claims.get_mut(id) {
            waiter.shared_slots = shared_slots;
        }
        let reporting = !reports.is_empty();
        if reporting {
            let group = term.new_group(reports.len(), CommandGroupReply::Claim(id));
            term.push_parts(group, reports);
            self.note_endings(term, id);
        }
        let draining = term.shared.workers.lock().is_draining(&worker);
        if self.has_replay(term, id) || draining {
            self.finish_when_reported(term, id);
            return;
        }
        self.grant_or_wait(term, id, reporting);
    }

    /// Returns the total slots of a worker that shares them among tenants: those in use plus those that the claim asks
    /// to fill. That sum counts a slot twice if its job has ended but the report is still on its way. So the claim's
    /// field `slots` limits the result.
    fn shared_slots(&self, term: &TermContext, new: &NewClaim) -> Option<u64> {
        let claim = Some(&new.claim).filter(|claim| claim.shares_slots)?;
        let memory = term.shared.replica.memory();
        let held = memory
            .leases_by_worker
            .get(&claim.worker)
            .map_or(0, BTreeSet::len);
        let used = held.saturating_sub(new.ended_leases.len());
        let sum = width::to_u64(used) + u64::from(claim.max);
        Some(sum.min(claim.slots.map_or(sum, u64::from)))
    }

    /// Informs [`Admission`] of the leases that a new claim reports as ended.
    fn note_endings(&mut self, term: &TermContext, claim: u64) {
        let memory = term.shared.replica.memory();
        // They only affect which tenant is served next.
        if memory.tenants.len() < 2 {
            return;
        }

        let over = self
            .claims
            .get(claim)
            .into_iter()
            .flat_map(|w| &w.ended_leases);
        for (execution, token) in over {
            if let Some(lease) = memory
                .leases_on(execution)
                .find(|lease| lease.fencing_token == *token)
            {
                self.admission.ending(lease);
            }
        }
    }

    /// Grants the available jobs to a claim, or makes it wait until its deadline. A claim past its deadline still waits
    /// briefly if a pending read of the store may find jobs for it.
    fn grant_or_wait(&mut self, term: &mut TermContext, id: u64, glued: bool) {
        let replica = Arc::clone(&term.shared.replica);
        let memory = replica.memory();
        if self.try_grant(term, &memory, id, None, glued) == GrantAttempt::Granting {
            return;
        }
        let opening = self.mark_for_prefetch(&memory, id) | self.may_find_parked(&memory, id);
        drop(memory);
        let Some(waiter) = self.claims.get(id) else {
            return;
        };
        let now = Instant::now();
        self.free_slots.changed = true;
        if waiter.deadline > now {
            self.claims.wait(id);
        } else if opening {
            self.claims.postpone(id, now + LOAD_WAIT);
            self.claims.wait(id);
        } else if !waiter.reporting {
            self.finish_when_reported(term, id);
        }
    }

    /// Whether an earlier claim with the same request id still has live leases.
    fn has_replay(&self, term: &TermContext, id: u64) -> bool {
        let memory = term.shared.replica.memory();
        let waiter = self.claims.get(id);
        waiter.is_some_and(|w| {
            w.earlier_leases(&memory)
                .any(|it| !self.deliveries.is_releasing(it))
        })
    }

    /// Marks the claim's queues that need more jobs read from the store. Returns whether there are any.
    fn mark_for_prefetch(&mut self, memory: &MemoryState, id: u64) -> bool {
        let Some(waiter) = self.claims.get(id) else {
            return false;
        };
        let mut queues = self.queues_of(memory, &waiter.claim);
        if !waiter.claim.queues.is_empty() {
            for queue in &queues {
                self.admission.load_for(memory, *queue, &waiter.filter);
            }
        }
        queues.retain(|no| self.admission.is_loading(*no));
        let opening = !queues.is_empty();
        self.to_prefetch.extend(queues);
        opening
    }

    /// Returns the claim's queues in order of preference. For a claim on all queues, returns those with work, rotated
    /// so that each gets a turn at being first.
    fn queues_of(&self, memory: &MemoryState, claim: &Claim) -> Vec<QueueNo> {
        let numbers = claim.queues.iter();
        let numbers = numbers.filter_map(|queue| memory.queue_numbers.get(queue).copied());
        if !claim.queues.is_empty() {
            return numbers.collect();
        }
        let mut all: Vec<QueueNo> = self.admission.queues().collect();
        all.retain(|queue| !claim.passes_over(memory, *queue));
        if !all.is_empty() {
            let turn = width::to_usize(self.turns) % all.len();
            all.rotate_left(turn);
        }
        all
    }

    /// Offers jobs to the workers that wait on each queue that has changed.
    pub(super) fn serve(&mut self, term: &mut TermContext) {
        for id in self.claims.overdue(Instant::now()) {
            // A claim with a grant or report in flight is checked again when that completes.
            let is_busy = |w: &PendingClaim| w.granting || w.reporting;
            if !self.claims.get(id).is_some_and(is_busy) {
                self.finish_when_reported(term, id);
            }
        }
        self.recheck_workers(term);
        self.dirty.extend(self.admission.wake(term.now));
        self.load_in_turn(term);
        self.admit_loaded_claims(term);
        if let Some((_, queues)) = self
            .short_of_memory
            .take_if(|(at, _)| *at <= Instant::now())
        {
            self.dirty.extend(queues);
        }
        if self.dirty.is_empty() {
            return;
        }
        let replica = Arc::clone(&term.shared.replica);
        let memory = replica.memory();
        // Serve the least recently served queue first, because queues compete for the slots of a key, a tenant or the
        // cluster.
        let mut dirty: Vec<QueueNo> = std::mem::take(&mut self.dirty).into_iter().collect();
        dirty.sort_by_key(|queue| self.admission.last_pick(*queue));
        for queue in dirty {
            self.serve_queue(term, &memory, queue);
        }
    }

    fn serve_queue(&mut self, term: &mut TermContext, memory: &MemoryState, no: QueueNo) {
        let Some(row) = memory.queues.get(&no) else {
            return;
        };
        let mut asked: BTreeSet<u64> = self.claims.first_per_filter(&row.id).into_iter().collect();
        while let Some(id) = asked.pop_first() {
            if !self.admission.has_work(no) {
                break;
            }
            let Some(waiter) = self.claims.get(id) else {
                continue;
            };
            let behind = self.claims.next_after(&row.id, id, &waiter.filter);
            if waiter.is_gone() {
                self.claims.remove(id);
                asked.extend(behind);
                continue;
            }
            if waiter.claim.passes_over(memory, no) {
                asked.extend(behind);
                continue;
            }
            match self.try_grant(term, memory, id, Some(no), false) {
                GrantAttempt::Granting | GrantAttempt::NoSlot => asked.extend(behind),
                // The claims behind this one have the same filter, so they would find nothing either.
                GrantAttempt::Nothing => {}
            }
        }
        if self.claims.is_awaited(&row.id) || self.admission.has_work(no) {
            self.to_prefetch.insert(no);
        }
    }

    /// Retries a claim that has no leases after its grant or reports were applied. Other jobs may be available now: the
    /// picked ones may have hit their key's limit, or the reports may have freed a slot.
    fn try_again(&mut self, term: &mut TermContext, id: u64) {
        let Some(waiter) = self.claims.get(id) else {
            return;
        };
        if waiter.ending || waiter.is_gone() {
            self.finish_when_reported(term, id);
        } else {
            self.grant_or_wait(term, id, false);
        }
    }

    /// Handles the results of the job reports, such as completions, that a worker sent with claim `id`.
    pub(super) fn on_report_results(
        &mut self,
        term: &mut TermContext,
        id: u64,
        results: Vec<ReportResult>,
    ) {
        let Some(waiter) = self.claims.get_mut(id) else {
            return;
        };
        waiter.reports = results;
        waiter.reporting = false;
        let is_over = waiter.deadline <= Instant::now();
        if !waiter.granting && (waiter.ending || waiter.is_gone() || is_over) {
            self.try_again(term, id);
        }
    }

    /// Ends a claim without new work, once it has no grant or report in flight. The response includes the live leases
    /// of an earlier claim with the same request id.
    fn finish_when_reported(&mut self, term: &mut TermContext, id: u64) {
        self.claims.leave(id);
        let Some(waiter) = self.claims.get_mut(id) else {
            return;
        };
        if waiter.reporting || waiter.granting {
            waiter.ending = true;
            return;
        }
        let leases = self.replay(term, id);
        for granted in &leases {
            self.deliveries.note_repeated(&granted.lease);
        }
        let replayed = !leases.is_empty();
        self.finish(term, id, leases, replayed);
    }

    /// The live leases that an earlier claim with the same request id got.
    fn replay(&self, term: &TermContext, id: u64) -> Vec<Granted> {
        let Some(waiter) = self.claims.get(id) else {
            return Vec::new();
        };
        let reader = term.shared.replica.read();
        let mut leases = Vec::new();
        for earlier in waiter
            .earlier_leases(&reader)
            .filter(|it| !self.deliveries.is_releasing(it))
        {
            match reader.execution(earlier.tenant, &earlier.execution) {
                Ok(Some(StoredExecution::Open(execution, Some(lease)))) => leases.push(Granted {
                    lease: lease.into(),
                    execution: execution.into(),
                }),
                Ok(_) => {}
                Err(fault) => {
                    tracing::error!(execution = %earlier.execution, "cannot read a leased execution from the store: {fault}")
                }
            }
        }
        leases
    }

    /// Responds to a claim, and releases the leases if they cannot be delivered.
    fn finish(&mut self, term: &mut TermContext, id: u64, leases: Vec<Granted>, replayed: bool) {
        let Some(waiter) = self.claims.remove(id) else {
            return;
        };
        let worker = waiter.claim.worker.clone();
        let took_office_at = term.shared.replica.published().took_office_at;
        let key = waiter.claim.worker_key();
        let drain = term.shared.workers.lock().is_draining(&key);
        let is_short = waiter.claim.wait == Millis::ZERO && leases.is_empty();
        let poll_after = if is_short { POLL_AFTER } else { Millis::ZERO };
        let mut claimed = no_leases(term.now, drain, poll_after);
        claimed.deadlines = leases
            .iter()
            .map(|g| g.lease.effective_deadline(took_office_at))
            .collect();
        claimed.leases = leases;
        claimed.reports = waiter.reports;
        claimed.replayed = replayed;
        claimed.memory = waiter.memory.map(Arc::new);
        let unsent = waiter.reply.send(Ok(claimed)).err();
        // Repeated claims go first, so that they can still deliver the leases.
        self.rerun_deferred(term, id);
        if let Some(Ok(claimed)) = unsent {
            let names = claimed.leases.iter().map(|it| lease_identity(&it.lease));
            self.on_undelivered(term, &worker, names.collect());
        }
    }

    /// Releases the leases of a dropped response, unless another response may have delivered them.
    pub(super) fn on_undelivered(
        &mut self,
        term: &mut TermContext,
        worker: &WorkerId,
        mut leases: Vec<LeaseIdentity>,
    ) {
        let memory = term.shared.replica.memory();
        leases.retain(|lease| self.deliveries.note_dropped(&memory, lease));
        drop(memory);
        leases::release_undelivered(term, worker, &leases);
    }

    /// Cancels the claim of a worker that has disconnected.
    pub(super) fn hang_up(&mut self, id: u64) {
        let busy = self
            .claims
            .get(id)
            .is_some_and(|w| w.granting || w.reporting);
        if busy {
            // Keep the claim registered, so that its leases are released when the grant completes.
            self.claims.leave(id);
        } else {
            self.claims.remove(id);
        }
    }

    /// Ends the waiting claims of a draining worker.
    pub(super) fn end_polls(&mut self, term: &mut TermContext, (worker, owner): &WorkerKey) {
        for id in self.claims.of_worker(worker) {
            if self.claims.get(id).is_some_and(|w| w.claim.owner == *owner) {
                self.finish_when_reported(term, id);
            }
        }
    }

    pub(super) fn fail_claim(&mut self, id: u64, why: Unavailable) {
        if let Some(waiter) = self.claims.remove(id) {
            let _gone = waiter.reply.send(Err(why));
        }
    }

    pub(super) fn reject_claims(&mut self, why: &Unavailable) {
        for waiter in self.claims.drain() {
            let _gone = waiter.reply.send(Err(why.clone()));
        }
        let deferred = std::mem::take(&mut self.deferred).into_values().flatten();
        for new in deferred.chain(self.awaiting_load.drain(..).map(|(_, new)| new)) {
            let _gone = new.reply.send(Err(why.clone()));
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let retry = self.short_of_memory.as_ref().map(|(at, _)| *at);
        self.claims.next_deadline().into_iter().chain(retry).min()
    }
}

/// Builds a claim response without leases, with the timestamp `now`.
fn no_leases(now: Timestamp, drain: bool, poll_after: Millis) -> ClaimOutcome {
    ClaimOutcome {
        leases: Vec::new(),
        bodies: Vec::new(),
        reports: Vec::new(),
        replayed: false,
        drain,
        poll_after,
        now,
        deadlines: Vec::new(),
        memory: None,
    }
}
