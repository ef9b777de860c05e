//! Weighs commands by the stored rows that they load and copy. A command of a few bytes can name a job of 600 kB, and
//! every node holds all rows of a log entry in memory while it applies the entry.
//!
//! Only a leader with a memory limit uses these weights. They decide which commands share an entry, and which are too
//! large to propose.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::budget::{MemoryBudget, Part};
use crate::command_queues::WEIGHT_MAX;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueId, ScheduleId, TenantId, TenantNo};
use punctual_base::width;
use punctual_model::batch::{BatchId, JobBatch};
use punctual_model::chain::Join;
use punctual_model::command::Command;
use punctual_model::command::executions::{ExecutionCommand, OnConflict, SubmitExecution};
use punctual_model::command::leases::LeaseRef;
use punctual_model::command::schedules::{PutSchedule, ScheduleCommand};
use punctual_model::due::{DueEntry, DueKind};
use punctual_model::execution::{Execution, StoredPayload};
use punctual_model::history::UniqueHolder;
use punctual_model::policy::{Overlap, OverlapPolicy};
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_state::reader::StoredExecution;
use punctual_state::replica::Replica;
use punctual_store::{Family, View, keys, value};

/// The stored bytes that weigh as much as one item of work. Smaller rows weigh nothing, and a full entry has 4 MiB.
pub const UNIT_BYTES: usize = 4 * 1024;
/// The weight at which a group of timers is full. It leaves room in the entry for other commands.
const GROUP_WEIGHT: usize = WEIGHT_MAX / 4;

/// The timers of one command, and the weight of their rows.
#[derive(Debug, Default)]
pub struct TimerGroup {
    pub(crate) items: Vec<Arc<DueEntry>>,
    pub(crate) weight: usize,
}

/// The highest fencing token of a lease whose job may be large or have dependents. Newer leases end without reading
/// their rows, which keeps small jobs fast.
#[derive(Debug)]
pub(crate) struct HeavyLeases(AtomicU64);

impl HeavyLeases {
    pub(crate) const fn all() -> Self {
        Self(AtomicU64::new(u64::MAX))
    }

    /// Includes every lease up to the next grant.
    pub(crate) fn include_all(&self) {
        self.0.store(u64::MAX, Ordering::Relaxed);
    }

    /// A new job can become the dependent of any running job.
    pub(crate) fn note_command(&self, command: &Command) {
        if matches!(command, Command::Execution(ExecutionCommand::Submit(it)) if it.after.is_some())
        {
            self.include_all();
        }
    }

    pub(crate) fn note_grant(&self, fencing_token: u64, job: &Execution) {
        let is_large = matches!(job.payload, StoredPayload::Body { len } if width::to_usize(len.into()) > UNIT_BYTES);
        if is_large || !job.dependents.is_empty() || self.may_include(u64::MAX) {
            self.0.store(fencing_token, Ordering::Relaxed);
        }
    }

    fn may_include(&self, fencing_token: u64) -> bool {
        fencing_token <= self.0.load(Ordering::Relaxed)
    }
}

/// The weight of a row that is loaded and then written again.
pub(crate) const fn rewritten(bytes: usize) -> usize {
    2 * (bytes / UNIT_BYTES)
}

fn of_execution(view: &dyn View, tenant: TenantNo, id: &ExecutionId) -> Result<usize, Fault> {
    let Some(row) = view.row(Family::Live, &keys::execution(tenant, id))? else {
        return Ok(0);
    };
    // The end of an execution copies its payload into the history, and rewrites its dependents.
    let execution = row.share::<Execution>()?;
    let mut bytes = row.memory()
        + match execution.payload {
            StoredPayload::Body { len } => width::to_usize(len.into()),
            StoredPayload::Inline => 0,
        };
    for id in &execution.dependents {
        let row = view.row(Family::Live, &keys::execution(tenant, id))?;
        bytes += row.map_or(0, |row| row.memory());
    }
    Ok(rewritten(bytes))
}

pub(crate) fn tenant_of_lease(replica: &Replica, lease: &LeaseRef) -> Option<TenantNo> {
    let memory = replica.memory();
    let mut leases = memory.leases_on(&lease.execution);
    leases
        .find(|it| it.fencing_token == lease.fencing_token)
        .map(|it| it.tenant)
}

/// Splits a list of reports or expiries where the jobs that they end are large, and returns each part with its weight.
/// `ended` returns the lease that an item ends, if any.
pub(crate) fn split_endings<T>(
    replica: &Replica,
    budget: Option<&MemoryBudget>,
    items: Vec<T>,
    ended: impl Fn(&T) -> Option<&LeaseRef>,
) -> Vec<(Vec<T>, usize)> {
    let may_be_heavy = |lease: &&LeaseRef| {
        budget.is_some_and(|it| it.heavy_leases.may_include(lease.fencing_token))
    };
    if !items.iter().filter_map(&ended).any(|it| may_be_heavy(&it)) {
        return vec![(items, 0)];
    }
    let weigh = |lease: &LeaseRef| {
        let tenant = tenant_of_lease(replica, lease)?;
        // Applying the command reads the rows again, and reports any fault.
        of_execution(replica.store().as_ref(), tenant, &lease.execution).ok()
    };
    let mut parts: Vec<(Vec<T>, usize)> = Vec::new();
    for item in items {
        let weight = ended(&item)
            .filter(may_be_heavy)
            .and_then(weigh)
            .unwrap_or(0);
        match parts
            .last_mut()
            .filter(|part| part.1 + weight <= GROUP_WEIGHT)
        {
            Some(part) => {
                part.0.push(item);
                part.1 += weight;
            }
            None => parts.push((vec![item], weight.min(2 * GROUP_WEIGHT))),
        }
    }
    parts
}

fn of_schedule(view: &dyn View, tenant: TenantNo, id: &ScheduleId) -> Result<usize, Fault> {
    let row = view.row(Family::Live, &keys::schedule(tenant, id))?;
    Ok(row.map_or(0, |row| rewritten(row.memory())))
}

/// The weight of cancelling these executions.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`].
pub fn of_runs(view: &dyn View, tenant: TenantNo, ids: &[ExecutionId]) -> Result<usize, Fault> {
    ids.iter().map(|id| of_execution(view, tenant, id)).sum()
}

/// The weight of moving a schedule's open runs to `queue`. Their payloads stay where they are.
///
/// # Errors
/// [`Fault::Storage`] or [`Fault::Corrupt`].
pub fn of_move(
    replica: &Replica,
    (row, status): (&Schedule, &ScheduleStatus),
    queue: &QueueId,
) -> Result<usize, Fault> {
    if replica.memory().queue_name(row.queue) == Some(queue) {
        return Ok(0);
    }
    let weigh = |id| {
        let run = replica
            .store()
            .row(Family::Live, &keys::execution(row.tenant, id))?;
        Ok(run.map_or(0, |run| rewritten(run.memory())))
    };
    status.open.iter().map(weigh).sum()
}

/// Explains why a move of this weight does not fit in memory, if it does not.
#[must_use]
pub fn move_rejection(budget: &MemoryBudget, weight: usize) -> Option<&'static str> {
    let text = "the schedule's open runs are too large to move to another queue within this node's memory; \
                cancel some of them, wait until they end, or raise memory_limit";
    (weight * UNIT_BYTES > budget.pool(Part::Requests).size() / 2).then_some(text)
}

fn of_edit(replica: &Replica, put: &PutSchedule) -> Result<usize, Fault> {
    let Some(no) = tenant_no(replica, &put.tenant) else {
        return Ok(0);
    };
    let Some((row, status)) = replica.read().schedule(no, &put.id)? else {
        return Ok(0);
    };
    Ok(of_schedule(replica.store().as_ref(), no, &put.id)?
        + of_move(replica, (&row, &status), &put.queue)?)
}

/// The open runs that `new` more runs may cancel under `policy`.
pub(crate) fn displaced(
    policy: OverlapPolicy,
    status: &ScheduleStatus,
    new: usize,
) -> &[ExecutionId] {
    match policy.policy {
        Overlap::CancelRunning => &status.open,
        Overlap::Buffer if policy.drops_oldest => {
            let excess =
                (status.buffered.len() + new).saturating_sub(width::to_usize(policy.buffer.into()));
            status.buffered.get(..excess).unwrap_or(&status.buffered)
        }
        _ => &[],
    }
}

/// The weight of a schedule, and of those of its runs that a command cancels.
fn with_runs(
    replica: &Replica,
    tenant: &TenantId,
    id: &ScheduleId,
    cancelled: impl Fn(OverlapPolicy, &ScheduleStatus) -> &[ExecutionId],
) -> Result<usize, Fault> {
    let Some(no) = tenant_no(replica, tenant) else {
        return Ok(0);
    };
    let Some((row, status)) = replica.read().schedule(no, id)? else {
        return Ok(0);
    };
    let view = replica.store().as_ref() as &dyn View;
    Ok(of_schedule(view, no, id)? + of_runs(view, no, cancelled(row.spec.overlap, &status))?)
}

/// A step of a task, such as a cancellation, may copy its members' payloads. Reading them would cost as much as the step.
fn of_batch(view: &dyn View, tenant: TenantNo, id: &BatchId) -> Result<usize, Fault> {
    match view.row(Family::Live, &keys::batch(tenant, id))? {
        Some(row) if row.decode::<JobBatch>()?.task.is_some() => Ok(2 * GROUP_WEIGHT),
        _ => Ok(0),
    }
}

fn of_timer(view: &dyn View, timer: &DueEntry) -> Result<usize, Fault> {
    let (tenant, id) = (timer.tenant, &timer.id);
    match timer.kind {
        DueKind::Execution | DueKind::StartDeadline => {
            ExecutionId::new(id).map_or(Ok(0), |id| of_execution(view, tenant, &id))
        }
        DueKind::Alarm => ScheduleId::new(id).map_or(Ok(0), |id| of_schedule(view, tenant, &id)),
        DueKind::Batch => BatchId::new(id).map_or(Ok(0), |id| of_batch(view, tenant, &id)),
        DueKind::Join => match view.row(Family::Live, &keys::join(tenant, id))? {
            Some(row) => of_schedule(view, tenant, &row.decode::<Join>()?.schedule),
            None => Ok(0),
        },
        _ => Ok(0),
    }
}

/// Splits lists of timers further where their rows are large, and keeps each tenant's order. If any group may be
/// paced, every group has one tenant. Blocks on the disk.
pub(crate) fn split_timers(
    view: &dyn View,
    lists: Vec<Vec<Arc<DueEntry>>>,
    paced_weight: usize,
) -> Result<Vec<TimerGroup>, Fault> {
    let weigh = |timer: Arc<DueEntry>| Ok((of_timer(view, &timer)?, timer));
    let lists = lists
        .into_iter()
        .map(|list| list.into_iter().map(weigh).collect());
    let lists: Vec<Vec<_>> = lists.collect::<Result<_, Fault>>()?;
    let may_pace = lists
        .iter()
        .flatten()
        .map(|(weight, _)| weight)
        .sum::<usize>()
        >= paced_weight;
    let owner = |timer: &DueEntry| may_pace.then_some(timer.tenant);
    let mut groups = Vec::new();
    for mut list in lists {
        list.sort_by_key(|(_, timer)| owner(timer));
        let mut group = TimerGroup::default();
        for (weight, timer) in list {
            if group.weight >= GROUP_WEIGHT
                || group
                    .items
                    .last()
                    .is_some_and(|last| owner(last) != owner(&timer))
            {
                groups.push(std::mem::take(&mut group));
            }
            group.weight += weight;
            group.items.push(timer);
        }
        groups.push(group);
    }
    Ok(groups)
}

fn tenant_no(replica: &Replica, tenant: &TenantId) -> Option<TenantNo> {
    replica.memory().tenant_numbers.get(tenant).copied()
}

fn of_submission(replica: &Replica, submit: &SubmitExecution) -> Result<usize, Fault> {
    let replaced = submit
        .unique
        .as_ref()
        .filter(|it| it.on_conflict == OnConflict::Replace || it.keep_latest);
    if replaced.is_none() && submit.after.is_none() {
        return Ok(0);
    }
    let Some(tenant) = tenant_no(replica, &submit.tenant) else {
        return Ok(0);
    };
    let (view, mut weight) = (replica.store().as_ref() as &dyn View, 0);
    if let Some(unique) = replaced
        && let Some(row) = view.row(Family::Keys, &keys::unique(tenant, &unique.key))?
    {
        let holder: UniqueHolder = row.decode()?;
        weight += of_execution(view, tenant, &holder.next.unwrap_or(holder.execution))?;
    }
    for id in submit.after.iter().flat_map(|after| &after.executions) {
        let row = view.row(Family::Live, &keys::execution(tenant, id))?;
        weight += row.map_or(0, |row| rewritten(row.memory()));
    }
    Ok(weight)
}

fn of_replay(replica: &Replica, tenant: TenantNo, id: &ExecutionId) -> Result<usize, Fault> {
    let found = replica.read().execution(tenant, id)?;
    match found {
        Some(StoredExecution::Final(done)) => Ok(rewritten(value::encode(&*done)?.len())),
        _ => Ok(0),
    }
}

fn of_command(replica: &Replica, command: &Command) -> Result<usize, Fault> {
    let view = replica.store().as_ref() as &dyn View;
    let execution =
        |tenant, id| tenant_no(replica, tenant).map_or(Ok(0), |no| of_execution(view, no, id));
    let schedule =
        |tenant, id| tenant_no(replica, tenant).map_or(Ok(0), |no| of_schedule(view, no, id));
    match command {
        Command::Execution(ExecutionCommand::Submit(it)) => of_submission(replica, it),
        Command::Execution(ExecutionCommand::Cancel(it)) => execution(&it.tenant, &it.id),
        Command::Execution(ExecutionCommand::Reschedule(it)) => execution(&it.tenant, &it.id),
        Command::Execution(ExecutionCommand::Replay(it)) => {
            tenant_no(replica, &it.tenant).map_or(Ok(0), |no| of_replay(replica, no, &it.id))
        }
        Command::Schedule(ScheduleCommand::Put(it)) if it.seen.is_some() => of_edit(replica, it),
        Command::Schedule(ScheduleCommand::Delete(it)) => {
            with_runs(replica, &it.tenant, &it.id, |_, status| {
                match it.cancel_open {
                    Some(_) => &status.open,
                    None => &status.buffered,
                }
            })
        }
        Command::Schedule(ScheduleCommand::Pause(it)) => schedule(&it.tenant, &it.id),
        Command::Schedule(ScheduleCommand::Resume(it)) => schedule(&it.tenant, &it.id),
        Command::Schedule(ScheduleCommand::Trigger(it)) => {
            with_runs(replica, &it.tenant, &it.id, |own, status| {
                let policy = it.overlap.unwrap_or(own.policy);
                displaced(OverlapPolicy { policy, ..own }, status, 1)
            })
        }
        _ => Ok(0),
    }
}

/// The weight of the large rows that a request's command names. It reads nothing for a plain submission or a new
/// schedule, and lets other tasks run after reading a large row.
pub async fn of_request(replica: &Replica, command: &Command) -> usize {
    // Applying the command reads the rows again, and reports any fault.
    let weight = of_command(replica, command).unwrap_or(0);
    if weight > 0 {
        tokio::task::yield_now().await;
    }
    weight
}
