//! Sends notifications to the channels configured on a job, its queue or its tenant.
//!
//! Invariants:
//! 1. A channel gets at most one notification per trigger, even if several settings name the channel.
//! 2. A job only notifies channels of its own tenant.
//! 3. Notifications inherit no settings, so a failed delivery causes no further notification.

use super::event::{EventSubject, NotificationTrigger};
use super::{choose, is_early, record};
use crate::channels::{ChannelKey, note_failure};
use crate::context::Context;
use crate::memory::MemoryState;
use punctual_base::fault::Fault;
use punctual_base::http_job;
use punctual_base::ids::{ChannelId, Kind};
use punctual_base::limits::CHANNEL_SOURCES;
use punctual_model::channel::{Channel, KIND, LABEL};
use punctual_model::execution::Cause;
use punctual_model::notification::{NoticeEvent, Notify, has_problem};
use punctual_model::schedule::JobTemplate;

/// The channel's error after a notification was dropped.
pub(crate) const DROPPED_ERROR: &str = "a notification was dropped, because its queue is full or closed to the tenant, or the \
    tenant has too many open executions";

/// The settings that apply to `subject`: its own, its queue's and its tenant's, in that order.
pub(super) fn settings<'a>(
    state: &'a MemoryState,
    subject: EventSubject<'_>,
    own: Option<&'a Notify>,
) -> impl Iterator<Item = &'a Notify> + use<'a> {
    let queue = match subject {
        _ if state.channels.is_empty() => None,
        EventSubject::Execution(row)
            if row.cause == Cause::Notification || row.template.kind.as_str() == KIND =>
        {
            None
        }
        EventSubject::Execution(row) => Some(row.queue),
        EventSubject::Schedule(row) => Some(row.queue),
        EventSubject::Breaker(..) => None,
    };
    let of_queue = queue.and_then(|no| state.queues.get(&no)?.notify.as_deref());
    let of_tenant = queue.and_then(|_| state.tenants.get(&subject.tenant())?.notify.as_deref());
    [own, of_queue, of_tenant].into_iter().flatten()
}

/// Notifies every channel that subscribes to one of the trigger's events.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(super) fn publish(
    context: &mut Context<'_>,
    occasion: &NotificationTrigger<'_>,
    own: Option<&Notify>,
) -> Result<(), Fault> {
    let (state, tenant) = (&*context.state, occasion.subject.tenant());
    let mut source = None;
    let mut wanted: Vec<(ChannelKey, NoticeEvent, Notify)> = Vec::new();
    for notify in settings(state, occasion.subject, own) {
        for id in &notify.channels {
            let key = (tenant, id.clone());
            let Some(channel) = state.channels.get(&key) else {
                continue;
            };
            let source = source.get_or_insert_with(|| occasion.subject.source());
            let memory = channel.sources.get(source.as_str());
            if let Some(event) = choose(notify, occasion, memory, context.now)
                && wanted.iter().all(|(other, ..)| *other != key)
            {
                wanted.push((key, event, notify.clone()));
            }
        }
    }
    let source = source.unwrap_or_default();
    for (key, event, notify) in wanted {
        let (now, has_space) = (context.now, super::can_enqueue(context, tenant, &notify));
        let Some(channel) = context.channel_mut(&key) else {
            continue;
        };
        evict_source_if_full(channel, &source);
        let memory = channel.sources.entry(source.clone()).or_default();
        let is_due = !is_early(&notify, memory, event, now);
        match record(memory, event, (is_due && has_space).then_some(now)) {
            Some(left_out) => {
                let payload = super::payload_now(context, &notify, occasion, event, left_out)?;
                let template = template(&notify, &key.1, &source, &payload)?;
                super::enqueue(context, tenant, &notify, template)?;
            }
            None if is_due => note_failure(context, &key, DROPPED_ERROR.to_owned()),
            None => {}
        }
    }
    Ok(())
}

/// If the channel tracks its maximum number of sources, drops the least recently notified, preferring those without an
/// open problem.
fn evict_source_if_full(channel: &mut Channel, source: &str) {
    if channel.sources.len() < CHANNEL_SOURCES.longest() || channel.sources.contains_key(source) {
        return;
    }
    let oldest = channel.sources.iter().min_by_key(|(_, memory)| {
        let latest = memory.values().filter_map(|told| told.at).max();
        (has_problem(memory), latest)
    });
    if let Some(name) = oldest.map(|(name, _)| name.clone()) {
        channel.sources.remove(&name);
    }
}

/// Builds the job that delivers `event` to a channel.
///
/// # Errors
/// [`Fault::Invariant`] if [`KIND`] is not a valid job kind.
pub(crate) fn template(
    notify: &Notify,
    channel: &ChannelId,
    source: &str,
    event: &[u8],
) -> Result<JobTemplate, Fault> {
    let source = serde_json::Value::from(source);
    let start = format!(r#"{{"channel":"{channel}","source":{source},"event":"#);
    let (name, value) = http_job::LABEL;
    Ok(JobTemplate {
        kind: Kind::new(KIND).map_err(|why| Fault::invariant(why.to_string()))?,
        labels: [(LABEL.to_owned(), channel.to_string())].into(),
        requires: [(name.to_owned(), value.to_owned())].into(),
        ..super::template(notify, [start.as_bytes(), event, b"}"].concat())
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use punctual_base::ids::{Revision, TenantNo};
    use punctual_base::time::{Millis, Timestamp};
    use punctual_model::notification::{NotificationHistory, Told};

    #[test]
    fn a_full_channel_forgets_a_healthy_source_first_and_then_the_oldest() {
        let source = |n: u64| {
            let event = if n == 7 {
                NoticeEvent::Recovered
            } else {
                NoticeEvent::Failed
            };
            let at = Some(Timestamp::EPOCH.plus(Millis(n)));
            (
                format!("kind/{n}"),
                NotificationHistory::from([(event, Told { at, left_out: 0 })]),
            )
        };
        let mut channel = Channel {
            tenant: TenantNo::DEFAULT,
            id: ChannelId::new("ops").unwrap(),
            definition: String::new(),
            revision: Revision::default(),
            sources: (0..CHANNEL_SOURCES.max).map(source).collect(),
            delivered_at: None,
            failure: None,
        };
        evict_source_if_full(&mut channel, "kind/0");
        assert_eq!(channel.sources.len(), CHANNEL_SOURCES.longest());
        for (n, forgotten) in [(1_000, "kind/7"), (1_001, "kind/0")] {
            let (name, memory) = source(n);
            evict_source_if_full(&mut channel, &name);
            channel.sources.insert(name, memory);
            assert!(!channel.sources.contains_key(forgotten));
            assert_eq!(channel.sources.len(), CHANNEL_SOURCES.longest());
        }
    }
}
