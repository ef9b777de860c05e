//! Tracks whether work that may block on the disk has recently been fast enough to run on an async thread.
//!
//! Invariant: the result decides only where the work runs, never what it does.

use std::time::Duration;

/// Work that takes longer than this on average runs on a separate thread, so that it does not block async tasks.
const QUICK: Duration = Duration::from_millis(2);

/// A moving average of how long one kind of work takes.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace(Duration);

impl Pace {
    /// Adds a measured duration to the average, whichever thread ran the work.
    pub fn note(&mut self, took: Duration) {
        self.0 = self.0.saturating_sub(self.0 / 16).saturating_add(took / 16);
    }

    /// Whether the average is low enough for an async thread. True before the first measurement.
    #[must_use]
    pub fn is_quick(self) -> bool {
        self.0 < QUICK
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_stall_counts_at_once_and_is_forgotten_slowly() {
        let mut pace = Pace::default();
        pace.note(Duration::from_millis(10));
        assert!(pace.is_quick());
        pace.note(Duration::from_secs(1));
        let until_quick = (0..1_000).position(|_| {
            pace.note(Duration::from_micros(200));
            pace.is_quick()
        });
        assert!(matches!(until_quick, Some(40..80)), "{until_quick:?}");
    }
}
