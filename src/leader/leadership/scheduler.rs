//! Fires what is due: reads timers ahead into the timing wheel, plans due schedules, and proposes the commands.

use std::sync::Arc;

use crate::Unavailable;
use crate::burst_prefetch::extend_burst;
use crate::command_queues::{COMMANDS_MAX, QueuedCommand};
use crate::due_index::{DueIndex, DuePage, DueScan};
use crate::firing::{self, FiringCheck, FiringQueue, JOB_SIZE, PlannedFiring, SCHEDULES_IN_FLIGHT};
use crate::inbox::{Message, Reply};
use crate::leadership::term::{CommandOrigin, TermContext};
use crate::metrics::LeaderMetric;
use crate::pacing::PacingKey;
use crate::row_weight::{self, TimerGroup};
use crate::tick_merger::TickMerger;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::rt::WorkThread;
use punctual_base::time::{Millis, Timestamp};
use punctual_budget::Part;
use punctual_model::command::executions::ProcessDue;
use punctual_model::command::outcome::Outcome;
use punctual_model::due::{DueEntry, Level};
use punctual_state::memory::MemoryState;

/// Maximum number of planning tasks that run at once.
const PLAN_JOBS: usize = 2;

pub(super) struct Scheduler {
    due: DueIndex,
    /// Ranges of timers that are still to be read from the store.
    scans: Vec<DueScan>,
    reading: bool,
    ticks: TickMerger,
    pub(super) firing: FiringQueue,
    plan_jobs: usize,
    /// The threads that take turns planning due schedules. They exit when the burst of due schedules is over.
    planners: [WorkThread; PLAN_JOBS],
    /// Whether a background task reads the rows of due timers. Only one does, so that timers keep their order.
    weighing: bool,
}

impl Scheduler {
    pub(super) fn new(now: Timestamp, memory: &MemoryState, tick: Millis, bytes: usize) -> Self {
        Self {
            due: DueIndex::new(now, memory.cluster.due_from, tick).within(bytes),
            scans: Vec::new(),
            reading: false,
            ticks: TickMerger::default(),
            firing: FiringQueue::default(),
            plan_jobs: 0,
            planners: Default::default(),
            weighing: false,
        }
    }

    /// Takes the timers that are due, and proposes the commands that need no planning.
    pub(super) fn advance(&mut self, term: &mut TermContext) {
        for entry in self.take_due(term) {
            if let Err(entry) = self.firing.push(entry) {
                tracing::error!(
                    id = entry.id,
                    "ignoring a stored timer that belongs to no schedule or execution; check the data with `punctual store verify`"
                );
                self.due.done(&entry);
            }
        }
        if self.backlog() >= term.shared.settings.burst_timers_min {
            extend_burst(&term.shared, term.now);
        }
        self.process_due(term);
    }

    fn take_due(&mut self, term: &TermContext) -> Vec<Arc<DueEntry>> {
        if term.now < self.ticks.until() {
            return Vec::new();
        }
        let due = self.due.advance(term.now);
        // A manual clock would never reach the end of a merged tick.
        if let Some(earliest) = due.iter().map(|entry| entry.key.at).min()
            && !term.shared.runtime.clock().is_manual()
        {
            self.ticks.record(term.now, due.len() as u64, earliest);
        }
        due
    }

    fn process_due(&mut self, term: &mut TermContext) {
        if self.weighing {
            return;
        }
        let is_paced = |tenant| term.commands.paced().contains(PacingKey::Timers(tenant));
        let lists: Vec<_> = std::iter::from_fn(|| self.firing.next_items(is_paced)).collect();
        if lists.is_empty() || !term.shared.budget.is_limited() {
            let groups = lists
                .into_iter()
                .map(|items| TimerGroup { items, weight: 0 });
            return self.queue_timers(term, groups.collect());
        }
        self.weighing = true;
        let paced_weight = term.shared.settings.paced_weight;
        let store = Arc::clone(term.shared.replica.store());
        term.spawn_job(move || {
            row_weight::split_timers(store.as_ref(), lists, paced_weight).map(Message::Weighed)
        });
    }

    pub(super) fn queue_timers(&mut self, term: &mut TermContext, groups: Vec<TimerGroup>) {
        self.weighing = false;
        for TimerGroup { items, weight } in groups {
            let command = ProcessDue {
                items: items.iter().map(|e| (**e).clone()).collect(),
            };
            // A tenant's timers keep their order, so its small ones follow its paced ones.
            let key = items.first().map(|timer| PacingKey::Timers(timer.tenant));
            let pacing = key.filter(|key| {
                weight >= term.shared.settings.paced_weight || term.commands.paced().contains(*key)
            });
            let origin = if pacing.is_some() {
                self.firing.items_done(&items);
                CommandOrigin::PacedDue(items)
            } else {
                CommandOrigin::Due(items)
            };
            term.push_weighed(command.into(), origin, weight, pacing);
        }
    }

    pub(super) fn plan_schedules(&mut self, term: &TermContext) {
        let paced = term.commands.paced();
        let count = paced.count(|key| matches!(key, PacingKey::Firings(_)));
        let is_paced = |tenant| paced.contains(PacingKey::Firings(tenant));
        // A merged tick is planned in one piece, because each piece gets its own log entries to fire, lease and complete.
        // If planning is behind, small pieces get the first jobs out sooner.
        let is_merged = term.now < self.ticks.until()
            && self.plan_jobs == 0
            && self.backlog() <= SCHEDULES_IN_FLIGHT;
        let size = if is_merged { COMMANDS_MAX } else { JOB_SIZE };
        while self.plan_jobs < PLAN_JOBS {
            let tasks = self.firing.next_tasks(size, count, is_paced);
            if tasks.is_empty() {
                return;
            }
            self.plan_jobs += 1;
            let replica = Arc::clone(&term.shared.replica);
            let rules = Arc::clone(&term.shared.rules);
            let (now, limit) = (term.now, term.shared.settings.memory);
            let problems = term.shared.problems.get().copied();
            let job = term.job(move || {
                firing::plan_tasks(&replica, (&rules, problems), now, tasks, limit)
                    .map(Message::Planned)
            });
            if self.backlog() > SCHEDULES_IN_FLIGHT {
                term.shared.runtime.spawn_on(&mut self.planners[0], job);
                self.planners.rotate_left(1);
            } else {
                self.planners = Default::default();
                term.shared.runtime.spawn_blocking(job);
            }
        }
    }

    pub(super) fn take_planned(&mut self, term: &mut TermContext, plotted: Vec<PlannedFiring>) {
        self.plan_jobs = self.plan_jobs.saturating_sub(1);
        for one in plotted {
            self.queue_firing(term, one);
        }
    }

    /// Queues the command that fires a schedule. If nothing is due, marks the check of that schedule as done.
    fn queue_firing(&mut self, term: &mut TermContext, plotted: PlannedFiring) {
        let PlannedFiring {
            task,
            command: encoded,
        } = plotted;
        match encoded {
            Some(mut encoded) => {
                let is_large = encoded.weight >= term.shared.settings.paced_weight;
                encoded.pacing = is_large.then_some(PacingKey::Firings(task.owner.0));
                term.commands.push_urgent(QueuedCommand {
                    command: encoded,
                    origin: CommandOrigin::Fire(task),
                    glued: false,
                });
            }
            None => {
                for entry in self.firing.decided(task, false) {
                    self.due.done(&entry);
                }
            }
        }
    }

    pub(super) fn on_due_outcome(
        &mut self,
        term: &TermContext,
        items: &[Arc<DueEntry>],
        outcome: &Outcome,
    ) {
        for entry in items {
            self.due.done(entry);
        }
        if let Outcome::Processed { done } = outcome {
            term.shared
                .metrics
                .add(LeaderMetric::Processed, *done as usize);
        }
    }

    pub(super) fn on_fire_outcome(
        &mut self,
        term: &TermContext,
        task: FiringCheck,
        outcome: &Outcome,
    ) {
        if let Outcome::Fired { created, .. } = outcome {
            term.shared.metrics.add(LeaderMetric::Fired, created.len());
        }
        if matches!(outcome, Outcome::Refused(_)) {
            term.shared.metrics.add(LeaderMetric::Superseded, 1);
        }
        for entry in self.firing.decided(task, true) {
            self.due.done(&entry);
        }
    }

    pub(super) fn arm(&mut self, entry: DueEntry) {
        self.due.arm(entry);
    }

    pub(super) fn disarm(&mut self, entry: &DueEntry) {
        self.due.disarm(entry);
    }

    pub(super) fn read_ahead(&mut self, term: &TermContext) {
        if self.reading {
            return;
        }
        if self.scans.is_empty() && self.due.is_low(term.now) {
            self.scans = self.due.begin_fill(term.now);
            // Scans are popped from the end, so this reads the short-term timers first.
            self.scans.reverse();
        }
        if self.scans.is_empty() {
            self.scans.extend(self.due.begin_refill());
        }
        let Some(scan) = self.scans.pop() else {
            return;
        };
        self.reading = true;
        let replica = Arc::clone(&term.shared.replica);
        term.spawn_job(move || {
            let (view, _, _) = replica.view();
            scan.read(view.as_ref()).map(Message::DuePage)
        });
    }

    pub(super) fn take_due_page(&mut self, page: DuePage) {
        self.reading = false;
        let last = page.entries.last().cloned();
        for entry in page.entries {
            self.due.arm(entry);
        }
        let rest = page
            .rest
            .filter(|rest| !self.due.is_spilled(rest, last.as_ref()));
        self.scans.extend(rest);
    }

    pub(super) fn reload_timers(&mut self, memory: &MemoryState) {
        self.due.reload_from(memory.cluster.due_from);
        self.scans.clear();
    }

    /// Responds when everything that is due for the schedule has fired.
    pub(super) fn settle(&mut self, tenant: TenantNo, schedule: ScheduleId, reply: Reply<()>) {
        self.firing.settle((tenant, schedule), reply);
    }

    pub(super) fn reject_waiting(&mut self, why: &Unavailable) {
        for reply in self.firing.drain_waiters() {
            let _gone = reply.send(Err(why.clone()));
        }
    }

    /// Whether timers are being read from the store.
    pub(super) fn is_reading(&self) -> bool {
        self.reading || !self.scans.is_empty()
    }

    /// Whether everything that is due has been read, planned and applied.
    pub(super) fn has_fired_all(&self, term: &TermContext) -> bool {
        !self.is_reading()
            && !self.due.is_low(term.now)
            && self.due.spill_count() == 0
            && self.due.next_at().is_none_or(|at| at > term.now)
            && self.firing.is_idle()
            && self.plan_jobs == 0
    }

    pub(super) fn floors(&self) -> [Timestamp; Level::ALL.len()] {
        Level::ALL.map(|level| self.due.floor(level))
    }

    pub(super) fn backlog(&self) -> usize {
        self.firing.backlog()
    }

    pub(super) fn next_due(&self) -> Option<Timestamp> {
        self.due.next_at().map(|at| at.max(self.ticks.until()))
    }

    pub(super) fn set_timer_gauges(&self, term: &TermContext) {
        let board = &term.shared.metrics;
        *board.oldest_due.lock() = self.due.oldest_occurrence();
        let budget = &term.shared.budget;
        budget.set_measured(Part::Timers, self.due.bytes());
        board.set(LeaderMetric::DueHeld, self.due.len());
        board.set(LeaderMetric::DueSpilled, self.due.spill_count());
        board.set(LeaderMetric::DueBacklog, self.firing.backlog());
    }
}
