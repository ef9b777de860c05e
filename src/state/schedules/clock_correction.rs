//! Recomputes which of a schedule's occurrences is next, after the cluster's clock has been corrected.

use super::put::keep_former;
use super::{apply_plan, disarm, is_used_up, load, moves_forward, seen, store, store_status};
use crate::apply::{Apply, ApplyResult};
use crate::context::Context;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use punctual_base::ids::TenantNo;
use punctual_base::rule::When;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::command::outcome::{Outcome, Refusal};
use punctual_model::command::schedules::RetimeSchedule;
use punctual_model::schedule::ScheduleState;

impl Apply for RetimeSchedule {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, rows: &mut PrefetchKeys<'_>) {
        rows.schedule(Some(self.tenant), &self.id);
    }

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let Some((mut schedule, mut status)) = load(context, self.tenant, &self.id)? else {
            return Err(Refusal::Superseded.into());
        };
        let offset = context.state.cluster.corrections.offset();
        let is_as_read = (self.seen, self.seen_next) == (seen(&schedule, &status), status.next);
        if status.offset == offset || !is_as_read || !moves_forward(&self.plan, None) {
            return Err(Refusal::Superseded.into());
        }
        disarm(context, &schedule, &mut status);
        status.offset = offset;
        status.catching_up = None;
        match self.shift {
            Some(_) => status.ran.clear(),
            None => status.ran.extend(status.unlisted_run()),
        }
        // Reactivate a completed schedule if the wrong clock skipped its last occurrence, which is now in the future
        // again.
        let has_future = self.plan.next.is_some() && !is_used_up(&schedule, &status);
        if has_future && matches!(status.state, ScheduleState::Completed { .. }) {
            status.state = ScheduleState::Active;
        }
        apply_plan(context, &schedule, &mut status, &self.plan);
        if let (Some(shift), &When::Every { every, anchor }) =
            (self.shift, &schedule.spec.rule.when)
        {
            keep_former(context, &schedule)?;
            // The time from which an interval rule counts (its anchor) must not be before 1970, so move it forward by
            // whole intervals.
            let anchor = anchor.shifted(shift);
            let early = Timestamp::EPOCH.since(anchor).0;
            let anchor = anchor.plus(Millis(early.next_multiple_of(every.0.max(1))));
            schedule.spec.rule.when = When::Every { every, anchor };
            schedule.generation = schedule.generation.saturating_add(1);
            (schedule.revision, schedule.updated_at) = (context.revision(), context.now);
            store(context, &schedule, &status)?;
        } else {
            store_status(context, &schedule, &status)?;
        }
        Ok(Outcome::Done)
    }
}
