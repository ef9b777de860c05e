//! What office and API ask of the clock.

use std::sync::Arc;

use super::{Leader, Shared};
use crate::clock::ClockState;
use punctual_base::time::Timestamp;
use punctual_base::time::corrections::Corrections;

impl Shared {
    /// Takes over the corrections in the state, and answers its time.
    pub(crate) fn replicated_time(&self) -> Timestamp {
        let resident = self.replica.resident();
        let corrections = &resident.cluster.corrections;
        *self.corrections.lock() = corrections.latest().map(|_| Arc::new(corrections.clone()));
        self.clock.lock().set_offset(corrections.offset());
        resident.applied.now
    }

    /// Learns what to expect of the wall clock.
    pub(crate) fn observe_clock(&self) {
        let replicated = self.replicated_time();
        self.clock.lock().observe(replicated);
    }

    /// Keeps trusted time for the next start, when it has moved.
    pub(crate) fn keep_clock(&self) {
        let moved = self.clock.lock().to_keep();
        if let Some(zero) = moved {
            let kept = Arc::clone(&self.kept_clock);
            self.runtime
                .spawn_blocking(Box::new(move || kept.keep(zero)));
        }
    }
}

impl Leader {
    /// By what time goes in this office.
    #[must_use]
    pub fn clock(&self) -> ClockState {
        self.shared.clock.lock().state()
    }

    /// An operator vouches for this node's wall clock as it is now. The office follows within a second.
    pub fn accept_clock(&self) {
        self.shared.clock.lock().accept();
    }

    /// `None`: calendar time has always been log time. On a follower they are up to a second old.
    #[must_use]
    pub fn corrections(&self) -> Option<Arc<Corrections>> {
        self.shared.corrections.lock().clone()
    }
}
