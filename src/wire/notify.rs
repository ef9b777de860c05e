//! Notices.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{HttpCall, Span};

/// What is told, and to whom. Each notice is an execution of its own with the event as payload.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Notify {
    /// `dead_lettered`, `failed` (that, or expired), `succeeded`; of a schedule also `skipped`, `paused_itself`, and
    /// `not_succeeded_within:2h` with any duration. Of a brake: `brake_engaged`, `brake_released`. Left out beside `http`:
    /// `failed`; of a brake `brake_engaged`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub on: Option<Vec<String>>,
    /// Queue of the notices.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub queue: Option<String>,
    /// Handler that their worker must have; left out: `notice`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// Instead of `kind`: a node makes this call, with the event as its body. Left out in the basic view.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpCall>,
    /// Shortest time between two notices of a schedule about the same event; the next one says how many there were none of.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at_most_every: Option<Span>,
}
