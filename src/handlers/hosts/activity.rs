//! Finds the running jobs, the last failure and the next run of each host, in one pass over a tenant.

use std::collections::{BTreeMap, BTreeSet};

use punctual_api::Api;
use punctual_api::access::CallerPermissions;
use punctual_api::reads::tenant_no;
use punctual_base::command_job::{ALL_HOSTS_QUEUE, host_of};
use punctual_base::ids::{ExecutionId, QueueId, QueueNo, ScheduleId, TenantId, WorkerId};
use punctual_base::limits::HOST_WORKERS;
use punctual_base::time::Timestamp;
use punctual_model::execution::ExecutionState;
use punctual_model::host::{Host, HostWorker};
use punctual_model::schedule::{JobTemplate, Schedule, ScheduleStatus};
use punctual_state::reader::lists::{ListReader, PageLimits};
use punctual_validate::problem::Error;
use punctual_wire::{HostActivity, Instant};

/// Maximum number of pages of schedules that are searched.
const PAGES_MAX: usize = 3;
/// Maximum number of schedules for every host in one page.
const EACH_HOST_MAX: usize = 100;

type NextRun = (Timestamp, ScheduleId);

#[derive(Default)]
struct QueueWork {
    running: u64,
    workers: BTreeSet<WorkerId>,
    failure: Option<(Timestamp, Option<ExecutionId>)>,
    next: Option<NextRun>,
}

impl QueueWork {
    fn add_failure(&mut self, at: Timestamp, id: Option<ExecutionId>) {
        self.failure = self.failure.take().max(Some((at, id)));
    }

    fn add_schedule(&mut self, row: &Schedule, status: &ScheduleStatus) {
        let next = status.next.map(|it| (it.due_at, row.id.clone()));
        self.next = self.next.take().into_iter().chain(next).min();
        for run in &status.recent {
            if matches!(
                run.state,
                ExecutionState::DeadLettered | ExecutionState::Expired
            ) {
                self.add_failure(run.finished_at, Some(run.execution.clone()));
            }
        }
    }
}

#[derive(Default)]
pub(super) struct TenantWork {
    /// The queues that the caller can access.
    names: BTreeMap<QueueNo, QueueId>,
    by_queue: BTreeMap<QueueId, QueueWork>,
    on_each_host: Vec<(NextRun, QueueId, JobTemplate)>,
    is_truncated: bool,
}

impl TenantWork {
    /// Blocks on the disk.
    pub(super) fn read(
        api: &Api,
        rights: &CallerPermissions,
        tenant: &TenantId,
    ) -> Result<Self, Error> {
        let (mut work, memory) = (Self::default(), api.replica.memory());
        let no = tenant_no(&memory, tenant)?;
        let visible = memory
            .queues
            .iter()
            .filter(|(_, row)| rights.allows_queue(row.id.as_str()));
        work.names
            .extend(visible.map(|(no, row)| (*no, row.id.clone())));
        for lease in memory.leases.unordered().filter(|lease| lease.tenant == no) {
            if let Some(queue) = work.host_queue(lease.queue) {
                queue.running += 1;
                queue.workers.insert(lease.worker.clone());
            }
        }
        drop(memory);
        let lists = ListReader::of(&api.replica);
        let (groups, has_all_groups) = lists.dead_groups(no)?;
        for (_, group) in groups {
            if let Some(queue) = work.host_queue(group.queue) {
                queue.add_failure(group.last_at, group.last);
            }
        }
        let mut from: Option<Vec<u8>> = None;
        for _ in 0..PAGES_MAX {
            let page = lists.schedules(
                no,
                "",
                from.as_deref(),
                PageLimits::of(EACH_HOST_MAX),
                |row, status| {
                    if let Some(queue) = work.host_queue(row.queue) {
                        queue.add_schedule(row, status);
                    }
                    row.spec.each.is_some()
                },
            )?;
            work.on_each_host
                .extend(page.items.into_iter().filter_map(|(row, status)| {
                    Some((
                        (status.next?.due_at, row.id),
                        work.names.get(&row.queue)?.clone(),
                        row.spec.template,
                    ))
                }));
            from = page.next;
            if from.is_none() {
                break;
            }
        }
        work.is_truncated = from.is_some() || !has_all_groups;
        Ok(work)
    }

    fn host_queue(&mut self, queue: QueueNo) -> Option<&mut QueueWork> {
        let name = self
            .names
            .get(&queue)
            .filter(|name| host_of(name.as_str()).is_some())?;
        Some(self.by_queue.entry(name.clone()).or_default())
    }

    /// The work on the host with these stored rows.
    pub(super) fn on(&self, rows: &[Host]) -> HostActivity {
        let workers = || {
            rows.iter()
                .flat_map(|row| &row.workers)
                .map(|(worker, _)| worker)
        };
        let queues: BTreeSet<QueueId> = workers()
            .flat_map(|it| it.queues.iter().cloned().chain(it.host_queue()))
            .collect();
        let own = || queues.iter().filter_map(|queue| self.by_queue.get(queue));
        let shared = self
            .on_each_host
            .iter()
            .filter(|(_, queue, job)| workers().any(|it| runs(it, queue, job)));
        let next = own()
            .filter_map(|it| it.next.as_ref())
            .chain(shared.map(|it| &it.0))
            .min();
        let failure = own().filter_map(|it| it.failure.as_ref()).max();
        let mut shown = HostActivity::default();
        shown.running = own().map(|it| it.running).sum();
        shown.workers = own()
            .flat_map(|it| &it.workers)
            .take(HOST_WORKERS.longest())
            .map(ToString::to_string)
            .collect();
        shown.failed_at = failure.map(|it| it.0.into());
        shown.failed_execution_id = failure
            .and_then(|it| it.1.as_ref())
            .map(ToString::to_string);
        shown.next_at = next.map(|it| Instant(it.0));
        shown.next_schedule_id = next.map(|it| it.1.to_string());
        shown.truncated = self.is_truncated;
        shown
    }
}

/// Whether a schedule for every host would give `worker` a job.
fn runs(worker: &HostWorker, queue: &QueueId, job: &JobTemplate) -> bool {
    match queue.as_str() == ALL_HOSTS_QUEUE {
        true => worker
            .host_queue()
            .is_some_and(|own| worker.takes(&own, job)),
        false => worker.takes(queue, job),
    }
}
