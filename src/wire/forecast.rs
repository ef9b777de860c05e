//! The load that schedules are going to make.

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
    /// How many schedules the tenants have.
    pub schedules: u64,
    /// How many of them were read.
    pub examined: u64,
    /// Whether `minutes` is an estimate from the examined schedules. If so, `busiest` is incomplete.
    pub sampled: bool,
    /// The schedules with the most occurrences in these minutes; at most 100.
    pub busiest: Vec<ForecastSchedule>,
}

/// What one schedule adds to a forecast.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ForecastSchedule {
    /// Tenant that owns the schedule.
    pub tenant: String,
    /// Name of the schedule.
    pub schedule_id: String,
    /// Queue of its executions.
    pub queue: String,
    /// How often it fires in these minutes.
    pub occurrences: u64,
}
