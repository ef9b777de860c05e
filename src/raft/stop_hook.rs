//! Stops a node after a fatal fault by calling one hook, which in production ends the process.
//!
//! Invariant: the hook is called at most once, with the first fault. Later faults are consequences of the first.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use punctual_base::fault::Fault;

/// Called once, with the reason, when this node must stop.
pub type StopHook = Arc<dyn Fn(&Fault) + Send + Sync>;

/// Lets any part of the node trigger the stop hook. Clones share their state.
#[derive(Clone)]
pub(super) struct StopHandle {
    hook: StopHook,
    is_stopping: Arc<AtomicBool>,
}

impl StopHandle {
    pub(super) fn new(hook: StopHook) -> Self {
        Self {
            hook,
            is_stopping: Arc::default(),
        }
    }

    /// Stops the node, unless it is already stopping.
    pub(super) fn because(&self, fault: &Fault) {
        if !self.is_stopping.swap(true, Ordering::AcqRel) {
            (self.hook)(fault);
        }
    }

    /// Whether the stop hook has run. This matters in tests, where the hook does not end the process.
    pub(super) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Acquire)
    }
}
