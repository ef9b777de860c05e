//! Replacing a leader whose process has ended at once, instead of after its time-out.
//!
//! Purpose: a process that ends closes its connections, and its machine refuses new ones. Followers see that within a
//! millisecond; to notice the silence takes them most of a second. Callers: [`super::node`] starts it.
//! Invariants:
//! 1. This is about time only. Votes are asked for, given and counted as always, and no read relies on a leader's lease.
//! 2. A leader that lives is replaced only if the network tells a majority that it has ended: it refuses the pre-vote, and
//!    so does everybody who was not told.
//! 3. A network that tells so falsely costs one election in [`RaftSettings::early_election_pause`] at most: a node acts once
//!    a term, and not again before it has been told of nothing for that long.
//!
//! [`RaftSettings::early_election_pause`]: super::settings::RaftSettings::early_election_pause

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use openraft::raft::TransferLeaderRequest;
use tokio::time::Instant;

use super::node::Shared;
use super::runtime::NodeRuntime;
use super::{ConsensusStatus, Role};
use punctual_base::rt::TaskHandle;

/// Starts the task.
pub(super) fn start<R: NodeRuntime>(shared: &Arc<Shared<R>>) -> TaskHandle {
    let weak = Arc::downgrade(shared);
    let task = async move {
        // The term in which this node was told last, and when.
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
                    shared.transport.ended(leader, address)
                }
                _ => Box::pin(pending()),
            };
            drop(shared);
            tokio::select! {
                biased;
                _ = changed => continue,
                () = ended => {}
            }
            let Some(shared) = weak.upgrade() else {
                return;
            };
            let now = Instant::now();
            let before = told.replace((status.term, now));
            let pause = shared.settings.early_election_pause();
            if before.is_none_or(|(_, at)| now - at >= pause) {
                succeed(&shared, &status, now).await;
            }
        }
    };
    shared.rt.spawn("raft-detector", Box::pin(task))
}

/// Ends the lease of the leader that `status` names, here, and stands for election when it is this node's turn.
async fn succeed<R: NodeRuntime>(shared: &Shared<R>, status: &ConsensusStatus, told: Instant) {
    let Some(leader) = status.leader else {
        return;
    };
    let metrics = shared.metrics();
    if (metrics.current_term, metrics.current_leader) != (status.term, status.leader) {
        return;
    }
    tracing::info!(leader, term = status.term, "the leader's process has ended");
    // By number, so that two do not stand at once. Who lacks an entry, or asks somebody who has not been told yet, is refused,
    // which changes nothing: the next one stands, and so on in rounds, until the ordinary time-out is near.
    let others = status.members.voters.keys().filter(|id| **id != leader);
    let others: Vec<u64> = others.copied().collect();
    let mut turn = others.iter().take_while(|id| **id != shared.id).count();
    let patience = Duration::from_millis(shared.settings.election_min_ms);
    while told.elapsed() < patience && shared.metrics().vote == metrics.vote {
        // Again and again: what the leader sent last may be read after its end was seen, and renews its lease. The library ends
        // a lease early only for a leader that hands over; to whom matters only to that node.
        let handed_over = TransferLeaderRequest::new(metrics.vote, leader, None);
        let ended = shared.raft.handle_transfer_leader(handed_over).await;
        if ended.is_err() {
            return;
        }
        if told.elapsed() >= shared.settings.succession_wait(turn) && shared.recall.is_done() {
            if shared.raft.trigger().elect(true).await.is_err() {
                return;
            }
            turn += others.len();
        }
        tokio::time::sleep(shared.settings.succession_step()).await;
    }
}
