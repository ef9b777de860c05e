//! Measures the log's syncs, so that a slow disk neither causes elections nor prevents them from finishing.
//!
//! An election takes four syncs in a row: the candidate and the voters each save the vote, and then the result.
//! openraft's timers keep running meanwhile, so with slow disks each election would be cut short by the next. A node
//! therefore neither requests nor grants pre-votes while it saves a vote, and for twice as long afterwards. Every
//! majority includes a node that the running election needs, so no node has to know how slow the others are.
//!
//! Invariant: only a saved vote starts a pause, so failed pre-votes during a partition delay nothing.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// A sync that takes this long would delay heartbeats noticeably if Raft's thread waited for it.
const SLOW: Duration = Duration::from_millis(100);
/// Limits the pause after a disk has hung.
const PAUSE_MAX: Duration = Duration::from_secs(6);

#[derive(Clone, Copy, Default)]
enum VoteState {
    #[default]
    Idle,
    Saving,
    PausedUntil(Instant),
}

#[derive(Default)]
pub(super) struct SlowDisk {
    vote: Mutex<VoteState>,
    is_slow: AtomicBool,
}

impl SlowDisk {
    pub(super) fn note_append(&self, took: Duration) {
        self.is_slow.store(took >= SLOW, Ordering::Relaxed);
    }

    /// Whether the latest append was slow.
    pub(super) fn is_slow(&self) -> bool {
        self.is_slow.load(Ordering::Relaxed)
    }

    /// Runs `save`, which writes a vote. openraft saves one vote at a time, and never cancels that.
    pub(super) async fn save_vote<T>(&self, save: impl Future<Output = T>) -> T {
        let began = Instant::now();
        *self.vote.lock() = VoteState::Saving;
        let saved = save.await;
        let pause = (began.elapsed() * 2).min(PAUSE_MAX);
        *self.vote.lock() = VoteState::PausedUntil(Instant::now() + pause);
        saved
    }

    pub(super) fn pauses_elections(&self) -> bool {
        let state = *self.vote.lock();
        match state {
            VoteState::Idle => false,
            VoteState::Saving => true,
            VoteState::PausedUntil(end) => Instant::now() < end,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::sleep;

    #[tokio::test(start_paused = true)]
    async fn the_pause_follows_the_latest_sync_up_to_a_limit() {
        let (disk, ms) = (SlowDisk::default(), Duration::from_millis);
        for (sync, expected) in [(300, 600), (3_600_000, 6_000), (2, 4)] {
            disk.save_vote(sleep(ms(sync))).await;
            sleep(ms(expected - 1)).await;
            assert!(disk.pauses_elections());
            sleep(ms(1)).await;
            assert!(!disk.pauses_elections());
        }
    }
}
