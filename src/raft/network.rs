//! Sends openraft's messages to other nodes, as [`Request`]s over a [`PeerTransport`].
//!
//! Invariants:
//! 1. Every request gets a response or an error within its deadline. A snapshot has a deadline for each chunk.
//!    The sizes and deadlines of appends and chunks [follow the link's speed](super::link_speed).
//! 2. Heartbeats, entries and snapshots never share a connection.

use std::future::Future;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{
    Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2, stream_append_sequential,
};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use xxhash_rust::xxh3::xxh3_64;

use super::NodeAddress;
use super::damage::unreadable;
use super::link_speed::LinkSpeeds;
use super::message::{Reply, Request};
use super::reachability::ReachabilityTracker;
use super::runtime::NodeRuntime;
use super::settings::RaftSettings;
use super::snapshot_transfers::SnapshotTransfers;
use super::state_machine::{RaftSnapshot, SnapshotContents};
use super::step_down::SendGate;
use super::stop_hook::StopHandle;
use super::transport::{ConnectionKind, PeerError, PeerTransport};
use super::types::{
    OpenraftVote, TypeConfig, encode_members, from_position, from_vote, to_position, to_record,
    to_vote,
};
use punctual_base::fault::Fault;
use punctual_base::width::{to_u64, to_usize};

type RpcFailure<R> = RPCError<TypeConfig<R>>;

/// How long a new commit index is held back, so that it can be sent together with new entries.
const COMMIT_LINGER: Duration = Duration::from_millis(1);

/// Extra time for a vote, which can wait for several syncs of a slow disk. A pending vote delays no later election.
const VOTE_SYNCS: Duration = Duration::from_secs(8);

/// Reports whether this node is sending heartbeats. openraft holds heartbeat clients exactly while it leads other
/// nodes.
#[derive(Clone, Default)]
pub(super) struct HeartbeatStatus(Weak<()>);

impl HeartbeatStatus {
    pub(super) fn are_sent(&self) -> bool {
        // The network factory holds one reference itself, and each heartbeat client holds another.
        self.0.strong_count() > 1
    }
}

/// Creates openraft's clients for other nodes.
pub(super) struct NetworkFactory<R> {
    transport: Arc<dyn PeerTransport>,
    settings: RaftSettings,
    reach: Arc<ReachabilityTracker>,
    speeds: Arc<LinkSpeeds>,
    stop: StopHandle,
    beating: Arc<()>,
    pub(super) transfers: Arc<SnapshotTransfers>,
    pub(super) gate: Arc<SendGate>,
    runtime: PhantomData<fn() -> R>,
}

impl<R> NetworkFactory<R> {
    pub(super) fn new(
        transport: Arc<dyn PeerTransport>,
        settings: RaftSettings,
        stop: StopHandle,
    ) -> Self {
        Self {
            transport,
            speeds: Arc::new(LinkSpeeds::new(&settings)),
            settings,
            reach: Arc::default(),
            stop,
            beating: Arc::default(),
            transfers: Arc::default(),
            gate: Arc::default(),
            runtime: PhantomData,
        }
    }

    pub(super) fn heartbeats(&self) -> HeartbeatStatus {
        HeartbeatStatus(Arc::downgrade(&self.beating))
    }

    fn client(&self, to: u64, address: &NodeAddress, priority: ConnectionKind) -> PeerClient<R> {
        PeerClient {
            to,
            address: address.clone(),
            kind: priority,
            transport: Arc::clone(&self.transport),
            settings: self.settings.clone(),
            reach: Arc::clone(&self.reach),
            speeds: Arc::clone(&self.speeds),
            stop: self.stop.clone(),
            transfers: Arc::clone(&self.transfers),
            gate: Arc::clone(&self.gate),
            _beating: matches!(priority, ConnectionKind::Control)
                .then(|| Arc::clone(&self.beating)),
            runtime: PhantomData,
        }
    }
}

impl<R: NodeRuntime> RaftNetworkFactory<TypeConfig<R>> for NetworkFactory<R> {
    type Network = PeerClient<R>;

    async fn new_client(&mut self, target: u64, node: &NodeAddress) -> PeerClient<R> {
        self.client(target, node, ConnectionKind::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &NodeAddress) -> PeerClient<R> {
        self.client(target, node, ConnectionKind::Control)
    }

    async fn new_snapshot_client(&mut self, target: u64, node: &NodeAddress) -> PeerClient<R> {
        self.client(target, node, ConnectionKind::Snapshot)
    }
}

/// openraft's client for one node and one kind of connection.
pub(super) struct PeerClient<R> {
    to: u64,
    address: NodeAddress,
    kind: ConnectionKind,
    transport: Arc<dyn PeerTransport>,
    settings: RaftSettings,
    reach: Arc<ReachabilityTracker>,
    speeds: Arc<LinkSpeeds>,
    stop: StopHandle,
    transfers: Arc<SnapshotTransfers>,
    gate: Arc<SendGate>,
    _beating: Option<Arc<()>>,
    runtime: PhantomData<fn() -> R>,
}

/// Records the end of a snapshot transfer, even if openraft cancels it by dropping its future.
struct EndTransferOnDrop<'a> {
    transfers: &'a SnapshotTransfers,
    to: u64,
    is_installed: bool,
}

impl Drop for EndTransferOnDrop<'_> {
    fn drop(&mut self) {
        self.transfers.end(self.to, self.is_installed);
    }
}

fn failure<R: NodeRuntime>(error: &PeerError) -> RpcFailure<R> {
    match error {
        PeerError::Unreachable(_) => RPCError::Unreachable(Unreachable::new(error)),
        PeerError::Lost(_) => RPCError::Network(NetworkError::new(error)),
    }
}

fn unexpected_reply<R: NodeRuntime>(reply: &Reply) -> RpcFailure<R> {
    RPCError::Network(NetworkError::from_string(format!(
        "unexpected answer: {reply:?}"
    )))
}

impl<R: NodeRuntime> PeerClient<R> {
    async fn call(
        &self,
        priority: ConnectionKind,
        request: &Request,
        within: Duration,
    ) -> Result<Reply, RpcFailure<R>> {
        if self.gate.holds_back(self.to, request, &self.settings) {
            return Err(failure(&PeerError::Unreachable(
                "this node cannot lead".into(),
            )));
        }
        let answer = self.send(priority, request.encode(), within).await;
        self.reach.note(self.to, &answer);
        let bytes = answer.map_err(|e| failure(&e))?;
        let reply =
            Reply::decode(&bytes).map_err(|f| RPCError::Network(NetworkError::from_string(f)))?;
        match reply.is_in_range() {
            true => Ok(reply),
            false => Err(unexpected_reply(&reply)),
        }
    }

    /// Sends a request. Entries and snapshots get the extra time that their link needs, and measure its speed.
    async fn send(
        &self,
        kind: ConnectionKind,
        request: Bytes,
        within: Duration,
    ) -> Result<Bytes, PeerError> {
        let (to, address) = (self.to, &self.address);
        if kind == ConnectionKind::Control {
            return self
                .transport
                .call(to, address, kind, request, within)
                .await;
        }
        let (bytes, began) = (to_u64(request.len()), tokio::time::Instant::now());
        let within = within + self.speeds.extension(to, bytes);
        let answer = self
            .transport
            .call(to, address, kind, request, within)
            .await;
        self.speeds
            .note(to, bytes, began.elapsed(), answer.as_ref().err());
        answer
    }

    async fn ask_vote(
        &self,
        rpc: VoteRequest<TypeConfig<R>>,
        pre: bool,
    ) -> Result<VoteResponse<TypeConfig<R>>, RpcFailure<R>> {
        let request = Request::Vote {
            vote: to_vote(&rpc.vote),
            last: rpc.last_log_id.as_ref().map(to_position),
            transfer: rpc.leadership_transfer_from.is_some(),
            pre,
        };
        let syncs = if pre { Duration::ZERO } else { VOTE_SYNCS };
        let within = self.settings.vote_deadline() + syncs;
        match self.call(ConnectionKind::Control, &request, within).await? {
            Reply::Voted {
                vote,
                granted,
                last,
            } => Ok(VoteResponse {
                vote: from_vote(&vote),
                vote_granted: granted,
                last_log_id: last.map(|p| from_position(&p)),
            }),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Records damage in this node's snapshot, so that another node leads. Any other failed read stops the node.
    fn readable<T>(&self, read: Result<T, Fault>) -> Result<T, RpcFailure<R>> {
        read.map_err(|fault| {
            if !R::blocking(|| self.gate.note_failed_read(&fault)) {
                self.stop.because(&unreadable(&fault));
            }
            RPCError::Network(NetworkError::from_string(fault))
        })
    }

    /// Sends a snapshot chunk with retries. Without them, a large snapshot might never cross an unreliable link.
    async fn send_chunk(&self, piece: &Request) -> Result<Reply, RpcFailure<R>> {
        const RETRIES: u32 = 2;
        let idle = self.settings.snapshot_idle();
        for _ in 0..RETRIES {
            match self.call(self.kind, piece, idle).await {
                Err(RPCError::Network(_)) => {}
                answer => return answer,
            }
        }
        self.call(self.kind, piece, idle).await
    }

    async fn send_snapshot(
        &self,
        vote: OpenraftVote,
        snapshot: RaftSnapshot,
    ) -> Result<OpenraftVote, RpcFailure<R>> {
        let SnapshotContents::Local(checkpoint) = snapshot.snapshot else {
            let why = "a received snapshot cannot be forwarded to another node";
            return Err(RPCError::Network(NetworkError::from_string(why)));
        };
        if let Some(why) = self.gate.withholds_snapshot(self.to) {
            return Err(failure(&PeerError::Unreachable(why.into())));
        }
        let idle = self.settings.snapshot_idle();
        // Verifying the snapshot reads all of it, so first check that the node is reachable.
        let greeted = self.transport.check_peer(self.to, &self.address, idle);
        greeted.await.map_err(|e| failure(&e))?;
        let index = snapshot.meta.last_log_id.as_ref().map_or(0, |id| id.index);
        let bytes = checkpoint.files().iter().map(|file| file.len).sum();
        self.transfers.begin(self.to, index, bytes);
        self.readable(R::blocking(|| checkpoint.verify()))?;
        let members = &snapshot.meta.last_membership;
        let begin = Request::SnapshotBegin {
            vote: to_vote(&vote),
            last: snapshot.meta.last_log_id.as_ref().map(to_position),
            membership: members.log_id().as_ref().map(|id| {
                (
                    to_position(id),
                    encode_members(members.membership()).to_vec(),
                )
            }),
            files: checkpoint
                .files()
                .iter()
                .map(|f| (f.name.clone(), f.len))
                .collect(),
        };
        let session = match self.call(self.kind, &begin, idle).await? {
            Reply::Session(session) => session,
            Reply::Installed(vote) => return Ok(from_vote(&vote)),
            other => return Err(unexpected_reply(&other)),
        };
        for (number, file) in checkpoint.files().iter().enumerate() {
            let mut offset = 0u64;
            while offset < file.len {
                let piece = to_usize(self.speeds.piece_bytes(self.to));
                let piece = piece.min(self.settings.snapshot_piece_bytes);
                let bytes = R::blocking(|| checkpoint.read(&file.name, offset, piece));
                let bytes = self.readable(bytes)?;
                let sent = bytes.len() as u64;
                let chunk = Request::SnapshotChunk {
                    session,
                    file: u32::try_from(number).unwrap_or(u32::MAX),
                    offset,
                    checksum: xxh3_64(&bytes),
                    bytes: Bytes::from(bytes),
                };
                match self.send_chunk(&chunk).await? {
                    Reply::Session(same) if same == session && sent > 0 => offset += sent,
                    other => return Err(unexpected_reply(&other)),
                }
            }
        }
        let end = Request::SnapshotEnd { session };
        let within = self.settings.snapshot_install();
        match self.call(self.kind, &end, within).await? {
            Reply::Installed(vote) => Ok(from_vote(&vote)),
            other => Err(unexpected_reply(&other)),
        }
    }
}

impl<R: NodeRuntime> RaftNetworkV2<TypeConfig<R>> for PeerClient<R> {
    type SnapshotData = SnapshotContents;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig<R>>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig<R>>, RpcFailure<R>> {
        // If only the first entries fit, openraft takes the response as a partial success, and asks again for the rest.
        let mut space = self.speeds.piece_bytes(self.to);
        let (prev, mut last) = (rpc.prev_log_id, rpc.prev_log_id);
        let mut records = Vec::with_capacity(rpc.entries.len());
        for entry in rpc.entries {
            let (id, record) = (entry.log_id, to_record(entry));
            if record.weight() > space && !records.is_empty() {
                break;
            }
            space = space.saturating_sub(record.weight());
            last = Some(id);
            records.push(record);
        }
        let request = Request::Append {
            vote: to_vote(&rpc.vote),
            prev: rpc.prev_log_id.as_ref().map(to_position),
            commit: rpc.leader_commit.as_ref().map(to_position),
            records,
        };
        let within = match self.kind {
            // A missed deadline closes the connection, and so fails the votes and polls that share it.
            ConnectionKind::Control => self.settings.vote_deadline(),
            _ => self.settings.append_deadline(),
        };
        match (self.call(self.kind, &request, within).await?, prev) {
            (Reply::Appended(None), _) => Ok(Ok(last)),
            (Reply::Appended(Some(upto)), _) => Ok(Ok(upto.as_ref().map(from_position))),
            (Reply::Conflict, Some(log_id)) => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (Reply::HigherVote(vote), _) => Ok(Err(AppendError::HigherVote(from_vote(&vote)))),
            (other, _) => Err(unexpected_reply(&other)),
        }
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig<R>>, RpcFailure<R>>>, RpcFailure<R>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + OptionalSend + Unpin + 'static,
    {
        let input = skip_empty_appends(input, |rpc| rpc.entries.is_empty());
        stream_append_sequential(self, Box::pin(input), option)
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig<R>>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<R>>, RpcFailure<R>> {
        self.ask_vote(rpc, false).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig<R>>,
        _option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig<R>>, RpcFailure<R>> {
        self.ask_vote(rpc, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: OpenraftVote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig<R>>, StreamingError<TypeConfig<R>>> {
        let mut transfer = EndTransferOnDrop {
            transfers: &self.transfers,
            to: self.to,
            is_installed: false,
        };
        // Poll `cancel` first, so that a slow chunk cannot keep a cancelled transfer alive.
        let sending = R::select2(cancel, self.send_snapshot(vote, snapshot)).await;
        transfer.is_installed = matches!(sending, openraft::async_runtime::Select2::Second(Ok(_)));
        match sending {
            openraft::async_runtime::Select2::First(closed) => Err(StreamingError::Closed(closed)),
            openraft::async_runtime::Select2::Second(Ok(vote)) => Ok(SnapshotResponse { vote }),
            openraft::async_runtime::Select2::Second(Err(error)) => Err(match error {
                RPCError::Unreachable(e) => StreamingError::Unreachable(e),
                RPCError::Network(e) => StreamingError::Network(e),
                RPCError::Timeout(e) => StreamingError::Timeout(e),
            }),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<TypeConfig<R>>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig<R>>, RpcFailure<R>> {
        let request = Request::Transfer {
            from: to_vote(req.from_leader()),
            to: *req.to_node_id(),
            last: req.last_log_id().map(to_position),
        };
        let within = self.settings.vote_deadline();
        match self.call(ConnectionKind::Control, &request, within).await? {
            // Ignore a rejection. openraft would only log it, and the next election decides either way.
            Reply::Transferred(_) => Ok(Ok(())),
            other => Err(unexpected_reply(&other)),
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        let pause = self.settings.retry_pause();
        Some(Backoff::new(std::iter::repeat(pause)))
    }
}

/// Drops an append that carries only a commit index if another append follows within [`COMMIT_LINGER`]. Under load,
/// this halves the messages. A stream's last append, such as a heartbeat or probe, is sent immediately.
fn skip_empty_appends<T>(
    appends: impl Stream<Item = T> + Unpin,
    is_empty: fn(&T) -> bool,
) -> impl Stream<Item = T> {
    futures::stream::unfold(appends.fuse(), move |mut appends| async move {
        let mut append = appends.next().await?;
        if is_empty(&append)
            && let Ok(Some(next)) = tokio::time::timeout(COMMIT_LINGER, appends.next()).await
        {
            append = next;
        }
        Some((append, appends))
    })
}

/// Converts a fault into an error response for another node.
pub(super) fn failed(fault: &Fault) -> Reply {
    Reply::Failed(fault.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::from_record;
    use openraft_rt_tokio::TokioRuntime;
    use punctual_store::log::{LogBody, LogRecord, LogVote, Position};
    use tokio::time::{Instant, sleep_until};

    /// A follower that accepts every append after a second.
    struct AcceptingFollower;

    impl PeerTransport for AcceptingFollower {
        fn call(
            &self,
            _: u64,
            _: &NodeAddress,
            _: ConnectionKind,
            _: Bytes,
            _: Duration,
        ) -> BoxFuture<'static, Result<Bytes, PeerError>> {
            Box::pin(async {
                tokio::time::sleep(Duration::from_secs(1)).await;
                Ok(Reply::Appended(None).encode())
            })
        }
    }

    fn vote(term: u64) -> LogVote {
        LogVote {
            term,
            leader: 1,
            committed: true,
        }
    }

    fn client() -> PeerClient<TokioRuntime> {
        let network = NetworkFactory::new(
            Arc::new(AcceptingFollower),
            RaftSettings::default(),
            StopHandle::new(Arc::new(|fault: &Fault| panic!("{fault}"))),
        );
        let address = NodeAddress {
            peer: "follower:1".into(),
            api: String::new(),
        };
        network.client(2, &address, ConnectionKind::Log)
    }

    /// An append of entry `index` to an empty log.
    fn append(term: u64, index: u64) -> AppendEntriesRequest<TypeConfig<TokioRuntime>> {
        let position = Position {
            term,
            leader: 1,
            index,
        };
        let body = LogBody::Blank;
        AppendEntriesRequest {
            vote: from_vote(&vote(term)),
            prev_log_id: None,
            leader_commit: None,
            entries: vec![from_record(LogRecord { position, body }).unwrap()],
        }
    }

    #[tokio::test(start_paused = true)]
    async fn appends_are_sent_one_at_a_time() {
        let (mut client, began) = (client(), Instant::now());
        let appends = futures::stream::iter([append(5, 0), append(5, 0), append(5, 0)]);
        let sent = client.stream_append(appends, RPCOption::new(Duration::from_secs(2)));
        let times = sent.await.unwrap().map(|_| began.elapsed().as_secs());
        assert_eq!(times.collect::<Vec<_>>().await, [1, 2, 3]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_index_rides_with_the_next_entries_or_goes_a_moment_later() {
        let began = Instant::now();
        let made = [(0, "a"), (5, ""), (5, "b"), (10, ""), (20, "c"), (30, "")];
        let made = futures::stream::iter(made).then(|(ms, entries)| async move {
            sleep_until(began + Duration::from_millis(ms)).await;
            entries
        });
        let sent = skip_empty_appends(Box::pin(made), |entries| entries.is_empty());
        let sent: Vec<_> = sent
            .map(|it| (began.elapsed().as_millis(), it))
            .collect()
            .await;
        assert_eq!(sent, [(0, "a"), (5, "b"), (11, ""), (20, "c"), (30, "")]);
    }
}
