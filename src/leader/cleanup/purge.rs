//! Finds the records that `purge_after` removes: old plans, the versions of deleted resources, and the errors that
//! problems copied from jobs that are gone. A pass visits them in key order, in limited steps.

use std::ops::ControlFlow;
use std::sync::Arc;

use super::CleanupResult;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_base::limits::PLAN_LIFE_MS;
use punctual_base::time::{Millis, Timestamp};
use punctual_model::cluster::ClusterState;
use punctual_model::command::admin::AdminCommand;
use punctual_model::command::purge::{PurgeRecord, PurgeTarget};
use punctual_model::control::ChangePlan;
use punctual_model::problem::FailedJobs;
use punctual_model::schedule::ScheduleStatus;
use punctual_state::control::ResourceRegistry;
use punctual_state::desired_state::plan_status;
use punctual_state::history::find_final;
use punctual_state::memory::read;
use punctual_state::problems::error_line;
use punctual_state::replica::Replica;
use punctual_store::keys::control::{DELETION, PLAN, VERSION, deletion_in};
use punctual_store::keys::{self, PROBLEM, ProblemRow};
use punctual_store::{Direction, Family, KeyRange, View};

/// Delay between passes.
pub const EVERY: Millis = Millis::minutes(10);
/// Delay between the steps of a pass.
pub const STEP_PAUSE: Millis = Millis(200);
const STEP_ROWS: usize = 100;
/// The key prefixes that a pass visits, in ascending order.
const PREFIXES: [&[u8]; 3] = [&[PLAN], &[PROBLEM], &[VERSION, DELETION]];

/// Runs one step, from the key `from`. Plans and resources are purged if they had ended by `cutoff`. Blocks on the disk.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`]; nothing is changed.
pub fn check(replica: &Replica, cutoff: Timestamp, from: &[u8]) -> Result<CleanupResult, Fault> {
    let cluster = replica.memory().cluster.clone();
    let (view, now, _) = replica.view();
    let step = Step {
        view,
        cluster,
        now,
        cutoff,
    };
    let mut rows = step.keys_from(from)?.into_iter();
    let mut targets = Vec::new();
    for key in rows.by_ref().take(STEP_ROWS) {
        match key.first() {
            Some(&PLAN) => targets.extend(step.plan(&key)?),
            Some(&PROBLEM) => targets.extend(step.errors(&key)?),
            _ => targets.extend(step.deleted_resource(&key)?),
        }
    }
    let command = |target| AdminCommand::PurgeRecord(PurgeRecord { target });
    Ok(CleanupResult {
        commands: targets.into_iter().map(command).collect(),
        purge_from: rows.next(),
        ..CleanupResult::default()
    })
}

struct Step {
    view: Arc<dyn View>,
    cluster: ClusterState,
    /// The time of `view`.
    now: Timestamp,
    cutoff: Timestamp,
}

impl Step {
    /// The keys of this step, and the first key of the next one.
    fn keys_from(&self, from: &[u8]) -> Result<Vec<Vec<u8>>, Fault> {
        let mut found = Vec::new();
        for prefix in PREFIXES {
            let mut range = KeyRange::prefix(prefix);
            range.from = prefix.max(from).to_vec();
            if range.is_empty() {
                continue;
            }
            self.view
                .scan(Family::Live, &range, Direction::Forward, &mut |key, _| {
                    if found.len() > STEP_ROWS {
                        return ControlFlow::Break(());
                    }
                    found.push(key.to_vec());
                    ControlFlow::Continue(())
                })?;
        }
        Ok(found)
    }

    fn plan(&self, key: &[u8]) -> Result<Option<PurgeTarget>, Fault> {
        let is_old = |plan: &ChangePlan| {
            let planned_at = plan.expires_at.minus(Millis(PLAN_LIFE_MS.max));
            // A rejected plan is still in use: it blocks later plans with the same changes.
            plan.rejected.is_none()
                && plan_status::closed(plan, self.cutoff).is_some()
                && plan.stepped_at.unwrap_or(planned_at) <= self.cutoff
        };
        let found: Option<ChangePlan> = read(self.view.as_ref(), Family::Live, key)?;
        Ok(found.filter(is_old).map(|plan| PurgeTarget::Plan {
            hash: plan.frozen.hash,
            revision: plan.revision,
        }))
    }

    fn deleted_resource(&self, key: &[u8]) -> Result<Option<PurgeTarget>, Fault> {
        let (number, name) =
            deletion_in(key).ok_or_else(|| Fault::corrupt("the key of a deletion"))?;
        let last = ResourceRegistry(self.view.as_ref()).last_archived(&name, number)?;
        let is_old = last.is_none_or(|row| row.held_until.unwrap_or(row.updated.at) <= self.cutoff);
        Ok(is_old.then_some(PurgeTarget::DeletedResource { number }))
    }

    fn errors(&self, key: &[u8]) -> Result<Vec<PurgeTarget>, Fault> {
        let (view, mut found) = (self.view.as_ref(), Vec::new());
        if let Some((tenant, name)) = keys::problem_in(key, ProblemRow::FailedJobs)
            && let Some(row) = read::<FailedJobs>(view, Family::Live, key)?
            && self.is_orphaned(tenant, row.execution.as_ref(), &row.error)?
        {
            found.push(PurgeTarget::JobsError {
                tenant,
                name: name.to_owned(),
                execution: row.execution,
            });
        }
        let member = || keys::problem_in(key, ProblemRow::SetMember);
        if let Some((tenant, name)) = keys::problem_in(key, ProblemRow::Schedule).or_else(member)
            && let Some(Ok(id)) = name.rsplit('\0').next().map(ScheduleId::new)
            && let Some(status) =
                read::<ScheduleStatus>(view, Family::Live, &keys::status(tenant, &id))?
            && let Some(evidence) = status.evidence
        {
            let misses = [evidence.miss, evidence.earlier, evidence.tolerated];
            for miss in misses.into_iter().flatten() {
                if self.is_orphaned(tenant, miss.execution.as_ref(), &miss.error)? {
                    found.push(PurgeTarget::ScheduleError {
                        tenant,
                        schedule: id.clone(),
                        execution: miss.execution,
                    });
                }
            }
        }
        Ok(found)
    }

    /// Whether `error` was copied from an execution that has left the history.
    fn is_orphaned(
        &self,
        tenant: TenantNo,
        execution: Option<&ExecutionId>,
        error: &str,
    ) -> Result<bool, Fault> {
        if error.is_empty() {
            return Ok(false);
        }
        let Some(id) = execution else {
            return Ok(true);
        };
        let found = find_final(
            &mut |family, key| self.view.get(family, key),
            &self.cluster,
            self.now,
            &[],
            tenant,
            id,
        )?;
        // Another job may have reused the id.
        Ok(found.is_none_or(|(_, _, done)| error_line(&done.execution, &done.result) != error))
    }
}
