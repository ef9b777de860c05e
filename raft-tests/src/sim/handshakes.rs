//! Runs the real peer handshake between simulated nodes, and repeats it after either node restarts.
//!
//! Invariant: a handshake takes no time and lets no other task run, so messages keep their order.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use parking_lot::Mutex;
use punctual_base::fault::Fault;
use punctual_base::rt::Runtime;
use punctual_raft::net::{LocalPeer, MembershipView, PeerSecrets};
use punctual_state::state_machine::AppliedPosition;

use super::NodeContext;
use super::runtime::TaskScope;

/// The identity that a node presents in handshakes, and its open connections. It is recreated at each restart.
pub struct HandshakeEndpoint {
    pub(super) scope: TaskScope,
    pub(super) presence: LocalPeer,
    rt: Arc<dyn Runtime>,
    /// The peer processes that accepted a handshake from this node, each with the node id that was dialled.
    connections: Mutex<BTreeSet<(TaskScope, u64)>>,
}

pub(super) fn secret(number: u64) -> PeerSecrets {
    PeerSecrets::read(&format!("{number:032}")).expect("long enough")
}

impl HandshakeEndpoint {
    pub(super) fn new(
        node: &NodeContext,
        applied: impl Fn() -> AppliedPosition + Send + Sync + 'static,
    ) -> Self {
        let (id, world) = (node.scope.node, &node.world.inner);
        let mut founders: BTreeSet<u64> = world.founders.keys().copied().collect();
        if !founders.contains(&id) {
            founders.clear();
        }
        let (workload, stop) = (
            Arc::clone(&world.workload),
            node.world.stop_hook(node.scope),
        );
        let presence = LocalPeer {
            id,
            cluster: "sim".into(),
            directory_ids: Arc::clone(&world.nodes.lock()[&id].directory_ids),
            secrets: secret(0),
            tls: None,
            membership: Arc::new(move || MembershipView {
                cluster_id: workload.cluster_id(id),
                ..MembershipView::of(&applied(), &founders)
            }),
            rejections: Arc::default(),
            copies: punctual_raft::net::CopyMeetings::default(),
            on_rejected: Arc::new(move |why, _| stop(&Fault::Lost(format!("refused as {why:?}")))),
        };
        Self {
            scope: node.scope,
            presence,
            rt: Arc::clone(&node.rt),
            connections: Mutex::default(),
        }
    }

    /// Runs a handshake from `caller` to this node. Returns whether the caller accepts it, and whether this node does.
    pub(super) fn handshake(&self, caller: &LocalPeer, to: u64) -> (bool, bool) {
        let visit = caller.handshake_in_memory(&self.presence, to, self.rt.as_ref());
        let mut visit = pin!(tokio::task::unconstrained(visit));
        let done = (0..100).find_map(|_| visit.as_mut().now_or_never());
        done.expect("a handshake waits for nothing but its other side")
    }

    /// Connects to `host`, addressed as node `to`, unless already connected. Returns `false` if the handshake fails.
    pub(super) fn connect(&self, host: &Self, to: u64) -> bool {
        let mut open = self.connections.lock();
        open.contains(&(host.scope, to))
            || (host.handshake(&self.presence, to) == (true, true) && open.insert((host.scope, to)))
    }
}
