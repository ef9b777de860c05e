//! Defines the API types that preview a rule's times or a retry policy's delays, without storing anything.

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
    /// List only occurrences later than this time. Default: now.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub after: Option<Instant>,
    /// Number of occurrences to list, 1 to 1,000.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub count: Option<u32>,
    /// The schedule name to assume. Jitter and `H` in a cron expression depend on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub schedule_id: Option<String>,
    /// The tenant of the schedule in `schedule_id`, and of the calendars that the rule uses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
}

/// Response body of `schedules:preview`: when the rule would fire, and how it was read.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PreviewResult {
    /// The next occurrences, earliest first.
    pub occurrences: Vec<PreviewedOccurrence>,
    /// Whether the rule has no further occurrences after those listed.
    pub exhausted: bool,
    /// The rule in words.
    pub description: String,
    /// Warnings about behaviour of the rule that may be unexpected.
    pub warnings: Vec<Warning>,
    /// The cron expression as understood: weekdays by name, `H` resolved. `null` for other rules.
    pub expression: Option<String>,
    /// Clock changes, such as daylight saving, in the rule's time zone during the listed period; at most 20.
    pub zone_changes: Vec<ZoneChange>,
    /// The release of the IANA time zone database that was used.
    pub tzdata: String,
}

/// Response body of `/v1/upcoming`: the schedules that fire next.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct UpcomingOccurrences {
    /// The next occurrence of each schedule, earliest first.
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
    /// When the schedule fires next.
    pub next: NextOccurrence,
}

/// One previewed occurrence.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PreviewedOccurrence {
    /// The scheduled time that the rule gives, before jitter is added.
    pub nominal_at: Instant,
    /// When the run may start: the scheduled time plus jitter.
    pub due_at: Instant,
    /// The scheduled time as local time in the rule's time zone.
    pub local: String,
    /// How a clock change or a calendar affected the time: `regular` (not at all), `gap_end`, `shifted`, `first_pass`,
    /// `second_pass` or `rolled`.
    pub reason: String,
}

/// A clock change of the rule's zone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct ZoneChange {
    /// When the new UTC offset takes effect.
    pub at: Instant,
    /// The local time just before the change.
    pub from: String,
    /// The local time just after the change.
    pub to: String,
}

/// Response body of `…/{schedule}/next`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct NextOccurrences {
    /// The schedule's future occurrences, earliest first.
    pub occurrences: Vec<PlannedOccurrence>,
    /// Whether the rule has no further occurrences after those listed.
    pub exhausted: bool,
    /// Warnings about the rule. `depends_on_executions` means that later times are not known yet, because they depend on when
    /// executions finish.
    pub warnings: Vec<Warning>,
    /// The release of the IANA time zone database that was used.
    pub tzdata: String,
}

/// One occurrence of a stored schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct PlannedOccurrence {
    /// The scheduled time that the rule gives, before jitter is added.
    pub nominal_at: Instant,
    /// When the run may start: the scheduled time plus jitter.
    pub due_at: Instant,
    /// The scheduled time as local time in the rule's time zone.
    pub local: String,
}

/// Request body of `retries:preview`, which lists the delays of a retry policy.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RetryPreview {
    /// The retry policy to preview.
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
    /// The delay after each failed attempt, in order. The list ends early if the policy allows no more attempts.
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
    /// The shortest possible delay with jitter.
    pub min_ms: u64,
    /// The longest possible delay with jitter.
    pub max_ms: u64,
    /// Sum of `delay_ms` over this attempt and all earlier ones.
    pub total_ms: u64,
}
