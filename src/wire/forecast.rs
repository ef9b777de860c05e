//! Defines the API types that forecast how many runs schedules will create.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::Instant;

/// Response body of `/v1/forecast`: occurrences by minute.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Forecast {
    /// Beginning of the first minute.
    pub start: Instant,
    /// Occurrences that become due in each minute.
    pub minutes: Vec<u64>,
    /// Total number of schedules in the selected tenants.
    pub schedules: u64,
    /// Number of schedules that were examined for the forecast.
    pub examined: u64,
    /// Whether `minutes` is an estimate from the examined schedules. If so, `busiest` is incomplete.
    pub sampled: bool,
    /// The schedules with the most occurrences in these minutes; at most 100.
    pub busiest: Vec<ForecastSchedule>,
}

/// The number of runs that one schedule contributes to a forecast.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ForecastSchedule {
    /// Tenant that owns the schedule.
    pub tenant: String,
    /// Name of the schedule.
    pub schedule_id: String,
    /// Queue of its executions.
    pub queue: String,
    /// Number of times that the schedule fires in the forecast period.
    pub occurrences: u64,
}
