//! Lists the work that a restored cluster would start.
//!
//! Invariant: individual jobs are never read, so listing stays fast however much work there is. Job counts come from
//! the counters in memory. Missed runs are found from the keys of overdue timers.

use std::cmp::Reverse;
use std::ops::{ControlFlow, Deref};
use std::sync::Arc;

use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_base::width::to_u64;
use punctual_calendar::CompiledRule;
use punctual_calendar::planner::{self, CatchUp};
pub use punctual_leader::rule_compiler::RuleCompiler;
use punctual_model::command::schedules::Step;
use punctual_model::due::{DueKind, Level};
use punctual_model::schedule::{Schedule, ScheduleState, ScheduleStatus};
use punctual_state::control::ResourceRegistry;
use punctual_state::desired_state::plan_status;
use punctual_state::memory::MemoryState;
use punctual_state::restore_hold::{is_unfinished_operation, is_unfinished_plan};
use punctual_store::{Direction, Family, KeyRange, View, due_keys, keys, value};
use punctual_wire::Instant;
pub use punctual_wire::v1::RestoredWork;
use punctual_wire::v1::{MissedRuns, UnfinishedChange, UnfinishedJobs};

/// Maximum number of timers that are read from each of the timer index's four levels. A timer's level (minute, hour,
/// day or far) depends on how far ahead it was set.
const TIMERS_MAX: usize = 1_000_000;
/// Maximum number of missed times that are counted for one schedule.
const MISSED_MAX: u64 = 10_000;
/// To count the missed runs that a schedule would start, the leader's catch-up is simulated in rounds of up to 60 runs.
/// This is the maximum number of rounds for one schedule.
const FIRINGS_MAX: usize = 20;

/// The parameters for listing a restored cluster's pending work. The times are on the cluster's replicated clock.
#[derive(Clone, Copy, Debug)]
pub struct Listing {
    pub restored_at: Timestamp,
    /// The first log index after the restore.
    pub restored_index: u64,
    pub now: Timestamp,
    /// Maximum length of each list.
    pub limit: usize,
}

impl Listing {
    /// Lists the jobs, operations, plans and missed runs that the restored cluster would start. This blocks while it
    /// reads the store. Calling `memory` locks and returns the in-memory state. It is passed as a function so that the
    /// lock need not be held while the store is scanned.
    ///
    /// # Errors
    /// Any fault from reading the store.
    pub fn read<M: Deref<Target = MemoryState>>(
        self,
        view: &dyn View,
        memory: impl Fn() -> M,
        compiler: &RuleCompiler,
    ) -> Result<RestoredWork, Fault> {
        let mut work = RestoredWork::default();
        self.add_jobs(&mut work, &memory());
        self.add_operations(&mut work, &memory());
        self.add_plans(&mut work, view)?;
        let due_from = memory().cluster.due_from;
        for (tenant, id) in self.overdue_schedules(&mut work, view, due_from)? {
            let definition = view.get(Family::Live, &keys::schedule(tenant, &id))?;
            let status = view.get(Family::Live, &keys::status(tenant, &id))?;
            let Some((definition, status)) = definition.zip(status) else {
                continue;
            };
            let rows = (value::decode(&definition)?, value::decode(&status)?);
            match self.missed_runs(rows, &memory, compiler) {
                Some(runs) => work.schedules.push(runs),
                None => work.schedule_count -= 1,
            }
        }
        Ok(work)
    }

    fn add_jobs(self, work: &mut RestoredWork, memory: &MemoryState) {
        let mut open = Vec::from_iter(memory.counts.iter().filter(|(_, it)| it.open() > 0));
        open.sort_by_key(|(_, it)| Reverse(it.open()));
        work.queue_count = to_u64(open.len());
        work.job_count = open.iter().map(|(_, it)| it.open()).sum();
        work.batch_count = memory.usage.values().map(|it| it.batches).sum();
        for ((queue, tenant), counts) in open.into_iter().take(self.limit) {
            let mut jobs = UnfinishedJobs::default();
            jobs.tenant = tenant_name(memory, *tenant);
            jobs.queue = memory
                .queue_name(*queue)
                .map(ToString::to_string)
                .unwrap_or_default();
            (jobs.ready, jobs.running) = (counts.ready + counts.parked, counts.leased);
            (jobs.retrying, jobs.delayed) = (counts.backing_off, counts.waiting);
            work.queues.push(jobs);
        }
    }

    fn add_operations(self, work: &mut RestoredWork, memory: &MemoryState) {
        let all = memory.operations.values();
        let open = all.filter(|it| is_unfinished_operation(it, self.restored_index));
        work.operation_count = to_u64(open.clone().count());
        for operation in open.take(self.limit) {
            let mut change = UnfinishedChange::default();
            change.id = operation.id.to_string();
            change.tenant = Some(tenant_name(memory, operation.tenant));
            change.description = operation.spec.summary();
            (change.done, change.total) = (operation.done + operation.refused, operation.matched);
            work.operations.push(change);
        }
    }

    fn add_plans(self, work: &mut RestoredWork, view: &dyn View) -> Result<(), Fault> {
        let mut open = ResourceRegistry(view).plans()?;
        open.retain(|it| is_unfinished_plan(it, self.restored_index, self.now));
        work.plan_count = to_u64(open.len());
        for plan in open.into_iter().take(self.limit) {
            let mut change = UnfinishedChange::default();
            change.description = plan_status::status(&plan, self.now).as_str().to_owned();
            (change.done, change.total) = (plan.applied.into(), plan.frozen.change_count().into());
            change.id = plan.frozen.hash;
            work.plans.push(change);
        }
        Ok(())
    }

    /// Returns up to `self.limit` schedules that have an overdue timer, and adds the number of all such schedules to
    /// `work`. Timers that were set far ahead come first, because a missed monthly run matters more than a missed run
    /// of a job that runs every minute.
    fn overdue_schedules(
        self,
        work: &mut RestoredWork,
        view: &dyn View,
        due_from: [Timestamp; Level::ALL.len()],
    ) -> Result<Vec<(TenantNo, ScheduleId)>, Fault> {
        let mut first = Vec::new();
        for (level, from) in Level::ALL.into_iter().zip(due_from).rev() {
            let range = KeyRange::new(
                due_keys::bucket_start(level.bucket(from)),
                due_keys::bucket_start(level.bucket(self.now.max(from)).saturating_add(1)),
            );
            let mut read = 0;
            view.scan(
                due_keys::family(level),
                &range,
                Direction::Forward,
                &mut |key, _| {
                    read += 1;
                    if read > TIMERS_MAX {
                        work.at_least = true;
                        return ControlFlow::Break(());
                    }
                    if let Some(timer) = due_keys::decode(level, key)
                        && matches!(timer.kind, DueKind::Occurrence | DueKind::PauseEnd)
                        && (from..=self.now).contains(&timer.key.at)
                    {
                        work.schedule_count += 1;
                        if first.len() < self.limit {
                            first.extend(
                                ScheduleId::new(&timer.id).ok().map(|id| (timer.tenant, id)),
                            );
                        }
                    }
                    ControlFlow::Continue(())
                },
            )?;
        }
        Ok(first)
    }

    fn missed_runs<M: Deref<Target = MemoryState>>(
        self,
        (schedule, mut status): (Schedule, ScheduleStatus),
        memory: &impl Fn() -> M,
        compiler: &RuleCompiler,
    ) -> Option<MissedRuns> {
        let mut runs = MissedRuns::default();
        let (tenant, calendars, is_paused) = {
            let memory = memory();
            let tenant = memory.tenants.get(&schedule.tenant)?;
            runs.queue = memory.queue_name(schedule.queue)?.to_string();
            let mut pauses = tenant.paused.iter().chain(&memory.cluster.paused);
            let is_paused = pauses.any(|it| it.is_active_at(self.now));
            (
                tenant.id.clone(),
                Arc::clone(&memory.calendar_data),
                is_paused,
            )
        };
        let rule = compiler
            .stored(&calendars, &tenant, &schedule, status.basis)
            .ok()?;
        let [now, restored_at] = [self.now, self.restored_at].map(|at| at.shifted(-status.offset));
        if let ScheduleState::Paused(pause) = &status.state {
            let last = pause.until?.shifted(-status.offset).minus(Millis(1));
            let plan = planner::plan_resume(&status, &rule, last, CatchUp::None).plan;
            (status.state, status.cursor, status.next) =
                (ScheduleState::Active, plan.cursor, plan.next);
        }
        let first = status.next.filter(|it| it.due_at <= now)?;
        let is_single = rule.after_end().is_some();
        let count_until = |end: Timestamp| match end < first.due_at {
            true => 0,
            false if is_single => 1,
            false => rule
                .count(first.nominal_at, end.plus(Millis(1)), MISSED_MAX)
                .n
                .max(1),
        };
        (runs.tenant, runs.schedule) = (tenant.to_string(), schedule.id.to_string());
        (runs.missed, runs.before_restore) = (count_until(now), count_until(restored_at));
        let last = (!is_single)
            .then(|| rule.prev(now.plus(Millis(1))))
            .flatten();
        runs.first_at = Some(Instant(first.nominal_at));
        runs.last_at =
            Some(Instant(last.map_or(first.nominal_at, |it| {
                it.nominal.max(first.nominal_at)
            })));
        runs.at_least = runs.missed >= MISSED_MAX;
        if !is_paused {
            count_starts(&mut runs, &schedule, status, &rule, now);
        }
        Some(runs)
    }
}

/// Adds to `runs.would_start` the runs that the leader would create for the schedule's missed times. It counts them by
/// planning the firings as the leader does.
fn count_starts(
    runs: &mut MissedRuns,
    schedule: &Schedule,
    mut status: ScheduleStatus,
    rule: &CompiledRule,
    now: Timestamp,
) {
    for _ in 0..FIRINGS_MAX {
        let Some(fire) = planner::plan_fire(schedule, &status, rule, now, false) else {
            return;
        };
        let created = fire
            .steps
            .iter()
            .filter(|it| matches!(it, Step::Create { .. }));
        runs.would_start += to_u64(created.count());
        (status.cursor, status.next) = (fire.plan.cursor, fire.plan.next);
        status.catching_up = fire.catching_up;
    }
    runs.at_least = true;
}

fn tenant_name(memory: &MemoryState, tenant: TenantNo) -> String {
    let row = memory.tenants.get(&tenant);
    row.map(|it| it.id.to_string()).unwrap_or_default()
}
