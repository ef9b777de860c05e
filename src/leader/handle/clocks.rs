//! Gives the event loop and the API access to the leader's clock.

use std::sync::Arc;

use super::{Leader, SharedLeaderState};
use crate::clock::ClockState;
use punctual_base::time::Timestamp;
use punctual_base::time::corrections::Corrections;

impl SharedLeaderState {
    /// Copies the clock corrections from the replicated state, and returns the last applied timestamp.
    pub(crate) fn replicated_time(&self) -> Timestamp {
        let memory = self.replica.memory();
        let corrections = &memory.cluster.corrections;
        *self.corrections.lock() = corrections.latest().map(|_| Arc::new(corrections.clone()));
        self.clock.lock().set_offset(corrections.offset());
        memory.applied.now
    }

    /// Updates the reference time for checking the wall clock, from the replicated state and the other nodes' clocks.
    pub(crate) fn observe_clock(&self) {
        let replicated = self.replicated_time();
        self.clock.lock().observe(replicated);
    }

    /// Saves the reference time for checking the wall clock after a restart, if it has changed.
    pub(crate) fn save_trusted_time(&self) {
        let moved = self.clock.lock().take_unsaved();
        if let Some(zero) = moved {
            let kept = Arc::clone(&self.time_store);
            self.runtime
                .spawn_blocking(Box::new(move || kept.save(zero)));
        }
    }
}

impl Leader {
    /// Returns whether cluster time follows the wall clock, and how far the two differ.
    #[must_use]
    pub fn clock(&self) -> ClockState {
        self.shared.clock.lock().state()
    }

    /// Records that an operator confirmed this node's current wall clock. The leader adopts it within a second.
    pub fn accept_clock(&self) {
        self.shared.clock.lock().accept();
    }

    /// Like [`Self::accept_clock`], but a step that happened while the process was stopped does not age the history.
    pub fn accept_clock_step(&self) {
        self.shared.clock.lock().accept_step();
    }

    /// Returns the clock corrections, or `None` if there has never been one. On a follower, they may be a second out of
    /// date.
    #[must_use]
    pub fn corrections(&self) -> Option<Arc<Corrections>> {
        self.shared.corrections.lock().clone()
    }
}
