//! Previews: times of a rule and delays of a retry policy, without storing anything.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, NextOccurrence, RetryPolicy, Rule, Warning};

/// Request body of `schedules:preview`: the rule to preview.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Preview {
    /// The rule, as in a schedule.
    #[schema(required)]
    pub rule: Rule,
    /// Occurrences strictly later than this; default: now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Instant>,
    /// How many to show, 1 to 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// Resolves `H` and jitter as for the schedule of this name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule_id: Option<String>,
    /// Tenant that owns that schedule, and the calendars of the rule.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// Response body of `schedules:preview`: when the rule would fire, and how it was read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PreviewResult {
    /// The next occurrences, earliest first.
    pub occurrences: Vec<PreviewedOccurrence>,
    /// The rule has none after these.
    pub exhausted: bool,
    /// The rule in words.
    pub description: String,
    /// Warnings about behaviour of the rule that may be unexpected.
    pub warnings: Vec<Warning>,
    /// The cron expression as understood: weekdays by name, `H` resolved. `null` for other rules.
    pub expression: Option<String>,
    /// Clock changes of the zone inside the range shown; at most 20.
    pub zone_changes: Vec<ZoneChange>,
    /// Zone data release used.
    pub tzdata: String,
}

/// Response body of `/v1/upcoming`: what comes next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct UpcomingOccurrences {
    /// By due time, earliest first; one for each schedule.
    pub occurrences: Vec<Upcoming>,
}

/// The next occurrence of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Upcoming {
    /// Tenant that owns the schedule.
    pub tenant: String,
    /// Name of the schedule.
    pub schedule_id: String,
    /// Queue of its executions.
    pub queue: String,
    /// When it fires.
    pub next: NextOccurrence,
}

/// One previewed occurrence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PreviewedOccurrence {
    /// The instant that the calendar gives.
    pub nominal_at: Instant,
    /// Nominal time plus jitter.
    pub due_at: Instant,
    /// The nominal time on the wall clock of the rule's zone.
    pub local: String,
    /// Why it is where it is: `regular`, `gap_end`, `shifted`, `first_pass`, `second_pass`, `rolled`.
    pub reason: String,
}

/// A clock change of the rule's zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ZoneChange {
    /// First instant of the new offset.
    pub at: Instant,
    /// Local time before it.
    pub from: String,
    /// Local time after it.
    pub to: String,
}

/// Response body of `…/{schedule}/next`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct NextOccurrences {
    /// In order; what lies in the future of the cluster's clock.
    pub occurrences: Vec<PlannedOccurrence>,
    /// The rule has none after these.
    pub exhausted: bool,
    /// What may surprise; `depends_on_executions`: later times follow the ends of executions and are not known yet.
    pub warnings: Vec<Warning>,
    /// Zone data release used.
    pub tzdata: String,
}

/// One occurrence of a stored schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlannedOccurrence {
    /// The instant that the calendar gives.
    pub nominal_at: Instant,
    /// Nominal time plus jitter.
    pub due_at: Instant,
    /// The nominal time on the wall clock of the rule's zone.
    pub local: String,
}

/// Request body of `retries:preview`: a policy whose delays are wanted.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RetryPreview {
    /// The policy whose delays are asked for.
    pub retry: RetryPolicy,
    /// How many delays to show, 1 to 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
}

/// Response body of `retries:preview`: the pause after each failed attempt.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RetryPreviewResult {
    /// The policy with its defaults filled in.
    pub retry: RetryPolicy,
    /// One for each failed attempt, in order; fewer than asked for when attempts run out.
    pub delays: Vec<RetryDelay>,
}

/// The delay after one failed attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RetryDelay {
    /// The attempt that failed.
    pub attempt: u32,
    /// Delay before jitter is applied.
    pub delay_ms: u64,
    /// Least delay that jitter leaves.
    pub min_ms: u64,
    /// Greatest delay that jitter leaves.
    pub max_ms: u64,
    /// Sum of `delay_ms` up to here.
    pub total_ms: u64,
}
