//! What comes in: effects of applied entries, calls, results of jobs.

use crate::Reported;
use crate::admission::Admission;
use crate::due_index::Page;
use crate::expiry::Expiry;
use crate::figures::LeaderMetric;
use crate::inbox::{LeaseName, LinePage, Message};
use crate::levels;
use crate::office::{Ended, GroupReply, Office, Origin};
use crate::proposer::{Parcel, Queued};
use crate::sweeps::Swept;
use crate::wheel::tick_for;
use crate::workers::LeaseScope;
use crate::{Answer, inbox::Reply};
use punctual_base::ids::WorkerId;
use punctual_base::record;
use punctual_model::command::Command;
use punctual_model::command::admin::AdminCommand;
use punctual_model::command::leases::RevokeLeases;
use punctual_model::command::leases::{ExpireItem, ITEMS_MAX, LeaseCommand, LeaseRef, RevokeCause};
use punctual_model::command::outcome::Effect;
use punctual_state::resident::Resident;
use std::sync::Arc;

impl Office {
    /// Empties the inbox, effects first.
    pub(super) fn take_mail(&mut self) {
        let mail = self.shared.inbox.take();
        if mail.overflowed {
            self.distrust_everything();
        }
        if !mail.effects.is_empty() {
            self.take_effects(mail.effects);
        }
        #[cfg(any(test, feature = "testing"))]
        self.check_leased();
        for message in mail.messages {
            self.take_message(message);
        }
    }

    /// On several threads the state may be ahead of the effects that were taken.
    #[cfg(any(test, feature = "testing"))]
    fn check_leased(&self) {
        use tokio::runtime::{Handle, RuntimeFlavor};
        let flavor = Handle::try_current().map(|runtime| runtime.runtime_flavor());
        if !matches!(flavor, Ok(RuntimeFlavor::MultiThread)) {
            let resident = self.shared.replica.resident();
            self.admission.check_leased(&resident);
        }
    }

    /// Effects were lost: what memory knows is read again from the store.
    fn distrust_everything(&mut self) {
        tracing::warn!("the leader missed some state changes; rebuilding its in-memory state");
        let replica = Arc::clone(&self.shared.replica);
        let resident = replica.resident();
        self.due.distrust(resident.cluster.due_from);
        self.scans.clear();
        self.admission = Admission::rebuild(&resident);
        self.free_slots.review(&resident);
        self.reading_lines += 1;
        let tick = tick_for(self.shared.runtime.clock().as_ref());
        self.expiry = Expiry::rebuild(self.now, &resident, tick);
        self.dirty.extend(resident.queues.keys().copied());
        self.next_pause_end = Some(self.now);
        self.shared.board.add(LeaderMetric::Rescans, 1);
    }

    fn take_effects(&mut self, effects: Vec<Effect>) {
        let replica = Arc::clone(&self.shared.replica);
        let resident = replica.resident();
        for effect in effects {
            self.take_effect(&resident, effect);
        }
    }

    fn take_effect(&mut self, resident: &Resident, effect: Effect) {
        match effect {
            Effect::ArmDue(entry) => self.due.arm(entry),
            Effect::DisarmDue(entry) => self.due.disarm(&entry),
            Effect::OfferReady(item) => {
                self.dirty.insert(item.queue);
                self.admission.offer(resident, *item);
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
            Effect::WatchLease {
                tenant,
                execution,
                fencing_token,
                ends_at,
            } => self
                .expiry
                .watch((execution, tenant), fencing_token, ends_at),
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
                self.dirty.extend(freed);
                self.expiry.forget(&(execution, tenant), fencing_token);
                if let Some(key) = concurrency_key {
                    self.free_slots.freed(resident, tenant, key);
                }
                self.look_again_for(resident, &worker);
            }
            Effect::ReviewAdmission => {
                self.dirty.extend(self.admission.review(resident));
                self.free_slots.review(resident);
                self.next_pause_end = Some(self.now);
                self.promoting = true;
            }
            Effect::NoteGroup(event) => self.shared.board.count_group(event),
            // The sink has dealt with them already.
            Effect::AnnounceFinal { .. } | Effect::NoteSkipped { .. } => {}
        }
    }

    /// Tells admission of the leases that a new claim reports as over.
    pub(super) fn note_endings(&mut self, claim: u64) {
        let resident = self.shared.replica.resident();
        let over = self.claims.get(claim).into_iter().flat_map(|w| &w.over);
        for (execution, token) in over {
            if let Some(lease) = resident
                .leases_on(execution)
                .find(|lease| lease.fencing_token == *token)
            {
                self.admission.ending(lease);
            }
        }
    }

    /// A worker with a bound on slots may take more now: its queues are served again.
    fn look_again_for(&mut self, resident: &Resident, worker: &WorkerId) {
        for id in self.claims.of_worker(worker) {
            let Some(waiter) = self
                .claims
                .get(id)
                .filter(|w| w.claim.slots.is_some() || w.shared_slots.is_some())
            else {
                continue;
            };
            self.dirty.extend(self.queues_of(resident, &waiter.claim));
        }
    }

    /// What a call needs every member to read, as a feature level.
    fn needed_by(message: &Message) -> u16 {
        let parcels = match message {
            Message::Submit { parcels, .. } | Message::Report { parcels, .. } => parcels,
            Message::Claim(new) => &new.reports,
            _ => return record::FIRST_LEVEL,
        };
        let levels = parcels.iter().map(|parcel| parcel.frame.level());
        levels.max().unwrap_or(record::FIRST_LEVEL)
    }

    fn take_message(&mut self, message: Message) {
        let needed = Self::needed_by(&message);
        if needed > record::FIRST_LEVEL
            && let Err(why) = levels::check(needed, self.shared.level())
        {
            self.shared.turn_away(message, &why);
            return;
        }
        match message {
            Message::Submit { parcels, reply } => self.submit(parcels, reply),
            Message::Claim(new) => self.claim(*new),
            Message::HangUp(id) => self.hang_up(id),
            Message::Undelivered { worker, leases } => self.give_back(&worker, &leases),
            Message::Report { parcels, reply } => self.report(parcels, reply),
            Message::Settle {
                tenant,
                schedule,
                reply,
            } => self.firing.settle((tenant, schedule), reply),
            Message::CatchUp { until, reply } => self.catching_up.push((until, reply)),
            Message::Drain(worker) => self.end_polls(&worker),
            Message::SignOff {
                worker,
                scope,
                reply,
            } => self.sign_off(&worker, &scope, reply),
            Message::DuePage(page) => self.take_due_page(page),
            Message::LinePages(reading, pages) => self.take_line_pages(reading, pages),
            Message::Parked(found) => self.take_parked(found),
            Message::Planned(plotted) => {
                self.plan_jobs = self.plan_jobs.saturating_sub(1);
                for one in plotted {
                    self.take_plot(one);
                }
            }
            Message::Replanned(pass, items) => self.take_plans(pass, items),
            Message::Step(operation, step) => self.take_step(operation, step),
            Message::Swept(swept) => self.take_sweep(swept),
            Message::Failed(fault) => self.ended = Some(Ended::Unfit(fault.to_string())),
        }
    }

    fn submit(&mut self, parcels: Vec<Parcel>, reply: Reply<Vec<Answer>>) {
        let group = self.new_group(parcels.len(), GroupReply::Submit(reply));
        for (position, parcel) in parcels.into_iter().enumerate() {
            self.lanes.push_api(Queued {
                parcel,
                origin: Origin::Part { group, position },
                glued: false,
            });
        }
    }

    fn report(&mut self, parcels: Vec<Parcel>, reply: Reply<Reported>) {
        let group = self.new_group(parcels.len(), GroupReply::Report(reply));
        self.push_parts(group, parcels);
    }

    pub(super) fn push_parts(&mut self, group: u64, parcels: Vec<Parcel>) {
        for (position, parcel) in parcels.into_iter().enumerate() {
            self.lanes.push_urgent(Queued {
                parcel,
                origin: Origin::Part { group, position },
                glued: false,
            });
        }
    }

    /// Gives leases back that were granted to nobody, no attempt spent.
    pub(super) fn give_back(&mut self, worker: &WorkerId, leases: &[LeaseName]) {
        if leases.is_empty() {
            return;
        }
        tracing::debug!(%worker, count = leases.len(), "the worker disconnected before it received its leases; returning the executions to the queue");
        for command in self.revocations(RevokeCause::Undelivered, leases) {
            self.push_urgent(command, Origin::Nobody);
        }
    }

    /// Commands that end those of `leases` which live.
    fn revocations(&self, cause: RevokeCause, leases: &[LeaseName]) -> Vec<Command> {
        let resident = self.shared.replica.resident();
        let mut items = Vec::new();
        for (tenant, execution, token) in leases {
            let live = resident.lease(*tenant, execution);
            let Some(lease) = live.filter(|lease| lease.fencing_token == *token) else {
                continue;
            };
            items.push(ExpireItem {
                tenant: *tenant,
                lease: LeaseRef {
                    execution: execution.clone(),
                    attempt: lease.attempt,
                    fencing_token: *token,
                },
                draw: self.draw(),
            });
        }
        let revoke = |items: &[ExpireItem]| {
            Command::Lease(LeaseCommand::Revoke(RevokeLeases {
                cause,
                items: items.to_vec(),
            }))
        };
        items.chunks(ITEMS_MAX).map(revoke).collect()
    }

    fn sign_off(&mut self, worker: &WorkerId, scope: &LeaseScope, reply: Reply<u32>) {
        let names: Vec<LeaseName> = {
            let resident = self.shared.replica.resident();
            let held = resident.held.get(worker).into_iter().flatten();
            let name = |key| {
                let lease = resident
                    .leases
                    .get(key)
                    .filter(|lease| scope.covers(lease))?;
                Some((lease.tenant, lease.execution.clone(), lease.fencing_token))
            };
            held.filter_map(name).collect()
        };
        let commands = self.revocations(RevokeCause::SignOff, &names);
        if commands.is_empty() {
            let _gone = reply.send(Ok(0));
            return;
        }
        let group = self.new_group(commands.len(), GroupReply::Count(reply));
        for (position, command) in commands.into_iter().enumerate() {
            self.push_urgent(command, Origin::Part { group, position });
        }
    }

    /// A number for the jitter of one backoff.
    #[allow(clippy::cast_possible_truncation, reason = "any 32 bits of it will do")]
    pub(super) fn draw(&self) -> u32 {
        self.shared.runtime.random_u64() as u32
    }

    fn take_due_page(&mut self, page: Page) {
        self.reading = false;
        let last = page.entries.last().map(|e| e.key.at);
        for entry in page.entries {
            self.due.arm(entry);
        }
        let rest = page.rest.filter(|rest| !self.due.is_spilled(rest, last));
        self.scans.extend(rest);
    }

    fn take_line_pages(&mut self, reading: u64, pages: Vec<LinePage>) {
        self.page_jobs = self.page_jobs.saturating_sub(1);
        if reading != self.reading_lines {
            // What became ready since it was read went to lines that are gone.
            return;
        }
        let replica = Arc::clone(&self.shared.replica);
        let resident = replica.resident();
        for LinePage {
            queue,
            tenant,
            page,
        } in pages
        {
            self.dirty.insert(queue);
            let board = &self.shared.board;
            board.add(LeaderMetric::LineRows, page.looked);
            self.admission.page(&resident, (queue, tenant), page);
            if self.admission.is_hungry(queue) {
                self.hungry.insert(queue);
            }
        }
    }

    fn take_sweep(&mut self, swept: Swept) {
        self.sweeping = false;
        for entry in swept.found {
            self.due.arm(entry);
        }
        let mut removed = Some(swept.removed);
        for command in swept.commands {
            let origin = match &command {
                AdminCommand::AdvanceRetention(_) => {
                    Origin::Removal(removed.take().unwrap_or_default())
                }
                _ => Origin::Nobody,
            };
            self.push_urgent(Command::Admin(command), origin);
        }
        if let Some(next) = swept.dead_letters {
            self.next_dead_letters = (
                tokio::time::Instant::now() + next.pause.to_duration(),
                next.from,
            );
        }
        if let Some((pause, cursors)) = swept.logs {
            self.next_logs = (tokio::time::Instant::now() + pause.to_duration(), cursors);
        }
        if swept.retention {
            let backlog = punctual_base::width::to_usize(swept.backlog.0);
            self.shared.board.set(LeaderMetric::PruningBacklog, backlog);
            self.retention_resume = swept.resume;
            if self.retention_resume.is_some() {
                self.next_retention = self.last_beat;
            }
        }
    }
}
