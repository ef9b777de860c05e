//! Channels: named destinations for notifications, such as a Slack webhook or a mailing list.
//!
//! Callers: `state::channels`, `api`, and the node that delivers. Every node holds all channels in memory.
//! Invariant: a notification names its channel and holds none of its settings, so a retry uses the current definition.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::command::Expect;
use crate::notice::{Memory, Notify};
use punctual_base::ids::{ChannelId, QueueId, Revision, TenantId, TenantNo};
use punctual_base::time::Timestamp;

/// The kind of the executions that deliver to channels.
pub const KIND: &str = "punctual:channel";
/// The label of such an execution that names its channel.
pub const LABEL: &str = "channel";

/// A channel's row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Channel {
    pub tenant: TenantNo,
    pub id: ChannelId,
    /// The API's `Channel` as JSON. Apply only compares it.
    pub definition: String,
    /// The last change of `definition`.
    pub revision: Revision,
    /// What was sent about each source (`schedule/NAME`, `kind/NAME` or `brake/SCOPE`), for at most `CHANNEL_SOURCES` of them.
    pub sources: BTreeMap<String, Memory>,
    /// Log time of the latest delivery.
    pub delivered_at: Option<Timestamp>,
    /// Set while deliveries fail. A delivery or a new definition clears it.
    pub failure: Option<ChannelFailure>,
}

/// Why a channel cannot deliver.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChannelFailure {
    /// Log time of the first failure since the last delivery.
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
    /// Only its channels are notified. `None` removes the settings.
    pub notify: Option<Box<Notify>>,
}
