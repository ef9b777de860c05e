//! Defines the API types that forecast how many runs schedules will create.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::object::object;
use crate::{Instant, Span};

object! {
    /// Response body of `/v1/forecast`: occurrences by minute.
    #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[serde(default)]
    #[non_exhaustive]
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
        /// For each minute, the occurrences that become due in its busiest second.
        pub peaks_per_second: Vec<u64>,
        /// Number of peaks whose runs will start late.
        pub bursts: u64,
        /// The largest of those peaks.
        pub largest_burst: Option<ForecastBurst>,
        /// Set if there were too many runs to count. The forecast may miss a peak after this time.
        pub counted_until: Option<Instant>,
    }
}

object! {
    /// A peak whose runs will start late, and how to spread it.
    #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
    #[non_exhaustive]
    pub struct ForecastBurst {
        /// Start of the peak (inclusive).
        pub due_from: Instant,
        /// End of the peak (exclusive).
        pub due_to: Instant,
        /// Occurrences that become due in the peak.
        pub occurrences: u64,
        /// The suggested jitter.
        pub jitter: Span,
        /// The shell command that sets this jitter on the peak's schedules.
        pub command: String,
    }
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
