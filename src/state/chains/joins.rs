//! Reads and writes joins, the rows that track a chained schedule's parents for one run. Each stored join has one
//! timer, for its next check.

use super::run_lookup::ScheduledTimeRange;
use crate::context::Context;
use crate::history::first_rows;
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_base::time::{Millis, Timestamp};
use punctual_model::chain::{ChainRun, Join};
use punctual_model::due::DueKind;
use punctual_store::{Direction, Family, KeyRange, keys};

/// Maximum number of rows that [`newest`] reads.
const NEWEST_MAX: usize = 100;

/// Reads the row that tracks the states of a chained schedule's parents for `run`.
pub(crate) fn find(
    context: &Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    run: &ChainRun,
) -> Result<Option<Join>, Fault> {
    context.get(Family::Live, &keys::join(tenant, &run.join_name(id)))
}

/// Among the rows that track a chained schedule's runs within `times`, returns the earliest or the latest, depending on
/// `direction`.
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

/// Returns a chained schedule's newest runs that are still waiting for a parent schedule.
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

/// Makes a chained schedule's waiting runs within `times` check their parents again. Each run wakes the next, so one
/// command writes only one row.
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

/// Writes the row that tracks a chained run's parents, and sets its timer to check them at `due_at`.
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

/// Deletes the row that tracks a chained run's parents, and its timer.
pub(crate) fn remove(context: &mut Context<'_>, mut join: Join) {
    let name = join.run.join_name(&join.schedule);
    context.rearm(join.tenant, DueKind::Join, &name, &mut join.due_key, None);
    context.delete(Family::Live, keys::join(join.tenant, &name));
}
