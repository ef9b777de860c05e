//! Weighs commands by the stored rows that they load and copy. A command of a few bytes can name a job of 600 kB, and
//! every node holds all rows of a log entry in memory while it applies the entry.

use crate::reader::StoredExecution;
use crate::replica::Replica;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, QueueId, ScheduleId, TenantId, TenantNo};
use punctual_base::width;
use punctual_model::command::executions::{OnConflict, ReplayExecution, SubmitExecution};
use punctual_model::command::schedules::{DeleteSchedule, PutSchedule, TriggerSchedule};
use punctual_model::execution::{Execution, StoredPayload};
use punctual_model::history::UniqueHolder;
use punctual_model::policy::{Overlap, OverlapPolicy};
use punctual_model::schedule::{Schedule, ScheduleStatus};
use punctual_store::{Family, View, keys, value};

/// A weight, or [`Fault::Storage`] or [`Fault::Corrupt`] if a row cannot be read.
pub type Weight = Result<usize, Fault>;

/// The stored bytes that weigh as much as one item of work. Smaller rows weigh nothing, and a full entry has 4 MiB.
pub const UNIT_BYTES: usize = 4 * 1024;

/// The weight of a row that is loaded and then written again.
pub const fn rewritten(bytes: usize) -> usize {
    2 * (bytes / UNIT_BYTES)
}

pub fn of_execution(view: &dyn View, tenant: TenantNo, id: &ExecutionId) -> Weight {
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

pub fn of_schedule(view: &dyn View, tenant: TenantNo, id: &ScheduleId) -> Weight {
    let row = view.row(Family::Live, &keys::schedule(tenant, id))?;
    Ok(row.map_or(0, |row| rewritten(row.memory())))
}

/// The weight of cancelling these executions.
pub fn of_runs(view: &dyn View, tenant: TenantNo, ids: &[ExecutionId]) -> Weight {
    ids.iter().map(|id| of_execution(view, tenant, id)).sum()
}

/// The weight of moving a schedule's open runs to `queue`. Their payloads stay where they are.
pub fn of_move(
    replica: &Replica,
    (row, status): (&Schedule, &ScheduleStatus),
    queue: &QueueId,
) -> Weight {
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

/// The open runs that `new` more runs may cancel under `policy`.
pub fn displaced(policy: OverlapPolicy, status: &ScheduleStatus, new: usize) -> &[ExecutionId] {
    match policy.policy {
        Overlap::CancelRunning => &status.open,
        Overlap::Buffer if policy.drops_oldest => {
            let excess =
                (status.buffered.len() + new).saturating_sub(width::to_usize(policy.buffer.into()));
            status.buffered.get(..excess).unwrap_or(&status.buffered)
        }
        Overlap::Allow | Overlap::Skip | Overlap::BufferOne | Overlap::Buffer => &[],
    }
}

fn tenant_no(replica: &Replica, tenant: &TenantId) -> Option<TenantNo> {
    replica.memory().tenant_numbers.get(tenant).copied()
}

/// The weight of a schedule, and of those of its runs that a command cancels.
fn with_runs(
    replica: &Replica,
    tenant: &TenantId,
    id: &ScheduleId,
    cancelled: impl Fn(OverlapPolicy, &ScheduleStatus) -> &[ExecutionId],
) -> Weight {
    let Some(no) = tenant_no(replica, tenant) else {
        return Ok(0);
    };
    let Some((row, status)) = replica.read().schedule(no, id)? else {
        return Ok(0);
    };
    let view = replica.store().as_ref() as &dyn View;
    Ok(of_schedule(view, no, id)? + of_runs(view, no, cancelled(row.spec.overlap, &status))?)
}

pub(super) fn of_edit(replica: &Replica, put: &PutSchedule) -> Weight {
    let Some(no) = put
        .seen
        .as_ref()
        .and_then(|_| tenant_no(replica, &put.tenant))
    else {
        return Ok(0);
    };
    let Some((row, status)) = replica.read().schedule(no, &put.id)? else {
        return Ok(0);
    };
    Ok(of_schedule(replica.store().as_ref(), no, &put.id)?
        + of_move(replica, (&row, &status), &put.queue)?)
}

pub(super) fn of_submission(replica: &Replica, submit: &SubmitExecution) -> Weight {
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

pub(super) fn of_replay(replica: &Replica, replay: &ReplayExecution) -> Weight {
    if let Some(no) = tenant_no(replica, &replay.tenant) {
        let found = replica.read().execution(no, &replay.id)?;
        if let Some(StoredExecution::Final(done)) = found {
            return Ok(rewritten(value::encode(&*done)?.len()));
        }
    }
    Ok(0)
}

pub(super) fn of_deletion(replica: &Replica, delete: &DeleteSchedule) -> Weight {
    with_runs(
        replica,
        &delete.tenant,
        &delete.id,
        |_, status| match delete.cancel_open {
            Some(_) => &status.open,
            None => &status.buffered,
        },
    )
}

pub(super) fn of_trigger(replica: &Replica, trigger: &TriggerSchedule) -> Weight {
    with_runs(replica, &trigger.tenant, &trigger.id, |own, status| {
        if !trigger.cancels.is_empty() {
            return &status.open;
        }
        let policy = trigger.overlap.unwrap_or(own.policy);
        displaced(OverlapPolicy { policy, ..own }, status, 1)
    })
}

pub(super) fn execution(tenant: &TenantId, id: &ExecutionId) -> impl Fn(&Replica) -> Weight {
    move |it| tenant_no(it, tenant).map_or(Ok(0), |no| of_execution(it.store().as_ref(), no, id))
}

pub(super) fn schedule(tenant: &TenantId, id: &ScheduleId) -> impl Fn(&Replica) -> Weight {
    move |it| tenant_no(it, tenant).map_or(Ok(0), |no| of_schedule(it.store().as_ref(), no, id))
}
