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
const CALLERS_MIN: usize = 4;
/// With this many commands, an entry's fixed cost is negligible, so waiting stops.
const FULL: usize = 32;
/// Maximum delay. The timer rounds it up to the next millisecond.
const WAIT: Duration = Duration::from_millis(1);
/// Maximum number of entries proposed without delay after a wait timed out.
const BACKOFF_MAX: u32 = 256;

#[derive(Debug, Default)]
pub(crate) struct BatchDelay {
    /// The current wait: the number of commands to collect, and the deadline.
    waits: Option<(usize, Instant)>,
    /// Number of log entries to propose without delay after a wait times out. It doubles on each timeout, and halves
    /// when a wait succeeds.
    backoff: u32,
    /// Number of log entries left to propose without delay.
    skip: u32,
}

impl BatchDelay {
    /// Records that an entry served `callers` clients. `commands` counts the entry's commands plus those queued.
    pub(crate) fn record_entry(&mut self, callers: usize, commands: usize) {
        self.skip = self.skip.saturating_sub(1);
        if callers >= CALLERS_MIN && self.skip == 0 && self.waits.is_none() {
            self.waits = Some((commands.min(FULL), Instant::now() + WAIT));
        }
    }

    /// Whether to delay the next entry, given that `waiting` commands are queued.
    pub(crate) fn should_wait(&mut self, waiting: usize) -> bool {
        match self.waits {
            None => return false,
            Some((wanted, _)) if waiting >= wanted => self.backoff /= 2,
            Some((_, until)) if Instant::now() < until => return true,
            Some(_) => {
                self.backoff = (2 * self.backoff + 1).min(BACKOFF_MAX);
                self.skip = self.backoff;
            }
        }
        self.waits = None;
        false
    }

    /// How many more commands must arrive before the leader stops waiting to fill a log entry. `waiting` is the number
    /// already queued. Returns `None` if the leader is not waiting.
    pub(crate) fn missing(&self, waiting: usize) -> Option<usize> {
        self.waits.map(|(wanted, _)| wanted.saturating_sub(waiting))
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
    async fn an_entry_waits_for_many_callers_but_not_for_one() {
        let mut gathering = BatchDelay::default();
        gathering.record_entry(1, 20);
        assert!(!gathering.should_wait(1));
        gathering.record_entry(8, 16);
        assert!(gathering.should_wait(15));
        assert_eq!(gathering.missing(15), Some(1));
        assert!(!gathering.should_wait(16));
        assert_eq!(gathering.missing(0), None);
        assert!(!gathering.should_wait(1));
    }

    #[tokio::test(start_paused = true)]
    async fn callers_that_do_not_come_back_are_rarely_waited_for() {
        let (mut gathering, mut waits) = (BatchDelay::default(), 0);
        for _ in 0..2_000 {
            gathering.record_entry(8, 16);
            waits += usize::from(gathering.should_wait(8));
            tokio::time::advance(WAIT).await;
            assert!(!gathering.should_wait(8));
        }
        assert!((5..20).contains(&waits), "{waits}");
    }
}
