//! Converts between the cluster's two clocks. *Log time* is the replicated clock: the largest timestamp in the applied
//! Raft log. It never goes back, and measures durations. *Calendar time* is the time that users see and that schedules
//! follow. Correcting the wall clock changes only the offset between the two.
//!
//! The API installs the cluster's [`Corrections`] around each handler ([`Corrections::during`]), so code that builds a
//! response can call [`Timestamp::shown`].
//!
//! Invariants:
//! 1. Without a correction, both times are equal.
//! 2. A past log time is always displayed as the clock showed it at that moment.

use std::cell::RefCell;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Timestamp;

thread_local! {
    static IN_FORCE: RefCell<Option<Arc<Corrections>>> = const { RefCell::new(None) };
}

/// The history of clock corrections, oldest first. Each entry has the time on the cluster's replicated clock at which
/// it took effect, and how many milliseconds that clock was then ahead of the time shown to users.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Corrections(Vec<(Timestamp, i64)>);

impl Corrections {
    /// Maximum number of clock corrections kept. Timestamps before the oldest one are shown uncorrected.
    pub const MAX: usize = 64;

    /// How many milliseconds the cluster's replicated clock is currently ahead of the time shown to users.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.0.last().map_or(0, |(_, offset)| *offset)
    }

    /// Time of the latest correction, on the cluster's replicated clock.
    #[must_use]
    pub fn latest(&self) -> Option<Timestamp> {
        self.0.last().map(|(from, _)| *from)
    }

    /// Records that from `now` on, the cluster's replicated clock is `offset` milliseconds ahead of the time shown to
    /// users.
    pub fn push(&mut self, now: Timestamp, offset: i64) {
        if self.0.len() >= Self::MAX {
            self.0.remove(0);
        }
        self.0.push((now, offset));
    }

    /// Converts a time on the cluster's replicated clock to the corrected time that users see.
    #[must_use]
    pub fn shown(&self, at: Timestamp) -> Timestamp {
        let then = self.0.iter().rfind(|(from, _)| *from <= at);
        then.map_or(at, |(_, offset)| at.shifted(offset.saturating_neg()))
    }

    /// The earliest time that any later correction assigns to the moment `at` on the cluster's replicated clock. Returns
    /// `None` if the clock has not been corrected since.
    #[must_use]
    pub fn earliest_since(&self, at: Timestamp) -> Option<Timestamp> {
        let later = self.0.iter().filter(|(from, _)| *from >= at);
        later
            .map(|(_, offset)| at.shifted(offset.saturating_neg()))
            .min()
    }

    /// Converts a time as users see it to the cluster's replicated clock. If the clock showed the time twice, returns
    /// the later moment. If a correction skipped the time, returns the moment of that correction.
    #[must_use]
    pub fn logged(&self, at: Timestamp) -> Timestamp {
        let mut end = Timestamp::MAX;
        for (from, offset) in self.0.iter().rev() {
            if at.shifted(*offset) >= *from {
                return at.shifted(*offset).min(end);
            }
            end = *from;
        }
        at.min(end)
    }

    /// Runs `work` with `these` installed as the current thread's corrections.
    pub fn during<T>(these: Option<&Arc<Self>>, work: impl FnOnce() -> T) -> T {
        let Some(these) = these else { return work() };
        let outer = IN_FORCE.replace(Some(Arc::clone(these)));
        let done = work();
        IN_FORCE.set(outer);
        done
    }
}

impl Timestamp {
    /// Converts this time from the cluster's replicated clock to the time that users see, using the current thread's
    /// corrections. See [`Corrections::shown`].
    #[must_use]
    pub fn shown(self) -> Self {
        IN_FORCE.with_borrow(|these| these.as_ref().map_or(self, |these| these.shown(self)))
    }

    /// Converts this time, as users see it, to the cluster's replicated clock, using the current thread's corrections.
    /// See [`Corrections::logged`].
    #[must_use]
    pub fn logged(self) -> Self {
        IN_FORCE.with_borrow(|these| these.as_ref().map_or(self, |these| these.logged(self)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_past_is_shown_as_the_clock_showed_it() {
        let at = Timestamp::from_millis;
        let mut corrections = Corrections::default();
        corrections.push(at(100), 30);
        corrections.push(at(200), -50);
        let shown = [99, 100, 199, 200].map(|ms| corrections.shown(at(ms)).millis());
        assert_eq!(shown, [99, 70, 169, 250]);
        let logged = [69, 70, 169, 220, 251].map(|ms| corrections.logged(at(ms)).millis());
        assert_eq!(logged, [69, 100, 199, 200, 201]);
        let inside = Corrections::during(Some(&Arc::new(corrections)), || at(100).shown());
        assert_eq!((inside, at(100).shown()), (at(70), at(100)));
    }

    #[test]
    fn the_correction_past_the_limit_replaces_the_oldest() {
        let at = Timestamp::from_millis;
        let mut corrections = Corrections::default();
        for n in 1..=65 {
            corrections.push(at(1_000 * n), n);
        }
        let shown = [1_000, 2_000, 65_000].map(|ms| corrections.shown(at(ms)).millis());
        assert_eq!(shown, [1_000, 1_998, 64_935]);
    }
}
