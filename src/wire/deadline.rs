//! Defines the API type of something that stops working on a known date.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// Something that stops working within two weeks, or has stopped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Deadline {
    /// What ends: `token`, `calendar` or `tzdata`. More may be added.
    pub kind: String,
    /// The tenant of a calendar; otherwise `null`.
    pub tenant: Option<String>,
    /// The name of the token, the calendar or the time zone release.
    pub name: String,
    /// When it ends.
    pub at: Instant,
    /// Whether that time has passed.
    pub passed: bool,
    /// The notice, as a sentence.
    pub detail: String,
    /// What to do about it.
    pub next_step: String,
}
