//! Claims: finding work for a worker, and a worker for work.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::Claim;
use crate::admission::{SlotShares, Want};
use crate::claims::{NewClaim, Waiter};
use crate::inbox::{LeaseName, LinePage, Message};
use crate::lines::page;
use crate::office::{GroupReply, Office, Origin, no_leases};
use crate::workers::WorkerKey;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueNo, TenantNo};
use punctual_base::time::Millis;
use punctual_base::width;
use punctual_model::command::Command;
use punctual_model::command::Envelope;
use punctual_model::command::leases::{GrantItem, GrantLeases, ITEMS_MAX, LeaseCommand};
use punctual_model::command::outcome::{Granted, ReadyItem};
use punctual_state::reader::Found;
use punctual_state::resident::Resident;

/// Line pages being read at once, in jobs.
const PAGE_JOBS: usize = 4;
/// Lines that one job reads.
const LINES_OF_JOB: usize = 16;
/// Payload bytes of one answer at most; the HTTP body has a bound too.
const ANSWER_BYTES: u64 = 6 * 1024 * 1024;
/// How long a claim that would not wait does so while the lines of its queues are being opened.
const OPENING: Duration = Duration::from_millis(250);
/// When to ask again after an empty answer to a claim that would not wait.
const POLL_AFTER: Millis = Millis(500);

/// What came of trying to serve a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Tried {
    /// A grant is under way.
    Granting,
    /// Nothing in its queues is for it.
    Nothing,
    /// Its worker holds as much as it may.
    NoSlot,
}

impl Office {
    /// A claim arrives.
    pub(super) fn claim(&mut self, new: NewClaim) {
        if self.ended.is_some() {
            // The leases that a replay would find here may have ended long ago.
            return drop(new.reply.send(Err(self.shared.not_leader())));
        }
        let id = new.id;
        let worker = new.claim.worker_key();
        if let Some(earlier) = self.claims.repeated_by(&new.claim) {
            if self.claims.get(earlier).is_some_and(|w| w.granting) {
                // It gets the same leases, once they are granted.
                self.deferred.entry(earlier).or_default().push(new);
                return;
            }
            self.finish(earlier, Vec::new(), false);
        }
        let shared_slots = self.shared_slots(&new);
        let reports = self.claims.admit(new);
        if let Some(waiter) = self.claims.get_mut(id) {
            waiter.shared_slots = shared_slots;
        }
        let reporting = !reports.is_empty();
        if reporting {
            let group = self.new_group(reports.len(), GroupReply::Claim(id));
            self.push_parts(group, reports);
            self.note_endings(id);
        }
        let draining = self.shared.workers.lock().is_draining(&worker);
        if self.has_replay(id) || draining {
            self.finish_when_reported(id);
            return;
        }
        self.grant_or_wait(id, reporting);
    }

    /// The slots of a worker that shares them among tenants: those that it uses, and the free ones that it claims for.
    fn shared_slots(&self, new: &NewClaim) -> Option<u64> {
        let claim = Some(&new.claim).filter(|claim| claim.shares_slots)?;
        let resident = self.shared.replica.resident();
        let held = resident.held.get(&claim.worker).map_or(0, BTreeSet::len);
        let used = held.saturating_sub(new.over.len());
        (resident.tenants.len() > 1).then(|| width::to_u64(used) + u64::from(claim.max))
    }

    /// Grants a claim what there is. With nothing it waits as long as it would, and one that would not until what is being
    /// looked for on its account is there.
    fn grant_or_wait(&mut self, id: u64, glued: bool) {
        let replica = Arc::clone(&self.shared.replica);
        let resident = replica.resident();
        if self.try_grant(&resident, id, None, glued) == Tried::Granting {
            return;
        }
        let opening = self.note_hunger(&resident, id) | self.may_find_parked(&resident, id);
        drop(resident);
        let Some(waiter) = self.claims.get(id) else {
            return;
        };
        let now = Instant::now();
        self.free_slots.changed = true;
        if waiter.deadline > now {
            self.claims.wait(id);
        } else if opening {
            self.claims.postpone(id, now + OPENING);
            self.claims.wait(id);
        } else if !waiter.reporting {
            self.finish_when_reported(id);
        }
    }

    /// Whether leases of an earlier claim with the same request id live.
    fn has_replay(&self, id: u64) -> bool {
        let resident = self.shared.replica.resident();
        let waiter = self.claims.get(id);
        waiter.is_some_and(|w| w.earlier_leases(&resident).next().is_some())
    }

    /// Notes the queues of a claim whose lines must be read further. Answers whether there are any.
    fn note_hunger(&mut self, resident: &Resident, id: u64) -> bool {
        let Some(waiter) = self.claims.get(id) else {
            return false;
        };
        let mut queues = self.queues_of(resident, &waiter.claim);
        queues.retain(|no| self.admission.is_hungry(*no));
        let opening = !queues.is_empty();
        self.hungry.extend(queues);
        opening
    }

    /// The queues that a claim asks, in order of preference. Of one that asks every queue: those with something ready, each
    /// claim beginning with another one, so that all have their turn.
    pub(super) fn queues_of(&self, resident: &Resident, claim: &Claim) -> Vec<QueueNo> {
        let numbers = claim.queues.iter();
        let numbers = numbers.filter_map(|queue| resident.queue_numbers.get(queue).copied());
        if !claim.queues.is_empty() {
            return numbers.collect();
        }
        let mut all: Vec<QueueNo> = self.admission.queues().collect();
        if !all.is_empty() {
            let turn = width::to_usize(self.turns) % all.len();
            all.rotate_left(turn);
        }
        all
    }

    /// Serves the waiters of every queue in which something changed.
    pub(super) fn serve(&mut self) {
        for id in self.claims.overdue(Instant::now()) {
            // One of which something is under way is looked at again after that.
            let is_busy = |w: &Waiter| w.granting || w.reporting;
            if !self.claims.get(id).is_some_and(is_busy) {
                self.finish_when_reported(id);
            }
        }
        self.dirty.extend(self.admission.wake(self.now));
        if self.dirty.is_empty() {
            return;
        }
        let replica = Arc::clone(&self.shared.replica);
        let resident = replica.resident();
        // Queues take turns at what they share: the slots of a key, a tenant or the cluster.
        let mut dirty: Vec<QueueNo> = std::mem::take(&mut self.dirty).into_iter().collect();
        dirty.sort_by_key(|queue| self.admission.last_pick(*queue));
        for queue in dirty {
            self.serve_queue(&resident, queue);
        }
    }

    fn serve_queue(&mut self, resident: &Resident, no: QueueNo) {
        let Some(row) = resident.queues.get(&no) else {
            return;
        };
        let mut asked: BTreeSet<u64> = self.claims.firsts(&row.id).into_iter().collect();
        while let Some(id) = asked.pop_first() {
            if !self.admission.has_work(no) {
                break;
            }
            let Some(waiter) = self.claims.get(id) else {
                continue;
            };
            let behind = self.claims.behind(&row.id, id, &waiter.filter);
            if waiter.is_gone() {
                self.claims.remove(id);
                asked.extend(behind);
                continue;
            }
            match self.try_grant(resident, id, Some(no), false) {
                Tried::Granting | Tried::NoSlot => asked.extend(behind),
                // Those behind it take the same.
                Tried::Nothing => {}
            }
        }
        if self.claims.is_awaited(&row.id) || self.admission.has_work(no) {
            self.hungry.insert(no);
        }
    }

    /// Picks work for a claim and puts the grant into the lane. `changed`: the queue in which there is something new; a claim
    /// of every queue has found nothing in the others. `glued`: into the entry of its reports.
    fn try_grant(
        &mut self,
        resident: &Resident,
        id: u64,
        changed: Option<QueueNo>,
        glued: bool,
    ) -> Tried {
        let Some(waiter) = self.claims.get(id) else {
            return Tried::Nothing;
        };
        let filter = Arc::clone(&waiter.filter);
        let Some(max) = self.room_of(resident, waiter) else {
            return Tried::NoSlot;
        };
        let queues = match changed.filter(|_| waiter.claim.queues.is_empty()) {
            Some(queue) => vec![queue],
            None => self.queues_of(resident, &waiter.claim),
        };
        let max_bytes = waiter.claim.max_bytes;
        let mut want = Want {
            filter: &filter,
            max,
            bytes: max_bytes.min(ANSWER_BYTES),
            first: true,
            shares: waiter
                .shared_slots
                .map(|slots| SlotShares::of(resident, &waiter.claim.worker, slots)),
        };
        let mut items = Vec::new();
        for queue in queues {
            items.extend(self.admission.pick(resident, self.now, queue, &mut want));
            if want.max == 0 {
                break;
            }
        }
        if items.is_empty() {
            // Another worker with the same filter may have a slot for a tenant that has used up its share of this one.
            return want.shares.map_or(Tried::Nothing, |_| Tried::NoSlot);
        }
        self.claims.leave(id);
        self.turns = self.turns.wrapping_add(1);
        self.push_grant(id, items, glued);
        Tried::Granting
    }

    /// What was under way for a claim has brought it nothing. What was picked may have found its key full, and its reports
    /// may have freed a slot: other work may go now.
    pub(super) fn try_again(&mut self, id: u64) {
        let Some(waiter) = self.claims.get(id) else {
            return;
        };
        if waiter.ending || waiter.is_gone() {
            self.finish_when_reported(id);
        } else {
            self.grant_or_wait(id, false);
        }
    }

    fn push_grant(&mut self, id: u64, items: Vec<ReadyItem>, glued: bool) {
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
            items: items
                .iter()
                .map(|item| GrantItem {
                    queue: item.queue,
                    tenant: item.tenant,
                    execution: item.execution.clone(),
                })
                .collect(),
        };
        let count = u32::try_from(items.len()).unwrap_or(u32::MAX);
        *self.granting.entry(worker.clone()).or_default() += count;
        let envelope = Envelope::leader(Command::Lease(LeaseCommand::Grant(grant)));
        let origin = Origin::Grant {
            claim: id,
            worker,
            items,
        };
        self.push_envelope(&envelope, origin, glued);
    }

    /// How many leases a claim may get now; `None`: its worker has no slot.
    fn room_of(&self, resident: &Resident, waiter: &Waiter) -> Option<usize> {
        let claim = &waiter.claim;
        let max = width::to_usize(claim.max.into()).clamp(1, ITEMS_MAX);
        let Some(slots) = claim.slots else {
            return Some(max);
        };
        let held = resident.held.get(&claim.worker).map_or(0, BTreeSet::len);
        let granting = self.granting.get(&claim.worker).copied().unwrap_or(0);
        // What the claim itself reports as over is so before the grant: both are in one entry.
        let is_live = |(execution, token): &&(ExecutionId, u64)| {
            resident
                .leases_on(execution)
                .any(|lease| lease.fencing_token == *token)
        };
        let over = match waiter.reporting {
            true => waiter.over.iter().filter(is_live).count(),
            false => 0,
        };
        let slots = width::to_usize(slots.into());
        let mut taken = held.saturating_sub(over) + width::to_usize(granting.into());
        if taken + max > slots {
            taken = taken.saturating_sub(self.held_by_others(resident, claim));
        }
        let free = slots.saturating_sub(taken).min(max);
        (free > 0).then_some(free)
    }

    /// Leases under a claim's worker id that belong to another tenant's worker with the same id.
    fn held_by_others(&self, resident: &Resident, claim: &Claim) -> usize {
        let others = match claim.tenants {
            Some(_) => BTreeSet::new(),
            None => self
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
        let held = resident.held.get(&claim.worker).into_iter().flatten();
        held.filter(|(_, tenant)| is_foreign(tenant)).count()
    }

    /// Answers a claim without new work as soon as nothing of it is under way; with the leases of an earlier claim
    /// with the same request id, if they live.
    pub(super) fn finish_when_reported(&mut self, id: u64) {
        self.claims.leave(id);
        let Some(waiter) = self.claims.get_mut(id) else {
            return;
        };
        if waiter.reporting || waiter.granting {
            waiter.ending = true;
            return;
        }
        let leases = self.replay(id);
        let replayed = !leases.is_empty();
        self.finish(id, leases, replayed);
    }

    /// The live leases that an earlier claim with the same request id got.
    fn replay(&self, id: u64) -> Vec<Granted> {
        let Some(waiter) = self.claims.get(id) else {
            return Vec::new();
        };
        let reader = self.shared.replica.read();
        let mut leases = Vec::new();
        for key in waiter.earlier_leases(&reader) {
            match reader.execution(key.1, &key.0) {
                Ok(Some(Found::Open(execution, Some(lease)))) => leases.push(Granted {
                    lease: *lease,
                    execution: *execution,
                }),
                Ok(_) => {}
                Err(fault) => {
                    tracing::error!(execution = %key.0, "cannot read a leased execution from the store: {fault}")
                }
            }
        }
        leases
    }

    /// Answers a claim. What cannot be delivered is given back.
    pub(super) fn finish(&mut self, id: u64, leases: Vec<Granted>, replayed: bool) {
        let Some(waiter) = self.claims.remove(id) else {
            return;
        };
        let worker = waiter.claim.worker.clone();
        let took_office_at = self.shared.replica.resident().cluster.took_office_at;
        let key = waiter.claim.worker_key();
        let drain = self.shared.workers.lock().is_draining(&key);
        let is_short = waiter.claim.wait == Millis::ZERO && leases.is_empty();
        let poll_after = if is_short { POLL_AFTER } else { Millis::ZERO };
        let mut claimed = no_leases(self.now, drain, poll_after);
        claimed.deadlines = leases
            .iter()
            .map(|g| g.lease.effective_deadline(took_office_at))
            .collect();
        claimed.leases = leases;
        claimed.reports = waiter.reports;
        claimed.replayed = replayed;
        let unsent = waiter.reply.send(Ok(claimed)).err();
        let followers = self.deferred.remove(&id).unwrap_or_default();
        if let (Some(Ok(claimed)), true) = (unsent, followers.is_empty()) {
            let names: Vec<LeaseName> = claimed.leases.iter().map(name_of).collect();
            self.give_back(&worker, &names);
        }
        for new in followers {
            self.claim(new);
        }
    }

    /// The caller of a claim is gone.
    pub(super) fn hang_up(&mut self, id: u64) {
        let busy = self
            .claims
            .get(id)
            .is_some_and(|w| w.granting || w.reporting);
        if busy {
            // Its grant is given back when it is answered.
            self.claims.leave(id);
        } else {
            self.claims.remove(id);
        }
    }

    /// Ends the polls of a worker that is told to claim no more.
    pub(super) fn end_polls(&mut self, (worker, owner): &WorkerKey) {
        for id in self.claims.of_worker(worker) {
            if self.claims.get(id).is_some_and(|w| w.claim.owner == *owner) {
                self.finish_when_reported(id);
            }
        }
    }

    /// Starts reading the lines that waiters need.
    pub(super) fn read_lines(&mut self) {
        while self.page_jobs < PAGE_JOBS {
            let Some(queue) = self.hungry.pop_first() else {
                return;
            };
            let wanted = self.admission.pages_wanted(queue, LINES_OF_JOB);
            if wanted.is_empty() {
                continue;
            }
            if self.admission.is_hungry(queue) {
                self.hungry.insert(queue);
            }
            self.page_jobs += 1;
            let reading = self.reading_lines;
            let replica = Arc::clone(&self.shared.replica);
            self.job(move || {
                let (view, _, _) = replica.view();
                let read = |(tenant, wanted)| {
                    let page = page::read(view.as_ref(), queue, tenant, &wanted)?;
                    Ok(LinePage {
                        queue,
                        tenant,
                        page,
                    })
                };
                let pages: Result<Vec<LinePage>, Fault> = wanted.into_iter().map(read).collect();
                pages.map(|pages| Message::LinePages(reading, pages))
            });
        }
    }

    /// Runs `work` away from the async threads and puts its result into the inbox.
    pub(super) fn job(&self, work: impl FnOnce() -> Result<Message, Fault> + Send + 'static) {
        let inbox = self.shared.inbox.clone();
        let (office, runtime) = (inbox.office(), Arc::clone(&self.shared.runtime));
        self.shared.runtime.spawn_blocking(Box::new(move || {
            let message = work().unwrap_or_else(Message::Failed);
            runtime.deliver(Box::new(move || inbox.push_result(office, message)));
        }));
    }
}

fn name_of(granted: &Granted) -> LeaseName {
    let lease = &granted.lease;
    (lease.tenant, lease.execution.clone(), lease.fencing_token)
}
