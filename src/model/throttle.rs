//! Throttles: limits that are laid over those of a definition, for a time or until somebody lifts them.
//!
//! Callers: `state::throttles` keeps them, `state::gates` judges by them, `api` shows them. Every node holds all in memory.
//! Invariant: what a throttle allows follows from its row and log time, so its end needs no command and no timer.

use serde::{Deserialize, Serialize};

use crate::brake::STEPS;
use crate::command::admin::PauseScope;
use crate::policy::RateLimit;
use punctual_base::time::{Millis, Timestamp};

/// What a person sets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ThrottleSpec {
    /// Most live leases. Those of a kind are not counted, so it bounds nothing there.
    pub max_leased: Option<u64>,
    /// Grants per span.
    pub rate: Option<RateLimit>,
    /// Log time from which on it holds no more.
    pub until: Option<Timestamp>,
}

/// The slow start after a pause: the steps of a brake that opens, by time alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ramp {
    /// When the pause ended, or will.
    pub from: Timestamp,
    pub until: Timestamp,
}

impl Ramp {
    /// The grants that it allows at `now`; `None`: all.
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

/// A throttle's row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Throttle {
    pub scope: PauseScope,
    pub spec: Option<ThrottleSpec>,
    /// GCRA state of the rate in `spec`.
    pub rate_tat_ns: u64,
    pub ramp: Option<Ramp>,
    /// GCRA state of the ramp.
    pub ramp_tat_ns: u64,
}

impl Throttle {
    /// One that holds nothing back.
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

    /// Its limits, unless they have ended.
    #[must_use]
    pub fn spec_at(&self, now: Timestamp) -> Option<ThrottleSpec> {
        self.spec
            .filter(|spec| spec.until.is_none_or(|until| now < until))
    }

    /// Its ramp, unless that has ended.
    #[must_use]
    pub fn ramp_at(&self, now: Timestamp) -> Option<Ramp> {
        self.ramp.filter(|ramp| now < ramp.until)
    }

    /// Whether it will never hold anything back again.
    #[must_use]
    pub fn is_over(&self, now: Timestamp) -> bool {
        self.spec_at(now).is_none() && self.ramp_at(now).is_none()
    }
}
