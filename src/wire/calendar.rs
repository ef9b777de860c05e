//! Named calendars and zone data.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// Local dates on which the schedules that name it do not fire. Dates override rules; including overrides excluding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Calendar {
    /// Its name; in a request, that of the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calendar: Option<String>,
    /// Free text for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Days of every year: day, month and weekday as in cron (`25 DEC *`, `* * SAT,SUN`), or `easter+1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclude_rules: Option<Vec<String>>,
    /// Exceptions from `exclude_rules`, written in the same way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub include_rules: Option<Vec<String>>,
    /// Single dates without occurrences, as `2026-12-24`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclude_dates: Option<Vec<String>>,
    /// Single dates that are not excluded, whatever the rest says.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub include_dates: Option<Vec<String>>,
    /// Counts the changes of its definition, from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(read_only)]
    pub generation: Option<u64>,
    /// Its ETag; checked if a request has it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub revision: Option<String>,
    /// Set by the server; ignored in requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(read_only)]
    pub status: Option<CalendarStatus>,
}

/// How many schedules use a calendar, and whether its latest change has reached them all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct CalendarStatus {
    /// When this definition was written.
    pub updated_at: Instant,
    /// How many schedules name the calendar now.
    pub schedules: u64,
    /// Some of them may still show times of an earlier definition.
    pub replanning: bool,
    /// In a dry run: the schedules whose times would change.
    pub moves: Option<Moves>,
}

/// Request body of `PUT /v1/tzdata`: a release of the IANA time zone database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PutTzdata {
    /// Its name, such as `2026f`.
    #[schema(required)]
    pub release: String,
    /// TZif files in base64, by the names of their zones. A zone that is left out stays as it is.
    #[schema(required)]
    pub zones: BTreeMap<String, String>,
}

/// The zone data that the cluster plans with.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Tzdata {
    /// Name of the active release.
    pub release: String,
    /// How many time zones it has, aliases included.
    pub zones: u64,
    /// When the release was activated; `null` if the cluster still uses the release built into the binary.
    pub activated_at: Option<Instant>,
    /// The release built into the responding node's binary.
    pub bundled: String,
    /// Some schedules may still show times of the former release.
    pub replanning: bool,
    /// In a dry run: the schedules whose times would change.
    pub moves: Option<Moves>,
}

/// Schedules that a change would make fire at other times within a year.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Moves {
    /// By tenant, then by name.
    pub items: Vec<Move>,
    /// Not all schedules were examined: repeat the dry run with this as `cursor`.
    pub next_cursor: Option<String>,
}

/// The first occurrence of a schedule that would differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Move {
    /// Tenant that owns the schedule.
    pub tenant: String,
    /// Name of the schedule.
    pub schedule_id: String,
    /// Its nominal time without the change; `null`: there is none.
    pub before: Option<Instant>,
    /// Its nominal time with the change; `null`: there is none.
    pub after: Option<Instant>,
}
