//! Reads and writes joins, the rows that track a chained schedule's parents for one run. Each stored join has one entry
//! in the due index, for its next step.

use super::run_lookup::ScheduledTimeRange;
use crate::context::Context;
use crate::history::first_rows;
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::chain::{ChainRun, Join};
use punctual_model::due::DueKind;
use punctual_store::{Direction, Family, KeyRange, keys};

/// Maximum number of joins that [`newest`] reads.
const NEWEST_MAX: usize = 100;

/// Reads the join that tracks the schedule's parents for `run`.
pub(crate) fn find(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    run: &ChainRun,
) -> Result<Option<Join>, Fault> {
    context.get(Family::Live, &keys::join(tenant, &run.join_name(id)))
}

/// The first or last join of a schedule among `times`.
pub(super) fn among(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    times: &ScheduledTimeRange,
    direction: Direction,
) -> Result<Option<Join>, Fault> {
    let key = |at| keys::join(tenant, &ChainRun::At(at).join_name(id));
    let range = KeyRange::new(key(*times.start()), key(times.end().plus(Millis(1))));
    Ok(first_rows(&context.txn, &range, direction, 1)?.pop())
}

/// The newest joins of a schedule that wait for a parent.
pub(super) fn newest(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
) -> Result<Vec<Join>, Fault> {
    let all = KeyRange::prefix(&keys::join(tenant, &format!("{id}@")));
    let mut found: Vec<Join> = first_rows(&context.txn, &all, Direction::Backward, NEWEST_MAX)?;
    found.retain(|join| join.skipped_at.is_none());
    Ok(found)
}

/// Schedules a step for each of the schedule's joins within `times`. Each join wakes the next, so one command writes
/// only one join.
pub(super) fn wake(
    context: &mut Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    times: &ScheduledTimeRange,
) -> Result<(), Fault> {
    if times.is_empty() {
        return Ok(());
    }
    let Some(mut join) = among(context, tenant, id, times, Direction::Forward)? else {
        return Ok(());
    };
    join.is_dormant = false;
    join.wakes_until = join.wakes_until.max(Some(*times.end()));
    store(context, join, context.now)
}

/// Writes a join, which takes its next step at `due_at`.
pub(crate) fn store(
    context: &mut Context<'_>,
    mut join: Join,
    due_at: Timestamp,
) -> Result<(), Fault> {
    let name = join.run.join_name(&join.schedule);
    context.rearm(
        join.tenant,
        DueKind::Join,
        &name,
        &mut join.due_key,
        Some(due_at),
    );
    context.put(Family::Live, keys::join(join.tenant, &name), &join)
}

/// Deletes a join and its entry in the due index.
pub(crate) fn remove(context: &mut Context<'_>, mut join: Join) {
    let name = join.run.join_name(&join.schedule);
    context.rearm(join.tenant, DueKind::Join, &name, &mut join.due_key, None);
    context.delete(Family::Live, keys::join(join.tenant, &name));
}
