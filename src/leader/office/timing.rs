//! What becomes due: firing, expiry, housekeeping, and when to wake next.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::figures::LeaderMetric;
use crate::firing;
use crate::inbox::Message;
use crate::office::taking::office_command;
use crate::office::{BEAT, Ended, Office, Origin, QUORUM_LOST, STALL};
use crate::proposer::Queued;
use crate::sweeps;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::Command;
use punctual_model::command::executions::ProcessDue;
use punctual_model::command::leases::{
    ExpireItem, ExpireLeases, ITEMS_MAX, LeaseCommand, LeaseRef,
};
use punctual_model::due::Level;
use punctual_state::resident::LeaseKey;

/// How often a raised limit lets more parked work in.
const PROMOTE_EVERY: Duration = Duration::from_millis(100);
/// How often the office looks whether all members read a higher feature level.
const LEVEL_EVERY: Duration = Duration::from_secs(1);
/// How often the hosts of workers are written to the log, at most.
const HOSTS_EVERY: Duration = Duration::from_millis(100);
/// Plan jobs at once.
const PLAN_JOBS: usize = 2;

impl Office {
    /// One look at the clock and at everything that hangs on it.
    pub(super) fn beat(&mut self) {
        let clock = self.shared.runtime.clock();
        let monotonic = clock.monotonic();
        if monotonic.0.saturating_sub(self.last_beat.0) > STALL.0 && !clock.is_manual() {
            self.renew_wanted = true;
        }
        self.last_beat = monotonic;
        self.now = self.shared.clock.lock().stamp();
        self.renew_office();
        self.raise_level();
        for entry in self.due.advance(self.now) {
            if let Err(entry) = self.firing.push(entry) {
                tracing::error!(
                    id = entry.id,
                    "ignoring a stored timer that belongs to no schedule or execution; check the data with `punctual store verify`"
                );
                self.due.done(&entry);
            }
        }
        self.process_due();
        self.expire();
        self.lift_pauses();
        self.promote_parked();
        self.index_labels();
        self.report_hosts();
        self.show_gauges();
    }

    /// Whether this node may go on leading, four times a second. Before the mail: the process may have stood still.
    pub(super) fn watch(&mut self) {
        let now = Instant::now();
        if now < self.next_look {
            return;
        }
        self.next_look = now + BEAT;
        self.watch_clock();
        self.watch_quorum();
    }

    /// The clock is judged when office is taken, and only then.
    fn watch_clock(&mut self) {
        if self.shared.clock.lock().is_outdated() {
            tracing::warn!(
                "the leader is reinitialising to compare its wall clock with the other nodes' clocks again"
            );
            self.ended = Some(Ended::Deposed);
            // Trusted time may stand at a leap that the next office makes a correction of.
            return;
        }
        self.shared.keep_clock();
    }

    /// Raft itself goes on leading without a majority until it hears of a new term.
    fn watch_quorum(&mut self) {
        let age = self.shared.consensus.status().quorum_ack_age_ms;
        if let Some(age) = age.filter(|age| *age > QUORUM_LOST.0) {
            tracing::warn!(
                age_ms = age,
                "a majority of the nodes is not responding; the leader is suspended until they respond again"
            );
            self.ended = Some(Ended::Deposed);
        }
    }

    /// After a stall or a slow commit, leases get a fresh duration before any may expire.
    fn renew_office(&mut self) {
        if !self.renew_wanted || self.renewing {
            return;
        }
        self.renew_wanted = false;
        match office_command(self.shared.settings.node) {
            Ok(parcel) => {
                self.renewing = true;
                self.shared.board.add(LeaderMetric::Renewals, 1);
                self.lanes.push_urgent(Queued {
                    parcel,
                    origin: Origin::Renewal,
                    glued: false,
                });
            }
            Err(why) => self.ended = Some(Ended::Unfit(why)),
        }
    }

    /// Lets the cluster use what a new version brings, soon after the last node runs it.
    fn raise_level(&mut self) {
        let now = Instant::now();
        if now < self.next_level_look {
            return;
        }
        self.next_level_look = now + LEVEL_EVERY;
        if let Some(parcel) = self.shared.raise_level() {
            self.lanes.push_urgent(Queued {
                parcel,
                origin: Origin::Nobody,
                glued: false,
            });
        }
    }

    fn process_due(&mut self) {
        while let Some(items) = self.firing.next_items() {
            let command = ProcessDue {
                items: items.iter().map(|e| (**e).clone()).collect(),
            };
            self.push_urgent(command.into(), Origin::Due(items));
        }
    }

    fn expire(&mut self) {
        let mut fired = self.expiry.advance(self.now);
        if self.renewing {
            self.expired.append(&mut fired);
            return;
        }
        fired.append(&mut self.expired);
        if fired.is_empty() {
            return;
        }
        let mut over: Vec<(LeaseKey, ExpireItem)> = Vec::new();
        let replica = Arc::clone(&self.shared.replica);
        let resident = replica.resident();
        for key in fired {
            let Some(lease) = resident.leases.get(&key) else {
                continue;
            };
            let ends_at = resident.lease_wakes_at(lease);
            if ends_at > self.now {
                self.expiry.watch(key, lease.fencing_token, ends_at);
                continue;
            }
            let item = ExpireItem {
                tenant: lease.tenant,
                lease: LeaseRef {
                    execution: lease.execution.clone(),
                    attempt: lease.attempt,
                    fencing_token: lease.fencing_token,
                },
                draw: self.draw(),
            };
            over.push((key, item));
        }
        drop(resident);
        for chunk in over.chunks(ITEMS_MAX) {
            let items = chunk.iter().map(|(_, item)| item.clone()).collect();
            let keys = chunk.iter().map(|(key, _)| key.clone()).collect();
            let command = LeaseCommand::Expire(ExpireLeases { items });
            self.push_urgent(Command::Lease(command), Origin::Expire(keys));
        }
    }

    fn lift_pauses(&mut self) {
        if self.next_pause_end.is_none_or(|at| at > self.now) {
            return;
        }
        let (next, over) = sweeps::timed_pauses(&self.shared.replica.resident(), self.now);
        // What is being lifted is looked at again: the command may be refused.
        let retry = (!over.is_empty()).then(|| self.now.plus(Millis::secs(5)));
        self.next_pause_end = match (next, retry) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
        for scope in over {
            self.push_urgent(Command::Admin(sweeps::lift(scope)), Origin::Nobody);
        }
    }

    /// Promotes parked work that a raised limit lets in: apply does so in bounded steps, and this repeats them.
    fn promote_parked(&mut self) {
        let now = Instant::now();
        if !self.promoting || now < self.next_promotion {
            return;
        }
        self.next_promotion = now + PROMOTE_EVERY;
        let commands = sweeps::promotions(&self.shared.replica.resident());
        self.promoting = !commands.is_empty();
        for command in commands {
            self.push_urgent(Command::Admin(command), Origin::Nobody);
        }
    }

    fn index_labels(&mut self) {
        let now = Instant::now();
        if !self.label_indexer.is_due(now) {
            return;
        }
        let step = self
            .label_indexer
            .step(&self.shared.replica.resident(), now);
        if let Some(step) = step {
            self.push_urgent(step.into(), Origin::Nobody);
        }
    }

    fn report_hosts(&mut self) {
        let now = Instant::now();
        if now < self.next_host_report {
            return;
        }
        self.next_host_report = now + HOSTS_EVERY;
        if self.shared.level() >= 3 {
            let reports = self.shared.workers.lock().host_reports();
            for report in reports {
                self.push_urgent(report.into(), Origin::Hosts);
            }
        }
    }

    /// Answers those who wait until what is due is decided.
    pub(super) fn tell_caught_up(&mut self) {
        if self.catching_up.is_empty() || !self.has_caught_up() {
            return;
        }
        let now = self.now;
        let wakes = [self.admission.next_wake(), self.next_pause_end];
        let next = wakes.into_iter().flatten().filter(|at| *at > now).min();
        for (until, reply) in std::mem::take(&mut self.catching_up) {
            if until > now {
                self.catching_up.push((until, reply));
            } else {
                let _gone = reply.send(Ok(next));
            }
        }
    }

    /// Whether everything due by now is decided and its entries are applied.
    fn has_caught_up(&self) -> bool {
        let is_later = |at: Option<Timestamp>| at.is_none_or(|at| at > self.now);
        let is_read = !self.reading
            && self.scans.is_empty()
            && !self.due.is_low(self.now)
            && self.due.spill_count() == 0;
        let is_swept =
            !self.time_has_begun || (!self.sweeping && self.next_retention > self.last_beat);
        is_read
            && is_swept
            && is_later(self.due.next_at())
            && is_later(self.expiry.next_at())
            && self.firing.is_idle()
            && self.expired.is_empty()
            && self.plan_jobs == 0
            && self.is_replanned()
            && self.flights.is_empty()
            && self.lanes.is_empty()
    }

    /// Starts what reads the store.
    pub(super) fn start_jobs(&mut self) {
        self.read_lines();
        self.search_parked();
        self.plan_schedules();
        self.step_replanning();
        self.read_ahead();
        self.sweep();
        self.step_operations();
    }

    fn plan_schedules(&mut self) {
        while self.plan_jobs < PLAN_JOBS {
            let tasks = self.firing.next_tasks();
            if tasks.is_empty() {
                return;
            }
            self.plan_jobs += 1;
            let replica = Arc::clone(&self.shared.replica);
            let rules = Arc::clone(&self.shared.rules);
            let now = self.now;
            self.job(move || firing::plot(&replica, &rules, now, tasks).map(Message::Planned));
        }
    }

    fn read_ahead(&mut self) {
        if self.reading {
            return;
        }
        if self.scans.is_empty() && self.due.is_low(self.now) {
            self.scans = self.due.begin_fill(self.now);
            // The nearest level first.
            self.scans.reverse();
        }
        if self.scans.is_empty() {
            self.scans.extend(self.due.begin_refill());
        }
        let Some(scan) = self.scans.pop() else {
            return;
        };
        self.reading = true;
        let replica = Arc::clone(&self.shared.replica);
        self.job(move || {
            let (view, _, _) = replica.view();
            scan.read(view.as_ref()).map(Message::DuePage)
        });
    }

    fn sweep(&mut self) {
        let now = Instant::now();
        // Nothing is old in a cluster that nobody has used.
        if self.sweeping || !self.time_has_begun {
            return;
        }
        let replica = Arc::clone(&self.shared.replica);
        if now >= self.next_watermarks && self.scans.is_empty() && !self.reading {
            self.next_watermarks = now + sweeps::WATERMARK_EVERY.to_duration();
            // What was promoted may have found no worker: then others of its key may take the slot.
            self.promoting = true;
            self.sweeping = true;
            let floors = Level::ALL.map(|level| self.due.floor(level));
            self.job(move || sweeps::check_watermarks(&replica, floors).map(Message::Swept));
        } else if self.last_beat >= self.next_retention {
            self.next_retention =
                Millis(self.last_beat.0.saturating_add(sweeps::RETENTION_EVERY.0));
            self.sweeping = true;
            let resume = self.retention_resume.take();
            let until = self.shared.clock.lock().retained_until();
            self.job(move || {
                sweeps::check_retention(&replica, until, resume.as_ref()).map(Message::Swept)
            });
        } else if now >= self.next_dead_letters.0 {
            self.next_dead_letters.0 = now + sweeps::dead_letters::EVERY.to_duration();
            if sweeps::dead_letters::is_needed(&replica.resident()) {
                self.sweeping = true;
                let from = self.next_dead_letters.1.clone();
                self.job(move || sweeps::dead_letters::check(&replica, from).map(Message::Swept));
            }
        } else if now >= self.next_logs.0 {
            self.next_logs.0 = now + sweeps::logs::EVERY.to_duration();
            if self.shared.level() >= 3 {
                self.sweeping = true;
                let cursors = std::mem::take(&mut self.next_logs.1);
                self.job(move || sweeps::logs::check(&replica, cursors).map(Message::Swept));
            }
        }
    }

    /// When the loop must look again although nothing arrives.
    pub(super) fn next_wake(&self) -> Instant {
        let now = Instant::now();
        let mut wake = now + BEAT;
        let mut look = |at: Instant| wake = wake.min(at);
        let timers = [
            self.due.next_at(),
            self.expiry.next_at(),
            self.admission.next_wake(),
            self.next_pause_end,
        ];
        for at in timers.into_iter().flatten() {
            look(now + self.until(at));
        }
        let others = [
            self.claims.next_deadline(),
            self.hold_until,
            self.lanes.gathering.until(),
            self.pace.next_look(),
            self.replanning.next_look(),
            self.label_indexer.next_look(),
        ];
        for at in others {
            look(at.unwrap_or(now + BEAT));
        }
        wake.max(now)
    }

    /// How long until the stamps reach `at`; at least a millisecond, since clocks are cut to whole ones.
    fn until(&self, at: Timestamp) -> std::time::Duration {
        at.since(self.now).max(Millis(1)).to_duration()
    }
}
