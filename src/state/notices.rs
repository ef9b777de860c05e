//! Notifications: executions that report on other executions, on a schedule, or on a circuit breaker.
//!
//! Callers: whatever ends an execution, skips an occurrence or pauses a schedule; [`alarm`] and [`overdue`] report time that has
//! passed. Invariants:
//! 1. A notification is an ordinary execution with the event as its payload, created in the entry that caused the event. It has
//!    no schedule and no notifications of its own.
//! 2. Each destination gets at most one about a schedule and event within `at_most_every`; the next one counts those left out.
//! 3. Without room for it (quotas, a queue closed to the tenant) it is left out. No command is rejected because of it.
//! 4. `recovered` follows only a notification about a problem. The next problem after it is never suppressed.

pub(crate) mod alarm;
pub(crate) mod channels;
mod event;
pub(crate) mod overdue;

use std::collections::BTreeMap;

use crate::context::Context;
use crate::executions::{self, NewExecution};
use event::Occasion;
pub(crate) use event::{News, Subject, attempt_error, payload};
use punctual_base::fault::Fault;
use punctual_base::ids::TenantNo;
use punctual_base::time::Timestamp;
use punctual_model::brake::Brake;
use punctual_model::execution::{Cause, ExecutionState, FinalExecution};
use punctual_model::notice::{Memory, NoticeEvent, Notify, has_problem, is_problem};
use punctual_model::policy::{RetryPolicy, Timeouts};
use punctual_model::schedule::{JobTemplate, Schedule, ScheduleStatus, SkipReason, SkipRecord};

/// Notifications go ahead of other work of their queue.
pub(crate) const PRIORITY: u8 = 9;

/// Reports the end of an execution. `memory` is that of its schedule, if there is one that knows it.
///
/// # Errors
/// A [`Fault`] of the store or of an invariant; nothing of the entry is then written.
pub(crate) fn of_end(
    context: &mut Context<'_>,
    done: &FinalExecution,
    memory: Option<&mut Memory>,
) -> Result<(), Fault> {
    let events: &[NoticeEvent] = match done.execution.state {
        ExecutionState::Succeeded => &[NoticeEvent::Recovered, NoticeEvent::Succeeded],
        ExecutionState::DeadLettered => &[NoticeEvent::DeadLettered, NoticeEvent::Failed],
        ExecutionState::Expired => &[NoticeEvent::Failed],
        _ => return Ok(()),
    };
    let occasion = Occasion {
        subject: Subject::Execution(&done.execution),
        news: News::Ended(done),
        events,
    };
    let own = done.execution.template.notify.as_ref();
    notify(context, &occasion, own, memory)
}

/// Reports nominal times that did not run, unless somebody wanted that.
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

/// Reports an event of a schedule.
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
    let occasion = Occasion {
        subject: Subject::Schedule(schedule),
        news: *news,
        events: &[event],
    };
    let own = schedule.spec.template.notify.as_ref();
    notify(context, &occasion, own, Some(&mut status.told))
}

/// Reports that a circuit breaker has just engaged, or was released.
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
    let occasion = Occasion {
        subject: Subject::Brake(tenant, &brake.scope),
        news,
        events: &[event],
    };
    let own = brake.spec.notify.as_ref();
    notify(context, &occasion, own, Some(&mut brake.told))
}

/// Notifies the worker or URL of the subject's own settings, whose `memory` this is, and then the channels.
fn notify(
    context: &mut Context<'_>,
    occasion: &Occasion<'_>,
    own: Option<&Notify>,
    memory: Option<&mut Memory>,
) -> Result<(), Fault> {
    let now = context.now;
    if let Some(notify) = own.filter(|notify| notify.has_own_destination())
        && let Some(event) = choose(notify, occasion, memory.as_deref(), now)
    {
        let mut unremembered = Memory::new();
        let memory = memory.unwrap_or(&mut unremembered);
        let tenant = occasion.subject.tenant();
        let is_sent = !is_early(notify, memory, event, now) && has_room(context, tenant, notify);
        if let Some(left_out) = record(memory, event, is_sent.then_some(now)) {
            let event = payload_now(context, notify, occasion, (event, left_out))?;
            let payload = [notify.before.as_slice(), &event, &notify.after].concat();
            enqueue(context, tenant, notify, template(notify, payload))?;
        }
    }
    match context.state.channels.is_empty() {
        true => Ok(()),
        false => channels::publish(context, occasion, own),
    }
}

/// The event under which `notify` wants to hear about the occasion.
fn choose(
    notify: &Notify,
    occasion: &Occasion<'_>,
    memory: Option<&Memory>,
    now: Timestamp,
) -> Option<NoticeEvent> {
    let applies = |event: &NoticeEvent| match (*event, occasion.news) {
        // An early recovery waits for a later success, which limits the messages about a job that keeps changing.
        (NoticeEvent::Recovered, _) => {
            memory.is_some_and(|sent| has_problem(sent) && !is_early(notify, sent, *event, now))
        }
        (_, News::RunningLong { passed, .. }) => notify
            .running_longer_than
            .is_some_and(|limit| (passed.0..=passed.1).contains(&limit)),
        _ => true,
    };
    let events = occasion.events.iter().copied();
    events
        .filter(|event| notify.on.contains(event))
        .find(applies)
}

fn is_early(notify: &Notify, memory: &Memory, event: NoticeEvent, now: Timestamp) -> bool {
    let latest = memory.get(&event).and_then(|told| told.at);
    latest.is_some_and(|at| now < at.plus(notify.at_most_every))
}

/// Records a notification that is sent at `sent_at`, or left out. For one that is sent, returns how many were left out before it.
fn record(memory: &mut Memory, event: NoticeEvent, sent_at: Option<Timestamp>) -> Option<u64> {
    if event == NoticeEvent::Recovered && sent_at.is_some() {
        memory.retain(|event, _| !is_problem(*event));
    }
    let told = memory.entry(event).or_default();
    if sent_at.is_none() {
        told.left_out = told.left_out.saturating_add(1);
        return None;
    }
    told.at = sent_at;
    Some(std::mem::take(&mut told.left_out))
}

fn payload_now(
    context: &Context<'_>,
    notify: &Notify,
    occasion: &Occasion<'_>,
    (event, left_out): (NoticeEvent, u64),
) -> Result<Vec<u8>, Fault> {
    let tenant = context.state.tenants.get(&occasion.subject.tenant());
    let tenant = tenant.ok_or_else(|| Fault::invariant("a notification without a tenant"))?;
    let cluster = &context.state.cluster;
    Ok(payload(
        notify,
        (event, tenant.id.as_str(), occasion.subject),
        (&occasion.news, left_out),
        (cluster.corrections.shown(context.now), cluster.level()),
    ))
}

/// Creates a notification, for which [`has_room`] has found room.
fn enqueue(
    context: &mut Context<'_>,
    tenant: TenantNo,
    notify: &Notify,
    template: JobTemplate,
) -> Result<(), Fault> {
    let queue = context.ensure_queue(&notify.queue, Some(tenant));
    let new = NewExecution {
        tenant,
        queue,
        id: None,
        occurrence: None,
        cause: Cause::Notification,
        template,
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
