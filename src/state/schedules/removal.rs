//! The end of a schedule, by a person or by its own `keep_for`.

use super::{answer, disarm, load, target};
use crate::almanac;
use crate::apply::{Apply, Verdict};
use crate::checks;
use crate::context::Context;
use crate::finishing::{self, Final};
use crate::notices::alarm;
use crate::prefetch::Rows;
use crate::resident::Resident;
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::command::schedules::{DeleteSchedule, RemoveSchedule};
use punctual_model::execution::{ExecutionState, FinalReason};
use punctual_model::schedule::{GENERATIONS_MAX, Schedule, ScheduleState, ScheduleStatus};
use punctual_store::{Family, keys};

/// Deletes a schedule; its open executions stay, but for those that were buffered, and so does its history. One that was created by this very entry answers
/// `Superseded`: a later schedule of the name would have the same incarnation.
impl Apply for DeleteSchedule {
    fn tenant(&self, state: &Resident) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, rows: &mut Rows<'_>) {
        rows.schedule(self.tenant(rows.state), &self.id);
    }

    fn apply(&self, context: &mut Context<'_>) -> Verdict {
        let tenant = match context.tenant(&self.tenant) {
            Ok(tenant) => tenant,
            Err(refusal) => return Ok(Err(refusal)),
        };
        let Some((mut schedule, status)) = load(context, tenant, &self.id)? else {
            return Ok(Err(Refusal::ScheduleNotFound));
        };
        if let Err(refusal) = checks::expect(self.expect, Some(schedule.revision)) {
            return Ok(Err(refusal));
        }
        if schedule.incarnation == context.token {
            return Ok(Err(Refusal::Superseded));
        }
        erase(context, &schedule, status)?;
        context.audit(tenant, "schedule.delete", target(&self.tenant, &self.id))?;
        schedule.revision = context.revision();
        Ok(Ok(answer(Written::Deleted, &schedule)))
    }
}

/// Removes a completed schedule whose time to be kept has passed. No audit record: nobody asked for it now.
impl Apply for RemoveSchedule {
    fn tenant(&self, _: &Resident) -> Option<TenantNo> {
        Some(self.tenant)
    }

    fn reads(&self, rows: &mut Rows<'_>) {
        rows.schedule(self.tenant(rows.state), &self.id);
    }

    fn apply(&self, context: &mut Context<'_>) -> Verdict {
        let Some((schedule, status)) = load(context, self.tenant, &self.id)? else {
            return Ok(Err(Refusal::Superseded));
        };
        let ScheduleState::Completed { at } = status.state else {
            return Ok(Err(Refusal::Superseded));
        };
        let is_over = at.plus(schedule.spec.keep_for) <= context.now;
        if schedule.incarnation != self.incarnation || !is_over {
            return Ok(Err(Refusal::Superseded));
        }
        erase(context, &schedule, status)?;
        context.feed_schedule("removed", &schedule, None);
        Ok(Ok(Outcome::Done))
    }
}

/// Removes every row of a schedule but its ledger: at most 3 and one for each earlier definition. Ends its buffered
/// executions.
fn erase(
    context: &mut Context<'_>,
    schedule: &Schedule,
    mut status: ScheduleStatus,
) -> Result<(), Fault> {
    disarm(context, schedule, &mut status);
    let (tenant, id) = (schedule.tenant, &schedule.id);
    almanac::count(context, tenant, &schedule.spec.rule, -1)?;
    alarm::remove(context, tenant, id, &mut status);
    context.delete(Family::Live, keys::schedule(tenant, id));
    context.delete(Family::Live, keys::status(tenant, id));
    let oldest = (schedule.generation + 1)
        .saturating_sub(GENERATIONS_MAX)
        .max(1);
    for generation in oldest..schedule.generation {
        let key = keys::generation(tenant, id, schedule.incarnation, generation);
        context.delete(Family::Live, key);
    }
    // Nobody would start what waits for the end of others.
    for waiting in &status.buffered {
        let row = keys::execution(tenant, waiting);
        if let Some(execution) = context.get(Family::Live, &row)? {
            let end = Final::plain(ExecutionState::Cancelled, FinalReason::Removed);
            finishing::finish(context, execution, end)?;
        }
    }
    context.count_schedule(schedule.queue, tenant, -1)
}
