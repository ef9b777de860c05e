//! Finds the parent that keeps a chained schedule from running. Such a parent passes on no times, so the child records
//! no skips.

use super::{Diagnosis, Finding, HUNG_MIN, LATE_IF_BUSY, SharedCause};
use punctual_base::fault::Fault;
use punctual_model::schedule::{Schedule, ScheduleState, ScheduleStatus};

/// How many schedules upstream are examined.
const ANCESTORS_MAX: usize = 32;

impl Diagnosis<'_> {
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
            let (cause, since, how, fix) =
                match parent.as_ref().map(|(above, its)| (above, its, &its.state)) {
                    None => ("parent", row.created_at, "does not exist", "create"),
                    Some((.., ScheduleState::Paused(pause))) => {
                        ("paused", pause.since, "is paused", "resume")
                    }
                    Some((.., ScheduleState::Completed { at }))
                        if status.created_count + status.parent_skips == 0 =>
                    {
                        ("parent", *at, "has completed", "give a new rule to")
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
                        let cause = if stuck.cause == "paused" {
                            "paused"
                        } else {
                            "parent"
                        };
                        (cause, stuck.since, "does not finish its run", "fix")
                    }
                };
            if self.now.since(since) >= LATE_IF_BUSY {
                let what = format!("cannot run, because the parent {id} {how}");
                let next_step = format!("{fix} {id}, or remove it from after_schedules");
                return Ok(Some(Finding {
                    shared: Some(SharedCause::Tenant(format!("parent {id} {how}"))),
                    ..Finding::new(cause, since, what, next_step)
                }));
            }
        }
        Ok(None)
    }
}
