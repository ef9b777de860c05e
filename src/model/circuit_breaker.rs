//! Defines circuit breakers (`brake` in the API and in stored types): rate limits that are set and lifted according to
//! the outcomes of attempts. Every node keeps all of them in memory.
//!
//! Invariant: a circuit breaker changes only through a command or the end of a lease. It has no timer, so a new leader
//! has nothing to rebuild.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::notification::{NoticeEvent, Notify, Told};
use crate::policy::RateLimit;
use punctual_base::ids::{Kind, QueueId, Revision, TenantId};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::BrakeState;

/// Number of steps in a circuit breaker's recovery. They allow 1, 2, 4 … 2,048 job starts per second.
pub const STEPS: u8 = 12;

/// The jobs that a circuit breaker monitors and limits.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BrakeScope {
    /// All jobs in a queue.
    Queue(QueueId),
    /// All jobs of one kind, in every queue.
    Kind(Kind),
    /// All jobs with one concurrency key, in every queue.
    Key {
        /// Owner of the key.
        tenant: TenantId,
        key: String,
    },
}

impl BrakeScope {
    /// All values that [`Self::noun`] can return.
    pub const NOUNS: [&str; 3] = ["queue", "kind", "key"];

    /// The scope's type, as written in the audit log and in storage keys.
    #[must_use]
    pub const fn noun(&self) -> &'static str {
        match self {
            Self::Queue(_) => "queue",
            Self::Kind(_) => "kind",
            Self::Key { .. } => "key",
        }
    }

    /// The name of the queue or kind, or `tenant/key` for a concurrency key.
    #[must_use]
    pub fn name(&self) -> String {
        match self {
            Self::Queue(id) => id.to_string(),
            Self::Kind(kind) => kind.to_string(),
            Self::Key { tenant, key } => format!("{tenant}/{key}"),
        }
    }
}

impl fmt::Display for BrakeScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.noun(), self.name())
    }
}

/// The user-defined settings of a circuit breaker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrakeSpec {
    /// Keeps the circuit breaker engaged regardless of outcomes.
    pub is_manual: bool,
    /// Percentage of failed attempts in the window above which the circuit breaker engages.
    pub max_failed: u32,
    /// Number of recent attempts to evaluate, 1–64.
    pub window: u32,
    /// Time between two trial jobs while the circuit breaker is engaged.
    pub probe_every: Millis,
    /// Minimum total duration of the recovery steps.
    pub ramp: Millis,
    /// Notifications to send when the circuit breaker engages or is released.
    pub notify: Option<Notify>,
}

impl Default for BrakeSpec {
    fn default() -> Self {
        Self {
            is_manual: false,
            max_failed: 50,
            window: 20,
            probe_every: Millis::secs(10),
            ramp: Millis::minutes(1),
            notify: None,
        }
    }
}

/// The state of a circuit breaker that is engaged or recovering.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slowed {
    /// When the circuit breaker last engaged. Attempts that had started by then do not count towards recovery.
    pub since: Timestamp,
    /// The recovery step, up to [`STEPS`]. Step 0 allows only single trial jobs.
    pub step: u8,
    /// When the current recovery step began.
    pub step_at: Timestamp,
    /// Rate limiter state for [`Brake::rate`]: the theoretical arrival time of the GCRA algorithm.
    pub rate_tat_ns: u64,
}

/// A stored circuit breaker.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Brake {
    pub scope: BrakeScope,
    pub spec: BrakeSpec,
    /// Revision of the last change by a user.
    pub revision: Revision,
    /// One bit per attempt in the window, set if the attempt failed. The lowest bit is the latest attempt.
    pub failures: u64,
    /// The recovery state; `None` while the circuit breaker is released.
    pub slowed: Option<Slowed>,
    /// The latest notification sent for each event.
    pub told: BTreeMap<NoticeEvent, Told>,
}

impl Brake {
    /// Whether the circuit breaker is released, engaged or recovering.
    #[must_use]
    pub const fn state(&self) -> BrakeState {
        match self.slowed {
            None => BrakeState::Released,
            Some(Slowed { step: 0, .. }) => BrakeState::Engaged,
            Some(_) => BrakeState::Opening,
        }
    }

    /// The current limit on how fast jobs are handed to workers; `None`: unlimited.
    #[must_use]
    pub fn rate(&self) -> Option<RateLimit> {
        let (count, per) = match self.slowed?.step.min(STEPS) {
            0 => (1, self.spec.probe_every),
            step => (1_u32 << (step - 1), Millis::secs(1)),
        };
        // Allow a burst of 100 ms worth of jobs, so that workers that claim in batches can reach the rate.
        let burst = count.div_ceil(10);
        Some(RateLimit { count, per, burst })
    }
}
