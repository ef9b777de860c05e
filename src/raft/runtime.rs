//! Abstracts the async runtime that Raft runs on, so that production and the deterministic simulation share all code in
//! this crate.

use openraft::AsyncRuntime;

/// An openraft runtime that also knows how to run work that may block on the disk.
pub trait NodeRuntime: AsyncRuntime {
    /// Whether this runtime can move work to another thread. The simulation cannot, because it has only one thread.
    const HAS_THREADS: bool = false;

    /// Runs `work` on this thread in a way that does not hold up other tasks.
    fn blocking<T>(work: impl FnOnce() -> T) -> T;
}

impl NodeRuntime for openraft_rt_tokio::TokioRuntime {
    const HAS_THREADS: bool = true;

    fn blocking<T>(work: impl FnOnce() -> T) -> T {
        tokio::task::block_in_place(work)
    }
}
