//! Simulates each node's clock as virtual time plus an offset, drift and jumps. As on real machines, wall clocks can
//! disagree while timers stay exact.

use std::sync::Arc;

use parking_lot::Mutex;
use punctual_base::time::{Clock, Millis, Timestamp};

/// Wall-clock time at the start of a run: 2026-03-01T00:00:00Z, shortly before most daylight saving changes.
pub const WALL_START_MS: i64 = 1_772_323_200_000;

#[derive(Debug, Default)]
struct ClockSkew {
    offset_ms: i64,
    drift_ppm: i64,
}

/// One node's clock; survives its crashes.
#[derive(Clone)]
pub struct SimClock {
    start: tokio::time::Instant,
    skew: Arc<Mutex<ClockSkew>>,
}

impl SimClock {
    /// A clock that agrees with virtual time, counted from `start`.
    #[must_use]
    pub fn new(start: tokio::time::Instant) -> Self {
        Self {
            start,
            skew: Arc::default(),
        }
    }

    /// Moves the wall clock by `by_ms`.
    pub fn jump(&self, by_ms: i64) {
        let mut skew = self.skew.lock();
        skew.offset_ms = skew.offset_ms.saturating_add(by_ms);
    }

    /// Makes the wall clock run fast by `ppm` parts per million (slow if negative), counted from the start of the run.
    pub fn drift(&self, ppm: i64) {
        self.skew.lock().drift_ppm = ppm;
    }

    /// Removes the offset and drift, so that the clock shows the true time again.
    pub fn heal(&self) {
        *self.skew.lock() = ClockSkew::default();
    }

    fn elapsed_ms(&self) -> i64 {
        i64::try_from(self.start.elapsed().as_millis()).unwrap_or(i64::MAX)
    }

    /// The simulated time without this clock's offset and drift. Only the harness can read it.
    #[must_use]
    pub fn true_time(&self) -> Timestamp {
        Timestamp::from_millis(WALL_START_MS.saturating_add(self.elapsed_ms()))
    }
}

impl Clock for SimClock {
    fn wall(&self) -> Timestamp {
        let elapsed = self.elapsed_ms();
        let skew = self.skew.lock();
        let drifted = elapsed.saturating_mul(skew.drift_ppm) / 1_000_000;
        Timestamp::from_millis(
            WALL_START_MS
                .saturating_add(elapsed)
                .saturating_add(drifted)
                .saturating_add(skew.offset_ms),
        )
    }

    fn monotonic(&self) -> Millis {
        Millis(u64::try_from(self.elapsed_ms()).unwrap_or(0))
    }
}
