//! Fires schedules: creates or skips the occurrences that are due, and applies manual triggers.
//!
//! To create n executions, [`FireOccurrences`] writes 3 + 2n rows: the status, the old and new timers, and a row and a
//! queue entry for each execution. Each range of skips adds one row, as do large payloads and start deadlines. Counters
//! are written once per log entry.
//!
//! Invariants:
//! 1. A schedule's cursor is the time up to which all occurrences are handled. The log entry that runs or skips an
//!    occurrence moves the cursor past it, with a compare-and-swap on the cursor that the leader read.
//! 2. Every scheduled time in a command results in an execution or a skip record.

pub(super) mod backfill;
pub mod overlap;
pub(super) mod skips;
pub(super) mod steps;

use crate::apply::{Apply, ApplyError, ApplyResult};
use crate::context::Context;
use crate::executions::{self, NewExecution};
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::schedules;
use punctual_base::canary::planted;
use punctual_base::ids::TenantNo;
use punctual_model::batch::Links;
use punctual_model::command::Expect;
use punctual_model::command::executions::{CancelExecution, CancelMode};
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::command::schedules::{FireOccurrences, TriggerSchedule};
use punctual_model::execution::Cause;
use punctual_model::policy::OverlapPolicy;
use punctual_model::schedule::{Schedule, ScheduleState, ScheduleStatus};
use punctual_store::{Family, keys};

/// Runs or skips each of a schedule's due occurrences, as the leader planned.
impl Apply for FireOccurrences {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        Some(self.tenant)
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        rows.schedule(self.tenant(rows.state), &self.id);
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let key = keys::inline::schedule(self.tenant, &self.id);
        let Some(schedule) = context.txn.share::<Schedule>(Family::Live, &key)? else {
            return Err(Refusal::Superseded.into());
        };
        let mut status = schedules::load_status(context, &schedule)?;
        let read = schedules::seen(&schedule, &status);
        let sound = schedules::moves_forward(&self.plan, Some(read))
            && steps::lie_between(read.cursor, &self.steps, self.plan.cursor);
        let is_stale = (self.seen != read || !sound) && !planted("occurrence_fired_twice");
        if status.state != ScheduleState::Active || is_stale {
            return Err(Refusal::Superseded.into());
        }
        schedules::disarm(context, &schedule, &mut status);
        status.catching_up = self.catching_up;
        let decided = steps::decide(context, &schedule, &mut status, &self.steps)?;
        schedules::apply_plan(context, &schedule, &mut status, &self.plan);
        if schedules::rests(context, &status) {
            context.txn.release(Family::Live, key);
        }
        context.put_hot(keys::inline::status(self.tenant, &self.id), status)?;
        Ok(Outcome::Fired {
            created: decided.created,
            skipped: decided.skipped,
        })
    }
}

/// Runs a schedule manually, even if it is paused. The run counts for the overlap policy, but is not an occurrence.
impl Apply for TriggerSchedule {
    fn tenant(&self, state: &MemoryState) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        rows.schedule(self.tenant(rows.state), &self.id);
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let tenant = context.tenant(&self.tenant)?;
        let Some((schedule, mut status)) = schedules::load(context, tenant, &self.id)? else {
            return Err(Refusal::ScheduleNotFound.into());
        };
        if matches!(status.state, ScheduleState::Completed { .. }) {
            return Err(Refusal::ScheduleCompleted.into());
        }
        if self.seen_queue.is_some_and(|seen| seen != schedule.queue) {
            return Err(Refusal::Superseded.into());
        }
        let policy = OverlapPolicy {
            policy: self.overlap.unwrap_or(schedule.spec.overlap.policy),
            ..schedule.spec.overlap
        };
        let buffered = match self.cancels.is_empty() {
            true => overlap::must_buffer(policy, &status)
                .map_err(|blocker| Refusal::Overlap { blocker })?,
            false => cancel_for_trigger(context, self, (&schedule, &mut status), policy)?,
        };
        let mut template = schedule.spec.template.clone();
        if let Some(payload) = &self.payload {
            template.payload.clone_from(payload);
        }
        if let Some(requires) = &self.requires {
            template.requires.clone_from(requires);
        }
        let new = NewExecution {
            traceparent: self.traceparent.clone(),
            buffered,
            ..NewExecution::of_schedule(context, &schedule, None, Cause::Triggered, template)
        };
        let links = Links::of_schedule(&schedule.spec);
        let execution = match self.cancels.is_empty() {
            true => executions::create_linked(context, new, links)??,
            false => executions::insert(context, new, links, None)?,
        };
        schedules::add_open_execution(context, &schedule, &mut status, execution.clone());
        if buffered {
            overlap::buffer_newest(context, &schedule, &mut status, policy)?;
        }
        schedules::store_status(context, &schedule, &status)?;
        let target = schedules::target(&self.tenant, &self.id);
        context.audit(tenant, "schedule.trigger", target)?;
        Ok(Outcome::Submitted {
            written: Written::Created,
            tenant,
            execution,
        })
    }
}

/// Cancels the runs that `trigger` replaces. If the trigger would be rejected even after those cancellations, cancels
/// nothing and returns the rejection. Otherwise returns whether the new run must wait for another run, such as a
/// cancelled run whose worker has not stopped yet.
fn cancel_for_trigger(
    context: &mut Context<'_>,
    trigger: &TriggerSchedule,
    (schedule, status): (&Schedule, &mut ScheduleStatus),
    policy: OverlapPolicy,
) -> Result<bool, ApplyError> {
    let tenant = schedule.tenant;
    let mut rest = status.clone();
    let cancelled = Vec::from_iter(rest.open.extract_if(.., |id| trigger.cancels.contains(id)));
    rest.buffered.retain(|id| !cancelled.contains(id));
    // Predict the state after the cancellations: if only waiting runs remain, the oldest of them
    // will start.
    if !rest.open.is_empty() && rest.open.len() == rest.buffered.len() {
        rest.buffered.remove(0);
    }
    overlap::must_buffer(policy, &rest).map_err(|blocker| Refusal::Overlap { blocker })?;
    let leaving = cancelled.last().map(|id| overlap::row(context, tenant, id));
    executions::check_quota(
        context,
        tenant,
        Some(schedule.queue),
        leaving.transpose()?.as_ref(),
    )?;
    // Cancel the newest run first. Otherwise cancelling an older run would start a waiting one that
    // is about to be cancelled too.
    for id in cancelled.into_iter().rev() {
        let cancel = CancelExecution {
            tenant: trigger.tenant.clone(),
            id,
            mode: CancelMode::Request,
            expect: Expect::Any,
        };
        let _never_refused = cancel.try_apply(context)?;
    }
    *status = schedules::load_status(context, schedule)?;
    Ok(overlap::must_buffer(policy, status) != Ok(false))
}

#[cfg(test)]
mod tests;
