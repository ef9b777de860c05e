//! Reads the problem index, and finds the executions that have waited for long.

use std::ops::ControlFlow;

use super::{StateReader, StoredExecution};
use crate::history::{first_row, first_rows, probe};
use crate::memory::read;
use crate::problems::missed_hosts::HOSTS_MAX;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, Kind, QueueNo, ScheduleId, TenantNo};
use punctual_base::limits::HOSTS;
use punctual_base::time::Timestamp;
use punctual_model::batch::Member;
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::problem::ScheduleEvidence;
use punctual_model::retention::RetentionClass;
use punctual_store::keys::ProblemRow;
use punctual_store::value::StoredRow;
use punctual_store::{Direction, Family, KeyRange, keys};

#[allow(
    clippy::missing_errors_doc,
    reason = "all fail alike: the store cannot be read"
)]
impl StateReader<'_> {
    /// The first tenant from `from` on that has rows in the problem index.
    pub fn next_indexed_tenant(&self, from: TenantNo) -> Result<Option<TenantNo>, Fault> {
        let range = KeyRange::new(
            keys::of_tenant(keys::PROBLEM, from),
            vec![keys::PROBLEM + 1],
        );
        let found = first_row(self.store, Family::Live, &range)?;
        Ok(found.and_then(|(key, _)| {
            Some(TenantNo(u32::from_be_bytes(
                key.get(1..5)?.try_into().ok()?,
            )))
        }))
    }

    /// The names of up to `max` rows of the problem index.
    pub fn problem_names(
        &self,
        tenant: TenantNo,
        kind: ProblemRow,
        max: usize,
    ) -> Result<Vec<String>, Fault> {
        self.names_under(&keys::problem(tenant, kind, ""), max)
    }

    fn names_under(&self, prefix: &[u8], max: usize) -> Result<Vec<String>, Fault> {
        let (range, mut names) = (KeyRange::prefix(prefix), Vec::new());
        self.store
            .scan(Family::Live, &range, Direction::Forward, &mut |key, _| {
                if names.len() >= max {
                    return ControlFlow::Break(());
                }
                let name = key.get(prefix.len()..).unwrap_or_default();
                names.push(String::from_utf8_lossy(name).into_owned());
                ControlFlow::Continue(())
            })?;
        Ok(names)
    }

    pub fn problem_row<T: StoredRow>(
        &self,
        tenant: TenantNo,
        kind: ProblemRow,
        name: &str,
    ) -> Result<Option<T>, Fault> {
        read(self.store, Family::Live, &keys::problem(tenant, kind, name))
    }

    /// Like [`Self::execution`], for a job that ended at `at`. The end time narrows the search of the history, so a job
    /// that retention has removed costs a few reads instead of hundreds.
    pub fn execution_ended_at(
        &self,
        tenant: TenantNo,
        id: &ExecutionId,
        at: Option<Timestamp>,
    ) -> Result<Option<StoredExecution>, Fault> {
        let Some(at) = at else {
            return self.execution(tenant, id);
        };
        let mut get = |family, key: &[u8]| self.store.get(family, key);
        for class in RetentionClass::all() {
            let found = probe(&mut get, &self.cluster, class, class.bucket(at), tenant, id)?;
            if let Some((_, _, done)) = found {
                return Ok(Some(StoredExecution::Final(Box::new(done))));
            }
        }
        Ok(None)
    }

    /// The state of an execution that has not finished. It does not search the history.
    pub fn open_state(
        &self,
        tenant: TenantNo,
        id: &ExecutionId,
    ) -> Result<Option<ExecutionState>, Fault> {
        let job: Option<Execution> = read(self.store, Family::Live, &keys::execution(tenant, id))?;
        Ok(job.map(|it| match self.lease(tenant, id) {
            Some(_) => ExecutionState::Leased,
            None => it.state,
        }))
    }

    /// Whether the leader has found that the tenant's jobs in `queue` fall further and further behind.
    pub fn has_growing_backlog(&self, tenant: TenantNo, queue: QueueNo) -> Result<bool, Fault> {
        let key = keys::problem(tenant, ProblemRow::Backlog, &queue.0.to_string());
        Ok(self.store.get(Family::Live, &key)?.is_some())
    }

    /// Whether one of the tenant's schedules has a problem because `host` missed a run.
    pub fn is_missed_host(&self, tenant: TenantNo, host: &str) -> Result<bool, Fault> {
        let range = KeyRange::prefix(&keys::missed_host(tenant, host, ""));
        Ok(first_row(self.store, Family::Live, &range)?.is_some())
    }

    /// Up to `max` ready executions that were queued no later than `at`.
    pub fn ready_since(
        &self,
        queue: QueueNo,
        tenant: TenantNo,
        at: Timestamp,
        max: usize,
    ) -> Result<Vec<ExecutionId>, Fault> {
        self.queued_since(&keys::ready_prefix(queue, tenant), at, max)
    }

    /// Up to `max` executions that wait for a concurrency key, and were queued no later than `at`.
    pub fn parked_since(
        &self,
        tenant: TenantNo,
        key: &str,
        at: Timestamp,
        max: usize,
    ) -> Result<Vec<ExecutionId>, Fault> {
        self.queued_since(&keys::parked_prefix(tenant, key), at, max)
    }

    /// Makes one seek for each priority in use, because a queue is sorted by time only within a priority.
    fn queued_since(
        &self,
        prefix: &[u8],
        at: Timestamp,
        max: usize,
    ) -> Result<Vec<ExecutionId>, Fault> {
        let (mut range, mut found) = (KeyRange::prefix(prefix), Vec::new());
        let mut next_rank = Some(0_u8);
        while let Some(rank) = next_rank.take() {
            range.from = [prefix, &[rank]].concat();
            self.store
                .scan(Family::Queues, &range, Direction::Forward, &mut |key, _| {
                    let order = key.get(prefix.len()..).unwrap_or_default();
                    match keys::decode_queue_order(order) {
                        _ if found.len() >= max => {}
                        Some((_, queued, id)) if queued <= at => {
                            found.push(id);
                            return ControlFlow::Continue(());
                        }
                        _ => next_rank = order.first().and_then(|rank| rank.checked_add(1)),
                    }
                    ControlFlow::Break(())
                })?;
        }
        Ok(found)
    }

    /// Whether `run` was triggered with another command than its schedule's.
    pub fn has_other_command(&self, run: &Execution) -> Result<bool, Fault> {
        crate::problems::has_other_command(self.store, run, &self.payload(run)?)
    }

    pub fn is_pause_indexed(&self, tenant: TenantNo, schedule: &str) -> Result<bool, Fault> {
        let has = |kind| {
            let key = keys::problem(tenant, kind, schedule);
            self.store.get(Family::Live, &key).map(|it| it.is_some())
        };
        Ok(has(ProblemRow::Paused)? || has(ProblemRow::PausedInGroup)?)
    }

    /// Returns up to `max` schedules from `set`, in the order in which they were added. A set holds the schedules of
    /// `group` that fail in the same way.
    pub fn set_members(
        &self,
        tenant: TenantNo,
        group: &Kind,
        set: &str,
        max: usize,
    ) -> Result<Vec<ScheduleId>, Fault> {
        let names = self.names_under(&keys::set_member(tenant, group, set, None), max)?;
        let id = |name: &String| ScheduleId::new(name.rsplit('\0').next()?).ok();
        Ok(names.iter().filter_map(id).collect())
    }

    /// Lists further hosts that did not run a schedule's latest missed run. These are the hosts for which
    /// `evidence.missed_hosts` had no room. Returns at most `HOSTS_MAX` of them.
    pub fn further_missed_hosts(
        &self,
        tenant: TenantNo,
        evidence: &ScheduleEvidence,
    ) -> Result<Vec<String>, Fault> {
        let run = evidence.miss.as_ref().and_then(|it| it.execution.as_ref());
        let Some(run) = run.filter(|_| evidence.missed_hosts.len() >= HOSTS_MAX) else {
            return Ok(Vec::new());
        };
        let mut found = Vec::new();
        for host in self.hosts_of_run(tenant, run)? {
            if found.len() < HOSTS_MAX
                && host.end == Some(ExecutionState::Expired)
                && !evidence.missed_hosts.contains_key(&host.name)
                && !self.host_workers(tenant, &host.name)?.is_empty()
            {
                found.push(host.name);
            }
        }
        Ok(found)
    }

    /// For a run that executes on every host, returns each host with its outcome.
    pub fn hosts_of_run(&self, tenant: TenantNo, run: &ExecutionId) -> Result<Vec<Member>, Fault> {
        let range = KeyRange::prefix(&keys::member(tenant, run, ""));
        first_rows(self.store, &range, Direction::Forward, 2 * HOSTS.longest())
    }

    /// The jobs of a run on every host that have the final state `end`, or that have not finished.
    pub fn host_jobs(
        &self,
        tenant: TenantNo,
        run: &ExecutionId,
        end: Option<ExecutionState>,
    ) -> Result<Vec<ExecutionId>, Fault> {
        let members = self.hosts_of_run(tenant, run)?;
        let found = members.into_iter().filter(|member| member.end == end);
        Ok(found.filter_map(|member| member.execution).collect())
    }
}
