//! Policies that schedules, executions and queues carry. Every field is optional in a request; `null` is the default.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, Misfire, Span};

/// When and how often a failed attempt is tried again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RetryPolicy {
    /// Attempts in all, the first one included: 1 to 100,000.
    pub max_attempts: Option<u32>,
    /// Delay after the first failure; at most 30 days.
    pub initial_backoff: Option<Span>,
    /// Factor by which the delay grows with each attempt: 1 to 100.
    pub multiplier: Option<f64>,
    /// Maximum delay, including jitter; at most 30 days.
    pub max_backoff: Option<Span>,
    /// Part of the delay that jitter may take off or add: 0 to 1.
    pub jitter: Option<f64>,
    /// No new attempt later than this after the first lease; `null`: no limit.
    pub max_elapsed: Option<Span>,
    /// Lease losses in a row that make the execution a dead letter (`poison`): 1 to 1,000.
    pub max_lease_losses: Option<u32>,
    /// Types of errors that are never retried, at most 64.
    pub non_retryable: Option<Vec<String>>,
}

/// Time limits for an execution. The first one reached applies. `null`: no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Timeouts {
    /// From due time to first lease; then the execution is `expired`.
    pub start: Option<Span>,
    /// From grant to report, for each attempt; then the attempt has failed.
    pub attempt: Option<Span>,
    /// From first lease to final state; then it is a dead letter.
    pub total: Option<Span>,
}

/// How a schedule handles occurrences that it missed, for example during an outage.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct MisfirePolicy {
    /// Which of the missed occurrences run.
    pub policy: Option<Misfire>,
    /// The policy applies when the oldest unprocessed occurrence is later than this. Must not be shorter than the failover time
    /// limit.
    pub threshold: Option<Span>,
    /// How far back misfires still run; `null`: no limit for `fire_latest`, 24 hours for `fire_all`.
    pub catch_up_window: Option<Span>,
    /// Maximum number of executions created for one period of missed occurrences, 1 to 10,000. For `fire_all` only.
    pub catch_up_max: Option<u32>,
    /// Occurrences created in a span while catching up, as `count/unit` with unit `s`, `m` or `h`. For `fire_all`
    /// only.
    pub catch_up_rate: Option<String>,
}

/// What to do when an occurrence arrives while an execution of its schedule is open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum Overlap {
    /// Create it beside the open ones, up to `max_open`.
    #[default]
    Allow,
    /// Record a skip with the blocker.
    Skip,
    /// Buffer the first new occurrence. It starts when the schedule has no other open execution.
    BufferOne,
    /// Keep up to `buffer` for later; they run one after the other.
    Buffer,
    /// Ask the running execution to stop, and start the newest occurrence when it has ended.
    CancelRunning,
}

/// Which occurrence is skipped when the buffer is full.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum BufferDrop {
    /// The new occurrence.
    #[default]
    Newest,
    /// The one that has waited longest.
    Oldest,
}

/// The overlap policy of a schedule.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct OverlapPolicy {
    /// What happens to the new occurrence.
    pub policy: Option<Overlap>,
    /// Maximum number of open executions of the schedule under `allow`, 1 to 1,000; one more is skipped as `overlap`.
    pub max_open: Option<u32>,
    /// Maximum number of occurrences kept for later. For `buffer` only, where it is 10 when left out.
    pub buffer: Option<u32>,
    /// Which one is skipped when the buffer is full. For `buffer` only, where it is `newest` when left out.
    pub drop: Option<BufferDrop>,
}

/// What happens to a schedule that will never fire again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct OnCompleted {
    /// How long the schedule is kept after it has completed; at most 400 days.
    pub keep_for: Option<Span>,
}

/// Which occurrences missed during a pause run on resume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum CatchUp {
    /// Nothing.
    #[default]
    None,
    /// The newest occurrence.
    Latest,
    /// All of them, up to `catch_up_max`.
    All,
}

/// A pause: who, why, since and until when.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Paused {
    /// Who asked: a name, `anonymous`, or `schedule` when a schedule paused itself.
    pub by: String,
    /// The reason that the user gave.
    #[serde(default)]
    pub reason: Option<String>,
    /// When it was paused.
    pub since: Instant,
    /// When it ends by itself; `null`: on resume only.
    #[serde(default)]
    pub until: Option<Instant>,
}

/// A rate: `count` grants per `per`, with at most `burst` at one instant.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Rate {
    /// Grants allowed in `per`: 1 to 1,000,000.
    pub count: u32,
    /// Length of time that `count` belongs to: 1 ms to 24 h.
    pub per: Span,
    /// Maximum number of grants at once after an idle period: 1 to 1,000,000.
    #[serde(default)]
    pub burst: Option<u32>,
}
