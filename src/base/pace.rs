//! Whether work that may wait for the disk has lately been quick enough to do on an async thread.
//!
//! Callers: the log for its syncs, `raft` for apply. Invariant: this decides where work runs, never what it does.

use std::time::Duration;

/// A moving average above this sends the work to another thread.
const QUICK: Duration = Duration::from_millis(2);

/// The recent durations of one kind of work.
#[derive(Clone, Copy, Debug, Default)]
pub struct Pace(Duration);

impl Pace {
    /// Counts one more duration, wherever the work ran.
    pub fn note(&mut self, took: Duration) {
        self.0 = self.0.saturating_sub(self.0 / 16).saturating_add(took / 16);
    }

    /// True until something else is noted.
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
