//! Defines channels: named destinations for notifications, such as a Slack webhook or a mailing list. Every node keeps
//! all channels in memory.
//!
//! Invariant: a notification names its channel and holds none of its settings, so a retry uses the current definition.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::alert::OpenAlert;
use crate::command::Expect;
use crate::due::{DueEntry, DueKey, DueKind};
use crate::notification::{NoticeEvent, NotificationHistory, Notify};
use punctual_base::ids::{ChannelId, ExecutionId, QueueId, Revision, TenantId, TenantNo};
use punctual_base::time::Timestamp;

/// The job kind (handler name) of the internal jobs that deliver notifications to channels.
pub const KIND: &str = "punctual:channel";
/// The label on a notification job that names the channel to deliver to.
pub const LABEL: &str = "channel";

/// A stored notification channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Channel {
    pub tenant: TenantNo,
    pub id: ChannelId,
    /// The API's `Channel` as JSON. The state machine only compares this text and never parses it.
    pub definition: String,
    /// Revision of the last change to `definition`.
    pub revision: Revision,
    /// The notifications sent about each source (`schedule/NAME`, `kind/NAME`, `http/HOST` or `brake/SCOPE`), for up to
    /// `CHANNEL_SOURCES` sources.
    pub sources: BTreeMap<String, NotificationHistory>,
    /// Time of the latest delivery, on the cluster's replicated clock.
    pub delivered_at: Option<Timestamp>,
    /// Set while deliveries fail. A delivery or a new definition clears it.
    pub failure: Option<ChannelFailure>,
    /// For each schedule, job kind or circuit breaker, the execution that delivers the latest notification about it.
    pub latest: BTreeMap<String, ExecutionId>,
    /// The notifications that wait for a rate limit, quota or mute, at most one per schedule, job kind or circuit breaker.
    pub delayed: BTreeMap<String, DelayedNotification>,
    /// The end of the latest mute, on the cluster's replicated clock. It may have passed.
    pub muted_until: Option<Timestamp>,
    /// If the channel follows the list of problems, its open alerts by problem id.
    pub alerts: BTreeMap<String, OpenAlert>,
}

impl Channel {
    /// The stored timers that will send the channel's delayed notifications.
    pub fn timers(&self) -> impl Iterator<Item = DueEntry> {
        self.delayed.iter().map(|(source, delayed)| DueEntry {
            key: delayed.due_key,
            tenant: self.tenant,
            kind: DueKind::Notification,
            id: timer_id(&self.id, source),
        })
    }
}

/// The id of the timer for a channel's delayed notification about `source`, such as a schedule.
#[must_use]
pub fn timer_id(channel: &ChannelId, source: &str) -> String {
    format!("{channel} {source}")
}

/// Splits a [`timer_id`] into the channel and the source.
#[must_use]
pub fn parse_timer_id(id: &str) -> Option<(ChannelId, &str)> {
    let (channel, source) = id.split_once(' ')?;
    Some((ChannelId::new(channel).ok()?, source))
}

/// A notification held back by a rate limit, quota or mute. The job that delivers it is created later.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelayedNotification {
    pub event: NoticeEvent,
    /// The queue for the job that will deliver the notification.
    pub queue: QueueId,
    /// The event as JSON.
    #[serde(with = "serde_bytes")]
    pub payload: Vec<u8>,
    pub due_key: DueKey,
}

/// Why a channel cannot deliver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelFailure {
    /// Time of the first failure since the last delivery, on the cluster's replicated clock.
    pub since: Timestamp,
    /// The latest error.
    pub error: String,
}

/// Creates, replaces or deletes a channel. Deleting one that does not exist changes nothing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutChannel {
    pub tenant: TenantId,
    pub id: ChannelId,
    /// `None` deletes the channel.
    pub definition: Option<String>,
    pub expect: Expect,
}

/// A group of jobs that shares notification settings.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Subscriber {
    /// All jobs of a tenant.
    Tenant(TenantId),
    /// All jobs in a queue. Each job uses the channels of its own tenant.
    Queue(QueueId),
}

/// Sets or removes the notification settings of an existing tenant or queue.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutSubscription {
    pub subscriber: Subscriber,
    /// The new notification settings; `None` removes them. Destinations other than channels are ignored.
    pub notify: Option<Box<Notify>>,
}
