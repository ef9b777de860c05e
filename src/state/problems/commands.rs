//! Applies the commands that acknowledge problems and announce their changes.

use crate::apply::{Apply, ApplyResult, NO_TENANT};
use crate::context::Context;
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::{notifications, schedules};
use punctual_base::ids::TenantNo;
use punctual_model::command::outcome::{Outcome, Refusal};
use punctual_model::problem::{AcknowledgeProblem, Acknowledgement, ReviewProblems};
use punctual_store::keys::ProblemRow;
use punctual_store::{Family, keys};

impl Apply for AcknowledgeProblem {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        let target = match context.state.tenants.get(&self.tenant) {
            Some(tenant) => format!("{}/{}", tenant.id, self.subject),
            None if self.tenant == NO_TENANT => self.subject.replace('/', " "),
            None => return Err(Refusal::TenantNotFound.into()),
        };
        if let Some(name) = &self.failed_jobs {
            context.delete(
                Family::Live,
                keys::problem(self.tenant, ProblemRow::FailedJobs, name),
            );
        } else {
            let row = Acknowledgement {
                by: context.caller.actor.as_str().to_owned(),
                at: context.now,
                incident: self.incident.clone(),
            };
            let key = keys::problem(self.tenant, ProblemRow::Acknowledgement, &self.id);
            context.put(Family::Live, key, &row)?;
        }
        context.audit(self.tenant, "problem.acknowledge", target)?;
        Ok(Outcome::Done)
    }
}

impl Apply for ReviewProblems {
    fn weight(&self) -> usize {
        1 + self.changes.len() + self.ended.len()
    }

    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        for (tenant, id, seen) in &self.ended {
            let key = keys::problem(*tenant, ProblemRow::Acknowledgement, id);
            if context.get::<Acknowledgement>(Family::Live, &key)?.as_ref() == Some(seen) {
                context.delete(Family::Live, key);
            }
        }
        for change in &self.changes {
            let Some((schedule, mut status)) =
                schedules::load(context, change.tenant, &change.schedule)?
            else {
                continue;
            };
            let problem = change
                .problem
                .as_ref()
                .map(|(cause, detail)| (cause.as_str(), detail.as_str()));
            let cause = problem.map(|(cause, _)| cause.to_owned());
            let announced = status
                .evidence
                .as_ref()
                .and_then(|it| it.announced.as_ref());
            let is_outdated = cause.is_some() && status.succeeded != change.succeeded;
            if is_outdated || announced == cause.as_ref() {
                continue;
            }
            notifications::notify_problem(context, &schedule, &mut status, problem)?;
            super::update(context, schedule.tenant, &schedule.id, &mut status, |it| {
                it.announced = cause
            });
            schedules::store_status(context, &schedule, &status)?;
        }
        Ok(Outcome::Done)
    }
}
