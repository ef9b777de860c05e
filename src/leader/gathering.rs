//! Briefly delays a log entry, so that clients who send a new request right after each response share one entry.
//!
//! An entry costs as much as a dozen small commands. Without the delay, such clients split into two alternating groups:
//! one is being committed while the other receives its responses.
//!
//! Invariants:
//! 1. A delay only follows an entry that served at least [`CALLERS_MIN`] clients, and lasts at most [`WAIT`].
//! 2. If the clients do not return, delays become increasingly rare.

use std::time::Duration;

use tokio::time::Instant;

/// Minimum number of clients in one entry for the next entry to wait for them.
const CROWD: usize = 4;
/// With this many commands, an entry's fixed cost is negligible, so waiting stops.
const FULL: usize = 32;
/// Maximum delay. The timer rounds it up to the next millisecond.
const WAIT: Duration = Duration::from_millis(1);
/// Maximum number of entries proposed without delay after a wait timed out.
const SHY_MAX: u32 = 256;

#[derive(Debug, Default)]
pub(crate) struct Gathering {
    /// The current wait: the number of commands to collect, and the deadline.
    waits: Option<(usize, Instant)>,
    /// Doubles when a wait times out, and halves when a wait succeeds.
    shy: u32,
    /// Entries until the next wait.
    skip: u32,
}

impl Gathering {
    /// Records that an entry served `callers` clients. `commands` counts the entry's commands plus those queued.
    pub(crate) fn answered(&mut self, callers: usize, commands: usize) {
        self.skip = self.skip.saturating_sub(1);
        if callers >= CROWD && self.skip == 0 && self.waits.is_none() {
            self.waits = Some((commands.min(FULL), Instant::now() + WAIT));
        }
    }

    /// Whether to delay the next entry, given that `waiting` commands are queued.
    pub(crate) fn holds(&mut self, waiting: usize) -> bool {
        match self.waits {
            None => return false,
            Some((wanted, _)) if waiting >= wanted => self.shy /= 2,
            Some((_, until)) if Instant::now() < until => return true,
            Some(_) => {
                self.shy = (2 * self.shy + 1).min(SHY_MAX);
                self.skip = self.shy;
            }
        }
        self.waits = None;
        false
    }

    /// When the wait ends at the latest.
    pub(crate) fn until(&self) -> Option<Instant> {
        self.waits.map(|(_, until)| until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_crowd_is_waited_for_and_a_lone_caller_is_not() {
        let mut gathering = Gathering::default();
        gathering.answered(1, 20);
        assert!(!gathering.holds(1));
        gathering.answered(8, 16);
        assert!(gathering.holds(15));
        assert!(!gathering.holds(16));
        assert!(!gathering.holds(1));
    }

    #[tokio::test(start_paused = true)]
    async fn callers_that_do_not_come_back_are_rarely_waited_for() {
        let (mut gathering, mut waits) = (Gathering::default(), 0);
        for _ in 0..2_000 {
            gathering.answered(8, 16);
            waits += usize::from(gathering.holds(8));
            tokio::time::advance(WAIT).await;
            assert!(!gathering.holds(8));
        }
        assert!((5..20).contains(&waits), "{waits}");
    }
}
