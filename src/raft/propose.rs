//! Passes proposals to Raft in order, and reports each one's result. A proposal goes to Raft directly if none is queued
//! and that needs no waiting. Otherwise a background task delivers it.
//!
//! Invariants:
//! 1. Proposals reach Raft in call order.
//! 2. The number and total size of proposals in flight are limited.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::alias::OneshotReceiverOf;
use openraft::error::ClientWriteError;
use openraft::impls::ProgressResponder;
use openraft::impls::leader_id_adv::LeaderId;
use openraft::raft::ClientWriteResult;
use tokio::sync::{Semaphore, mpsc};

use super::node::{RaftInstance, SharedRaftState};
use super::runtime::NodeRuntime;
use super::settings::PROPOSAL_BYTES_MAX;
use super::types::{EncodedBatch, TypeConfig, to_position};
use super::{CommittedProposal, ProposeError};
use punctual_base::rt::TaskHandle;

type WriteResult<R> = ClientWriteResult<TypeConfig<R>>;

struct QueuedProposal<R: NodeRuntime> {
    term: u64,
    payload: Bytes,
    responder: ProgressResponder<TypeConfig<R>, WriteResult<R>>,
}

/// Handle for submitting proposals. Clones share the queue and its limits.
pub(super) struct ProposalQueue<R: NodeRuntime> {
    raft: RaftInstance<R>,
    node: u64,
    /// Number of queued proposals that the background task has not passed to Raft yet.
    waiting: Arc<AtomicUsize>,
    queue: mpsc::UnboundedSender<QueuedProposal<R>>,
    slots: Arc<Semaphore>,
    bytes: Arc<Semaphore>,
}

impl<R: NodeRuntime> Clone for ProposalQueue<R> {
    fn clone(&self) -> Self {
        Self {
            raft: self.raft.clone(),
            node: self.node,
            waiting: Arc::clone(&self.waiting),
            queue: self.queue.clone(),
            slots: Arc::clone(&self.slots),
            bytes: Arc::clone(&self.bytes),
        }
    }
}

/// Starts the task that passes queued proposals to Raft.
pub(super) fn start<R: NodeRuntime>(
    shared: &Arc<SharedRaftState<R>>,
) -> (ProposalQueue<R>, TaskHandle) {
    // The semaphores limit this channel: each proposal holds permits until it completes or is dropped.
    let (queue, mut queued) = mpsc::unbounded_channel::<QueuedProposal<R>>();
    let raft = shared.raft.clone();
    let node = shared.id;
    let waiting = Arc::new(AtomicUsize::new(0));
    let handed_over = Arc::clone(&waiting);
    let feed = async move {
        while let Some(next) = queued.recv().await {
            let sent = hand_over(&raft, node, next).await;
            handed_over.fetch_sub(1, Ordering::Release);
            if !sent {
                return;
            }
        }
    };
    let task = shared.rt.spawn("raft-propose", Box::pin(feed));
    let bytes = shared
        .settings
        .proposal_bytes_max
        .clamp(PROPOSAL_BYTES_MAX, Semaphore::MAX_PERMITS);
    let proposals = ProposalQueue {
        raft: shared.raft.clone(),
        node,
        waiting,
        queue,
        slots: Arc::new(Semaphore::new(shared.settings.proposals_max.max(1))),
        bytes: Arc::new(Semaphore::new(bytes)),
    };
    (proposals, task)
}

/// Gives a proposal to Raft; `false` when Raft has stopped.
async fn hand_over<R: NodeRuntime>(
    raft: &RaftInstance<R>,
    node: u64,
    next: QueuedProposal<R>,
) -> bool {
    let leadership = LeaderId {
        term: next.term,
        node_id: node,
    };
    raft.write(EncodedBatch(next.payload))
        .with_leader(leadership)
        .responder(next.responder)
        .await
        .is_ok()
}

impl<R: NodeRuntime> ProposalQueue<R> {
    pub(super) fn propose(
        &self,
        term: u64,
        payload: Bytes,
    ) -> BoxFuture<'static, Result<CommittedProposal, ProposeError>> {
        let reservation = u32::try_from(payload.len().max(1))
            .ok()
            .filter(|_| payload.len() <= PROPOSAL_BYTES_MAX)
            .and_then(|len| {
                let slot = Arc::clone(&self.slots).try_acquire_owned().ok()?;
                let bytes = Arc::clone(&self.bytes).try_acquire_many_owned(len).ok()?;
                Some((slot, bytes))
            });
        let Some(reservation) = reservation else {
            return Box::pin(std::future::ready(Err(ProposeError::Overloaded)));
        };
        let Some(answer) = self.send(term, payload) else {
            return Box::pin(std::future::ready(Err(ProposeError::Stopped)));
        };
        Box::pin(async move {
            let _permit = reservation;
            await_result::<R>(answer).await
        })
    }

    /// Submits a proposal and returns the receiver for its result, or `None` if Raft has stopped.
    fn send(
        &self,
        term: u64,
        payload: Bytes,
    ) -> Option<OneshotReceiverOf<TypeConfig<R>, WriteResult<R>>> {
        if self.waiting.load(Ordering::Acquire) == 0 {
            let (responder, answer) = ProgressResponder::complete_only();
            let direct = QueuedProposal {
                term,
                payload: payload.clone(),
                responder,
            };
            // `None` means that nothing was sent, because Raft's queue is full or this task must yield to the
            // scheduler.
            match hand_over(&self.raft, self.node, direct).now_or_never() {
                Some(true) => return Some(answer),
                Some(false) => return None,
                None => {}
            }
        }
        let (responder, answer) = ProgressResponder::complete_only();
        let queued = QueuedProposal {
            term,
            payload,
            responder,
        };
        self.waiting.fetch_add(1, Ordering::AcqRel);
        self.queue.send(queued).ok().map(|()| answer)
    }
}

async fn await_result<R: NodeRuntime>(
    answer: OneshotReceiverOf<TypeConfig<R>, WriteResult<R>>,
) -> Result<CommittedProposal, ProposeError> {
    // Raft drops the other end only when it stops.
    let outcome = answer.await.map_err(|_| ProposeError::Stopped)?;
    match outcome {
        Ok(response) => Ok(CommittedProposal {
            position: to_position(&response.log_id),
            result: response.data.0,
        }),
        // Raft returns these errors before it appends anything.
        Err(ClientWriteError::ForwardToLeader(to)) => Err(ProposeError::NotLeader {
            leader: to.leader_id,
        }),
        Err(ClientWriteError::PreconditionFailed(_)) => {
            Err(ProposeError::NotLeader { leader: None })
        }
        // The entry was truncated or replaced by a snapshot here, but another node may still have it and commit it.
        Err(
            ClientWriteError::LogEntryDiscarded(_) | ClientWriteError::ChangeMembershipError(_),
        ) => Err(ProposeError::Unknown),
    }
}
