//! Keeps a notification that reports a change of state until the channel's rate limit and the quotas allow it.
//!
//! Invariants:
//! 1. Each delayed notification has one timer.
//! 2. A newer event about the same schedule, job kind or circuit breaker replaces or cancels it, so it is still true
//!    when it is sent.

use crate::channels::{ChannelKey, note_failure};
use crate::context::Context;
use punctual_base::fault::Fault;
use punctual_base::time::Millis;
use punctual_model::channel::{DelayedNotification, parse_timer_id, timer_id};
use punctual_model::due::{DueEntry, DueKey, DueKind};

/// Interval between attempts to enqueue a notification while a quota is full.
pub(crate) const RETRY: Millis = Millis::minutes(1);
/// The channel's error while a quota delays a notification.
pub(crate) const ERROR: &str = "a notification was delayed, because its queue is full or closed to the tenant, or the \
    tenant has too many open executions";

/// Stores a notification and sets its timer. The source must have no delayed notification.
pub(super) fn put(
    context: &mut Context<'_>,
    key: &ChannelKey,
    source: &str,
    delayed: DelayedNotification,
) {
    let id = timer_id(&key.1, source);
    context.arm(key.0, DueKind::Notification, &id, delayed.due_key.at);
    if let Some(channel) = context.channel_mut(key) {
        channel.delayed.insert(source.to_owned(), delayed);
    }
}

/// Removes and returns the channel's delayed notification about `source`, such as a schedule, and cancels its timer.
pub(super) fn take(
    context: &mut Context<'_>,
    key: &ChannelKey,
    source: &str,
) -> Option<DelayedNotification> {
    let delayed = context.channel_mut(key)?.delayed.remove(source)?;
    let id = timer_id(&key.1, source);
    context.disarm(key.0, DueKind::Notification, &id, delayed.due_key);
    Some(delayed)
}

/// Sends the notification of a due timer, or sets the timer again. Returns `false` if the entry is outdated.
///
/// # Errors
/// A [`Fault`] if the store fails or an invariant is broken. The entry's changes are then discarded.
pub(crate) fn on_timer(context: &mut Context<'_>, entry: &DueEntry) -> Result<bool, Fault> {
    let Some((id, source)) = parse_timer_id(&entry.id) else {
        return Ok(false);
    };
    let key = (entry.tenant, id);
    let channel = context.state.channels.get(&key);
    let is_current = channel
        .and_then(|row| row.delayed.get(source))
        .is_some_and(|delayed| delayed.due_key == entry.key);
    let Some(due) = is_current.then(|| take(context, &key, source)).flatten() else {
        return Ok(false);
    };
    if super::can_enqueue(context, key.0, &due.queue) {
        super::channels::send(context, &key, source, due.event, &due.queue, &due.payload)?;
    } else {
        let due_key = DueKey::new(context.now, context.now.plus(RETRY));
        put(
            context,
            &key,
            source,
            DelayedNotification { due_key, ..due },
        );
        note_failure(context, &key, ERROR.to_owned());
    }
    Ok(true)
}
