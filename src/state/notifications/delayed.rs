//! Keeps a notification that reports a change of state until the channel's rate limit, quotas and mutes allow it.
//!
//! Invariants:
//! 1. Each delayed notification has one timer.
//! 2. A newer event about the same schedule, job kind or circuit breaker replaces or cancels it, so it is still true
//!    when it is sent.

use crate::channels::{ChannelKey, note_failure};
use crate::context::Context;
use punctual_base::fault::Fault;
use punctual_base::time::{Millis, Timestamp};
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

/// Moves the timer of the channel's delayed notification about `source` to `at`.
pub(super) fn reschedule(context: &mut Context<'_>, key: &ChannelKey, source: &str, at: Timestamp) {
    if let Some(mut delayed) = take(context, key, source) {
        delayed.due_key = DueKey::new(context.now, at);
        put(context, key, source, delayed);
    }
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
    let delayed = channel.and_then(|row| row.delayed.get(source));
    let Some(delayed) = delayed.filter(|it| it.due_key == entry.key) else {
        return Ok(false);
    };
    if let Some(until) = super::mutes::of_delivery(context, &key, source)? {
        reschedule(context, &key, source, until);
    } else if !super::can_enqueue(context, key.0, &delayed.queue) {
        reschedule(context, &key, source, context.now.plus(RETRY));
        note_failure(context, &key, ERROR.to_owned());
    } else if let Some(due) = take(context, &key, source) {
        super::channels::send(context, &key, source, due.event, &due.queue, &due.payload)?;
    }
    Ok(true)
}
