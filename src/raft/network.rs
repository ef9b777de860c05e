//! Sends openraft's messages to other nodes, as [`Request`]s over a [`PeerTransport`].
//!
//! Invariants:
//! 1. Every request gets a response or an error within its deadline. A snapshot has a deadline for each chunk.
//!    The sizes and deadlines of appends and chunks [follow the link's speed](super::link_speed).
//! 2. Heartbeats, entries and snapshots never share a connection.

mod appends;
mod pipeline;
mod snapshots;

use std::future::Future;
use std::marker::PhantomData;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{BoxStream, Stream, StreamExt};
use openraft::OptionalSend;
use openraft::error::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use super::NodeAddress;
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
use super::types::{OpenraftVote, TypeConfig, from_position, from_vote, to_position, to_vote};
use punctual_base::fault::Fault;
use punctual_base::width::to_u64;

type RpcFailure<R> = RPCError<TypeConfig<R>>;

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

/// Returns the cluster's feature level.
type LevelSource = Arc<dyn Fn() -> u16 + Send + Sync>;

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
    pub(super) level: LevelSource,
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
            level: Arc::new(|| 1),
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
            level: Arc::clone(&self.level),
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
    level: LevelSource,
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
        self.call_behind(0, priority, request, within).await
    }

    /// Sends a request while `ahead` bytes of earlier requests are still in flight on its connection.
    async fn call_behind(
        &self,
        ahead: u64,
        priority: ConnectionKind,
        request: &Request,
        within: Duration,
    ) -> Result<Reply, RpcFailure<R>> {
        if self.gate.holds_back(self.to, request, &self.settings) {
            return Err(failure(&PeerError::Unreachable(
                "this node cannot lead".into(),
            )));
        }
        let answer = self.send(ahead, priority, request.encode(), within).await;
        self.reach.note(self.to, &answer);
        let bytes = answer.map_err(|e| failure(&e))?;
        let reply =
            Reply::decode(&bytes).map_err(|f| RPCError::Network(NetworkError::from_string(f)))?;
        match reply.is_in_range() {
            true => Ok(reply),
            false => Err(unexpected_reply(&reply)),
        }
    }

    /// Sends a request. If it carries log entries or snapshot data, its deadline is extended to suit the link's speed,
    /// and its duration updates the estimate of that speed.
    async fn send(
        &self,
        ahead: u64,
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
        // The deadline must cover the `ahead` bytes of earlier requests, which cross the link first. An append must
        // also wait until the receiver has synced the earlier appends to disk.
        let (bytes, began) = (ahead + to_u64(request.len()), tokio::time::Instant::now());
        let syncs = 1 + u32::from(ahead > 0 && kind == ConnectionKind::Log);
        let within = within * syncs + self.speeds.extension(to, bytes);
        let answer = self
            .transport
            .call(to, address, kind, request, within)
            .await;
        // If this request failed while earlier ones were in flight, do not use it to measure the link's speed. `bytes`
        // includes those earlier requests, so one lost request would make the link look slow. If the link really is
        // slow, their own measurements will show that.
        let measured = if answer.is_err() && ahead > 0 {
            0
        } else {
            bytes
        };
        self.speeds
            .note(to, measured, began.elapsed(), answer.as_ref().err());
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
}

impl<R: NodeRuntime> RaftNetworkV2<TypeConfig<R>> for PeerClient<R> {
    type SnapshotData = SnapshotContents;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig<R>>,
        _option: RPCOption,
    ) -> Result<AppendResult<TypeConfig<R>>, RpcFailure<R>> {
        self.prepare_append(rpc).send(self, 0).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<
        's,
        Result<BoxStream<'s, Result<AppendResult<TypeConfig<R>>, RpcFailure<R>>>, RpcFailure<R>>,
    >
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig<R>>> + OptionalSend + Unpin + 'static,
    {
        Box::pin(std::future::ready(Ok(self.send_appends(input).boxed())))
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

/// Converts a fault into an error response for another node.
pub(super) fn failed(fault: &Fault) -> Reply {
    Reply::Failed(fault.to_string())
}
