//! Defines the API types for named calendars and time zone data.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, Warning};

/// A list of local dates on which the schedules that use it do not fire. Single dates take precedence over rules, and included
/// days over excluded days.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct Calendar {
    /// The calendar's name. In a request, it must match the name in the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub calendar: Option<String>,
    /// A human-readable description.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// Days to exclude in every year. Write day, month and weekday as in cron (`25 DEC *`, `* * SAT,SUN`), or `easter+1`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclude_rules: Option<Vec<String>>,
    /// Exceptions from `exclude_rules`, written in the same way.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub include_rules: Option<Vec<String>>,
    /// Single dates to exclude, such as `2026-12-24`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub exclude_dates: Option<Vec<String>>,
    /// Single dates that are never excluded, even if another field excludes them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub include_dates: Option<Vec<String>>,
    /// Version of the calendar's definition, from 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(read_only)]
    pub generation: Option<u64>,
    /// The calendar's ETag. If a request includes it, the change applies only if the revision still matches.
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
#[non_exhaustive]
pub struct CalendarStatus {
    /// When this definition was written.
    pub updated_at: Instant,
    /// Number of schedules that use the calendar.
    pub schedules: u64,
    /// Whether the schedules' times are still being recomputed after the last change to the calendar.
    pub replanning: bool,
    /// In a dry run: the schedules whose times would change.
    pub moves: Option<Moves>,
    /// A warning if the calendar's list of dates ends within two weeks, or has ended. Absent otherwise.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<Warning>,
}

/// Request body of `PUT /v1/tzdata`: a release of the IANA time zone database.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PutTzdata {
    /// The name of the release, such as `2026f`.
    #[schema(required)]
    pub release: String,
    /// TZif files in base64, by the names of their zones. A zone that is left out stays as it is.
    #[schema(required)]
    pub zones: BTreeMap<String, String>,
}

/// The time zone data that the cluster uses to compute the times of schedules.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Tzdata {
    /// Name of the active release.
    pub release: String,
    /// Number of time zones in the release, including aliases.
    pub zones: u64,
    /// When the release was activated; `null` if the cluster still uses the release built into the binary.
    pub activated_at: Option<Instant>,
    /// The release built into the responding node's binary.
    pub bundled: String,
    /// Whether the schedules' times are still being recomputed after the release was activated.
    pub replanning: bool,
    /// In a dry run: the schedules whose times would change.
    pub moves: Option<Moves>,
}

/// The schedules whose times within the next year would be different after a change to a calendar or to time zone data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Moves {
    /// The affected schedules, sorted by tenant and name.
    pub items: Vec<Move>,
    /// Set if not all schedules were examined. To continue, repeat the dry run with this value as `cursor`.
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
    /// The scheduled time without the change. `null` if there would be no run.
    pub before: Option<Instant>,
    /// The scheduled time with the change. `null` if there would be no run.
    pub after: Option<Instant>,
}
