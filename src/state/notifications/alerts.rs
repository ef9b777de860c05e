//! Opens and closes the alerts of channels that follow the list of problems. The leader decides when.
//!
//! Invariant: no quota stops an alert, because a full quota is one of the problems to report. The leader limits the number
//! of alerts instead.

use serde_json::json;

use crate::context::Context;
use crate::executions;
use punctual_base::fault::Fault;
use punctual_base::ids::{ChannelId, ExecutionId, QueueId, ScheduleId};
use punctual_base::time::Millis;
use punctual_model::alert::{
    AlertAction, AlertChange, HeardChange, OpenAlert, QUEUE, SOURCE_PREFIX, is_bulletin,
};
use punctual_model::channel::{KIND, LABEL};
use punctual_model::execution::{Execution, ExecutionState};
use punctual_model::notification::NoticeEvent;
use punctual_store::Family;
use punctual_store::keys::{self, ProblemRow};

/// Keeps deliveries from piling up in a cluster in which no node sends them.
const START_WITHIN: Millis = Millis::days(7);

pub(crate) fn apply(context: &mut Context<'_>, change: &AlertChange) -> Result<(), Fault> {
    let key = (change.tenant, change.channel.clone());
    let tenant = context.state.tenants.get(&change.tenant);
    let channel = context.state.channels.get(&key);
    let Some((tenant, channel)) = tenant.filter(|it| it.deletion.is_none()).zip(channel) else {
        return Ok(());
    };
    let open = channel.alerts.get(&change.problem);
    if open.map(|it| &it.delivery) != change.expected.as_ref() {
        return Ok(());
    }
    let (event, topic, message) = match (&change.action, open) {
        (AlertAction::Send(message), _) => (NoticeEvent::Problem, &message.topic, Some(message)),
        (AlertAction::Close, Some(open)) => (NoticeEvent::Recovered, &open.topic, None),
        (AlertAction::Retry, _) => {
            let retry = |id| super::alert_delivery::retry_now(context, change.tenant, id);
            return change.expected.as_ref().map_or(Ok(()), retry);
        }
        (AlertAction::Close | AlertAction::Forget, _) => {
            store(context, change, None);
            return Ok(());
        }
    };
    // The keys are in alphabetical order, so that the bytes do not depend on how serde_json orders them.
    let mut event = json!({
        "at": context.state.cluster.corrections.shown(context.now).to_string(),
        "error": message.map(|it| &it.detail),
        "event": event.as_str(),
        "execution_id": message.and_then(|it| it.execution.as_ref()).map(ExecutionId::as_str),
        "name": topic.name,
        "next_step": message.map(|it| &it.next_step),
        "reason": topic.cause,
        "repeated": open.is_some_and(|it| !it.is_undelivered) && !is_bulletin(&change.problem),
        "schedule_id": topic.schedule.as_ref().map(ScheduleId::as_str),
        "tenant": tenant.id.as_str(),
    });
    if let Some((fields, title)) = event
        .as_object_mut()
        .zip(message.and_then(|it| it.title.as_deref()))
    {
        fields.insert("title".to_owned(), title.into());
    }
    let delivery = enqueue(context, change, event.to_string().as_bytes())?;
    let alert = message.map(|message| OpenAlert {
        topic: message.topic.clone(),
        sent_at: context.now,
        delivery,
        is_undelivered: false,
    });
    store(context, change, alert);
    Ok(())
}

pub(crate) fn store_heard(context: &mut Context<'_>, change: &HeardChange) -> Result<(), Fault> {
    let name = format!("{} {}", change.channel, change.problem);
    let key = keys::problem(change.tenant, ProblemRow::Heard, &name);
    let tenant = context.state.tenants.get(&change.tenant);
    let has_tenant = tenant.is_some_and(|it| it.deletion.is_none());
    match change.heard.as_ref().filter(|_| has_tenant) {
        Some(heard) => context.put(Family::Live, key, heard)?,
        None => context.delete(Family::Live, key),
    }
    Ok(())
}

fn store(context: &mut Context<'_>, change: &AlertChange, alert: Option<OpenAlert>) {
    if let Some(channel) = context.channel_mut(&(change.tenant, change.channel.clone())) {
        match alert {
            Some(alert) => channel.alerts.insert(change.problem.clone(), alert),
            None => channel.alerts.remove(&change.problem),
        };
    }
}

fn enqueue(
    context: &mut Context<'_>,
    change: &AlertChange,
    event: &[u8],
) -> Result<ExecutionId, Fault> {
    let source = format!("{SOURCE_PREFIX}{}", change.problem);
    let mut job =
        super::channels::template(&change.channel, &source, change.expected.as_ref(), event)?;
    job.timeouts.start = Some(START_WITHIN);
    job.retry = super::alert_delivery::retry_policy(context);
    let queue = QueueId::new(QUEUE).map_err(|why| Fault::invariant(why.to_string()))?;
    let queue = context.ensure_queue(&queue, None);
    let new = super::new_execution(context, change.tenant, queue, job);
    executions::insert(context, new, None, None)
}

/// Marks an open alert whose delivery ended without success, so that the leader sends it again. Returns whether `job` was
/// such a delivery.
pub(crate) fn note_undelivered(context: &mut Context<'_>, job: &Execution) -> bool {
    if job.state == ExecutionState::Succeeded || job.template.kind.as_str() != KIND {
        return false;
    }
    let Some(Ok(id)) = job.template.labels.get(LABEL).map(|it| ChannelId::new(it)) else {
        return false;
    };
    let key = (job.tenant, id);
    let mut alerts = context
        .state
        .channels
        .get(&key)
        .into_iter()
        .flat_map(|it| &it.alerts);
    let found = alerts.find(|(_, alert)| alert.delivery == job.id);
    let Some(problem) = found.map(|(problem, _)| problem.clone()) else {
        return false;
    };
    if let Some(alert) = context
        .channel_mut(&key)
        .and_then(|it| it.alerts.get_mut(&problem))
    {
        alert.is_undelivered = true;
    }
    true
}
