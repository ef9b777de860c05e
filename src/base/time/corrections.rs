//! Two readings of one clock: *log time*, which never goes back and measures durations, and *calendar time*, which people see.
//!
//! Purpose: a wall clock that is set right moves the offset between the two, and nothing else.
//! Callers: `state` and `leader` convert with the [`Corrections`] of the cluster's row. The API puts those in force around
//! each handler ([`Corrections::during`]), so that whatever makes an answer can use [`Timestamp::shown`].
//! Invariants:
//! 1. Without a correction both readings are equal.
//! 2. A log time that has passed is shown for ever as the clock showed it then.

use std::cell::RefCell;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::Timestamp;

thread_local! {
    static IN_FORCE: RefCell<Option<Arc<Corrections>>> = const { RefCell::new(None) };
}

/// From which log time on calendar time is how many milliseconds behind it; oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Corrections(Vec<(Timestamp, i64)>);

impl Corrections {
    /// Corrections kept. Log times before the oldest one are shown as they are.
    pub const MAX: usize = 64;

    /// Log time minus calendar time, now.
    #[must_use]
    pub fn offset(&self) -> i64 {
        self.0.last().map_or(0, |(_, offset)| *offset)
    }

    /// Log time of the latest one.
    #[must_use]
    pub fn latest(&self) -> Option<Timestamp> {
        self.0.last().map(|(from, _)| *from)
    }

    /// Sets the offset from log time `now` on.
    pub fn push(&mut self, now: Timestamp, offset: i64) {
        if self.0.len() >= Self::MAX {
            self.0.remove(0);
        }
        self.0.push((now, offset));
    }

    /// The calendar time of a log time.
    #[must_use]
    pub fn shown(&self, at: Timestamp) -> Timestamp {
        let then = self.0.iter().rfind(|(from, _)| *from <= at);
        then.map_or(at, |(_, offset)| at.shifted(offset.saturating_neg()))
    }

    /// The log time of a calendar time: the later one if the clock showed it twice, that of the correction if it never did.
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

    /// Runs `work` with `these` in force on this thread.
    pub fn during<T>(these: Option<&Arc<Self>>, work: impl FnOnce() -> T) -> T {
        let Some(these) = these else { return work() };
        let outer = IN_FORCE.replace(Some(Arc::clone(these)));
        let done = work();
        IN_FORCE.set(outer);
        done
    }
}

impl Timestamp {
    /// [`Corrections::shown`] by those in force.
    #[must_use]
    pub fn shown(self) -> Self {
        IN_FORCE.with_borrow(|these| these.as_ref().map_or(self, |these| these.shown(self)))
    }

    /// [`Corrections::logged`] by those in force.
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
}
