//! Tells a follower when to stop waiting for a response from its leader. A crashed or frozen machine closes no
//! connections, so requests would otherwise wait for their whole deadline.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, sleep_until};

use super::node::SharedRaftState;
use super::peer_health::MemberFault;
use super::runtime::NodeRuntime;

#[derive(Default)]
pub(super) struct LeaderChanges {
    /// Wakes requests after a change. `RevisionCounter` would keep a waker for every request that has finished.
    pub(super) signal: Notify,
    /// The latest term whose leader announced a transfer.
    pub(super) transferred_term: AtomicU64,
    /// The term and id of the newest leader that has sent entries or a heartbeat.
    pub(super) newest: Mutex<(u64, u64)>,
}

impl<R: NodeRuntime> SharedRaftState<R> {
    fn term_and_leader(&self) -> (u64, Option<u64>) {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        (metrics.current_term, metrics.current_leader)
    }

    pub(super) fn latest_leader(&self) -> Option<u64> {
        let ((term, known), (newest_term, newest)) =
            (self.term_and_leader(), *self.leaders.newest.lock());
        if newest_term > term {
            Some(newest)
        } else {
            known
        }
    }

    /// Whether a request is not worth sending, because this node cannot connect to `leader`, or `leader` neither sends
    /// heartbeats nor answers polls.
    pub(super) fn is_out_of_reach(&self, leader: u64) -> bool {
        let heard = *self.leader_contact.lock();
        self.transport.is_unreachable(leader)
            || (heard.is_some_and(|(_, at)| at.elapsed() >= self.settings.leader_silence())
                && self.health.fault_of(leader) == Some(MemberFault::Silent))
    }

    /// Resolves when no response can be expected from `leader` any more.
    pub(super) async fn loss_of(&self, leader: u64) {
        tokio::select! {
            biased;
            () = self.replacement_of(leader) => {}
            () = self.silence_of(leader) => {}
        }
    }

    /// Resolves when another node leads, unless `leader` handed over. In that case, it is alive and will respond.
    async fn replacement_of(&self, leader: u64) {
        let (term, _) = self.term_and_leader();
        loop {
            let mut changed = pin!(self.leaders.signal.notified());
            changed.as_mut().enable();
            if self.term_and_leader().1.is_some_and(|now| now != leader) {
                // The announcement of a transfer can arrive after its result.
                sleep(self.settings.heartbeat_deadline()).await;
                if self.leaders.transferred_term.load(Ordering::Relaxed) < term {
                    return;
                }
            }
            changed.await;
        }
    }

    /// Resolves when `leader` has been silent for long enough to have been replaced.
    async fn silence_of(&self, leader: u64) {
        let (allowed, asked) = (self.settings.leader_silence(), Instant::now());
        loop {
            let heard = *self.leader_contact.lock();
            let last = match heard {
                Some((who, at)) if who == leader => at.max(asked),
                _ => asked,
            };
            if last.elapsed() >= allowed {
                return;
            }
            sleep_until(last + allowed).await;
        }
    }
}
