//! Nominal times of the past that somebody wants to run, again or for the first time.

use super::overlap;
use crate::apply::{Apply, Verdict};
use crate::context::Context;
use crate::executions::{self, NewExecution};
use crate::prefetch::Rows;
use crate::resident::Resident;
use crate::schedules;
use punctual_base::ids::TenantNo;
use punctual_model::batch::Links;
use punctual_model::command::operations::BackfillOccurrence;
use punctual_model::command::outcome::{Outcome, Refusal, Written};
use punctual_model::execution::{Cause, OccurrenceRef};
use punctual_model::policy::{Overlap, OverlapPolicy};

/// Creates an execution beside the schedule's rule, paused or not: it counts as open, and moves no cursor.
impl Apply for BackfillOccurrence {
    fn tenant(&self, state: &Resident) -> Option<TenantNo> {
        state.tenant_numbers.get(&self.tenant).copied()
    }

    fn reads(&self, rows: &mut Rows<'_>) {
        rows.schedule(self.tenant(rows.state), &self.id);
    }

    fn apply(&self, context: &mut Context<'_>) -> Verdict {
        let tenant = context.tenant(&self.tenant)?;
        let found = schedules::load(context, tenant, &self.id)?;
        let found = found.filter(|(schedule, _)| schedule.incarnation == self.incarnation);
        let Some((schedule, mut status)) = found else {
            return Err(Refusal::ScheduleNotFound.into());
        };
        let own = schedule.spec.overlap;
        let policy = match self.overlap.unwrap_or(own.policy) {
            Overlap::Allow => Overlap::Allow,
            // Whatever the policy does with what comes too early: here nothing has to come yet.
            _ => Overlap::Skip,
        };
        if let Err(blocker) = overlap::judge(OverlapPolicy { policy, ..own }, &status) {
            return Err(Refusal::Overlap { blocker }.into());
        }
        let mut template = schedule.spec.template.clone();
        template.priority = template.priority.saturating_sub(1);
        let new = NewExecution {
            tenant,
            queue: schedule.queue,
            id: None,
            occurrence: Some(OccurrenceRef {
                schedule: schedule.id.clone(),
                incarnation: schedule.incarnation,
                generation: schedule.generation,
                nominal_at: Some(self.nominal_at),
            }),
            cause: Cause::Backfill,
            template,
            due_at: context.now,
            unique_key: None,
            traceparent: None,
            fingerprint: 0,
            replay_of: None,
            buffered: false,
            awaited: None,
        };
        let execution =
            executions::create_linked(context, new, Links::of_schedule(&schedule.spec))??;
        schedules::take_on(context, &schedule, &mut status, execution.clone());
        schedules::store_status(context, &schedule, &status)?;
        Ok(Outcome::Submitted {
            written: Written::Created,
            tenant,
            execution,
        })
    }
}
