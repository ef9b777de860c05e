//! Implements bulk tasks, which collect running jobs into groups and call one function for each group.
//!
//! To the worker, each job is an ordinary handler that waits for its own result.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::TaskError;
use crate::worker::Work;

/// How the jobs of a bulk task are grouped; see [`Tasks::register_bulk`](super::Tasks::register_bulk).
#[derive(Clone, Copy, Debug)]
pub struct Bulk {
    max_size: usize,
    max_wait: Duration,
}

impl Bulk {
    /// Sets the maximum number of jobs in a group. By default, a job waits up to one second for its group to fill.
    #[must_use]
    pub const fn max_size(jobs: usize) -> Self {
        Self {
            max_size: jobs,
            max_wait: Duration::from_secs(1),
        }
    }

    /// Sets how long a job waits for its group to fill. The group starts sooner if the worker drains, or if a job is on its
    /// last attempt or has waited for a tenth of its timeout.
    #[must_use]
    pub const fn max_wait(mut self, wait: Duration) -> Self {
        self.max_wait = wait;
        self
    }
}

type BulkFunction<A, R> =
    Box<dyn Fn(Vec<(A, Work)>) -> BoxFuture<'static, Vec<Result<R, TaskError>>> + Send + Sync>;
type GroupMember<A, R> = ((A, Work), oneshot::Sender<Result<R, TaskError>>);

/// The group that is still collecting jobs.
struct PendingGroup<A, R> {
    number: u64,
    members: Vec<GroupMember<A, R>>,
}

pub(super) struct JobGrouper<A, R> {
    bulk: Bulk,
    function: BulkFunction<A, R>,
    open: Mutex<PendingGroup<A, R>>,
}

impl<A: Send + 'static, R: Send + 'static> JobGrouper<A, R> {
    pub(super) fn new(bulk: Bulk, function: BulkFunction<A, R>) -> Self {
        Self {
            bulk,
            function,
            open: Mutex::new(PendingGroup {
                number: 0,
                members: Vec::new(),
            }),
        }
    }

    /// Adds a job to the group that is still collecting jobs, and waits for the job's result.
    pub(super) async fn join(self: Arc<Self>, arguments: A, work: Work) -> Result<R, TaskError> {
        let (sender, mut receiver) = oneshot::channel();
        let group = {
            let mut open = self.open.lock();
            let group = open.number;
            open.members.push(((arguments, work.clone()), sender));
            if open.members.len() >= self.bulk.max_size {
                self.start(&mut open, group);
            }
            group
        };
        let result = tokio::select! {
            biased;
            result = &mut receiver => result,
            () = work.may_wait_no_longer(self.bulk.max_wait) => {
                self.start(&mut self.open.lock(), group);
                receiver.await
            }
        };
        result.unwrap_or_else(|_| Err(TaskError::retryable("Panic", "the bulk function panicked")))
    }

    /// Calls the bulk task's function with the jobs collected in `open`, unless the group numbered `group` has already
    /// started.
    #[allow(
        clippy::disallowed_methods,
        reason = "a worker runs on its program's tokio, outside the simulation"
    )]
    fn start(self: &Arc<Self>, open: &mut PendingGroup<A, R>, group: u64) {
        if open.number == group {
            open.number += 1;
            // Run the group in its own task, so that it outlives any single job and does not write to one job's log.
            tokio::spawn(Arc::clone(self).run(std::mem::take(&mut open.members)));
        }
    }

    async fn run(self: Arc<Self>, members: Vec<GroupMember<A, R>>) {
        let living = members
            .into_iter()
            .filter(|(_, sender)| !sender.is_closed());
        let (jobs, mut senders): (Vec<_>, Vec<_>) = living.unzip();
        let mut results = tokio::select! {
            biased;
            _ = join_all(senders.iter_mut().map(oneshot::Sender::closed)) => return,
            results = async { (self.function)(jobs).await } => results,
        };
        if results.len() != senders.len() {
            let message = format!(
                "the bulk function returned {} results for {} jobs; it must return one for each job",
                results.len(),
                senders.len()
            );
            results = senders
                .iter()
                .map(|_| Err(TaskError::retryable("BulkResults", &message)))
                .collect();
        }
        for (sender, result) in senders.into_iter().zip(results) {
            let _lease_ended = sender.send(result);
        }
    }
}
