//! Fuller entries for callers that call again as soon as they are answered.
//!
//! Purpose: an entry costs as much as a dozen small commands. Such callers fall into two groups that take turns, one in the log
//! and one on its way back; waiting a moment for those just answered makes them one. Callers: the office.
//! Invariants: nothing waits unless one entry has just answered [`CROWD`] callers, and then for [`WAIT`] at most; where callers
//! do not come back, ever fewer entries wait for them.

use std::time::Duration;

use tokio::time::Instant;

/// Callers in one entry from which on they are waited for.
const CROWD: usize = 4;
/// Commands beside which the entry's own cost hardly counts.
const FULL: usize = 32;
/// The timer rounds it up to the next millisecond.
const WAIT: Duration = Duration::from_millis(1);
/// Most entries between two waits that were in vain.
const SHY_MAX: u32 = 256;

#[derive(Debug, Default)]
pub(crate) struct Gathering {
    /// For how many commands, until when.
    waits: Option<(usize, Instant)>,
    /// Grows with waits in vain, and shrinks with the others.
    shy: u32,
    /// Entries until the next wait.
    skip: u32,
}

impl Gathering {
    /// An entry has answered `callers`; its commands and those that wait are `commands`.
    pub(crate) fn answered(&mut self, callers: usize, commands: usize) {
        self.skip = self.skip.saturating_sub(1);
        if callers >= CROWD && self.skip == 0 && self.waits.is_none() {
            self.waits = Some((commands.min(FULL), Instant::now() + WAIT));
        }
    }

    /// Whether `waiting` commands shall wait for more.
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
