//! Forms a new cluster once all initial nodes have reported that they are empty.
//!
//! Raft would only need a majority. But then two of three nodes that lost their disks could form a second cluster while
//! the third, which has all the data, is down.
//!
//! Invariant: only the node with the smallest id initialises the cluster, so there is one member list even if
//! configurations differ.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;

use super::node::RaftNode;
use super::runtime::NodeRuntime;
use super::{NodeAddress, peer_polling};
use punctual_store::log::high_water_mark::Witnessed;

const PAUSE: Duration = Duration::from_millis(50);
/// Number of polling rounds between two log messages.
const LOG_EVERY: u32 = 40;

impl<R: NodeRuntime> RaftNode<R> {
    /// Forms a cluster with `founders`. Returns once this node has a log or has stopped. Its peer listener must already
    /// be running.
    pub async fn bootstrap_with(&self, founders: BTreeMap<u64, NodeAddress>) {
        let shared = &self.shared;
        let is_first = founders.keys().next() == Some(&shared.id);
        for round in 1_u32.. {
            if !shared.log.status().is_ok_and(|log| log.last.is_none()) {
                return;
            }
            let mut awaited = founders.clone();
            awaited.remove(&shared.id);
            let asked = awaited
                .iter()
                .map(|(id, at)| peer_polling::poll_peer(shared, *id, at));
            for (said, _) in join_all(asked).await.into_iter().flatten() {
                shared.clocks.update(&founders, vec![said]);
                if shared.peer_progress.position_of(said.node) == Witnessed::default() {
                    awaited.remove(&said.node);
                }
            }
            if awaited.is_empty() && is_first {
                break;
            }
            if round.is_multiple_of(LOG_EVERY) {
                let nodes: Vec<_> = awaited.keys().collect();
                tracing::warn!(
                    ?nodes,
                    "this node is empty and waits for the other nodes: it joins their cluster if they have one, and forms a new cluster only when all [[peers]] report that they have no data either"
                );
            }
            tokio::time::sleep(PAUSE).await;
        }
        if let Err(fault) = self.bootstrap(founders).await {
            shared.stop.because(&fault);
        }
    }
}
