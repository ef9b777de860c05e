//! Removes the records that the leader has chosen under `purge_after`.
//!
//! Invariant: a problem loses only its error text, and stays open.

use crate::apply::{Apply, ApplyResult};
use crate::context::Context;
use crate::control::{ResourceRegistry, deleted_resources, plans};
use crate::memory::MemoryState;
use crate::prefetch::PrefetchKeys;
use crate::schedules;
use punctual_base::ids::TenantNo;
use punctual_model::command::outcome::Outcome;
use punctual_model::command::purge::{PurgeRecord, PurgeTarget};
use punctual_model::problem::FailedJobs;
use punctual_store::Family;
use punctual_store::keys::{self, ProblemRow};

impl Apply for PurgeRecord {
    fn tenant(&self, _: &MemoryState) -> Option<TenantNo> {
        None
    }

    fn reads(&self, _: &mut PrefetchKeys<'_>) {}

    fn apply(&self, context: &mut Context<'_>) -> ApplyResult {
        match &self.target {
            PurgeTarget::Plan { hash, revision } => {
                let found = ResourceRegistry(&context.txn).plan(hash)?;
                if let Some(plan) = found.filter(|plan| plan.revision == *revision) {
                    plans::forget(context, &plan);
                }
            }
            PurgeTarget::DeletedResource { number } => deleted_resources::remove(context, *number)?,
            PurgeTarget::ScheduleError {
                tenant,
                schedule,
                execution,
            } => {
                if let Some((schedule, mut status)) = schedules::load(context, *tenant, schedule)?
                    && let Some(evidence) = status.evidence.as_deref_mut()
                {
                    let misses = [
                        &mut evidence.miss,
                        &mut evidence.earlier,
                        &mut evidence.tolerated,
                    ];
                    for miss in misses.into_iter().flatten() {
                        if miss.execution == *execution {
                            miss.error.clear();
                        }
                    }
                    schedules::store_status(context, &schedule, &status)?;
                }
            }
            PurgeTarget::JobsError {
                tenant,
                name,
                execution,
            } => {
                let key = keys::problem(*tenant, ProblemRow::FailedJobs, name);
                let found: Option<FailedJobs> = context.get(Family::Live, &key)?;
                if let Some(mut row) = found.filter(|row| row.execution == *execution) {
                    row.error.clear();
                    context.put(Family::Live, key, &row)?;
                }
            }
        }
        Ok(Outcome::Done)
    }
}
