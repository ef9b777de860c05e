//! The alarm of a schedule that has not succeeded for too long.
//!
//! Callers: writes of schedules, whatever ends an execution, [`crate::executions`] when its time has come. Invariants:
//! 1. It sounds once for each time without a success that is too long, by log time, whatever keeps the schedule from running:
//!    also a pause, also a rule that does not fire.
//! 2. A success moves `since` only, in the status row that is written anyway. The entry in the due index stays, and when its time
//!    comes the alarm is set anew or sounds. So a schedule that succeeds costs one look in each `within`.

use crate::context::Context;
use crate::notices::{News, of_schedule};
use crate::schedules;
use punctual_base::fault::Fault;
use punctual_base::ids::{ScheduleId, TenantNo};
use punctual_model::due::{DueEntry, DueKind};
use punctual_model::notice::{Alarm, NoticeEvent};
use punctual_model::schedule::{Schedule, ScheduleState, ScheduleStatus};

/// Gives a schedule that was written the alarm that it asks for. The caller writes the status.
pub(crate) fn define(context: &mut Context<'_>, schedule: &Schedule, status: &mut ScheduleStatus) {
    let notify = schedule.spec.template.notify.as_ref();
    let within = notify.and_then(|notify| notify.not_succeeded_within);
    let present = status.alarm;
    if present.map(|alarm| alarm.within) == within {
        return;
    }
    remove(context, schedule.tenant, &schedule.id, status);
    let Some(within) = within else { return };
    let since = present.map_or(context.now, |alarm| alarm.since);
    let has_sounded = present.is_some_and(|alarm| alarm.due_key.is_none());
    let at = since.plus(within);
    let due_key = match has_sounded && at <= context.now {
        true => None,
        false => Some(context.arm(schedule.tenant, DueKind::Alarm, schedule.id.as_str(), at)),
    };
    status.alarm = Some(Alarm {
        within,
        since,
        due_key,
    });
}

/// A success, or a person who lets the schedule go on: the time begins anew. The caller writes the status.
pub(crate) fn restart(
    context: &mut Context<'_>,
    (tenant, id): (TenantNo, &ScheduleId),
    status: &mut ScheduleStatus,
) {
    let Some(alarm) = &mut status.alarm else {
        return;
    };
    alarm.since = context.now;
    if alarm.due_key.is_none() {
        let at = context.now.plus(alarm.within);
        alarm.due_key = Some(context.arm(tenant, DueKind::Alarm, id.as_str(), at));
    }
}

/// Takes the alarm of a schedule away. The caller writes the status, or deletes it.
pub(crate) fn remove(
    context: &mut Context<'_>,
    tenant: TenantNo,
    id: &ScheduleId,
    status: &mut ScheduleStatus,
) {
    let key = status.alarm.take().and_then(|alarm| alarm.due_key);
    if let Some(key) = key {
        context.disarm(tenant, DueKind::Alarm, id.as_str(), key);
    }
}

/// Carries out an entry of the due index whose time has come. Answers whether the schedule still had it.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn look(context: &mut Context<'_>, entry: &DueEntry) -> Result<bool, Fault> {
    let Ok(id) = ScheduleId::new(&entry.id) else {
        return Ok(false);
    };
    let Some((schedule, mut status)) = schedules::load(context, entry.tenant, &id)? else {
        return Ok(false);
    };
    let alarm = status
        .alarm
        .filter(|alarm| alarm.due_key == Some(entry.key));
    let Some(mut alarm) = alarm else {
        return Ok(false);
    };
    remove(context, entry.tenant, &id, &mut status);
    let at = alarm.since.plus(alarm.within);
    if matches!(status.state, ScheduleState::Completed { .. }) {
        // Nothing is expected of it any more; an edit that brings it back sets the alarm again.
    } else if at > context.now {
        alarm.due_key = Some(context.arm(entry.tenant, DueKind::Alarm, id.as_str(), at));
        status.alarm = Some(alarm);
    } else {
        alarm.due_key = None;
        status.alarm = Some(alarm);
        context
            .cluster_mut()
            .note_trouble(schedule.tenant, &schedule.id);
        let news = News::NotSucceeded {
            within: alarm.within,
            since: context.state.cluster.corrections.shown(alarm.since),
            is_paused: matches!(status.state, ScheduleState::Paused(_)),
        };
        of_schedule(
            context,
            &schedule,
            &mut status,
            NoticeEvent::NotSucceeded,
            &news,
        )?;
    }
    schedules::store_status(context, &schedule, &status)?;
    Ok(true)
}
