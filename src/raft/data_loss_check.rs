//! Asks the other nodes at startup whether this node has lost data.
//!
//! Raft is safe only if no node forgets its vote or acknowledged entries. A data directory restored from an old copy
//! has forgotten both, yet looks consistent. So nodes remember how far each other's logs reached, and a starting node
//! asks them before it votes or acknowledges. If no node that remembers is reachable, [`super::lost_entries`] detects
//! the loss later.
//!
//! Invariants:
//! 1. A node only reports entries that are committed and on its disk, because no leader can remove those.
//! 2. Until all others have responded or [`CHECK_TIMEOUT`] has passed, a restarted node does not vote, start elections
//!    or accept entries.
//! 3. If the directory is known to be a copy, the node waits for all voters without a timeout. A silent voter may be
//!    the only one with the missing data.
//! 4. A node saves a report of its loss before it stops. Otherwise a supervisor could restart it while the reporting node
//!    is unreachable, and its vote could elect a leader that lacks committed entries.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use super::message::Request;
use super::node::SharedRaftState;
use super::peer_polling;
use super::runtime::NodeRuntime;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::rt::TaskHandle;
use punctual_store::log::LogStatus;
use punctual_store::log::high_water_mark::Witnessed;
use punctual_store::log::peer_positions::PeerLogPositions;

type NodeAddresses = BTreeMap<u64, super::NodeAddress>;

/// How long a starting node waits for the other nodes to respond.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before unresponsive nodes are asked again.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Records whether the startup check for data loss has passed, so that this node may take part in Raft.
pub(super) struct DataLossCheck {
    is_done: AtomicBool,
}

impl DataLossCheck {
    /// The check passes immediately if the log is empty, the directory is not a copy, and node `id` has saved no loss.
    pub(super) fn new(id: u64, status: &LogStatus, saved: &PeerLogPositions) -> Self {
        let is_empty = status.vote.is_none() && status.last.is_none();
        let has_loss = saved.position_of(id).check(status).is_err();
        Self {
            is_done: AtomicBool::new(is_empty && !saved.is_copy() && !has_loss),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done.load(Ordering::Acquire)
    }
}

/// Whether `request` must be rejected because it needs a vote or acknowledgement and the check has not passed yet.
pub(super) fn must_wait<R: NodeRuntime>(shared: &SharedRaftState<R>, request: &Request) -> bool {
    let takes_part = matches!(
        request,
        Request::Append { .. }
            | Request::Vote { .. }
            | Request::Transfer { .. }
            | Request::SnapshotBegin { .. }
    );
    takes_part && !shared.data_loss_check.is_done()
}

/// This node's durable vote, and its last log index that is both durable and committed.
pub(super) fn own_progress<R: NodeRuntime>(shared: &SharedRaftState<R>) -> Witnessed {
    let durable = shared.log.durable();
    Witnessed {
        vote: durable.vote,
        last: durable.last.min(shared.status().committed),
    }
}

/// The highest vote and log index that `node` is known to have had. On the leader, this includes its latest
/// acknowledgement.
pub(super) fn progress_of<R: NodeRuntime>(shared: &SharedRaftState<R>, node: u64) -> Witnessed {
    let status = shared.status();
    let acknowledged = status.replicated.get(&node).copied().flatten();
    shared.peer_progress.position_of(node).merge_max(Witnessed {
        vote: None,
        last: acknowledged.min(status.committed),
    })
}

/// Stops this node if node `by` remembers a later vote or log index than this node now has. If `by` is this node,
/// `remembered` is a report that it has saved.
pub(super) fn check<R: NodeRuntime>(shared: &SharedRaftState<R>, by: u64, remembered: Witnessed) {
    let Ok(status) = shared.log.status() else {
        return; // The log has failed, which already stops Raft.
    };
    if let Err(loss) = remembered.check(&status)
        && !planted("old_copy_takes_part")
    {
        // The write may be slow, and this node must not vote meanwhile.
        shared
            .data_loss_check
            .is_done
            .store(false, Ordering::Release);
        shared.raft.runtime_config().elect(false);
        shared.peer_progress.record(shared.id, remembered);
        if let Err(fault) = R::blocking(|| shared.peer_progress.write()) {
            tracing::error!(%fault, "cannot record that this node has lost data; do not start it again");
        }
        let witness = match by == shared.id {
            true => "according to the file `remembered`, another node".to_owned(),
            false => format!("node {by}"),
        };
        let fault = Fault::Lost(format!(
            "{witness} has seen newer data from this node than its data directory holds, so the directory may be an old copy. \
             If the right directory still exists, start with that one. Otherwise: {loss}"
        ));
        shared.stop.because(&fault);
    }
}

fn check_saved_report<R: NodeRuntime>(shared: &SharedRaftState<R>) {
    check(
        shared,
        shared.id,
        shared.peer_progress.position_of(shared.id),
    );
}

/// Starts the task that runs the check, and then lets this node take part in Raft.
pub(super) fn start<R: NodeRuntime>(shared: &Arc<SharedRaftState<R>>) -> TaskHandle {
    let weak = Arc::downgrade(shared);
    let task = async move {
        let Some(shared) = weak
            .upgrade()
            .filter(|shared| !shared.data_loss_check.is_done())
        else {
            return;
        };
        let _some_are_silent =
            tokio::time::timeout(CHECK_TIMEOUT, ask_all(&shared, peer_polling::others)).await;
        check_saved_report(&shared);
        if shared.peer_progress.is_copy()
            && !planted("copy_does_not_wait")
            && let Err(fault) = adopt_copy(&shared).await
        {
            shared.stop.because(&fault);
        }
        // Another task may have received a report during the wait, and still be saving it.
        check_saved_report(&shared);
        if !shared.stop.is_stopping() {
            shared
                .data_loss_check
                .is_done
                .store(true, Ordering::Release);
            shared.raft.runtime_config().elect(true);
        }
    };
    shared.rt.spawn("raft-recall", Box::pin(task))
}

fn other_voters<R: NodeRuntime>(shared: &SharedRaftState<R>) -> NodeAddresses {
    let mut voters = shared.status().members.voters;
    voters.remove(&shared.id);
    voters
}

async fn adopt_copy<R: NodeRuntime>(shared: &SharedRaftState<R>) -> Result<(), Fault> {
    // Wait for Raft to publish its first status, because the member list is empty until then.
    while shared.log.status()?.last.is_some() && shared.status().last_log.is_none() {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    if !other_voters(shared).is_empty() {
        tracing::warn!(
            "this data directory is a copy, so the node waits until all other voters have confirmed that it is up to date. A voter that is gone for good cannot confirm that. If you are sure that this node has not run since the copy was made, delete the file `remembered` in the data directory and start again"
        );
        ask_all(shared, other_voters).await;
        // After a crash, the others' records may be a minute old. So give them time to elect a leader, which has every
        // entry.
        tokio::time::sleep(shared.settings.leader_silence() * 3).await;
    }
    if !shared.stop.is_stopping() {
        shared.peer_progress.adopt();
    }
    R::blocking(|| shared.peer_progress.write())
}

/// Polls the nodes that `whom` selects until all have responded.
async fn ask_all<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    whom: fn(&SharedRaftState<R>) -> NodeAddresses,
) {
    // Wait for Raft to publish its first status, because the member list is empty until then.
    let mut watching = shared.raft.metrics();
    while shared.status().last_log.is_none() && shared.status().term == 0 {
        if watching.changed().await.is_err() {
            return;
        }
    }
    let mut silent = whom(shared);
    loop {
        let asked = silent
            .iter()
            .map(|(id, at)| peer_polling::poll_peer(shared, *id, at));
        for (answer, _) in futures::future::join_all(asked).await.into_iter().flatten() {
            silent.remove(&answer.node);
        }
        if silent.is_empty() {
            return;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_log_skips_the_check_unless_this_node_has_saved_a_loss() {
        let saved = PeerLogPositions::default();
        let position = Witnessed {
            vote: None,
            last: Some(9),
        };
        saved.record(2, position);
        let is_skipped = |id| DataLossCheck::new(id, &LogStatus::default(), &saved).is_done();
        assert!(is_skipped(1) && !is_skipped(2));
    }
}
