//! Runs the leader's periodic maintenance: retention and other cleanup, timed pauses, parked work, the label index,
//! hosts and the feature level.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::figures::LeaderMetric;
use crate::inbox::Message;
use crate::label_index::LabelIndexer;
use crate::leadership::scheduler::Scheduler;
use crate::leadership::term::{Origin, Term};
use crate::proposer::Queued;
use crate::sweeps::{self, Resume, Swept};
use punctual_base::feature;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::Command;
use punctual_model::command::admin::AdminCommand;

/// How often more parked jobs are released after a concurrency limit was raised.
const PROMOTE_EVERY: Duration = Duration::from_millis(100);
/// How often the leader checks whether all members support a higher feature level.
const LEVEL_EVERY: Duration = Duration::from_secs(1);
/// Minimum interval between writes of the workers' hosts to the log.
const HOSTS_EVERY: Duration = Duration::from_millis(100);

pub(super) struct Maintenance {
    /// Whether a cleanup scan is running. Only one runs at a time.
    sweeping: bool,
    next_watermarks: Instant,
    /// When retention runs next. Uses the runtime's clock, so that history is also removed when a development clock
    /// jumps.
    next_retention: Millis,
    retention_resume: Option<Resume>,
    /// When the cleanup of hosts runs next, on the runtime's clock.
    next_hosts: Millis,
    /// When the cleanup of dead letters runs next, and the key at which its grouping continues.
    next_dead_letters: (Instant, Vec<u8>),
    /// When the cleanup of job logs runs next, and where it continues.
    next_logs: (Instant, sweeps::logs::Cursors),
    next_pause_end: Option<Timestamp>,
    /// Parked work may be waiting although its key has free slots, because a limit rose or the leader changed.
    promoting: bool,
    next_promotion: Instant,
    label_indexer: LabelIndexer,
    next_host_report: Instant,
    next_level_look: Instant,
}

impl Maintenance {
    pub(super) fn new(now: Timestamp) -> Self {
        let begin = Instant::now();
        Self {
            sweeping: false,
            next_watermarks: begin,
            next_retention: Millis::ZERO,
            retention_resume: None,
            next_hosts: Millis::ZERO,
            next_dead_letters: (begin, Vec::new()),
            next_logs: (begin, sweeps::logs::Cursors::new()),
            next_pause_end: Some(now),
            promoting: true,
            next_promotion: begin,
            label_indexer: LabelIndexer::default(),
            next_host_report: begin,
            next_level_look: begin,
        }
    }

    pub(super) fn run_periodic_tasks(&mut self, term: &mut Term) {
        self.lift_pauses(term);
        self.promote_parked(term);
        self.index_labels(term);
        self.report_hosts(term);
    }

    /// Raises the cluster's feature level soon after the last node is upgraded.
    pub(super) fn raise_level(&mut self, term: &mut Term) {
        let now = Instant::now();
        if now < self.next_level_look {
            return;
        }
        self.next_level_look = now + LEVEL_EVERY;
        if let Some(parcel) = term.shared.raise_level() {
            term.lanes.push_urgent(Queued {
                parcel,
                origin: Origin::Nobody,
                glued: false,
            });
        }
    }

    /// Schedules a check of timed pauses, because one may have started or changed.
    pub(super) fn review_pauses(&mut self, term: &Term) {
        self.next_pause_end = Some(term.now);
    }

    fn lift_pauses(&mut self, term: &mut Term) {
        if self.next_pause_end.is_none_or(|at| at > term.now) {
            return;
        }
        let (next, over) = sweeps::timed_pauses(&term.shared.replica.resident(), term.now);
        // Check these pauses again later, because the command that lifts them may be rejected.
        let retry = (!over.is_empty()).then(|| term.now.plus(Millis::secs(5)));
        self.next_pause_end = match (next, retry) {
            (Some(a), Some(b)) => Some(a.min(b)),
            (a, b) => a.or(b),
        };
        for scope in over {
            term.push_urgent(Command::Admin(sweeps::lift(scope)), Origin::Nobody);
        }
    }

    /// Schedules a check of parked jobs, because a limit may have risen.
    pub(super) fn review_parked(&mut self) {
        self.promoting = true;
    }

    /// Releases parked jobs that a raised limit allows. Each command releases a limited number, so this repeats until
    /// none are left.
    fn promote_parked(&mut self, term: &mut Term) {
        let now = Instant::now();
        if !self.promoting || now < self.next_promotion {
            return;
        }
        self.next_promotion = now + PROMOTE_EVERY;
        let commands = sweeps::promotions(&term.shared.replica.resident());
        self.promoting = !commands.is_empty();
        for command in commands {
            term.push_urgent(Command::Admin(command), Origin::Nobody);
        }
    }

    fn index_labels(&mut self, term: &mut Term) {
        let now = Instant::now();
        if !self.label_indexer.is_due(now) {
            return;
        }
        let step = self
            .label_indexer
            .step(&term.shared.replica.resident(), now);
        if let Some(step) = step {
            term.push_urgent(step.into(), Origin::Nobody);
        }
    }

    fn report_hosts(&mut self, term: &mut Term) {
        let now = Instant::now();
        if now < self.next_host_report {
            return;
        }
        self.next_host_report = now + HOSTS_EVERY;
        if feature::GROUPS.is_in(term.shared.level()) {
            let reports = term.shared.workers.lock().host_reports();
            for report in reports {
                term.push_urgent(report.into(), Origin::Hosts);
            }
        }
    }

    pub(super) fn sweep(&mut self, term: &Term, scheduler: &Scheduler) {
        let now = Instant::now();
        // An unused cluster has nothing to clean up.
        if self.sweeping || !term.time_has_begun {
            return;
        }
        let replica = Arc::clone(&term.shared.replica);
        if now >= self.next_watermarks && !scheduler.is_reading() {
            self.next_watermarks = now + sweeps::WATERMARK_EVERY.to_duration();
            // A released job may have found no worker, so let other jobs with its key try for the slot.
            self.promoting = true;
            self.sweeping = true;
            let floors = scheduler.floors();
            term.spawn_job(move || sweeps::check_watermarks(&replica, floors).map(Message::Swept));
        } else if term.last_beat >= self.next_retention {
            self.next_retention =
                Millis(term.last_beat.0.saturating_add(sweeps::RETENTION_EVERY.0));
            self.sweeping = true;
            let resume = self.retention_resume.take();
            let until = term.shared.clock.lock().retained_until();
            term.spawn_job(move || {
                sweeps::check_retention(&replica, until, resume.as_ref()).map(Message::Swept)
            });
        } else if term.last_beat >= self.next_hosts {
            self.next_hosts = Millis(term.last_beat.0.saturating_add(sweeps::hosts::EVERY.0));
            if feature::AUDITED_HOST_EXPIRY.is_in(term.shared.level()) {
                self.sweeping = true;
                let now = term.now;
                term.spawn_job(move || sweeps::hosts::check(&replica, now).map(Message::Swept));
            }
        } else if now >= self.next_dead_letters.0 {
            self.next_dead_letters.0 = now + sweeps::dead_letters::EVERY.to_duration();
            if sweeps::dead_letters::is_needed(&replica.resident()) {
                self.sweeping = true;
                let from = self.next_dead_letters.1.clone();
                term.spawn_job(move || {
                    sweeps::dead_letters::check(&replica, from).map(Message::Swept)
                });
            }
        } else if now >= self.next_logs.0 {
            self.next_logs.0 = now + sweeps::logs::EVERY.to_duration();
            if feature::JOB_LOGS.is_in(term.shared.level()) {
                self.sweeping = true;
                let cursors = std::mem::take(&mut self.next_logs.1);
                term.spawn_job(move || sweeps::logs::check(&replica, cursors).map(Message::Swept));
            }
        }
    }

    pub(super) fn take_sweep(&mut self, term: &mut Term, swept: Swept) {
        self.sweeping = false;
        let mut removed = Some(swept.removed);
        for command in swept.commands {
            let origin = match &command {
                AdminCommand::AdvanceRetention(_) => {
                    Origin::Removal(removed.take().unwrap_or_default())
                }
                _ => Origin::Nobody,
            };
            term.push_urgent(Command::Admin(command), origin);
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
            term.shared.board.set(LeaderMetric::PruningBacklog, backlog);
            self.retention_resume = swept.resume;
            if self.retention_resume.is_some() {
                self.next_retention = term.last_beat;
            }
        }
    }

    pub(super) fn has_swept(&self, term: &Term) -> bool {
        !term.time_has_begun
            || (!self.sweeping && self.next_retention.min(self.next_hosts) > term.last_beat)
    }

    pub(super) fn next_pause_end(&self) -> Option<Timestamp> {
        self.next_pause_end
    }

    pub(super) fn next_index_step(&self) -> Option<Instant> {
        self.label_indexer.next_look()
    }
}
