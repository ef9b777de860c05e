//! Claims jobs before a slot is free, so that short jobs do not wait for the next claim.
//!
//! Invariants:
//! 1. A worker prefetches only after [`STREAK`] short jobs in a row, and only as many jobs as it can run during one
//!    claim request.
//! 2. No job waits here for longer than [`WAIT_MAX`]. After that, it is released for other workers, and prefetching
//!    stops.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::active_leases::ActiveLease;

const STREAK: u32 = 16;
/// The worker prefetches only while its jobs take at most this long.
const SHORT: Duration = Duration::from_millis(25);
const WAIT_MAX: Duration = Duration::from_millis(250);
/// Maximum number of prefetched jobs per slot.
const PER_SLOT: u32 = 4;
/// Minimum time limit that a job must have left to wait for a slot. Otherwise the wait would use too much of it.
const TIME_LEFT_MIN: Duration = Duration::from_secs(5);

/// Holds the jobs that were claimed but have not started, and the timings that decide how many jobs to claim in
/// advance.
#[derive(Default)]
pub(super) struct PrefetchQueue {
    waiting: VecDeque<(Arc<ActiveLease>, Instant)>,
    streak: u32,
    /// Moving average of job durations. `claim_time` is the moving average for claim requests.
    job_time: Duration,
    claim_time: Duration,
}

impl PrefetchQueue {
    /// How many jobs to hold beyond the running ones.
    pub(super) fn target(&self, slots: u32) -> u32 {
        if self.streak < STREAK {
            return 0;
        }
        let during_claim =
            self.claim_time.as_micros() * u128::from(slots) / self.job_time.as_micros().max(1);
        u32::try_from(during_claim)
            .unwrap_or(u32::MAX)
            .min(slots * PER_SLOT)
    }

    pub(super) fn job_ended(&mut self, held: &ActiveLease, took: Duration) {
        if took > SHORT || !may_wait(held) {
            self.streak = 0;
        } else {
            self.streak = self.streak.saturating_add(1);
            self.job_time = (self.job_time * 7 + took) / 8;
        }
    }

    /// Records the duration of a claim that returned all the jobs that it asked for. Other claims are not measured,
    /// because they may include a long poll.
    pub(super) fn claim_filled(&mut self, took: Duration) {
        self.claim_time = (self.claim_time * 7 + took.min(SHORT)) / 8;
    }

    pub(super) fn len(&self) -> u32 {
        u32::try_from(self.waiting.len()).unwrap_or(u32::MAX)
    }

    pub(super) fn push(&mut self, held: Arc<ActiveLease>) {
        let mut until = Instant::now();
        if may_wait(&held) {
            until += WAIT_MAX;
        } else {
            self.streak = 0;
        }
        self.waiting.push_back((held, until));
    }

    pub(super) fn pop(&mut self) -> Option<Arc<ActiveLease>> {
        self.waiting.pop_front().map(|(held, _)| held)
    }

    /// When the prefetched jobs will have waited too long for a slot, and must be returned to their queue.
    pub(super) fn overdue_at(&self) -> Option<Instant> {
        self.waiting.iter().map(|(_, until)| *until).min()
    }

    /// Removes and returns all prefetched jobs. Prefetching stops until the worker has again run a series of short
    /// jobs.
    pub(super) fn give_up(&mut self) -> Vec<Arc<ActiveLease>> {
        self.streak = 0;
        self.waiting.drain(..).map(|(held, _)| held).collect()
    }
}

fn may_wait(held: &ActiveLease) -> bool {
    let lease = held.lease();
    let is_urgent = lease.deadline_at.is_some() && held.time_left() < TIME_LEFT_MIN;
    !held.is_last_attempt() && !is_urgent
}
