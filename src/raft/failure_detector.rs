//! Detects a failed leader and starts an election sooner than openraft would.
//!
//! When the leader's process exits, its connections close and its machine refuses new ones. Followers notice within a
//! millisecond. If its machine disappears, followers act as soon as the leader's lease ends, where openraft would add a
//! random timeout.
//!
//! Invariants:
//! 1. This only affects timing. Voting works as usual, and no read relies on a leader's lease.
//! 2. A live leader is replaced only if a majority sees it as exited, or hears nothing from it for a whole lease. The
//!    leader and all other nodes reject the pre-vote.
//! 3. False exit signals cause at most one election per [`RaftSettings::early_election_pause`]. A node acts once per
//!    term, and only if it has had no signal for that long.
//!
//! [`RaftSettings::early_election_pause`]: super::settings::RaftSettings::early_election_pause

use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use tokio::time::Instant;

use super::node::SharedRaftState;
use super::runtime::NodeRuntime;
use super::{ConsensusStatus, Role};
use punctual_base::rt::TaskHandle;

/// Starts the task that watches the leader.
pub(super) fn start<R: NodeRuntime>(shared: &Arc<SharedRaftState<R>>) -> TaskHandle {
    let weak = Arc::downgrade(shared);
    let task = async move {
        // The term and time of the last signal that the leader had exited.
        let mut told: Option<(u64, Instant)> = None;
        loop {
            let Some(shared) = weak.upgrade() else {
                return;
            };
            let status = shared.status();
            let changed = shared.changes.above(status.revision);
            let is_news = told.is_none_or(|(term, _)| term < status.term);
            let ended = match (status.role, status.leader, status.leader_address()) {
                (Role::Follower, Some(leader), Some(address)) if is_news => {
                    shared.transport.wait_for_exit(leader, address)
                }
                _ => Box::pin(pending()),
            };
            drop(shared);
            tokio::select! {
                biased;
                _ = changed => continue,
                () = ended => {}
                () = watch_silence(&weak, &status), if status.role == Role::Follower => return,
            }
            let Some(shared) = weak.upgrade() else {
                return;
            };
            let now = Instant::now();
            let before = told.replace((status.term, now));
            let pause = shared.settings.early_election_pause();
            if before.is_none_or(|(_, at)| now - at >= pause) {
                replace_leader(&shared, &status, FailureSignal::Ended).await;
            }
        }
    };
    shared.rt.spawn("raft-detector", Box::pin(task))
}

/// The reason why a leader is considered dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FailureSignal {
    Ended,
    Silent,
}

/// Starts an election once each time that the leader is silent for longer than its lease. Returns when this node is
/// dropped.
async fn watch_silence<R: NodeRuntime>(weak: &Weak<SharedRaftState<R>>, status: &ConsensusStatus) {
    let (mut watched_since, mut stood_for) = (Instant::now(), None);
    while let Some(shared) = weak.upgrade() {
        let (heard, settings) = (*shared.leader_contact.lock(), &shared.settings);
        let since = heard.map_or(watched_since, |(_, at)| at.max(watched_since));
        let lease_end = since + Duration::from_millis(settings.election_max_ms);
        if lease_end <= Instant::now() {
            if std::mem::replace(&mut stood_for, heard) != heard {
                replace_leader(&shared, status, FailureSignal::Silent).await;
            }
            watched_since = Instant::now();
            continue;
        }
        let beat = settings.heartbeat_deadline();
        drop(shared);
        tokio::time::sleep_until(lease_end).await;
        // This node was stalled itself, so allow time to read heartbeats that arrived meanwhile.
        if lease_end.elapsed() > beat {
            tokio::time::sleep(beat).await;
        }
    }
}

/// Waits for this node's turn, then starts an election to replace the leader in `status`.
async fn replace_leader<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    status: &ConsensusStatus,
    sign: FailureSignal,
) {
    let (told, heard) = (Instant::now(), *shared.leader_contact.lock());
    let Some(leader) = status.leader else {
        return;
    };
    let metrics = shared.metrics();
    if (metrics.current_term, metrics.current_leader) != (status.term, status.leader) {
        return;
    }
    match sign {
        FailureSignal::Ended => {
            tracing::info!(leader, term = status.term, "the leader's process has ended")
        }
        FailureSignal::Silent => tracing::info!(
            leader,
            term = status.term,
            "the leader has stopped sending heartbeats"
        ),
    }
    // Voters take turns by id, to avoid split votes. A candidate fails harmlessly if its log is behind or the others
    // have not noticed the failure yet. The next one then tries, round after round, until the ordinary election timeout
    // is near.
    let others = status.members.voters.keys().filter(|id| **id != leader);
    let others: Vec<u64> = others.copied().collect();
    let mut turn = others.iter().take_while(|id| **id != shared.id).count();
    let patience = Duration::from_millis(shared.settings.election_min_ms);
    while told.elapsed() < patience && shared.metrics().vote == metrics.vote {
        // openraft ends a leader's lease early only on a leadership transfer, so simulate one; its target matters only
        // to the target node. Repeat it, because a message from the dead leader that is read late renews the lease.
        let handed_over = TransferLeaderRequest::new(metrics.vote, leader, None);
        let goes_on = match sign {
            FailureSignal::Ended => shared
                .raft
                .handle_transfer_leader(handed_over)
                .await
                .is_ok(),
            FailureSignal::Silent => *shared.leader_contact.lock() == heard,
        };
        if !goes_on {
            return;
        }
        if told.elapsed() >= shared.settings.succession_wait(turn)
            && shared.data_loss_check.is_done()
        {
            if shared.raft.trigger().elect(true).await.is_err() {
                return;
            }
            turn += others.len();
        }
        tokio::time::sleep(shared.settings.succession_step()).await;
    }
}
