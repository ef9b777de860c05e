//! Limits the computing time of one request. Validation that can take long checks the limit between steps.

use std::cell::RefCell;
use std::sync::Arc;

use punctual_base::time::{Clock, Millis};
use punctual_wire::limits;

thread_local! {
    /// The clock and the deadline of the request that this thread is computing for, if any.
    static DEADLINE: RefCell<Option<(Arc<dyn Clock>, Millis)>> = const { RefCell::new(None) };
}

/// Whether the request that this thread works on has used up `request_computing_ms`.
pub fn is_out_of_time() -> bool {
    DEADLINE.with_borrow(|set| {
        set.as_ref()
            .is_some_and(|(clock, at)| clock.monotonic() > *at)
    })
}

/// Guard that clears [`DEADLINE`] when it is dropped, including after a panic.
pub struct ComputeTimeGuard;

impl ComputeTimeGuard {
    /// Whether this thread is computing for a request.
    pub fn is_active() -> bool {
        DEADLINE.with_borrow(Option::is_some)
    }

    pub fn begin(clock: Arc<dyn Clock>, spent: u64) -> Self {
        let end = (clock.monotonic().0 + limits::REQUEST_COMPUTING_MS.max).saturating_sub(spent);
        DEADLINE.set(Some((clock, Millis(end))));
        Self
    }
}

impl Drop for ComputeTimeGuard {
    fn drop(&mut self) {
        DEADLINE.set(None);
    }
}
