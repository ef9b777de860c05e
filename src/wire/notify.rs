//! Notices.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{HttpCall, Span};

/// Which events send a notification, and where. Each notification is a separate execution with the event as its payload.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Notify {
    /// Events to notify about: `dead_lettered`, `failed` (dead-lettered or expired) and `succeeded`. Schedules also have
    /// `skipped`, `paused_itself` and `not_succeeded_within:2h` (with any duration). Circuit breakers have `brake_engaged` and
    /// `brake_released`. With `http`, the default is `failed`, or `brake_engaged` for a circuit breaker.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on: Option<Vec<String>>,
    /// The queue for the notifications.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// The kind of the notification executions. Default: `notice`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// An HTTP request for a node to send with the event as its body, instead of `kind`. Omitted in the basic view.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpCall>,
    /// Minimum time between two notifications about the same event of a schedule. The next notification says how many were
    /// suppressed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_most_every: Option<Span>,
}
