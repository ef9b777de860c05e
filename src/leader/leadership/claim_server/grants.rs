//! Picks executions for a claim, proposes their leases, and handles the outcome.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::admission::memory::GrantMemory;
use crate::admission::{JobPickRequest, TenantSlotUsage};
use crate::claims::PendingClaim;
use crate::leadership::claim_server::{ClaimServer, GrantAttempt};
use crate::leadership::term::{CommandOrigin, TermContext};
use crate::metrics::LeaderMetric;
use crate::{Claim, Unavailable};
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo, WorkerId};
use punctual_base::width;
use punctual_model::command::leases::{GrantItem, GrantLeases, ITEMS_MAX, LeaseCommand};
use punctual_model::command::outcome::{GrantResult, Granted, Outcome, ReadyItem};
use punctual_model::command::{Command, Envelope};
use punctual_state::memory::MemoryState;

/// Maximum payload bytes in one response, because the HTTP body size is limited too.
const RESPONSE_BYTES: u64 = 6 * 1024 * 1024;
/// How soon a grant is tried again after it found no memory.
const MEMORY_RETRY: Duration = Duration::from_millis(10);

impl ClaimServer {
    /// Picks jobs for a claim and queues the grant command. `changed` names the queue with new work; a claim on all
    /// queues then searches only that one. With `glued`, the grant shares a log entry with the claim's reports.
    pub(super) fn try_grant(
        &mut self,
        term: &mut TermContext,
        memory: &MemoryState,
        id: u64,
        changed: Option<QueueNo>,
        glued: bool,
    ) -> GrantAttempt {
        let Some(waiter) = self.claims.get(id) else {
            return GrantAttempt::Nothing;
        };
        let filter = Arc::clone(&waiter.filter);
        let Some(max) = self.free_slots_of(term, memory, waiter) else {
            return GrantAttempt::NoSlot;
        };
        let queues = match changed.filter(|_| waiter.claim.queues.is_empty()) {
            Some(queue) => vec![queue],
            None => self.queues_of(memory, &waiter.claim),
        };
        let narrowed = self.narrow(&filter, memory, term.now, id, &queues);
        let Some((filter, waiter)) = narrowed.zip(self.claims.get(id)) else {
            return GrantAttempt::NoSlot;
        };
        let max_bytes = waiter.claim.max_bytes;
        let mut want = JobPickRequest {
            filter,
            max,
            bytes: max_bytes.min(RESPONSE_BYTES),
            first: true,
            memory: term.shared.budget.is_limited().then(|| {
                let share = waiter.claim.owner.as_ref().and_then(|it| it.share.clone());
                let store = term.shared.replica.store().as_ref();
                let http = self.http_workers.of(memory, store, waiter, &self.granting);
                GrantMemory::new(&term.shared.budget, store, &self.small_rows, http, share)
            }),
            shares: waiter
                .shared_slots
                .filter(|_| memory.tenants.len() > 1)
                .map(|slots| TenantSlotUsage::of(memory, &waiter.claim.worker, slots)),
        };
        let mut items = Vec::new();
        for queue in queues {
            items.extend(self.admission.pick(memory, term.now, queue, &mut want));
            if want.memory.as_ref().is_some_and(|it| it.is_short) {
                let retry = (Instant::now() + MEMORY_RETRY, BTreeSet::new());
                self.short_of_memory.get_or_insert(retry).1.insert(queue);
            }
            if want.max == 0 {
                break;
            }
        }
        if items.is_empty() {
            // This worker may have got nothing only because it holds a suspect, or because a tenant has used up its share
            // of the worker's slots. Return `NoSlot` then, so that other workers with the same filter are still tried.
            return match want.shares.is_some()
                || want.filter.holds.is_some()
                || want.filter.skips_isolated
            {
                true => GrantAttempt::NoSlot,
                false => GrantAttempt::Nothing,
            };
        }
        if let Some((used, waiter)) = want.memory.zip(self.claims.get_mut(id)) {
            waiter.memory = Some(used.into_permit());
        }
        self.isolate(memory, term.now, id, &mut items);
        if items.is_empty() {
            if let Some(waiter) = self.claims.get_mut(id) {
                waiter.memory = None;
            }
            return GrantAttempt::NoSlot;
        }
        self.claims.leave(id);
        self.turns = self.turns.wrapping_add(1);
        self.push_grant(term, id, items, glued);
        GrantAttempt::Granting
    }

    fn push_grant(&mut self, term: &mut TermContext, id: u64, items: Vec<ReadyItem>, glued: bool) {
        let Some(waiter) = self.claims.get_mut(id) else {
            return;
        };
        waiter.granting = true;
        let claim = &waiter.claim;
        let worker = claim.worker.clone();
        let grant = GrantLeases {
            worker: worker.clone(),
            request_id: claim.request_id.clone(),
            duration: claim.lease,
            start_confirmation: claim.start_confirmation,
            last_attempt_confirmation: claim.last_attempt_confirmation,
            items: items
                .iter()
                .map(|item| GrantItem {
                    queue: item.queue,
                    tenant: item.tenant,
                    execution: item.execution.clone(),
                })
                .collect(),
        };
        let count = items.len();
        self.suspects.grant_started(id, &worker, &items);
        *self.granting.entry(worker.clone()).or_default() +=
            u32::try_from(count).unwrap_or(u32::MAX);
        let envelope = Envelope::leader(Command::Lease(LeaseCommand::Grant(grant)));
        let origin = CommandOrigin::Grant {
            claim: id,
            worker: worker.clone(),
            items,
        };
        if let Err(why) = term.push_envelope(&envelope, origin, glued) {
            self.fail_grant(id, &worker, count, why);
        }
    }

    /// Returns how many leases a claim may get now, or `None` if its worker has no free slot.
    fn free_slots_of(
        &self,
        term: &TermContext,
        memory: &MemoryState,
        waiter: &PendingClaim,
    ) -> Option<usize> {
        let claim = &waiter.claim;
        let max = width::to_usize(claim.max.into()).clamp(1, ITEMS_MAX);
        let Some(slots) = claim.slots else {
            return Some(max);
        };
        let held = memory
            .leases_by_worker
            .get(&claim.worker)
            .map_or(0, BTreeSet::len);
        let granting = self.granting.get(&claim.worker).copied().unwrap_or(0);
        // Leases that this claim reports as ended free their slots, because the reports are applied before the grant.
        let is_live = |(execution, token): &&(ExecutionId, u64)| {
            memory
                .leases_on(execution)
                .any(|lease| lease.fencing_token == *token)
        };
        let over = match waiter.reporting {
            true => waiter.ended_leases.iter().filter(is_live).count(),
            false => 0,
        };
        let slots = width::to_usize(slots.into());
        let mut taken = held.saturating_sub(over) + width::to_usize(granting.into());
        if taken + max > slots {
            taken = taken.saturating_sub(self.held_by_others(term, memory, claim));
        }
        let free = slots.saturating_sub(taken).min(max);
        (free > 0).then_some(free)
    }

    /// Counts the leases that have this claim's worker id, but belong to another tenant's worker with the same id.
    fn held_by_others(&self, term: &TermContext, memory: &MemoryState, claim: &Claim) -> usize {
        let others = match claim.tenants {
            Some(_) => BTreeSet::new(),
            None => term
                .shared
                .workers
                .lock()
                .other_tenants(&claim.worker_key()),
        };
        if claim.tenants.is_none() && others.is_empty() {
            return 0;
        }
        let is_foreign = |tenant: &TenantNo| match &claim.tenants {
            Some(own) => !own.contains(tenant),
            None => others.contains(tenant),
        };
        let held = memory
            .leases_by_worker
            .get(&claim.worker)
            .into_iter()
            .flatten();
        held.filter(|(_, tenant)| is_foreign(tenant)).count()
    }

    pub(crate) fn on_grant_outcome(
        &mut self,
        term: &mut TermContext,
        claim: u64,
        worker: &WorkerId,
        items: Vec<ReadyItem>,
        outcome: Outcome,
    ) {
        self.grant_finished(claim, worker, items.len());
        let mut granted = Vec::new();
        let results = match outcome {
            Outcome::Granted(results) => results,
            _ => Vec::new(),
        };
        let mut results = results.into_iter();
        let replica = Arc::clone(&term.shared.replica);
        let memory = replica.memory();
        let mut refused = 0;
        for item in items {
            let (queue, tenant) = (item.queue, item.tenant);
            self.dirty.insert(queue);
            self.dirty.extend(self.admission.grant_finished(&item));
            match results.next() {
                Some(GrantResult::Granted(one)) => {
                    self.dirty.extend(self.admission.granted(queue, tenant));
                    if term.shared.budget.is_limited() {
                        let token = one.lease.fencing_token;
                        term.shared.heavy_leases.note_grant(token, &one.execution);
                        self.small_rows.note(&term.shared.budget, &one);
                    }
                    granted.push(*one);
                }
                Some(GrantResult::Refused { why, .. }) => {
                    refused += 1;
                    let free = self.admission.rejected(&memory, term.now, item, Some(why));
                    self.dirty.extend(free);
                }
                None => {
                    let free = self.admission.rejected(&memory, term.now, item, None);
                    self.dirty.extend(free);
                }
            }
        }
        drop(memory);
        term.shared
            .metrics
            .add(LeaderMetric::Granted, granted.len());
        term.shared
            .metrics
            .add(LeaderMetric::GrantsRefused, refused);
        note_lateness(term, &granted);
        let Some(waiter) = self.claims.get_mut(claim) else {
            return;
        };
        waiter.granting = false;
        self.free_slots.changed = true;
        if granted.is_empty() {
            waiter.memory = None;
            self.try_again(term, claim);
            self.rerun_deferred(term, claim);
        } else {
            self.finish(term, claim, granted, false);
        }
    }

    pub(crate) fn fail_grant(
        &mut self,
        id: u64,
        worker: &WorkerId,
        count: usize,
        why: Unavailable,
    ) {
        self.grant_finished(id, worker, count);
        self.fail_claim(id, why);
    }

    /// Processes the deferred claims that repeated a claim's request id.
    pub(super) fn rerun_deferred(&mut self, term: &mut TermContext, claim: u64) {
        for new in self.deferred.remove(&claim).unwrap_or_default() {
            self.admit_claim(term, new);
        }
    }

    fn grant_finished(&mut self, claim: u64, worker: &WorkerId, count: usize) {
        self.dirty
            .extend(self.suspects.grant_finished(claim, worker));
        if let Some(granting) = self.granting.get_mut(worker) {
            *granting = granting.saturating_sub(u32::try_from(count).unwrap_or(u32::MAX));
            if *granting == 0 {
                self.granting.remove(worker);
            }
        }
    }
}

fn note_lateness(term: &TermContext, granted: &[Granted]) {
    let now = term.shared.runtime.clock().wall();
    for one in granted {
        let (lease, execution) = (&one.lease, &one.execution);
        let is_first = lease.attempt == 1 && execution.attempts.is_empty();
        if is_first && !execution.is_transient() {
            let late = lease.granted_at.since(execution.due_at);
            term.shared
                .metrics
                .record_lateness((lease.queue, lease.tenant), late, now);
            term.shared.metrics.hour.lock().start(now, late);
        }
    }
}
