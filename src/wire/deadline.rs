//! Defines the API type of something that stops working on a known date.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// An expiry, such as a token's, that is less than two weeks away or has passed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Deadline {
    /// What expires: `token`, `calendar` (its list of dates ends) or `tzdata` (the time zone data becomes outdated).
    /// More kinds may be added.
    pub kind: String,
    /// The tenant of a calendar; otherwise `null`.
    pub tenant: Option<String>,
    /// The name of the token, the calendar or the time zone release.
    pub name: String,
    /// When it expires.
    pub at: Instant,
    /// Whether that time has passed.
    pub passed: bool,
    /// A sentence that describes the expiry, for display to users.
    pub detail: String,
    /// What to do about it.
    pub next_step: String,
}
