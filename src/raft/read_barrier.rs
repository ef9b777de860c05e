//! Implements linearizable read barriers. One round trip to a majority gives many concurrent readers the log index that
//! they must wait for.
//!
//! Invariants:
//! 1. A reader is only served by a round that began after its request.
//! 2. Only one round runs at a time.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};

use super::ReadBarrierError;
use super::message::{Reply, Request};
use super::node::SharedRaftState;
use super::runtime::NodeRuntime;
use super::server::read_index;
use super::transport::ConnectionKind;
use punctual_base::canary::planted;
use punctual_base::rt::TaskHandle;

type BarrierResult = Result<u64, ReadBarrierError>;

/// Delay before retrying a read barrier while no leader is known.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

/// Handle for requesting a read barrier. Clones share the same background task.
#[derive(Clone)]
pub(super) struct ReadBarrier {
    ask: mpsc::UnboundedSender<oneshot::Sender<BarrierResult>>,
}

impl ReadBarrier {
    pub(super) async fn pass(self) -> BarrierResult {
        let (tx, rx) = oneshot::channel();
        if self.ask.send(tx).is_err() {
            return Err(ReadBarrierError::Stopped);
        }
        rx.await.unwrap_or(Err(ReadBarrierError::Stopped))
    }
}

/// Starts the task that serves read barrier requests in batches.
pub(super) fn start<R: NodeRuntime>(shared: &Arc<SharedRaftState<R>>) -> (ReadBarrier, TaskHandle) {
    let (ask, mut asked) = mpsc::unbounded_channel::<oneshot::Sender<BarrierResult>>();
    let weak = Arc::downgrade(shared);
    let rounds = async move {
        while let Some(first) = asked.recv().await {
            let mut readers = vec![first];
            while let Ok(next) = asked.try_recv() {
                readers.push(next);
            }
            let Some(shared) = weak.upgrade() else {
                return;
            };
            let answer = round(&shared).await;
            for reader in readers {
                let _reader_gone = reader.send(answer.clone());
            }
        }
    };
    let task = shared.rt.spawn("raft-barrier", Box::pin(rounds));
    (ReadBarrier { ask }, task)
}

async fn round<R: NodeRuntime>(shared: &SharedRaftState<R>) -> BarrierResult {
    let within = shared.settings.barrier_deadline();
    let attempts = async {
        loop {
            match ask_index(shared, within).await {
                Ok(index) if planted("stale_read") => return Ok(index),
                Ok(index) => return shared.applied_at_least(index).await,
                Err(ReadBarrierError::NoLeader) => tokio::time::sleep(RETRY_PAUSE).await,
                Err(other) => return Err(other),
            }
        }
    };
    match tokio::time::timeout(within, attempts).await {
        Ok(answer) => answer,
        Err(_) if shared.status().leader.is_none() => Err(ReadBarrierError::NoLeader),
        Err(_) => Err(ReadBarrierError::NoQuorum),
    }
}

/// Returns the log index that must be applied before an up-to-date read. A follower asks the leader for it.
async fn ask_index<R: NodeRuntime>(
    shared: &SharedRaftState<R>,
    within: Duration,
) -> Result<u64, ReadBarrierError> {
    let status = shared.status();
    if !status.running {
        return Err(ReadBarrierError::Stopped);
    }
    let reply = match status.leader {
        None => return Err(ReadBarrierError::NoLeader),
        Some(leader) if leader == shared.id => read_index(shared).await,
        Some(leader) if shared.transport.is_unreachable(leader) => Reply::NoQuorum,
        Some(leader) => {
            let Some(address) = status.leader_address() else {
                return Err(ReadBarrierError::NoLeader);
            };
            let request = Request::ReadIndex.encode();
            let call =
                shared
                    .transport
                    .call(leader, address, ConnectionKind::Control, request, within);
            let answer = tokio::select! {
                biased;
                answer = call => answer,
                () = shared.loss_of(leader) => return Err(ReadBarrierError::NoLeader),
            };
            match answer.map(|bytes| Reply::decode(&bytes)) {
                Ok(Ok(reply)) => reply,
                Ok(Err(_)) | Err(_) => return Err(ReadBarrierError::NoLeader),
            }
        }
    };
    match reply {
        Reply::ReadIndex(index) => Ok(index),
        Reply::NoQuorum => Err(ReadBarrierError::NoQuorum),
        _ => Err(ReadBarrierError::NoLeader),
    }
}
