//! Whether this node still has what it once had, by the word of the others.
//!
//! Purpose: Raft is safe only while no node forgets its vote or what it acknowledged. A data directory that was restored from
//! an old copy has forgotten both, and its own files agree with each other. So the other nodes remember how far each log
//! went, and a node that starts asks them before it votes or acknowledges. What slips through, because nobody who remembers
//! can be asked, is noticed by [`super::loss`].
//! Callers: [`super::node`], [`super::server`], [`super::clocks`] (once a second each node asks the others anyway).
//! Invariants:
//! 1. A node says of its log only what is committed and on its disk: no leader can take that away.
//! 2. Until all others have answered, or [`ASK`] has passed, a node that was started again gives no vote, stands for no
//!    election and takes no entries.
//! 3. A directory that knows itself to be a copy waits for all voters however long it takes: the silent one may be the only
//!    one that has what the copy lacks.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use super::clocks;
use super::message::Request;
use super::node::Shared;
use super::runtime::NodeRuntime;
use punctual_base::canary::planted;
use punctual_base::fault::Fault;
use punctual_base::rt::TaskHandle;
use punctual_store::log::LogStatus;
use punctual_store::log::witness::Witnessed;

type Nodes = BTreeMap<u64, super::NodeAddress>;

/// How long a node that starts waits for those that do not answer.
const ASK: Duration = Duration::from_secs(1);
/// Pause before it asks them again.
const AGAIN: Duration = Duration::from_millis(50);

/// Whether this node may take part.
pub(super) struct Recall {
    is_done: AtomicBool,
}

impl Recall {
    /// For a node whose log stands at `status`: an empty one has nothing to forget.
    pub(super) fn new(status: &LogStatus, is_copy: bool) -> Self {
        let is_empty = status.vote.is_none() && status.last.is_none();
        Self {
            is_done: AtomicBool::new(is_empty && !is_copy),
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.is_done.load(Ordering::Acquire)
    }
}

/// Whether answering `request` would vote or acknowledge too early.
pub(super) fn must_wait<R: NodeRuntime>(shared: &Shared<R>, request: &Request) -> bool {
    let takes_part = matches!(
        request,
        Request::Append { .. }
            | Request::Vote { .. }
            | Request::Transfer { .. }
            | Request::SnapshotBegin { .. }
    );
    takes_part && !shared.recall.is_done()
}

/// What this node's log holds for good.
pub(super) fn own<R: NodeRuntime>(shared: &Shared<R>) -> Witnessed {
    let durable = shared.log.durable();
    Witnessed {
        vote: durable.vote,
        last: durable.last.min(shared.status().committed),
    }
}

/// The most that is known here of the log of `node`. A leader knows it to the entry.
pub(super) fn of<R: NodeRuntime>(shared: &Shared<R>, node: u64) -> Witnessed {
    let status = shared.status();
    let acknowledged = status.replicated.get(&node).copied().flatten();
    shared.remembered.of(node).or_more(Witnessed {
        vote: None,
        last: acknowledged.min(status.committed),
    })
}

/// Stops this node when `by` remembers more of its log than there is.
pub(super) fn check<R: NodeRuntime>(shared: &Shared<R>, by: u64, remembered: Witnessed) {
    let Ok(status) = shared.log.status() else {
        return; // The log has failed, and Raft with it.
    };
    if let Err(loss) = remembered.check(&status)
        && !planted("old_copy_takes_part")
    {
        let fault = Fault::Lost(format!(
            "node {by} has seen newer data from this node than its data directory holds, so the directory may be an old copy. \
             If the right directory still exists, start with that one. Otherwise: {loss}"
        ));
        shared.stop.because(&fault);
    }
}

/// Starts the task that asks, and then lets this node take part.
pub(super) fn start<R: NodeRuntime>(shared: &Arc<Shared<R>>) -> TaskHandle {
    let weak = Arc::downgrade(shared);
    let task = async move {
        let Some(shared) = weak.upgrade().filter(|shared| !shared.recall.is_done()) else {
            return;
        };
        let _some_are_silent = tokio::time::timeout(ASK, ask_all(&shared, clocks::others)).await;
        if shared.remembered.is_copy()
            && !planted("copy_does_not_wait")
            && let Err(fault) = adopt_copy(&shared).await
        {
            shared.stop.because(&fault);
        }
        if !shared.stop.is_told() {
            shared.recall.is_done.store(true, Ordering::Release);
            shared.raft.runtime_config().elect(true);
        }
    };
    shared.rt.spawn("raft-recall", Box::pin(task))
}

fn other_voters<R: NodeRuntime>(shared: &Shared<R>) -> Nodes {
    let mut voters = shared.status().members.voters;
    voters.remove(&shared.id);
    voters
}

async fn adopt_copy<R: NodeRuntime>(shared: &Shared<R>) -> Result<(), Fault> {
    // Raft shows no members before it has shown what its log holds.
    while shared.log.status()?.last.is_some() && shared.status().last_log.is_none() {
        tokio::time::sleep(AGAIN).await;
    }
    if !other_voters(shared).is_empty() {
        tracing::warn!(
            "this data directory is a copy, so the node waits until all other voters have confirmed that it is up to date. A voter that is gone for good cannot confirm that. If you are sure that this node has not run since the copy was made, delete the file `remembered` in the data directory and start again"
        );
        ask_all(shared, other_voters).await;
        // A crash costs them up to a minute of what they remember. A leader that they elect without this node has every entry.
        tokio::time::sleep(shared.settings.leader_silence() * 3).await;
    }
    if !shared.stop.is_told() {
        shared.remembered.adopt();
    }
    R::blocking(|| shared.remembered.write())
}

/// Returns when all of `whom` have answered.
async fn ask_all<R: NodeRuntime>(shared: &Shared<R>, whom: fn(&Shared<R>) -> Nodes) {
    // Raft shows no members before it has shown what its log holds.
    let mut watching = shared.raft.metrics();
    while shared.status().last_log.is_none() && shared.status().term == 0 {
        if watching.changed().await.is_err() {
            return;
        }
    }
    let mut silent = whom(shared);
    loop {
        let asked = silent.iter().map(|(id, at)| clocks::ask(shared, *id, at));
        for (answer, _) in futures::future::join_all(asked).await.into_iter().flatten() {
            silent.remove(&answer.node);
        }
        if silent.is_empty() {
            return;
        }
        tokio::time::sleep(AGAIN).await;
    }
}
