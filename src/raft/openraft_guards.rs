//! Guards against the bugs of openraft 0.10.0-alpha.37 that 0.10.2 fixes. That version does not resolve, because the
//! `openraft-rt` that it needs is missing from the registry. After the upgrade, remove this module and its calls.
//!
//! | Bug | Guard |
//! |---|---|
//! | An append pairs an old term with a newer commit index | [`is_term_over`] |
//! | An append skips entries that were purged while it was read | [`has_gap`] |
//! | A skipped or repeated snapshot is acknowledged before it is durable | [`install_snapshot`] |
//! | Applying overtakes a queued snapshot, and panics | [`install_snapshot`] |
//! | A snapshot that ends inside the log moves the log's progress backwards | [`install_snapshot`] |
//! | A new leader changes the membership before its first commit | [`after_first_commit`] |
//! | A leader never resumes after a failed transfer | [`first_responding`] |
//! | One rejection cancels a pre-vote and resets the election timer | [`pre_vote_response`] |
//! | An acknowledgement confirms a later request, so a read can be stale | `network` sends one append at a time |
//!
//! Each function has a planted bug that turns it off. The tests are in `tests/openraft_safeguards/guards.rs` and
//! `network.rs`.
//!
//! One bug has no guard: a heartbeat's response waits for unrelated writes to the follower's disk. A longer deadline
//! would not help, because openraft itself gives up after one heartbeat interval. Responding without openraft could
//! confirm a leader that this node has just voted to replace. Slow disks can therefore delay or fail reads, but
//! followers start no election, because they record the leader's contact before they wait.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use openraft::{Precondition, ServerState};

use super::message::Request;
use super::node::SharedRaftState;
use super::runtime::NodeRuntime;
use super::state_machine::RaftSnapshot;
use super::types::{TypeConfig, fault_of, from_vote, to_position, to_vote};
use super::{MembershipError, replace};
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_store::log::{LogVote, Position};

/// Whether this node has `saved` a term later than that of an append which it is about to send.
///
/// openraft checks that it still leads, and only then reads the commit index. If this node lost and regained leadership
/// in between, a follower could apply an entry that was overwritten. The later term is saved before that index exists.
pub(super) fn is_term_over(saved: Option<LogVote>, term: u64) -> bool {
    saved.is_some_and(|saved| saved.term > term) && !planted("old_term_sent")
}

/// The error for a request that [`has_gap`].
pub(super) const GAP: &str = "the log entries of the request are not consecutive";

/// Whether `request` is an append whose entries do not continue from `prev`. It would stop the receiver, or leave an
/// empty log without its first entries. Both sides check, because either may run an older release.
pub(super) fn has_gap(request: &Request) -> bool {
    let Request::Append { prev, records, .. } = request else {
        return false;
    };
    let first = prev.map_or(0, |prev| prev.index.saturating_add(1));
    let expected = (first..u64::MAX).take(records.len());
    !expected.eq(records.iter().map(|record| record.position.index)) && !planted("append_with_gap")
}

/// Makes this node hold everything in `snapshot` durably, and returns `vote`. Returns a higher vote if it has seen one.
/// Calls must not overlap.
///
/// Appends are not held back meanwhile, or a long install would starve the leader's lease. They are harmless behind the
/// snapshot. Ahead of it, they only stay queued while an earlier snapshot is being installed.
pub(super) async fn install_snapshot<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    vote: LogVote,
    snapshot: RaftSnapshot,
) -> Result<LogVote, Fault> {
    // openraft forgets the replaced entries at once, but keeps applying them while the snapshot is queued. So empty its
    // queue. This also adopts `vote`, after which no earlier leader can truncate the entries that `holds` finds.
    if !planted("apply_overtakes_snapshot") {
        finish_writes(shared, vote).await?;
    }
    let last = snapshot.meta.last_log_id.as_ref().map(to_position);
    if !holds(shared, last)? || planted("held_snapshot_installed") {
        let installed = shared
            .raft
            .install_full_snapshot(from_vote(&vote), snapshot);
        let seen = to_vote(&installed.await.map_err(|e| fault_of(&e))?.vote);
        if seen != vote {
            return Ok(seen);
        }
        shared.count_install();
    }
    // Appends that arrived meanwhile may be the reason why the snapshot was skipped.
    finish_writes(shared, vote).await
}

/// Whether the log or the state has the committed entry `last`, and so all earlier ones. They may not be durable yet.
fn holds<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    last: Option<Position>,
) -> Result<bool, Fault> {
    let Some(last) = last else {
        return Ok(true);
    };
    let logged = shared
        .log
        .read(last.index, last.index.saturating_add(1), 1)?;
    let is_applied = shared
        .applied()
        .is_some_and(|applied| applied >= last && applied.index >= last.index);
    Ok(is_applied || logged.iter().any(|record| record.position == last))
}

/// Waits until every entry and snapshot that openraft has accepted is durable, by sending it a heartbeat of the leader
/// with `vote`. Returns this node's vote. If that is higher, nothing was waited for.
async fn finish_writes<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    vote: LogVote,
) -> Result<LogVote, Fault> {
    if planted("snapshot_acknowledged_early") {
        return Ok(vote);
    }
    let heartbeat = shared.raft.append_entries(AppendEntriesRequest {
        vote: from_vote(&vote),
        prev_log_id: None,
        entries: Vec::new(),
        leader_commit: None,
    });
    match heartbeat.await.map_err(|e| fault_of(&e))? {
        AppendEntriesResponse::HigherVote(higher) => Ok(to_vote(&higher)),
        _ => Ok(vote),
    }
}

/// Waits until this leader has committed an entry of its own term. Until then, an earlier leader's membership change
/// could still win. The returned condition makes openraft reject a change if the term ends in between.
pub(super) async fn after_first_commit<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
) -> Result<Option<Precondition<TypeConfig<R>>>, MembershipError> {
    if planted("members_change_before_commit") {
        return Ok(None);
    }
    let mut watching = shared.raft.metrics();
    let committed = async {
        loop {
            let now = shared.metrics();
            if now.running_state.is_err() {
                return Err(MembershipError::Stopped);
            }
            if now.state != ServerState::Leader {
                return Err(MembershipError::NotLeader {
                    leader: now.current_leader,
                });
            }
            let committed_leader_id = now.vote.leader_id;
            if now
                .local_committed
                .is_some_and(|id| id.leader_id == committed_leader_id)
            {
                return Ok(Some(Precondition::CommittedLeaderId {
                    committed_leader_id,
                }));
            }
            watching
                .changed()
                .await
                .map_err(|_| MembershipError::Stopped)?;
        }
    };
    let waited = tokio::time::timeout(shared.settings.barrier_deadline(), committed).await;
    waited.unwrap_or(Err(MembershipError::InProgress))
}

/// Returns the first of the `targets` of a leadership transfer that responds now. If it fails afterwards, the cluster
/// still accepts no writes until another voter is elected.
pub(super) async fn first_responding<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    targets: Vec<u64>,
) -> Option<u64> {
    let within = Duration::from_millis(shared.settings.election_max_ms);
    for id in targets {
        let Some(address) = shared.address_of(id) else {
            continue;
        };
        let responds = tokio::time::timeout(within, replace::responds(shared, id, &address));
        if responds.await.unwrap_or(false) || planted("transfer_to_dead_node") {
            return Some(id);
        }
    }
    None
}

/// Clears `committed` in the vote of a pre-vote response. Otherwise openraft takes the candidate that this node already
/// voted for as a newer one. It never adopts the flag from a response, so no information is lost.
pub(super) fn pre_vote_response(vote: LogVote) -> LogVote {
    LogVote {
        committed: vote.committed && planted("rejection_cancels_pre_vote"),
        ..vote
    }
}
