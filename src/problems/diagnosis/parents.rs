//! Finds the parent that keeps a chained schedule from running.

use super::{Diagnosis, Finding, HUNG_MIN, LATE_IF_BUSY, SharedCause};
use crate::symptom::ParentFault;
use crate::{NextStep, Symptom};
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_model::problem::ProblemCause;
use punctual_model::schedule::{Schedule, ScheduleState, ScheduleStatus};

/// How many schedules upstream are examined.
const ANCESTORS_MAX: usize = 32;

impl Diagnosis<'_> {
    /// Follows a finding upstream. Returns the first schedule of the chain that has a problem of its own, or had one, and
    /// its finding.
    pub fn root_cause(
        &self,
        tenant: TenantNo,
        parent: &ScheduleId,
    ) -> Result<(ScheduleId, Option<Finding>), Fault> {
        let mut id = parent.clone();
        for _ in 0..ANCESTORS_MAX {
            let rows = self.reader.schedule(tenant, &id)?;
            let found = rows.map(|(row, status)| self.schedule(&row, &status));
            let Some(found) = found.transpose()?.flatten() else {
                break;
            };
            let Some(SharedCause::Parent(above)) = &found.shared else {
                return Ok((id, Some(found)));
            };
            id = above.clone();
        }
        Ok((id, None))
    }

    /// Finds a parent that passes on no times, so that the child records no skips.
    pub(super) fn stopped_parent(
        &self,
        row: &Schedule,
        status: &ScheduleStatus,
    ) -> Result<Option<Finding>, Fault> {
        if status.state != ScheduleState::Active || !status.open.is_empty() {
            return Ok(None);
        }
        let mut ancestors = row.spec.rule.parent_ids().to_vec();
        for place in 0..ANCESTORS_MAX {
            let Some(id) = ancestors.get(place).cloned() else {
                break;
            };
            let parent = self.reader.schedule(row.tenant, &id)?;
            let (cause, since, fault) =
                match parent.as_ref().map(|(above, its)| (above, its, &its.state)) {
                    None => (ProblemCause::Parent, row.created_at, ParentFault::Missing),
                    Some((.., ScheduleState::Paused(pause))) if pause.until.is_some() => continue,
                    Some((.., ScheduleState::Paused(pause))) => {
                        (ProblemCause::Paused, pause.since, ParentFault::Paused)
                    }
                    Some((.., ScheduleState::Completed { at }))
                        if status.created_count + status.parent_skips == 0 =>
                    {
                        (ProblemCause::Parent, *at, ParentFault::Completed)
                    }
                    Some((above, its, _)) => {
                        for id in above.spec.rule.parent_ids() {
                            if !ancestors.contains(id) {
                                ancestors.push(id.clone());
                            }
                        }
                        let is_lasting =
                            |it: &Finding| !it.is_overtaken && self.now.since(it.since) >= HUNG_MIN;
                        let Some(stuck) = self.open_runs(above, its)?.filter(is_lasting) else {
                            continue;
                        };
                        let cause = if stuck.cause == ProblemCause::Paused {
                            ProblemCause::Paused
                        } else {
                            ProblemCause::Parent
                        };
                        (cause, stuck.since, ParentFault::Stuck)
                    }
                };
            if self.now.since(since) >= LATE_IF_BUSY {
                let what = Symptom::ParentStopped(id.clone(), fault);
                let next_step = NextStep::FixParent(id.clone(), fault);
                return Ok(Some(Finding {
                    shared: Some(SharedCause::Parent(id)),
                    is_consequence: true,
                    // Without times from the parent, nothing records the missed runs.
                    missed_at: Some(self.now),
                    ..Finding::new(cause, since, what, next_step)
                }));
            }
        }
        Ok(None)
    }
}
