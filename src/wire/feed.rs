//! Defines the API types of the change feed.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, Span};

/// Settings of the change feed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Feed {
    /// Whether events are recorded. A new cluster records none.
    pub enabled: Option<bool>,
    /// Minimum time for which events are kept.
    pub retention: Option<Span>,
}

/// One event of the change feed, which describes one change to an object.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct FeedEvent {
    /// The event's position, the same on every node. Pass it as `after` to resume after this event.
    pub event_id: String,
    /// Position of the change in the Raft log. The write's response had the same value in `X-Log-Index`.
    pub log_index: u64,
    /// When it happened, on the cluster's clock.
    pub at: Instant,
    /// Object and verb, such as `execution.succeeded` or `schedule.pause`.
    pub action: String,
    /// The tenant that owns the object, or is the object. `null` if the object belongs to no tenant.
    pub tenant: Option<String>,
    /// Name of the object.
    pub id: String,
    /// Who caused the event: a name, `anonymous`, or `leader` for the server and for workers.
    pub actor: String,
    /// The reason that the user gave.
    pub reason: Option<String>,
    /// Id of the request, for finding it in logs and audit records.
    pub request_id: Option<String>,
    /// The execution's queue. This field and the following ones are `null` in events that are audit records.
    pub queue: Option<String>,
    /// The execution's job kind.
    pub kind: Option<String>,
    /// The execution's schedule, if it has one.
    pub schedule_id: Option<String>,
    /// Why it happened: the execution's `cause` or `final_reason`, the attempt's `outcome`, or the reason of a skip.
    pub cause: Option<String>,
    /// Number of the latest attempt.
    pub attempt: Option<u32>,
    /// The worker that ran that attempt.
    pub worker_id: Option<String>,
}

/// Response to a poll of the change feed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct FeedEvents {
    /// The events, oldest first.
    pub events: Vec<FeedEvent>,
    /// Pass this as `after` in the next request. It also advances past events that the filters exclude.
    pub next: String,
    /// Whether more events are available. If so, send the next request at once.
    pub more: bool,
}
