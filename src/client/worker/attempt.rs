//! Runs the handler for one lease, and passes its outcome to the worker's main loop.
//!
//! Invariant: exactly one [`FinishedAttempt`] is sent per lease.

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinHandle};

use super::active_leases::{ActiveLease, Stop};
use super::{Handler, Outcome, Work};

/// The message that tells the worker's main loop that a handler has ended.
pub(super) struct FinishedAttempt {
    pub(super) held: Arc<ActiveLease>,
    /// The outcome to report. It is `None` if the lease has already ended, so that nothing can be reported.
    pub(super) outcome: Option<Outcome>,
    pub(super) took: std::time::Duration,
}

/// Runs the handler, and aborts it when its lease or time limit ends.
pub(super) async fn run_attempt<H: Handler>(
    held: Arc<ActiveLease>,
    handler: Arc<H>,
    ended: mpsc::UnboundedSender<FinishedAttempt>,
) {
    let is_confirmed = held.confirmed().await;
    let began = tokio::time::Instant::now();
    let outcome = if is_confirmed {
        let work = Work {
            held: Arc::clone(&held),
        };
        let task = AbortOnDrop(spawn(work.clone().in_scope(async move {
            match work.held.renewal_tried().await {
                true => handler.run(work).await,
                false => Outcome::Release {
                    delay: std::time::Duration::ZERO,
                    reason: "the job was stopped before it started".into(),
                },
            }
        })));
        let is_over =
            |outcome: &Outcome| H::ENDS_LEASE && matches!(outcome, Outcome::Success { .. });
        finish(task, &held)
            .await
            .filter(|outcome| !is_over(outcome))
    } else {
        None
    };
    if outcome.is_some() {
        held.flush_progress().await;
    }
    let took = began.elapsed();
    // Sending fails only if the worker has stopped, and then the outcome cannot be reported anyway.
    let _worker_gone = ended.send(FinishedAttempt {
        held,
        outcome,
        took,
    });
}

async fn finish(mut task: AbortOnDrop, held: &ActiveLease) -> Option<Outcome> {
    let why = tokio::select! {
        biased;
        done = &mut task.0 => return Some(outcome_of(done)),
        why = held.must_end() => why,
    };
    task.0.abort();
    // The handler may have finished just before the abort. In that case, its own outcome is used.
    let done = (&mut task.0).await;
    let lease = held.reference();
    tracing::warn!(execution = lease.execution_id, attempt = lease.attempt, %why, "the worker aborted a job's handler");
    match (done, why) {
        (_, Stop::LeaseLost(_)) => None,
        (Ok(outcome), _) => Some(outcome),
        (Err(_), Stop::Shutdown) => Some(Outcome::Release {
            delay: std::time::Duration::ZERO,
            reason: "shutdown".into(),
        }),
        (Err(_), why) => Some(Outcome::fail("Stopped", why.to_string())),
    }
}

fn outcome_of(done: Result<Outcome, JoinError>) -> Outcome {
    let error = match done {
        Ok(outcome) => return outcome,
        Err(error) => error,
    };
    let message = match error.try_into_panic() {
        Ok(panic) => panic
            .downcast_ref::<&str>()
            .map(ToString::to_string)
            .or_else(|| panic.downcast_ref::<String>().cloned())
            .unwrap_or_else(|| "the handler panicked".into()),
        Err(_) => "the job's handler was aborted before it finished".into(),
    };
    Outcome::fail("Panic", message)
}

/// Runs a handler in its own task, so that a panic fails one attempt instead of stopping the worker.
#[allow(
    clippy::disallowed_methods,
    reason = "a worker runs on its program's tokio, outside the simulation"
)]
fn spawn(task: impl Future<Output = Outcome> + Send + 'static) -> JoinHandle<Outcome> {
    tokio::spawn(task)
}

struct AbortOnDrop(JoinHandle<Outcome>);

impl Drop for AbortOnDrop {
    fn drop(&mut self) {
        self.0.abort();
    }
}
