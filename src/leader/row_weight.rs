//! Weighs commands by the stored rows that they load and copy. A command of a few bytes can name a job of 600 kB, and
//! every node holds all rows of a log entry in memory while it applies the entry.
//!
//! Only a leader with a memory limit uses these weights. They decide which commands share an entry, never an outcome.

use std::sync::Arc;

use crate::command_queues::WEIGHT_MAX;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantId, TenantNo};
use punctual_base::width;
use punctual_model::chain::Join;
use punctual_model::command::Command;
use punctual_model::command::executions::{ExecutionCommand, OnConflict, SubmitExecution};
use punctual_model::command::schedules::ScheduleCommand;
use punctual_model::due::{DueEntry, DueKind};
use punctual_model::execution::{Execution, StoredPayload};
use punctual_model::history::UniqueHolder;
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

/// The weight of a row that is loaded and then written again.
const fn rewritten(bytes: usize) -> usize {
    2 * (bytes / UNIT_BYTES)
}

fn of_execution(view: &dyn View, tenant: TenantNo, id: &ExecutionId) -> Result<usize, Fault> {
    let Some(row) = view.row(Family::Live, &keys::execution(tenant, id))? else {
        return Ok(0);
    };
    // The end of an execution copies its payload into the history.
    let payload = match row.share::<Execution>()?.payload {
        StoredPayload::Body { len } => width::to_usize(len.into()),
        StoredPayload::Inline => 0,
    };
    Ok(rewritten(row.memory() + payload))
}

fn of_schedule(view: &dyn View, tenant: TenantNo, id: &ScheduleId) -> Result<usize, Fault> {
    let row = view.row(Family::Live, &keys::schedule(tenant, id))?;
    Ok(row.map_or(0, |row| rewritten(row.memory())))
}

fn of_timer(view: &dyn View, timer: &DueEntry) -> Result<usize, Fault> {
    let (tenant, id) = (timer.tenant, &timer.id);
    match timer.kind {
        DueKind::Execution | DueKind::StartDeadline => {
            ExecutionId::new(id).map_or(Ok(0), |id| of_execution(view, tenant, &id))
        }
        DueKind::Alarm => ScheduleId::new(id).map_or(Ok(0), |id| of_schedule(view, tenant, &id)),
        DueKind::Join => match view.row(Family::Live, &keys::join(tenant, id))? {
            Some(row) => of_schedule(view, tenant, &row.decode::<Join>()?.schedule),
            None => Ok(0),
        },
        _ => Ok(0),
    }
}

/// Splits lists of timers further where their rows are large, and keeps their order. Blocks on the disk.
pub(crate) fn split_timers(
    view: &dyn View,
    lists: Vec<Vec<Arc<DueEntry>>>,
) -> Result<Vec<TimerGroup>, Fault> {
    let mut groups = Vec::new();
    for list in lists {
        let mut group = TimerGroup::default();
        for timer in list {
            if group.weight >= GROUP_WEIGHT {
                groups.push(std::mem::take(&mut group));
            }
            group.weight += of_timer(view, &timer)?;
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
        Command::Schedule(ScheduleCommand::Put(it)) if it.seen.is_some() => {
            schedule(&it.tenant, &it.id)
        }
        Command::Schedule(ScheduleCommand::Delete(it)) => schedule(&it.tenant, &it.id),
        Command::Schedule(ScheduleCommand::Pause(it)) => schedule(&it.tenant, &it.id),
        Command::Schedule(ScheduleCommand::Resume(it)) => schedule(&it.tenant, &it.id),
        Command::Schedule(ScheduleCommand::Trigger(it)) => schedule(&it.tenant, &it.id),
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
