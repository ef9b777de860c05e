//! Weighs the leader's own commands by the [rows](punctual_state::cost::rows) that they load, and splits heavy ones. Only
//! a leader with a memory limit does this.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::command_queues::WEIGHT_MAX;
use crate::handle::SharedLeaderState;
use punctual_base::fault::Fault;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_base::width;
use punctual_budget::{MemoryBudget, Part};
use punctual_model::batch::{BatchId, JobBatch};
use punctual_model::chain::Join;
use punctual_model::command::Command;
use punctual_model::command::executions::ExecutionCommand;
use punctual_model::command::leases::LeaseRef;
use punctual_model::due::{DueEntry, DueKind};
use punctual_model::execution::{Execution, StoredPayload};
use punctual_state::cost::rows::{UNIT_BYTES, of_execution, of_schedule};
use punctual_state::replica::Replica;
use punctual_store::{Family, View, keys};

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
    shared: &SharedLeaderState,
    items: Vec<T>,
    ended: impl Fn(&T) -> Option<&LeaseRef>,
) -> Vec<(Vec<T>, usize)> {
    let may_be_heavy = |lease: &&LeaseRef| {
        shared.budget.is_limited() && shared.heavy_leases.may_include(lease.fencing_token)
    };
    if !items.iter().filter_map(&ended).any(|it| may_be_heavy(&it)) {
        return vec![(items, 0)];
    }
    let weigh = |lease: &LeaseRef| {
        let tenant = tenant_of_lease(&shared.replica, lease)?;
        // Applying the command reads the rows again, and reports any fault.
        of_execution(shared.replica.store().as_ref(), tenant, &lease.execution).ok()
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

/// Explains why a move of this weight does not fit in memory, if it does not.
#[must_use]
pub fn move_rejection(budget: &MemoryBudget, weight: usize) -> Option<&'static str> {
    let text = "the schedule's open runs are too large to move to another queue within this node's memory; \
                cancel some of them, wait until they end, or raise memory_limit";
    (weight * UNIT_BYTES > budget.pool(Part::Requests).size() / 2).then_some(text)
}

/// A step of a task, such as a cancellation, may copy its members' payloads. Reading them would cost as much as the step.
fn of_batch(view: &dyn View, tenant: TenantNo, id: &BatchId) -> Result<usize, Fault> {
    match view.row(Family::Live, &keys::batch(tenant, id))? {
        Some(row) if row.decode::<JobBatch>()?.task.is_some() => Ok(2 * GROUP_WEIGHT),
        Some(_) | None => Ok(0),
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
        DueKind::Occurrence | DueKind::Removal | DueKind::PauseEnd | DueKind::Notification => Ok(0),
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
