//! What a node does when it cannot read its own state.
//!
//! Purpose: a damaged block answers 500 for ever and may be asked for by the leader's loop, while the other nodes have the same
//! rows whole. So a node with others beside it stops, and they serve. One that is alone goes on with what can be read, unless
//! its leader needs the rest.
//! Callers: `node::assemble` puts it around the state's store.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use super::stop::end_process;
use punctual_base::fault::Fault;
use punctual_raft::{Consensus, unreadable};
use punctual_state::replica::Replica;

/// Decides, once it knows whom to ask about the members.
#[derive(Default)]
pub(super) struct Unreadable {
    consensus: OnceLock<Weak<dyn Consensus>>,
    is_told: AtomicBool,
}

impl Unreadable {
    /// From now on `consensus` says who the members are.
    pub(super) fn ask(&self, consensus: Weak<dyn Consensus>) {
        let _set_once = self.consensus.set(consensus);
    }

    /// A read has failed. Whoever made it gets the fault too.
    pub(super) fn met(&self, fault: &Fault) {
        let Some(consensus) = self.consensus.get().and_then(Weak::upgrade) else {
            return; // A start that fails says why itself.
        };
        let status = consensus.status();
        if status.members.voters.keys().any(|id| *id != status.id) {
            end_process(&unreadable(fault));
        }
        if !self.is_told.swap(true, Ordering::AcqRel) {
            tracing::error!(
                %fault,
                "part of the state cannot be read, and no other node has it: requests for it fail with 500, and other requests \
                 still work. Check the disk"
            );
        }
    }
}

/// For a leader that cannot lead: with a damaged state it would take office and leave it for ever.
pub(super) fn stop_if_damaged(replica: Arc<Replica>) -> impl Fn() {
    move || {
        if let Some(fault) = replica.store().damage() {
            end_process(&Fault::Lost(format!(
                "this node cannot be the leader because part of its state cannot be read ({fault}), and no other node has it. \
                 Check the disk. If this repeats after a restart, run: punctual backup restore"
            )));
        }
    }
}
