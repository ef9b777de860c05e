//! Provides clocks and peer clock verdicts that tests control.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::START;
use crate::clock::{ClockAgreement, PeerClocks};
use punctual_base::time::{Clock, Millis, Timestamp};

/// A test clock that follows tokio's paused time, or that only moves on request. Tests can also make its wall clock
/// jump.
pub struct PausedClock {
    start: Timestamp,
    /// Tokio's time at the start, or `None` for a manual clock.
    begin: Option<Instant>,
    passed: Mutex<Millis>,
    ahead_ms: Mutex<i64>,
}

impl PausedClock {
    pub(super) fn new() -> Self {
        Self {
            start: START,
            begin: Some(Instant::now()),
            passed: Mutex::default(),
            ahead_ms: Mutex::new(0),
        }
    }

    /// Stands still until it is moved to a later time.
    pub(super) fn manual(start: Timestamp) -> Self {
        Self {
            start,
            begin: None,
            ..Self::new()
        }
    }

    /// Moves the wall clock.
    pub fn jump(&self, by_ms: i64) {
        *self.ahead_ms.lock() += by_ms;
    }
}

impl Clock for PausedClock {
    fn wall(&self) -> Timestamp {
        let passed = i64::try_from(self.monotonic().0).expect("a short run");
        Timestamp::from_millis(self.start.millis() + passed + *self.ahead_ms.lock())
    }

    fn monotonic(&self) -> Millis {
        let Some(begin) = self.begin else {
            return *self.passed.lock();
        };
        Millis(u64::try_from(begin.elapsed().as_millis()).expect("a short run"))
    }

    fn is_manual(&self) -> bool {
        self.begin.is_none()
    }

    fn move_to(&self, at: Timestamp) {
        let by = at.since(self.wall());
        self.passed.lock().0 += by.0;
    }
}

/// One node's clock: the shared clock plus the node's own offset.
pub(super) struct NodeClock {
    shared: Arc<PausedClock>,
    ahead_ms: Mutex<i64>,
}

impl NodeClock {
    pub(super) fn of(shared: &Arc<PausedClock>) -> Arc<Self> {
        Arc::new(Self {
            shared: Arc::clone(shared),
            ahead_ms: Mutex::new(0),
        })
    }

    pub(super) fn jump(&self, by_ms: i64) {
        *self.ahead_ms.lock() += by_ms;
    }
}

impl Clock for NodeClock {
    fn wall(&self) -> Timestamp {
        Timestamp::from_millis(self.shared.wall().millis() + *self.ahead_ms.lock())
    }

    fn monotonic(&self) -> Millis {
        self.shared.monotonic()
    }

    fn is_manual(&self) -> bool {
        self.shared.is_manual()
    }

    fn move_to(&self, at: Timestamp) {
        self.shared.move_to(at);
    }
}

/// A [`PeerClocks`] that returns the verdict set by the test.
pub(crate) struct FixedClockAgreement(Mutex<ClockAgreement>);

impl Default for FixedClockAgreement {
    fn default() -> Self {
        Self(Mutex::new(ClockAgreement::Alone))
    }
}

impl FixedClockAgreement {
    pub(super) fn set(&self, verdict: ClockAgreement) {
        *self.0.lock() = verdict;
    }
}

impl PeerClocks for FixedClockAgreement {
    fn compare(&self, _: Timestamp) -> ClockAgreement {
        *self.0.lock()
    }
}
