//! Reads individual batches, the state of chained schedules, and hosts.

use super::{StateReader, StoredExecution};
use crate::history::{first_row, first_rows};
use crate::memory::read;
use crate::{batches, hosts};
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, Kind, ScheduleId, TenantNo};
use punctual_base::limits::{CHAIN_REACH, PARENT_RESULTS_BYTES};
use punctual_base::time::Timestamp;
use punctual_model::batch::{BatchId, FollowUp, FollowUps, JobBatch};
use punctual_model::chain::{ChainRun, Join};
use punctual_model::execution::{Cause, Execution, ExecutionState};
use punctual_model::host::{Host, HostWorker};
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_store::{Direction, Family, KeyRange, keys};

/// Maximum number of successive replays followed to find an execution's dependencies.
const REPLAYS_FOLLOWED: usize = 10;

/// The outcome and result of a parent run or dependency.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ParentResult {
    /// The parent's schedule in a chain of schedules, or `None` for a dependency between jobs.
    pub schedule: Option<ScheduleId>,
    pub execution: ExecutionId,
    /// The parent's state, or `None` if it has expired from the history.
    pub state: Option<ExecutionState>,
    pub kind: Option<Kind>,
    /// The parent's JSON result, or empty if there is none.
    pub result: Vec<u8>,
    /// The result is left out, because it does not fit into [`PARENT_RESULTS_BYTES`].
    pub truncated: bool,
}

#[allow(
    clippy::missing_errors_doc,
    reason = "all fail alike: the store cannot be read"
)]
impl StateReader<'_> {
    pub fn batch(&self, tenant: TenantNo, id: &BatchId) -> Result<Option<JobBatch>, Fault> {
        batches::find(self.store, tenant, id)
    }

    /// Returns up to `max` of a tenant's batches that are blocked from creating their next execution, for example by a
    /// quota. The oldest come first.
    pub fn blocked_batches(&self, tenant: TenantNo, max: usize) -> Result<Vec<JobBatch>, Fault> {
        let (prefix, mut found) = (keys::of_tenant(keys::BLOCKED_BATCH, tenant), Vec::new());
        let mut range = KeyRange::prefix(&prefix);
        while found.len() < max
            && let Some((key, _)) = first_row(self.store, Family::Live, &range)?
        {
            let own = [&[keys::BATCH], key.get(1..).unwrap_or_default()].concat();
            found.extend(read(self.store, Family::Live, &own)?);
            range.from = [key, vec![0]].concat();
        }
        Ok(found)
    }

    /// Returns the jobs to submit when a batch ends, in the order of [`JobBatch::follow_ups`].
    pub fn follow_ups(&self, tenant: TenantNo, id: &BatchId) -> Result<Vec<FollowUp>, Fault> {
        let row: Option<FollowUps> = read(self.store, Family::Live, &keys::follow_ups(tenant, id))?;
        Ok(row.map(|row| row.items).unwrap_or_default())
    }

    /// Reads the states of a chained schedule's parents for one run. The row exists while the run waits for them or for
    /// a replay.
    pub fn join(
        &self,
        tenant: TenantNo,
        id: &ScheduleId,
        run: &ChainRun,
    ) -> Result<Option<Join>, Fault> {
        read(
            self.store,
            Family::Live,
            &keys::join(tenant, &run.join_name(id)),
        )
    }

    /// Returns up to `max` of the rows that track a chained schedule's parents, one for each run. Manually triggered
    /// runs come first, then scheduled ones, each newest first.
    pub fn joins(&self, tenant: TenantNo, id: &ScheduleId, max: usize) -> Result<Vec<Join>, Fault> {
        let all = KeyRange::prefix(&keys::join(tenant, &format!("{id}@")));
        first_rows(self.store, &all, Direction::Backward, max)
    }

    /// Returns the schedule whose rule defines the scheduled times of `id`. For a chained schedule, it is found by
    /// following each schedule's first parent to the top of the chain. Otherwise it is `id` itself.
    pub fn time_source(
        &self,
        tenant: TenantNo,
        id: &ScheduleId,
    ) -> Result<Option<(Schedule, ScheduleStatus)>, Fault> {
        let mut found = self.schedule(tenant, id)?;
        for _ in 0..CHAIN_REACH.max {
            let parents = found.as_ref().map(|(row, _)| row.spec.rule.parent_ids());
            match parents.and_then(<[_]>::first) {
                Some(first) => found = self.schedule(tenant, first)?,
                None => return Ok(found),
            }
        }
        Ok(None)
    }

    /// Lists one tenant's hosts, sorted by name. If `tenant` is `None`, lists the hosts whose workers serve all
    /// tenants.
    pub fn hosts(&self, tenant: Option<TenantNo>) -> Result<Vec<Host>, Fault> {
        hosts::known(self.store, tenant, self.now())
    }

    /// Reads the known workers that serve `tenant` on the host `name`.
    pub fn host_workers(&self, tenant: TenantNo, name: &str) -> Result<Vec<HostWorker>, Fault> {
        let reports = self.host_reports(tenant, name)?;
        Ok(reports.into_iter().map(|(worker, _)| worker).collect())
    }

    /// Like [`Self::host_workers`], with the time of each worker's last report.
    pub fn host_reports(
        &self,
        tenant: TenantNo,
        name: &str,
    ) -> Result<Vec<(HostWorker, Timestamp)>, Fault> {
        hosts::workers(self.store, tenant, name, self.now())
    }

    /// Returns the results of the executions that `execution` waited for: its parent schedules' runs, or its `after`
    /// dependencies. Reads nothing if it has neither.
    pub fn parent_results(&self, execution: &Execution) -> Result<Vec<ParentResult>, Fault> {
        let chained = execution.links.iter().flat_map(|links| &links.parents);
        let mut parents: Vec<_> = chained
            .map(|run| (Some(run.schedule.clone()), run.execution.clone()))
            .collect();
        if execution.occurrence.is_none() {
            parents.extend(
                self.dependencies(execution)?
                    .into_iter()
                    .map(|id| (None, id)),
            );
        }
        let (mut results, mut space_left) = (Vec::new(), PARENT_RESULTS_BYTES.longest());
        for (schedule, id) in parents {
            let follows_replays = schedule.is_none() && execution.cause == Cause::Replay;
            let mut parent = self.result_of(execution.tenant, id, follows_replays)?;
            parent.schedule = schedule;
            match space_left.checked_sub(parent.result.len()) {
                Some(left) => space_left = left,
                None => (parent.result, parent.truncated) = (Vec::new(), true),
            }
            results.push(parent);
        }
        Ok(results)
    }

    /// Returns the dependencies that an execution was submitted with. For a replay, returns those of the original.
    fn dependencies(&self, execution: &Execution) -> Result<Vec<ExecutionId>, Fault> {
        let after = |row: &Execution| {
            let awaited = row
                .awaited
                .as_ref()
                .filter(|_| row.cause == Cause::Dependency);
            awaited.map(|awaited| awaited.after.executions.clone())
        };
        let mut found = after(execution);
        let mut original = execution.links.as_ref().and(execution.replay_of.clone());
        for _ in 0..REPLAYS_FOLLOWED {
            let Some(id) = original.take() else { break };
            if let Some(earlier) = self.execution(execution.tenant, &id)? {
                found = after(earlier.execution());
                original.clone_from(&earlier.execution().replay_of);
            }
        }
        Ok(found.unwrap_or_default())
    }

    /// Reads an execution's result. With `follows_replays`, an unsuccessful execution is replaced by its latest replay.
    fn result_of(
        &self,
        tenant: TenantNo,
        mut id: ExecutionId,
        follows_replays: bool,
    ) -> Result<ParentResult, Fault> {
        let mut found = self.execution(tenant, &id)?;
        for _ in 0..REPLAYS_FOLLOWED {
            match &found {
                Some(StoredExecution::Final(done))
                    if follows_replays && done.execution.state != ExecutionState::Succeeded =>
                {
                    let Some(replay) = &done.replayed_as else {
                        break;
                    };
                    id = replay.clone();
                }
                _ => break,
            }
            found = self.execution(tenant, &id)?;
        }
        Ok(ParentResult {
            schedule: None,
            execution: id,
            state: found.as_ref().map(StoredExecution::state),
            kind: found
                .as_ref()
                .map(|it| it.execution().template.kind.clone()),
            result: match found {
                Some(StoredExecution::Final(done)) => done.result,
                _ => Vec::new(),
            },
            truncated: false,
        })
    }
}
