//! Empty nodes found a cluster, when all of them have said that they are empty.
//!
//! Purpose: a majority would be enough for Raft. But two machines of three that lost their disks would then found a second
//! cluster while the third, which has all the data, is away. Callers: `node`, the simulation.
//! Invariant: only the founder with the smallest id founds, so there is one list of members even if the configurations differ.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;

use super::node::RaftNode;
use super::runtime::NodeRuntime;
use super::{NodeAddress, clocks};
use punctual_store::log::witness::Witnessed;

const PAUSE: Duration = Duration::from_millis(50);
/// Rounds between two lines in the log.
const TELL_EVERY: u32 = 40;

impl<R: NodeRuntime> RaftNode<R> {
    /// Returns when this node has a log, or has stopped. The others must be able to call it meanwhile.
    pub async fn found_with(&self, founders: BTreeMap<u64, NodeAddress>) {
        let shared = &self.shared;
        let is_first = founders.keys().next() == Some(&shared.id);
        for round in 1_u32.. {
            if !shared.log.status().is_ok_and(|log| log.last.is_none()) {
                return;
            }
            let mut awaited = founders.clone();
            awaited.remove(&shared.id);
            let asked = awaited.iter().map(|(id, at)| clocks::ask(shared, *id, at));
            for (said, _) in join_all(asked).await.into_iter().flatten() {
                shared.clocks.keep(&founders, vec![said]);
                if shared.remembered.of(said.node) == Witnessed::default() {
                    awaited.remove(&said.node);
                }
            }
            if awaited.is_empty() && is_first {
                break;
            }
            if round.is_multiple_of(TELL_EVERY) {
                let nodes: Vec<_> = awaited.keys().collect();
                tracing::warn!(
                    ?nodes,
                    "this node is empty and waits for the other nodes: a new cluster is formed only when all [[peers]] report that they have no data either"
                );
            }
            tokio::time::sleep(PAUSE).await;
        }
        if let Err(fault) = self.found(founders).await {
            shared.stop.because(&fault);
        }
    }
}
