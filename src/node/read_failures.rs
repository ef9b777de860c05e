//! Handles failures to read this node's state.
//!
//! A damaged block makes the same requests, or the leader's loop, fail forever. So a damaged member of a cluster lets
//! the other nodes lead. Once they can work without it, [`crate::rescue::watch`] repairs or stops it. A single node
//! keeps serving the readable data, unless its leader loop needs the damaged rows.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use super::stop::{end_process, exit};
use punctual_base::fault::Fault;
use punctual_raft::damage::unreadable;
use punctual_raft::{Consensus, TokioNode};
use punctual_state::replica::Replica;

/// Decides whether a failed read stops the node, depending on whether there are other voters.
#[derive(Default)]
pub(super) struct ReadFailureHandler {
    consensus: OnceLock<Weak<TokioNode>>,
    is_logged: AtomicBool,
}

impl ReadFailureHandler {
    /// Sets the source of the cluster's membership, once Raft has started.
    pub(super) fn set_consensus(&self, consensus: Weak<TokioNode>) {
        let _set_once = self.consensus.set(consensus);
    }

    /// Handles a failed read. If the node keeps running, the reader also gets the fault.
    pub(super) fn handle(&self, fault: &Fault) {
        let Some(consensus) = self.consensus.get().and_then(Weak::upgrade) else {
            return; // During startup, the caller reports the error.
        };
        if has_other_voters(consensus.as_ref()) {
            if !consensus.note_failed_read(fault) {
                end_process(&unreadable(fault));
            }
        } else if !self.is_logged.swap(true, Ordering::AcqRel) {
            tracing::error!(
                %fault,
                "part of the state cannot be read, and no other node has it: requests for it fail with 500, and other requests \
                 still work. Check the disk"
            );
        }
    }
}

fn has_other_voters(consensus: &dyn Consensus) -> bool {
    let status = consensus.status();
    status.members.voters.keys().any(|id| *id != status.id)
}

/// Returns the callback to run when the leader's event loop fails. It exits the process if this node is the only voter
/// and its store is damaged. Otherwise the node would become leader and step down again forever.
pub(super) fn stop_if_damaged(replica: Arc<Replica>, consensus: Arc<dyn Consensus>) -> impl Fn() {
    move || {
        if let Some(fault) = replica.store().damage()
            && !has_other_voters(consensus.as_ref())
        {
            exit(&format!(
                "this node cannot be the leader because part of its state cannot be read ({fault}), and no other node has it. \
                 Check the disk. If this repeats after a restart, run: punctual backup restore"
            ));
        }
    }
}
