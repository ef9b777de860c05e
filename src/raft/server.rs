//! Handles requests from other nodes: decodes each [`Request`], passes it to Raft, and encodes the [`Reply`].
//!
//! Invariants:
//! 1. A malformed request gets an error response and changes nothing.
//! 2. A follower whose state machine lags far behind its log delays its responses to appends, which slows the leader
//!    down.
//! 3. A term far above this node's is accepted only from a committed member. A term that could overflow is never
//!    accepted.
//! 4. Appends reach Raft in their order of arrival, and snapshot chunks are written in theirs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use openraft::ReadPolicy;
use openraft::error::{LinearizableReadError, RaftError};
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::data_loss_check;
use super::lost_entries;
use super::message::{Reply, Request};
use super::network::failed;
use super::node::SharedRaftState;
use super::openraft_guards;
use super::peer_health::DISK_STALLED;
use super::replace::{self, Progress};
use super::runtime::NodeRuntime;
use super::snapshot_receiver::SnapshotReceiver;
use super::transport::{ConnectionKind, PeerHandler};
use super::types::{
    TypeConfig, from_position, from_record, from_vote, stored_members, to_position, to_vote,
};
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_store::log::LogRecord;

/// Maximum delay of an append's response while the state machine lags behind.
const LAG_PAUSE: Duration = Duration::from_millis(200);

/// Maximum term increase accepted from a non-member. It may be a new member that this node missed, along with many
/// elections.
const LEAP_MAX: u64 = 1 << 20;
/// Maximum term increase accepted from a member, enough for years of elections. A larger jump could exhaust the range
/// of terms.
const MEMBER_LEAP_MAX: u64 = 1 << 32;

/// Handles the requests that other nodes send to this one.
pub(super) struct PeerServer<R: NodeRuntime> {
    shared: Arc<SharedRaftState<R>>,
    incoming: Arc<SnapshotReceiver<R>>,
    /// For each kind of connection, a channel that closes when the latest request drops its [`Turn`].
    latest_turns: Mutex<BTreeMap<ConnectionKind, oneshot::Receiver<()>>>,
}

/// A guard that keeps requests in their order of arrival, although each runs in its own task. The next request on the
/// same kind of connection waits until this guard is dropped.
type Turn = Option<oneshot::Sender<()>>;

impl<R: NodeRuntime> PeerServer<R> {
    pub(super) fn new(shared: Arc<SharedRaftState<R>>, incoming: Arc<SnapshotReceiver<R>>) -> Self {
        Self {
            shared,
            incoming,
            latest_turns: Mutex::default(),
        }
    }

    /// Returns the ordering guard for a new request, and a channel that closes when the previous request drops its
    /// guard. Only appends and snapshots need ordering, so other requests get `(None, None)`.
    fn take_turn(&self, kind: ConnectionKind) -> (Turn, Option<oneshot::Receiver<()>>) {
        if !matches!(kind, ConnectionKind::Log | ConnectionKind::Snapshot) {
            return (None, None);
        }
        let (turn, ended) = oneshot::channel();
        (Some(turn), self.latest_turns.lock().insert(kind, ended))
    }
}

impl<R: NodeRuntime> PeerHandler for PeerServer<R> {
    fn handle(&self, from: u64, kind: ConnectionKind, request: Bytes) -> BoxFuture<'static, Bytes> {
        let shared = Arc::clone(&self.shared);
        let incoming = Arc::clone(&self.incoming);
        let (turn, previous) = self.take_turn(kind);
        Box::pin(async move {
            if let Some(previous) = previous {
                let _ended = previous.await;
            }
            let reply = match Request::decode(&request) {
                Ok(request) if data_loss_check::must_wait(&shared, &request) => {
                    Reply::Failed("this node has just started and is still checking its data with the other nodes".into())
                }
                Ok(request) if request.term().is_some() && shared.gate.is_withdrawn() => {
                    Reply::Failed("this node is damaged, and has asked to repair itself".into())
                }
                Ok(request) => match rejection_reason(&shared, from, &request) {
                    None => respond(&shared, &incoming, from, request, turn).await,
                    Some(why) => {
                        tracing::warn!(from, "rejected a request from another node: {why}");
                        Reply::Failed(why.to_owned())
                    }
                },
                Err(fault) => failed(&fault),
            };
            reply.encode()
        })
    }
}

/// Returns the reason to reject `request` if its term or log index is implausible.
fn rejection_reason<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    from: u64,
    request: &Request,
) -> Option<&'static str> {
    if !request.is_in_range() && !planted("term_overflows") {
        return Some("the request has an impossibly high term or log index");
    }
    if openraft_guards::has_gap(request) {
        return Some(openraft_guards::GAP);
    }
    let leap = request.term()?.saturating_sub(shared.vote().term);
    if leap <= LEAP_MAX {
        return None;
    }
    if leap > MEMBER_LEAP_MAX && !planted("term_overflows") {
        return Some("the request's Raft term is implausibly far above this node's term");
    }
    // A node without a membership yet accepts the term of the cluster that adds it.
    let applied = shared.machine.applied().membership?;
    let is_member = stored_members(Some(&applied))
        .is_ok_and(|members| members.nodes().any(|(node, _)| *node == from));
    (!is_member)
        .then_some("the request's term is far above this node's, and its sender is not a member")
}

/// Handles one request. A vote for a leadership transfer does not name the leader that began it, so this assumes the
/// current one. That only ends its lease early, and no read relies on a lease.
async fn respond<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    incoming: &SnapshotReceiver<R>,
    from: u64,
    request: Request,
    turn: Turn,
) -> Reply {
    // Only appends and snapshot chunks keep their ordering guard. Other requests can wait a long time, for example for
    // a snapshot to be installed, and must not hold up later ones.
    let turn = turn.filter(|_| {
        matches!(
            request,
            Request::Append { .. } | Request::SnapshotChunk { .. }
        )
    });
    // Rare branches are boxed, because every heartbeat's future is as large as the largest branch.
    match request {
        Request::Append {
            vote,
            prev,
            commit,
            records,
        } => {
            let rpc = entries(records).map(|entries| AppendEntriesRequest::<TypeConfig<R>> {
                vote: from_vote(&vote),
                prev_log_id: prev.map(|p| from_position(&p)),
                entries,
                leader_commit: commit.map(|p| from_position(&p)),
            });
            match rpc {
                Ok(rpc) => append(shared, from, rpc, turn).await,
                Err(fault) => failed(&fault),
            }
        }
        Request::Vote {
            vote,
            last,
            transfer,
            pre,
        } => {
            let mut rpc = VoteRequest::new(from_vote(&vote), last.map(|p| from_position(&p)));
            rpc.leadership_transfer_from = transfer.then(|| from_vote(&shared.vote()));
            Box::pin(vote_on(shared, rpc, pre)).await
        }
        Request::Transfer { from, to, last } => {
            shared
                .leaders
                .transferred_term
                .store(from.term, Ordering::Relaxed);
            let last = last.map(|p| from_position(&p));
            let rpc = TransferLeaderRequest::new(from_vote(&from), to, last);
            Box::pin(take_over(shared, rpc)).await
        }
        Request::ReadIndex => Box::pin(read_index(shared)).await,
        Request::Clock => clock(shared, from),
        Request::Fitness(unfit) => super::fitness::respond(shared, from, unfit),
        Request::Repair(request) => {
            Reply::Repair(Box::pin(super::repair::permit::respond(shared, from, request)).await)
        }
        Request::Invite(invitation) => super::invite::receive(shared, invitation),
        Request::Reach { node, peer } => {
            Box::pin(super::connectivity::respond(shared, node, peer)).await
        }
        Request::SetAddress(change) => {
            Box::pin(super::addresses::respond(shared, from, change)).await
        }
        Request::Replace { peer, api, auto } => {
            let step = Box::pin(replace::step(
                shared,
                from,
                super::NodeAddress { peer, api },
                auto,
            ))
            .await;
            Reply::Replacing(step.unwrap_or_else(|why| Progress::Waits(why.to_string())))
        }
        Request::SnapshotBegin {
            vote,
            last,
            membership,
            files,
        } => {
            let membership = membership.map(|(position, bytes)| (position, Bytes::from(bytes)));
            incoming.begin(from, vote, last, membership, files)
        }
        Request::SnapshotChunk {
            session,
            file,
            offset,
            checksum,
            bytes,
        } => incoming.chunk(session, file, offset, checksum, &bytes),
        Request::SnapshotEnd { session } => Box::pin(incoming.end(session)).await,
        Request::Forward(bytes) => Reply::Forwarded(shared.forwards.handle(from, bytes).await),
    }
}

/// Builds this node's status response, including what it remembers of the log of node `from`.
fn clock<R: NodeRuntime>(shared: &SharedRaftState<R>, from: u64) -> Reply {
    shared.health.note_poll_from(from);
    if shared.gate.is_disk_stalled() {
        return Reply::Failed(DISK_STALLED.to_owned());
    }
    Reply::Clock {
        wall: shared.rt.clock().wall().millis(),
        reads: shared.settings.supported_level,
        own: data_loss_check::own_progress(shared),
        yours: data_loss_check::progress_of(shared, from),
        digests: shared.machine.digests(),
    }
}

fn entries(records: Vec<LogRecord>) -> Result<Vec<super::types::OpenraftEntry>, Fault> {
    records.into_iter().map(from_record).collect()
}

/// Fails if the current leader's log differs from entries that this node has applied.
fn check_leader<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    rpc: &AppendEntriesRequest<TypeConfig<R>>,
) -> Result<(), Fault> {
    let Some(applied) = shared
        .applied()
        .filter(|_| to_vote(&rpc.vote) >= shared.vote())
    else {
        return Ok(());
    };
    let sent = rpc.entries.iter().map(|entry| &entry.log_id);
    let ids = rpc.prev_log_id.iter().chain(sent).map(to_position);
    // Once two logs diverge, all later entries differ too. So comparing the newest common index is enough.
    let (log, machine) = (shared.log.as_ref(), shared.machine.as_ref());
    match ids.filter(|id| id.index <= applied.index).last() {
        Some(newest) => lost_entries::check_applied_entry(log, machine, &applied, &newest),
        None => Ok(()),
    }
}

async fn append<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    from: u64,
    rpc: AppendEntriesRequest<TypeConfig<R>>,
    turn: Turn,
) -> Reply {
    let has_entries = !rpc.entries.is_empty();
    if let Err(fault) = check_leader(shared, &rpc) {
        shared.stop.because(&fault);
        return failed(&fault);
    }
    // Record the contact now, because the append below may wait for this node's disk.
    if to_vote(&rpc.vote) >= shared.vote() {
        *shared.leader_contact.lock() = Some((from, tokio::time::Instant::now()));
        let mut newest = shared.leaders.newest.lock();
        *newest = (to_vote(&rpc.vote).term, from).max(*newest);
    }
    // Dropping `turn` lets the connection's next request proceed, so this append must enter Raft's queue first to keep
    // its order. The future's first poll queues it, and `unconstrained` stops tokio from yielding before that.
    let appending = tokio::task::coop::unconstrained(shared.raft.append_entries(rpc));
    let (result, ()) = futures::future::join(appending, async { drop(turn) }).await;
    let reply = match result {
        Ok(Ok(_)) => Reply::Appended(None),
        Ok(Err(AppendError::Conflict { .. })) => Reply::Conflict,
        Ok(Err(AppendError::HigherVote(vote))) => Reply::HigherVote(to_vote(&vote)),
        Err(error) => return Reply::Failed(error.to_string()),
    };
    if has_entries && shared.apply_lag() > shared.settings.apply_lag_max {
        shared.wait_for_apply(LAG_PAUSE).await;
    }
    reply
}

async fn take_over<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    rpc: TransferLeaderRequest<TypeConfig<R>>,
) -> Reply {
    match shared.raft.handle_transfer_leader(rpc).await {
        Ok(outcome) => Reply::Transferred(outcome.is_ok()),
        Err(error) => Reply::Failed(error.to_string()),
    }
}

async fn vote_on<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    rpc: VoteRequest<TypeConfig<R>>,
    pre: bool,
) -> Reply {
    // Raft responds to nothing while it saves a vote. A timeout would close the connection on which that vote is due.
    if pre && shared.gate.slow_disk.pauses_elections() {
        return Reply::Failed("an election is in progress".into());
    }
    let outcome = if pre {
        shared.raft.pre_vote(rpc).await
    } else {
        shared.raft.vote(rpc).await
    };
    match outcome {
        Ok(response) => Reply::Voted {
            vote: to_vote(&response.vote),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(to_position),
        },
        Err(error) => Reply::Failed(error.to_string()),
    }
}

/// Confirms leadership with a majority, and returns the log index that a read must wait for.
pub(super) async fn read_index<R: NodeRuntime>(shared: &SharedRaftState<R>) -> Reply {
    let asked = shared.raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
    match asked {
        Ok(linearizer) => Reply::ReadIndex(linearizer.read_log_id().index()),
        Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(_))) => Reply::NotLeader,
        Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_))) => Reply::NoQuorum,
        Err(RaftError::Fatal(fatal)) => Reply::Failed(fatal.to_string()),
    }
}
