//! Brakes (circuit breakers): a rate limit that the outcomes of attempts set and lift.
//!
//! Callers: `state::brakes` moves them, `state::gates` judges by them, `api` shows them. Every node holds all in memory.
//! Invariant: only commands and ends of leases move a brake. It has no timer, so a new leader has nothing to rebuild.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::notice::{NoticeEvent, Notify, Told};
use crate::policy::RateLimit;
use punctual_base::ids::{Kind, QueueId, Revision, TenantId};
use punctual_base::time::{Millis, Timestamp};
pub use punctual_base::vocabulary::BrakeState;

/// Steps in which a brake opens: 1, 2, 4 … 2,048 grants a second.
pub const STEPS: u8 = 12;

/// The work that a brake watches and slows.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum BrakeScope {
    /// All of a queue.
    Queue(QueueId),
    /// All of a kind, in every queue.
    Kind(Kind),
    /// All that has a concurrency key, in every queue.
    Key {
        /// Owner of the key.
        tenant: TenantId,
        /// As executions name it.
        key: String,
    },
}

impl BrakeScope {
    /// Every answer of [`Self::noun`].
    pub const NOUNS: [&str; 3] = ["queue", "kind", "key"];

    /// What it is, as the audit log and stored keys say it.
    #[must_use]
    pub const fn noun(&self) -> &'static str {
        match self {
            Self::Queue(_) => "queue",
            Self::Kind(_) => "kind",
            Self::Key { .. } => "key",
        }
    }

    /// Which one; of a key `tenant/key`.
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

/// What a person defines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BrakeSpec {
    /// It is engaged whatever the outcomes are.
    pub is_manual: bool,
    /// It engages when more of the window has failed, in percent.
    pub max_failed: u32,
    /// Latest attempts by which it judges, 1–64.
    pub window: u32,
    /// Time between two grants while it is engaged.
    pub probe_every: Millis,
    /// Shortest time that all steps take together.
    pub ramp: Millis,
    /// Who is told when it engages and when it is released.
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

/// Where a brake stands that is not released.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Slowed {
    /// When it last engaged. Attempts that began by then say nothing about a recovery.
    pub since: Timestamp,
    /// 0: single probes; then up to [`STEPS`].
    pub step: u8,
    /// When the step began.
    pub step_at: Timestamp,
    /// GCRA state of [`Brake::rate`].
    pub rate_tat_ns: u64,
}

/// A brake's row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Brake {
    /// What it watches.
    pub scope: BrakeScope,
    /// What a person defined.
    pub spec: BrakeSpec,
    /// The last change by a person.
    pub revision: Revision,
    /// A bit for each attempt of the window, the latest lowest; set: it failed.
    pub failures: u64,
    /// `None`: it is released.
    pub slowed: Option<Slowed>,
    /// Its latest notices.
    pub told: BTreeMap<NoticeEvent, Told>,
}

impl Brake {
    /// How much it lets through, in a word.
    #[must_use]
    pub const fn state(&self) -> BrakeState {
        match self.slowed {
            None => BrakeState::Released,
            Some(Slowed { step: 0, .. }) => BrakeState::Engaged,
            Some(_) => BrakeState::Opening,
        }
    }

    /// The grants that it allows now; `None`: all.
    #[must_use]
    pub fn rate(&self) -> Option<RateLimit> {
        let (count, per) = match self.slowed?.step.min(STEPS) {
            0 => (1, self.spec.probe_every),
            step => (1_u32 << (step - 1), Millis::secs(1)),
        };
        // A tenth of a second's worth, so that workers that claim in batches reach the rate.
        let burst = count.div_ceil(10);
        Some(RateLimit { count, per, burst })
    }
}
