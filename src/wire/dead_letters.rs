//! Dead letters by what went wrong, and calls about many of them.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, ItemStatus, Operation, OperationFilter};

/// Dead letters of a tenant that failed alike: the same type of error, and the same first line but for numbers, ids and quoted
/// text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DeadLetterGroup {
    /// Its name, for the parameter `group` of lists. That of zeros only holds what found no room for a group of its own.
    pub group: String,
    /// Type of the last error, or the way in which the last attempt ended; `null`: the token does not see errors.
    pub error_type: Option<String>,
    /// First line of the error, with `#` for what holds a number and `…` for quoted text.
    pub message: Option<String>,
    /// How many there are.
    pub count: u64,
    /// When the first of them ended.
    pub first_at: Option<Instant>,
    /// When the latest of them ended.
    pub last_at: Option<Instant>,
    /// How many have come since `recent_since`.
    pub recent_count: u64,
    /// Since when they have been coming without a break of more than an hour.
    pub recent_since: Option<Instant>,
    /// The queue that they were in; `null`: it is the group of those without one of their own.
    pub queue: Option<String>,
    /// Kind of the latest one.
    pub kind: Option<String>,
    /// Id of the latest one; `null`: it was discarded.
    pub execution_id: Option<String>,
}

/// Answer of `dead-letters/groups`: the largest groups first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DeadLetterGroups {
    /// The groups, at most 1,000.
    pub items: Vec<DeadLetterGroup>,
    /// These are all of them, with all that they count.
    pub complete: bool,
}

/// Body of `dead-letters:replay` and `:discard`: either `execution_ids` or `filter`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct DeadLetterChoice {
    /// Ids of dead letters, at most 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub execution_ids: Option<Vec<String>>,
    /// Begins an operation on all that match, at the default pace; `POST /v1/operations` takes another.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub filter: Option<OperationFilter>,
    /// Why, in words for people; at most 1 KiB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
}

/// What became of one dead letter.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DeadLetterResult {
    /// Id as it was sent.
    pub execution_id: String,
    /// Id of its replay; `null` after a discard, a refusal or a dry run.
    pub replayed_as: Option<String>,
    /// Status (201: replayed, 200: it was already, 204: discarded) and, when refused, why.
    pub result: ItemStatus,
}

/// Answer of `dead-letters:replay` and `:discard`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
pub struct DeadLetterResults {
    /// One for each id, in request order.
    pub items: Vec<DeadLetterResult>,
    /// The operation that a filter has begun.
    pub operation: Option<Operation>,
}

/// A limit on the number of dead letters in a queue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct DeadLetterLimit {
    /// Most dead letters that each tenant keeps in the queue. The leader checks about every 10 seconds and deletes the oldest
    /// ones over the limit. `null`: no limit.
    pub max: Option<u64>,
}

impl DeadLetterLimit {
    /// A limit of `max`; `None` removes the limit.
    #[must_use]
    pub const fn new(max: Option<u64>) -> Self {
        Self { max }
    }
}
