//! Defines the API types for retry, timeout, misfire, overlap and rate settings. In a request, an optional field that
//! is omitted or `null` gets its default.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::{Instant, Misfire, Span};

/// When and how often a failed attempt is tried again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct RetryPolicy {
    /// Maximum number of attempts, including the first: 1 to 100,000.
    pub max_attempts: Option<u32>,
    /// Delay after the first failure; at most 30 days.
    pub initial_backoff: Option<Span>,
    /// Factor by which the delay grows with each attempt: 1 to 100.
    pub multiplier: Option<f64>,
    /// Maximum delay, including jitter; at most 30 days.
    pub max_backoff: Option<Span>,
    /// The fraction by which each delay is randomly shortened or lengthened: 0 to 1.
    pub jitter: Option<f64>,
    /// Time after the first attempt's start after which no further attempt starts. `null`: no limit.
    pub max_elapsed: Option<Span>,
    /// After this many leases in a row are lost, for example because the job crashes its worker, the execution becomes a dead
    /// letter with the reason `poison`: 1 to 1,000.
    pub max_lease_losses: Option<u32>,
    /// Types of errors that are never retried, at most 64.
    pub non_retryable: Option<Vec<String>>,
}

/// Time limits for an execution. The first one reached applies. `null`: no limit.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(default)]
pub struct Timeouts {
    /// Maximum time from the due time to the first attempt. After it, the execution is `expired`.
    pub start: Option<Span>,
    /// Maximum duration of each attempt. After it, the attempt has failed.
    pub attempt: Option<Span>,
    /// Maximum time from the start of the first attempt until the execution finishes. After it, the execution becomes a dead
    /// letter.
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
    /// Missed runs older than this are skipped. `null` means no limit for `fire_latest`, and 24 hours for `fire_all`.
    pub catch_up_window: Option<Span>,
    /// Maximum number of executions created for one period of missed occurrences, 1 to 10,000. For `fire_all` only.
    pub catch_up_max: Option<u32>,
    /// How fast missed runs are created, as `count/unit` with the unit `s`, `m` or `h`. For `fire_all` only.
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
    /// With `allow`: the maximum number of unfinished executions of the schedule, 1 to 1,000. Further runs are skipped with the
    /// reason `overlap`.
    pub max_open: Option<u32>,
    /// With `buffer`: the maximum number of runs that wait for their turn. Default: 10.
    pub buffer: Option<u32>,
    /// With `buffer`: which run is skipped when the buffer is full. Default: `newest`.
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
    /// When the pause began.
    pub since: Instant,
    /// When the pause ends automatically. `null` if it lasts until a user ends it.
    #[serde(default)]
    pub until: Option<Instant>,
}

/// A rate limit: `count` leases in each period `per`, and at most `burst` at once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Rate {
    /// Number of leases allowed in each period: 1 to 1,000,000.
    pub count: u32,
    /// Length of the period: 1 ms to 24 h.
    pub per: Span,
    /// Maximum number of leases at once after an idle period: 1 to 1,000,000.
    #[serde(default)]
    pub burst: Option<u32>,
}
