//! Applies large log entries on one long-lived thread, beside Raft's own.
//!
//! A thread from a pool would be a different one each time. Its CPU cache and its allocator's free lists would be cold.

use std::sync::mpsc;

use tokio::sync::oneshot;

use punctual_base::fault::Fault;

type Work = Box<dyn FnOnce() + Send>;

/// A thread that starts with the first work, and ends when this value is dropped.
#[derive(Default)]
pub(super) struct ApplyThread(Option<mpsc::Sender<Work>>);

impl ApplyThread {
    /// Runs `work` on the thread, and waits for its result.
    pub(super) async fn run(
        &mut self,
        work: impl FnOnce() -> Result<(), Fault> + Send + 'static,
    ) -> Result<(), Fault> {
        let queue = self.0.get_or_insert_with(|| {
            let (queue, queued) = mpsc::channel::<Work>();
            // Unlike a plain thread, this one is awaited when the runtime shuts down.
            tokio::task::spawn_blocking(move || queued.into_iter().for_each(|work| work()));
            queue
        });
        let (reply, result) = oneshot::channel();
        let _reported_below = queue.send(Box::new(move || _ = reply.send(work())));
        let ended = |_| Fault::invariant("the thread that applies the log has ended");
        result.await.map_err(ended)?
    }
}
