//! Defines throttles: extra limits on top of the configured ones, which last until an end time or until they are
//! removed. Every node keeps all throttles in memory.
//!
//! Invariant: a throttle's effect depends only on its row and the cluster's replicated clock, so it expires without a
//! command or timer.

use serde::{Deserialize, Serialize};

use crate::circuit_breaker::STEPS;
use crate::command::admin::PauseScope;
use crate::policy::RateLimit;
use punctual_base::time::{Millis, Timestamp};

/// The user-defined limits of a throttle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThrottleSpec {
    /// Maximum number of live leases. It has no effect on a job kind, because leases are not counted per kind.
    pub max_leased: Option<u64>,
    /// Limits how fast jobs are handed to workers.
    pub rate: Option<RateLimit>,
    /// When the throttle expires, on the cluster's replicated clock.
    pub until: Option<Timestamp>,
}

/// A rate limit that rises after a pause. It uses the steps of a recovering circuit breaker, but advances by time
/// alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ramp {
    /// The start of the ramp, which is the end of the pause and may be in the future.
    pub from: Timestamp,
    pub until: Timestamp,
}

impl Ramp {
    /// The limit on how fast jobs are handed to workers at `now`; `None`: unlimited.
    #[must_use]
    pub fn rate(&self, now: Timestamp) -> Option<RateLimit> {
        let passed = now.since(self.from).0.saturating_mul(STEPS.into());
        let step = passed.checked_div(self.until.since(self.from).0)?;
        let count = (now < self.until).then(|| 1_u32 << step)?;
        Some(RateLimit {
            count,
            per: Millis::secs(1),
            burst: count.div_ceil(10),
        })
    }
}

/// A stored throttle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Throttle {
    pub scope: PauseScope,
    pub spec: Option<ThrottleSpec>,
    /// Rate limiter state for the rate in `spec`: the theoretical arrival time of the GCRA algorithm.
    pub rate_tat_ns: u64,
    pub ramp: Option<Ramp>,
    /// Rate limiter state for the gradual speed-up after a pause, like `rate_tat_ns`.
    pub ramp_tat_ns: u64,
}

impl Throttle {
    /// Creates a throttle that does not limit anything yet.
    #[must_use]
    pub const fn new(scope: PauseScope) -> Self {
        Self {
            scope,
            spec: None,
            rate_tat_ns: 0,
            ramp: None,
            ramp_tat_ns: 0,
        }
    }

    /// The throttle's limits, unless they have expired at `now`.
    #[must_use]
    pub fn spec_at(&self, now: Timestamp) -> Option<ThrottleSpec> {
        self.spec
            .filter(|spec| spec.until.is_none_or(|until| now < until))
    }

    /// The gradual speed-up after a pause, unless it has ended at `now`.
    #[must_use]
    pub fn ramp_at(&self, now: Timestamp) -> Option<Ramp> {
        self.ramp.filter(|ramp| now < ramp.until)
    }

    /// Whether both the throttle's limits and any gradual speed-up after a pause have ended.
    #[must_use]
    pub fn is_over(&self, now: Timestamp) -> bool {
        self.spec_at(now).is_none() && self.ramp_at(now).is_none()
    }
}
