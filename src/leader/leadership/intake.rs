//! Routes what arrives in the inbox: effects of applied entries, API requests, and results of background jobs.

use std::sync::Arc;

use crate::figures::LeaderMetric;
use crate::inbox::Message;
use crate::leadership::{Ended, Leadership, leases};
use crate::levels;
use punctual_base::record;
use punctual_model::command::outcome::Effect;
use punctual_state::resident::Resident;

impl Leadership {
    /// Empties the inbox, effects first.
    pub(super) fn drain_inbox(&mut self) {
        let mail = self.term.shared.inbox.take();
        if mail.overflowed {
            self.rebuild_after_lost_effects();
        }
        if !mail.effects.is_empty() {
            self.take_effects(mail.effects);
        }
        #[cfg(any(test, feature = "testing"))]
        self.claims.check_leased(&self.term);
        for message in mail.messages {
            self.take_message(message);
        }
    }

    /// Reloads the leader's in-memory state after effects were lost.
    fn rebuild_after_lost_effects(&mut self) {
        tracing::warn!("the leader missed some state changes; rebuilding its in-memory state");
        let replica = Arc::clone(&self.term.shared.replica);
        let resident = replica.resident();
        self.scheduler.reload_timers(&resident);
        self.claims.reload_queues(&resident);
        self.leases.reload_leases(&self.term, &resident);
        self.maintenance.review_pauses(&self.term);
        self.term.shared.board.add(LeaderMetric::Rescans, 1);
    }

    fn take_effects(&mut self, effects: Vec<Effect>) {
        let replica = Arc::clone(&self.term.shared.replica);
        let resident = replica.resident();
        for effect in effects {
            self.take_effect(&resident, effect);
        }
    }

    fn take_effect(&mut self, resident: &Resident, effect: Effect) {
        match effect {
            Effect::ArmDue(entry) => self.scheduler.arm(entry),
            Effect::DisarmDue(entry) => self.scheduler.disarm(&entry),
            Effect::OfferReady(_) | Effect::WithdrawReady { .. } => {
                self.claims.update_admission(resident, effect)
            }
            Effect::WatchLease {
                tenant,
                execution,
                fencing_token,
                ends_at,
            } => self
                .leases
                .watch_lease((execution, tenant), fencing_token, ends_at),
            Effect::ForgetLease {
                tenant,
                ref execution,
                fencing_token,
                ..
            } => {
                self.leases
                    .forget_lease(&(execution.clone(), tenant), fencing_token);
                self.claims.update_admission(resident, effect);
            }
            Effect::ReviewAdmission => {
                self.claims.update_admission(resident, effect);
                self.maintenance.review_pauses(&self.term);
                self.maintenance.review_parked();
            }
            Effect::NoteGroup(event) => self.term.shared.board.count_group(event),
            // The effect sink has already handled these.
            Effect::AnnounceFinal { .. } | Effect::NoteSkipped { .. } => {}
        }
    }

    /// The feature level that the message's commands require.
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
            && let Err(why) = levels::check(needed, self.term.shared.level())
        {
            self.term.shared.turn_away(message, &why);
            return;
        }
        match message {
            Message::Submit { parcels, reply } => self.term.submit(parcels, reply),
            Message::Claim(new) => self.claims.claim(&mut self.term, *new),
            Message::HangUp(id) => self.claims.hang_up(id),
            Message::Undelivered { worker, leases } => {
                leases::give_back(&mut self.term, &worker, &leases)
            }
            Message::Report { parcels, reply } => self.term.report(parcels, reply),
            Message::Settle {
                tenant,
                schedule,
                reply,
            } => self.scheduler.settle(tenant, schedule, reply),
            Message::CatchUp { until, reply } => self.catching_up.push((until, reply)),
            Message::Drain(worker) => self.claims.end_polls(&mut self.term, &worker),
            Message::SignOff {
                worker,
                scope,
                reply,
            } => leases::sign_off(&mut self.term, &worker, &scope, reply),
            Message::DuePage(page) => self.scheduler.take_due_page(page),
            Message::BurstRead => self.scheduler.bursts.finish_read(),
            Message::LinePages(reading, pages) => {
                self.claims.take_line_pages(&self.term, reading, pages)
            }
            Message::Parked(found) => self.claims.take_parked(&self.term, found),
            Message::Planned(plotted) => self.scheduler.take_planned(&mut self.term, plotted),
            Message::Replanned(pass, items) => {
                self.replanning.take_plans(&mut self.term, pass, items)
            }
            Message::Step(operation, step) => {
                self.operations.take_step(&mut self.term, operation, step)
            }
            Message::Swept(mut swept) => {
                for entry in swept.found.drain(..) {
                    self.scheduler.arm(entry);
                }
                self.maintenance.take_sweep(&mut self.term, swept);
            }
            Message::Failed(fault) => self.term.ended = Some(Ended::Unfit(fault.to_string())),
        }
    }
}
