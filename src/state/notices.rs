//! Notices: executions that tell of other executions, of a schedule, or of a brake.
//!
//! Callers: whatever ends an execution, skips an occurrence or pauses a schedule; [`alarm`] tells of a schedule that has not
//! succeeded for too long. Invariants:
//! 1. A notice is an ordinary execution with the event as its payload, created in the entry that did what it tells of. It has
//!    neither a schedule nor notices of its own, so none follows from it.
//! 2. Of one schedule and event there is at most one within `at_most_every`; the next one says how many were left out. An
//!    execution that was submitted ends once, so it has one at most.
//! 3. Where there is no room for it (quotas, a queue closed to the tenant) it is left out. Nothing is refused on its account.

pub(crate) mod alarm;
mod event;

use std::collections::BTreeMap;

use crate::context::Context;
use crate::executions::{self, NewExecution};
pub(crate) use event::{News, Subject, payload};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_model::brake::Brake;
use punctual_model::execution::{Cause, ExecutionState, FinalExecution};
use punctual_model::notice::{NoticeEvent, Notify, Told};
use punctual_model::policy::{RetryPolicy, Timeouts};
use punctual_model::schedule::{JobTemplate, Schedule, ScheduleStatus, SkipReason, SkipRecord};

/// Notices go ahead of other work of their queue.
pub(crate) const PRIORITY: u8 = 9;

/// What a schedule remembers, by event.
type Memory = BTreeMap<NoticeEvent, Told>;

/// Tells of the end of an execution. `memory` is that of its schedule, if there is one that knows it.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn of_end(
    context: &mut Context<'_>,
    done: &FinalExecution,
    memory: Option<&mut Memory>,
) -> Result<(), Fault> {
    let Some(notify) = &done.execution.template.notify else {
        return Ok(());
    };
    let events: &[NoticeEvent] = match done.execution.state {
        ExecutionState::Succeeded => &[NoticeEvent::Succeeded],
        ExecutionState::DeadLettered => &[NoticeEvent::DeadLettered, NoticeEvent::Failed],
        ExecutionState::Expired => &[NoticeEvent::Failed],
        _ => &[],
    };
    let Some(event) = events.iter().find(|event| notify.on.contains(event)) else {
        return Ok(());
    };
    let subject = Subject::Execution(&done.execution);
    tell(
        context,
        notify,
        (*event, subject, &News::Ended(done)),
        memory,
    )
}

/// Tells of nominal times that did not run, unless somebody wanted that.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn of_skip(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    record: &SkipRecord,
) -> Result<(), Fault> {
    let is_news = matches!(
        record.reason,
        SkipReason::Overlap | SkipReason::Misfire | SkipReason::Quota
    );
    match is_news {
        true => of_schedule(
            context,
            schedule,
            status,
            NoticeEvent::Skipped,
            &News::Skipped(record),
        ),
        false => Ok(()),
    }
}

/// Tells of a schedule, if it is asked to tell this.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn of_schedule(
    context: &mut Context<'_>,
    schedule: &Schedule,
    status: &mut ScheduleStatus,
    event: NoticeEvent,
    news: &News<'_>,
) -> Result<(), Fault> {
    let notify = schedule.spec.template.notify.as_ref();
    let Some(notify) = notify.filter(|notify| notify.on.contains(&event)) else {
        return Ok(());
    };
    let subject = Subject::Schedule(schedule);
    tell(
        context,
        notify,
        (event, subject, news),
        Some(&mut status.told),
    )
}

/// Tells that a brake has just engaged, or was released.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn of_brake(
    context: &mut Context<'_>,
    tenant: TenantNo,
    brake: &mut Brake,
) -> Result<(), Fault> {
    let (failed, of) = (brake.failures.count_ones(), brake.spec.window);
    let (event, news) = match brake.slowed {
        Some(_) => (NoticeEvent::BrakeEngaged, News::Engaged { failed, of }),
        None => (NoticeEvent::BrakeReleased, News::Released),
    };
    let notify = brake.spec.notify.as_ref();
    let Some(notify) = notify.filter(|notify| notify.on.contains(&event)) else {
        return Ok(());
    };
    let subject = Subject::Brake(tenant, &brake.scope);
    tell(
        context,
        notify,
        (event, subject, &news),
        Some(&mut brake.told),
    )
}

fn tell(
    context: &mut Context<'_>,
    notify: &Notify,
    (event, subject, news): (NoticeEvent, Subject<'_>, &News<'_>),
    memory: Option<&mut Memory>,
) -> Result<(), Fault> {
    let mut unremembered = Told::default();
    let told = match memory {
        Some(memory) => memory.entry(event).or_default(),
        None => &mut unremembered,
    };
    let is_early = told
        .at
        .is_some_and(|at| context.now < at.plus(notify.at_most_every));
    let tenant = subject.tenant();
    if is_early || !has_room(context, tenant, notify) {
        told.left_out = told.left_out.saturating_add(1);
        return Ok(());
    }
    let name = context.state.tenants.get(&tenant).map(|row| row.id.clone());
    let name = name.ok_or_else(|| Fault::invariant("a notice of no tenant"))?;
    let cluster = &context.state.cluster;
    let payload = payload(
        notify,
        (event, name.as_str(), subject),
        (news, told.left_out),
        (cluster.corrections.shown(context.now), cluster.level()),
    );
    *told = Told {
        at: Some(context.now),
        left_out: 0,
    };
    let queue = context.ensure_queue(&notify.queue, Some(tenant));
    let new = NewExecution {
        tenant,
        queue,
        id: None,
        occurrence: None,
        cause: Cause::Notification,
        template: template(notify, payload),
        due_at: context.now,
        unique_key: None,
        traceparent: None,
        fingerprint: 0,
        replay_of: None,
        buffered: false,
        awaited: None,
    };
    match executions::create(context, new)? {
        Ok(_) => Ok(()),
        Err(refusal) => Err(Fault::invariant(format!(
            "no room for a notice: {refusal:?}"
        ))),
    }
}

fn has_room(context: &Context<'_>, tenant: TenantNo, notify: &Notify) -> bool {
    let queue = context.queue(&notify.queue);
    context.queue_admits(&notify.queue, tenant).is_ok()
        && executions::room_for(context, tenant, queue, None).is_ok()
}

/// What a notice runs.
pub(crate) fn template(notify: &Notify, payload: Vec<u8>) -> JobTemplate {
    JobTemplate {
        kind: notify.kind.clone(),
        payload,
        priority: PRIORITY,
        concurrency_key: None,
        labels: BTreeMap::new(),
        requires: notify.requires.clone(),
        retry: RetryPolicy::default(),
        timeouts: Timeouts::default(),
        notify: None,
        key_slots: None,
        prefers: None,
    }
}

#[cfg(test)]
mod tests;
