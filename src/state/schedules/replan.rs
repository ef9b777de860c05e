//! Updates schedules' next occurrences after a calendar or the time zone data has changed. Their definitions and
//! version numbers stay the same.

use super::{arm, disarm, load, moves_forward, reactivate_with_plan, seen, store_status};
use crate::apply::{Apply, ApplyResult};
use crate::context::Context;
use crate::firing::steps;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::command::outcome::Outcome;
use punctual_model::command::schedules::{Replan, ReplanSchedules, Step};
use punctual_model::schedule::ScheduleState;

impl Apply for ReplanSchedules {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        for item in &self.items {
            rows.schedule(Some(item.tenant), &item.id);
        }
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let mut done = 0;
        for item in &self.items {
            done += u32::from(replan(context, item)?);
        }
        if self.through > context.state.cluster.replanned {
            context.cluster_mut().replanned = self.through;
        }
        Ok(Outcome::Processed { done })
    }
}

/// Applies one schedule's recomputed next occurrence. Returns `false` if `item` is outdated or invalid.
fn replan(context: &mut Context<'_>, item: &Replan) -> Result<bool, Fault> {
    let Some((schedule, mut status)) = load(context, item.tenant, &item.id)? else {
        return Ok(false);
    };
    let read = seen(&schedule, &status);
    let may_decide = status.state == ScheduleState::Active
        || item.steps.iter().all(|step| matches!(step, Step::Skip(_)));
    let is_sound = item.plan.is_none_or(|plan| {
        may_decide
            && moves_forward(&plan, Some(read))
            && steps::lie_between(read.cursor, &item.steps, plan.cursor)
    });
    if item.seen != read || item.revision != schedule.revision || !is_sound {
        return Ok(false);
    }
    status.basis = item.basis;
    // Reset the timer even if its time is unchanged. Any fire command in flight will now be rejected as outdated, so
    // the leader must be told about the timer again.
    disarm(context, &schedule, &mut status);
    match &item.plan {
        None => arm(context, &schedule, &mut status),
        Some(plan) => {
            steps::decide(context, &schedule, &mut status, &item.steps)?;
            reactivate_with_plan(context, &schedule, &mut status, plan);
        }
    }
    store_status(context, &schedule, &status)?;
    Ok(true)
}
