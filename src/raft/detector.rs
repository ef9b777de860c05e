//! Replacing a leader sooner than the library would: at once when its process has ended, else when its lease has.
//!
//! Purpose: a process that ends closes its connections, and its machine refuses new ones. Followers see that within a
//! millisecond; of a machine that vanishes they notice only the silence, and the library would wait for a drawn time-out on top
//! of the lease. Callers: [`super::node`] starts it.
//! Invariants:
//! 1. This is about time only. Votes are asked for, given and counted as always, and no read relies on a leader's lease.
//! 2. A leader that lives is replaced only if the network tells a majority that it has ended, or they have not heard
//!    it for a whole lease: it refuses the pre-vote, and
//!    so does everybody who was not told.
//! 3. A network that tells so falsely costs one election in [`RaftSettings::early_election_pause`] at most: a node acts once
//!    a term, and not again before it has been told of nothing for that long.
//!
//! [`RaftSettings::early_election_pause`]: super::settings::RaftSettings::early_election_pause

use std::future::pending;
use std::sync::{Arc, Weak};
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
                () = watch_silence(&weak, &status), if status.role == Role::Follower => return,
            }
            let Some(shared) = weak.upgrade() else {
                return;
            };
            let now = Instant::now();
            let before = told.replace((status.term, now));
            let pause = shared.settings.early_election_pause();
            if before.is_none_or(|(_, at)| now - at >= pause) {
                succeed(&shared, &status, Sign::Ended).await;
            }
        }
    };
    shared.rt.spawn("raft-detector", Box::pin(task))
}

/// Why a leader is taken for dead.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sign {
    Ended,
    Silent,
}

/// Stands for election once in each silence that outlasts the leader's lease. Returns when the node is gone.
async fn watch_silence<R: NodeRuntime>(weak: &Weak<Shared<R>>, status: &ConsensusStatus) {
    let (mut watched_since, mut stood_for) = (Instant::now(), None);
    while let Some(shared) = weak.upgrade() {
        let (heard, settings) = (*shared.heard.lock(), &shared.settings);
        let since = heard.map_or(watched_since, |(_, at)| at.max(watched_since));
        let lease_end = since + Duration::from_millis(settings.election_max_ms);
        if lease_end <= Instant::now() {
            if std::mem::replace(&mut stood_for, heard) != heard {
                succeed(&shared, status, Sign::Silent).await;
            }
            watched_since = Instant::now();
            continue;
        }
        let beat = settings.heartbeat_deadline();
        drop(shared);
        tokio::time::sleep_until(lease_end).await;
        // This node stood still itself: what the leader said meanwhile has not been read yet.
        if lease_end.elapsed() > beat {
            tokio::time::sleep(beat).await;
        }
    }
}

/// Stands for election when it is this node's turn to follow the leader that `status` names.
async fn succeed<R: NodeRuntime>(shared: &Shared<R>, status: &ConsensusStatus, sign: Sign) {
    let (told, heard) = (Instant::now(), *shared.heard.lock());
    let Some(leader) = status.leader else {
        return;
    };
    let metrics = shared.metrics();
    if (metrics.current_term, metrics.current_leader) != (status.term, status.leader) {
        return;
    }
    match sign {
        Sign::Ended => tracing::info!(leader, term = status.term, "the leader's process has ended"),
        Sign::Silent => tracing::info!(
            leader,
            term = status.term,
            "the leader has stopped sending heartbeats"
        ),
    }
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
        let goes_on = match sign {
            Sign::Ended => shared
                .raft
                .handle_transfer_leader(handed_over)
                .await
                .is_ok(),
            Sign::Silent => *shared.heard.lock() == heard,
        };
        if !goes_on {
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
