//! Runs the handler for one lease, and passes its outcome to the worker's main loop.
//!
//! Invariant: exactly one [`FinishedAttempt`] is sent per lease.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::{Mutex, mpsc};
use tokio::task::{JoinError, JoinHandle};

use super::active_leases::{ActiveLease, Stop};
use super::health::Health;
use super::successes::{EarlierAttempts, command_digest};
use super::{Handler, Outcome, Work};

/// An aborted handler that still runs after this long is overdue: it blocks its thread, and nothing can stop it.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);
/// With single confirmation, how long a job runs before the next one is confirmed.
const HEAD_START: Duration = Duration::from_millis(10);

/// The state that all attempts of one main loop share.
pub(super) struct AttemptContext<H> {
    pub(super) handler: Arc<H>,
    pub(super) ended: mpsc::UnboundedSender<FinishedAttempt>,
    pub(super) health: Arc<Health>,
    /// With single confirmation, the lock that a last attempt holds while it starts.
    pub(super) starting: Option<Mutex<()>>,
    /// Whether an attempt is reported although its lease is lost, to learn whether it was the last.
    pub(super) reports_lost: bool,
    pub(super) earlier: EarlierAttempts,
}

/// The message that tells the worker's main loop that a handler has ended.
pub(super) struct FinishedAttempt {
    pub(super) held: Arc<ActiveLease>,
    /// The outcome to report. It is `None` if the lease has already ended, so that nothing can be reported.
    pub(super) outcome: Option<Outcome>,
    pub(super) took: Duration,
}

/// Runs the handler, and aborts it when its lease or time limit ends.
pub(super) async fn run_attempt<H: Handler>(
    held: Arc<ActiveLease>,
    context: Arc<AttemptContext<H>>,
) {
    let mut turn = None;
    if let Some(starting) = context.starting.as_ref().filter(|_| held.is_last_attempt()) {
        turn = Some(starting.lock().await);
        held.require_confirmation();
    }
    let is_confirmed = held.confirmed().await;
    let began = tokio::time::Instant::now();
    let mut task = is_confirmed.then(|| start(&held, Arc::clone(&context)));
    if let Some(_turn) = turn {
        tokio::time::sleep(HEAD_START).await;
    }
    let mut outcome = match &mut task {
        Some(task) => finish(task, &held, context.reports_lost).await,
        None => None,
    };
    outcome.take_if(|it| H::ENDS_LEASE && matches!(it, Outcome::Success { .. }));
    let overdue = task.filter(|task| !task.0.is_finished());
    if overdue.is_some() {
        context.health.overdue.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(
            task = held.lease().kind,
            execution = held.lease().execution_id,
            "a job's handler is overdue: it still blocks its thread after its attempt ended; give blocking calls a timeout"
        );
    }
    if outcome.is_some() {
        held.flush_progress().await;
    }
    let took = began.elapsed();
    // Sending fails only if the worker has stopped, and then the outcome cannot be reported anyway.
    let _worker_gone = context.ended.send(FinishedAttempt {
        held,
        outcome,
        took,
    });
    if let Some(mut task) = overdue {
        let _too_late = (&mut task.0).await;
        context.health.overdue.fetch_sub(1, Ordering::Relaxed);
    }
}

fn start<H: Handler>(held: &Arc<ActiveLease>, context: Arc<AttemptContext<H>>) -> AbortOnDrop {
    let work = Work {
        held: Arc::clone(held),
    };
    AbortOnDrop(spawn(work.clone().in_scope(async move {
        let (handler, earlier) = (context.handler.as_ref(), &context.earlier);
        let Some(command) = command_digest(handler, &work) else {
            return run_handler(handler, work).await;
        };
        let outcome = match Box::pin(earlier.outcome_for(&work, &command)).await {
            Some(outcome) => outcome,
            None => Box::pin(run_handler(handler, work.clone())).await,
        };
        earlier.successes.remember(&work, &outcome, command);
        outcome
    })))
}

async fn run_handler(handler: &impl Handler, work: Work) -> Outcome {
    match work.held.renewal_tried().await {
        true => handler.run(work).await,
        false => Outcome::Release {
            delay: Duration::ZERO,
            reason: "the job was stopped before it started".into(),
        },
    }
}

async fn finish(task: &mut AbortOnDrop, held: &ActiveLease, reports_lost: bool) -> Option<Outcome> {
    let why = tokio::select! {
        biased;
        done = &mut task.0 => return Some(outcome_of(done)),
        why = held.must_end() => why,
    };
    task.0.abort();
    // The handler may have finished just before the abort. In that case, its own outcome is used.
    let done = tokio::time::timeout(OVERDUE_AFTER, &mut task.0).await;
    let lease = held.reference();
    tracing::warn!(execution = lease.execution_id, attempt = lease.attempt, %why, "the worker aborted a job's handler");
    match (done, why) {
        (_, Stop::LeaseLost(_)) if !reports_lost => None,
        (Ok(Ok(outcome)), _) => Some(outcome),
        (Ok(Err(_)), Stop::Shutdown) => Some(Outcome::Release {
            delay: Duration::ZERO,
            reason: "shutdown".into(),
        }),
        (_, why) => Some(Outcome::fail("Stopped", why.to_string())),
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
