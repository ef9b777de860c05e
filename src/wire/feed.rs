//! The change feed.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, Span};

/// Settings of the change feed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Feed {
    /// Whether events are recorded. A new cluster records none.
    pub enabled: Option<bool>,
    /// How long events are kept at least.
    pub retention: Option<Span>,
}

/// One change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct FeedEvent {
    /// Its position, the same on every node. Give it as `after` to resume behind it.
    pub event_id: String,
    /// The `X-Log-Index` of the write.
    pub log_index: u64,
    /// When it happened, on the cluster's clock.
    pub at: Instant,
    /// Object and verb, such as `execution.succeeded` or `schedule.pause`.
    pub action: String,
    /// Owner of the object, or the tenant itself; `null`: it belongs to none.
    pub tenant: Option<String>,
    /// Name of the object.
    pub id: String,
    /// Who wanted it: a name, `anonymous`, or `leader` for the server and for workers.
    pub actor: String,
    /// Why, in their words.
    pub reason: Option<String>,
    /// Id of the request, for support.
    pub request_id: Option<String>,
    /// Queue of the work; `null` in events that are audit records, as all that follows.
    pub queue: Option<String>,
    /// Kind of the work.
    pub kind: Option<String>,
    /// Its schedule, if it has one.
    pub schedule_id: Option<String>,
    /// Why it happened: the execution's `cause` or `final_reason`, the attempt's `outcome`, or the reason of a skip.
    pub cause: Option<String>,
    /// Number of the latest attempt.
    pub attempt: Option<u32>,
    /// Who had that attempt.
    pub worker_id: Option<String>,
}

/// Answer of a poll.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct FeedEvents {
    /// Oldest first.
    pub events: Vec<FeedEvent>,
    /// `after` of the next call. It also moves past events that the filters leave out.
    pub next: String,
    /// The end of the feed was not reached: ask again at once.
    pub more: bool,
}
