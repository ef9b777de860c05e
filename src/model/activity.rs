//! Defines the hourly outcomes of the last day, for each tenant and each schedule.
//!
//! They are part of rows that finishing a job rewrites anyway, so they cost no additional key. Hours are counted on the
//! cluster's replicated clock, which never goes back.

use serde::{Deserialize, Serialize};

use crate::execution::ExecutionState;
use punctual_base::time::{Millis, Timestamp};

/// The number of hours that are kept: the current one, and the 24 before it.
pub const HOURS: u64 = 25;

/// The number of the hour that contains `at`.
#[must_use]
pub fn hour_of(at: Timestamp) -> u64 {
    at.since(Timestamp::EPOCH).0 / Millis::hours(1).0
}

/// Counts of a tenant's executions that ended in one hour.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HourTally {
    /// See [`hour_of`].
    pub hour: u64,
    pub succeeded: u64,
    /// The executions that a worker had started. Only they have a start delay.
    pub started: u64,
    pub total_delay: Millis,
    pub longest_delay: Millis,
    /// Dead-lettered or expired.
    pub failed: u64,
    pub cancelled: u64,
    /// Scheduled times that were skipped although they should have run.
    pub skipped: u64,
}

impl HourTally {
    /// Adds the counts of `other`.
    pub fn join(&mut self, other: &Self) {
        for (sum, more) in [
            (&mut self.succeeded, other.succeeded),
            (&mut self.started, other.started),
            (&mut self.total_delay.0, other.total_delay.0),
            (&mut self.failed, other.failed),
            (&mut self.cancelled, other.cancelled),
            (&mut self.skipped, other.skipped),
        ] {
            *sum = sum.saturating_add(more);
        }
        self.longest_delay = self.longest_delay.max(other.longest_delay);
    }
}

/// The hours in which a schedule had each outcome. Bit `n` of a mask stands for the hour `latest - n`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutcomeHours {
    pub latest: u64,
    pub succeeded: u32,
    pub failed: u32,
    pub skipped: u32,
    pub cancelled: u32,
}

impl OutcomeHours {
    /// The same outcomes, with bit 0 standing for the hour of `now`. Those older than [`HOURS`] are dropped.
    #[must_use]
    pub fn at(self, now: Timestamp) -> Self {
        let latest = hour_of(now).max(self.latest);
        let aged = |mask: u32| (mask << (latest - self.latest).min(HOURS)) & ((1 << HOURS) - 1);
        Self {
            latest,
            succeeded: aged(self.succeeded),
            failed: aged(self.failed),
            skipped: aged(self.skipped),
            cancelled: aged(self.cancelled),
        }
    }

    /// Records a run that ended in `state` at `now`. `None` is a skipped run.
    pub fn note(&mut self, state: Option<ExecutionState>, now: Timestamp) {
        *self = self.at(now);
        match state {
            None => self.skipped |= 1,
            Some(ExecutionState::Succeeded) => self.succeeded |= 1,
            Some(ExecutionState::Cancelled) => self.cancelled |= 1,
            Some(_) => self.failed |= 1,
        }
    }

    /// The mask of the hours that have any outcome.
    #[must_use]
    pub const fn active(self) -> u32 {
        self.succeeded | self.failed | self.skipped | self.cancelled
    }
}
