//! Applies backfills, which run a schedule's past scheduled times on request.
//!
//! A backfill runs even if its schedule is paused, and does not change which regular occurrence is next. Where a
//! regular run would be skipped because of an overlap or a quota, a backfill waits.

use super::overlap;
use crate::apply::{Apply, ApplyResult};
use crate::chains::{joins, run_lookup};
use crate::context::Context;
use crate::executions::{self, NewExecution, submit::submitted};
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::{operations, quotas, schedules};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, TenantNo};
use punctual_base::limits::CHAIN_REACH;
use punctual_base::time::Timestamp;
use punctual_base::width;
use punctual_model::batch::Links;
use punctual_model::chain::{BackfillOptions, ChainRun, Join};
use punctual_model::command::operations::{BackfillChain, BackfillOccurrence};
use punctual_model::command::outcome::{Outcome, Quota, Refusal, Written};
use punctual_model::execution::Cause;
use punctual_model::policy::{Overlap, OverlapPolicy};
use punctual_model::schedule::{Schedule, ScheduleStatus};

/// Rejects a run that must wait for another execution of its schedule.
fn check_overlap(
    schedule: &Schedule,
    status: &ScheduleStatus,
    options: BackfillOptions,
) -> Result<(), Refusal> {
    let own = schedule.spec.overlap;
    let policy = match options.overlap.unwrap_or(own.policy) {
        Overlap::Allow => Overlap::Allow,
        // A backfill can try again later, so it neither queues behind an overlapping run nor cancels it.
        _ => Overlap::Skip,
    };
    let judged = overlap::must_buffer(OverlapPolicy { policy, ..own }, status);
    judged
        .map(drop)
        .map_err(|blocker| Refusal::Overlap { blocker })
}

/// Creates an execution for a past scheduled time, and writes the schedule's status.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(crate) fn create(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    (nominal_at, options): (Timestamp, BackfillOptions),
    links: Option<Box<Links>>,
) -> Result<Result<ExecutionId, Refusal>, Fault> {
    if let Err(refusal) = check_overlap(schedule, status, options) {
        return Ok(Err(refusal));
    }
    // Treat a run on every host as a replay, so that it skips the hosts that already succeeded.
    let replay_of = match options.skip_succeeded && schedule.spec.each.is_some() {
        true => run_lookup::unsuccessful(context, schedule.tenant, &schedule.id, nominal_at)?,
        false => None,
    };
    let mut template = schedule.spec.template.clone();
    template.priority = template.priority.saturating_sub(1);
    let new = NewExecution {
        replay_of,
        ..NewExecution::of_schedule(
            context,
            schedule,
            Some(nominal_at),
            Cause::Backfill,
            template,
        )
    };
    let created = executions::create_linked(context, new, links)?;
    if let Ok(execution) = &created {
        schedules::add_open_execution(context, schedule, status, execution.clone());
        schedules::store_status(context, schedule, status)?;
    }
    Ok(created)
}

impl Apply for BackfillOccurrence {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        rows.schedule(self.tenant(rows.state), &self.id);
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        let found = schedules::load(context, tenant, &self.id)?;
        let found = found.filter(|(schedule, _)| schedule.incarnation == self.incarnation);
        let (schedule, mut status) = found.ok_or(Refusal::ScheduleNotFound)?;
        let options = BackfillOptions {
            overlap: self.overlap,
            skip_succeeded: self.skip_succeeded,
        };
        let (wanted, links) = (
            (self.nominal_at, options),
            Links::of_schedule(&schedule.spec),
        );
        let execution = create(context, &schedule, &mut status, wanted, links)??;
        Ok(submitted(Written::Created, tenant, execution))
    }
}

/// Backfills a chain of schedules: makes each chained schedule wait for its parents, then starts the schedules that
/// have no parents.
impl Apply for BackfillChain {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        for (id, _) in &self.runs {
            rows.schedule(self.tenant(rows.state), id);
        }
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        let others = width::to_u64(self.runs.len().saturating_sub(1));
        quotas::within(Quota::ChainBackfill, CHAIN_REACH.max, others)?;
        let mut runs = Vec::new();
        for (id, at) in &self.runs {
            let found = schedules::load(context, tenant, id)?;
            let (schedule, status) = found.ok_or(Refusal::Superseded)?;
            // Check the downstream schedules too, so that the backfill of their parents does not get far ahead of them.
            check_overlap(&schedule, &status, self.options)?;
            executions::check_quota(context, tenant, Some(schedule.queue), None)?;
            // Reject the backfill if a run for this scheduled time is already waiting for its parents. Otherwise the
            // schedule would run only once for two runs of its parents.
            let join = joins::find(context, tenant, id, &ChainRun::At(*at))?;
            if join.is_some_and(|join| join.is_inherited && join.skipped_at.is_none()) {
                return Err(Refusal::ChainUnderWay.into());
            }
            runs.push((schedule, *at));
        }
        runs.sort_by_key(|(schedule, at)| (schedule.spec.rule.parents().is_none(), *at));
        for (schedule, at) in &runs {
            let mut status = schedules::load_status(context, schedule)?;
            let (wanted, links) = ((*at, self.options), Links::of_schedule(&schedule.spec));
            let is_started = schedule.spec.rule.parents().is_none()
                && create(context, schedule, &mut status, wanted, links)?.is_ok();
            if !is_started {
                wait_in_join(context, schedule, wanted)?;
            }
        }
        Ok(Outcome::Done)
    }
}

/// Creates the row with which a backfilled run waits for its parent schedules. It replaces an existing row for that
/// time whose run was skipped, or to which the first parent has not reported.
pub(crate) fn wait_in_join(
    context: &mut Context<'_>,
    schedule: &Schedule,
    (at, options): (Timestamp, BackfillOptions),
) -> Result<(), Fault> {
    let run = ChainRun::At(at);
    if let Some(former) = joins::find(context, schedule.tenant, &schedule.id, &run)? {
        joins::remove(context, former);
    }
    let mut join = Join::new(schedule, run, context.now);
    (join.is_inherited, join.backfill) = (true, Some(options));
    join.operation = context.operation;
    operations::update_tally(context, join.operation, |tally| tally.made += 1)?;
    joins::store(context, join, context.now)
}
