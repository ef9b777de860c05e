//! Maintains the index of the schedules in each schedule group, and their counts for each queue.
//!
//! Invariant: a schedule in a group has one entry in that group's index, and is counted once, under the schedule's
//! queue.

use crate::context::{Context, adjust_count};
use punctual_base::fault::Fault;
use punctual_base::ids::Kind;
use punctual_model::schedule::{GroupCount, Schedule};
use punctual_store::{Family, keys};

pub(super) fn add(context: &mut Context<'_>, schedule: &Schedule) -> Result<(), Fault> {
    let Some(group) = &schedule.spec.group else {
        return Ok(());
    };
    let key = keys::group_member(schedule.tenant, group, schedule.id.as_str());
    context.txn.put(Family::Live, key, Vec::new());
    count(context, schedule, group, 1)
}

pub(super) fn remove(context: &mut Context<'_>, schedule: &Schedule) -> Result<(), Fault> {
    let Some(group) = &schedule.spec.group else {
        return Ok(());
    };
    let key = keys::group_member(schedule.tenant, group, schedule.id.as_str());
    context.delete(Family::Live, key);
    count(context, schedule, group, -1)
}

pub(super) fn replace(
    context: &mut Context<'_>,
    former: &Schedule,
    new: &Schedule,
) -> Result<(), Fault> {
    if former.spec.group == new.spec.group && former.queue == new.queue {
        return Ok(());
    }
    remove(context, former)?;
    add(context, new)
}

fn count(
    context: &mut Context<'_>,
    schedule: &Schedule,
    group: &Kind,
    by: i64,
) -> Result<(), Fault> {
    let key = keys::group_count(schedule.tenant, group, schedule.queue);
    let mut row: GroupCount = context.get(Family::Live, &key)?.unwrap_or_default();
    adjust_count(&mut row.schedules, by)?;
    match row.schedules {
        0 => context.delete(Family::Live, key),
        _ => context.put(Family::Live, key, &row)?,
    }
    Ok(())
}
