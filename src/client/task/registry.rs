//! Runs typed tasks in a worker. One handler dispatches each job to the function registered for its kind.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, Location};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use futures::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::bulk::{Bulk, JobGrouper};
use super::{ErrorFilter, Task, values};
use crate::worker::{Handler, Outcome, Settings, Work};
use punctual_wire::Json;

/// Maximum length of a stack trace. Even with JSON escapes, it fits the size limit for error details.
const STACK_CHARS_MAX: usize = 6_000;

type TaskFunction = Box<dyn Fn(Work) -> BoxFuture<'static, Outcome> + Send + Sync>;

/// The tasks that a worker runs. Pass it to [`crate::worker::Worker::new`] as the handler.
#[derive(Default)]
pub struct Tasks {
    functions: BTreeMap<&'static str, TaskFunction>,
    queues: Vec<&'static str>,
}

impl Tasks {
    /// Creates an empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Runs `function` for the jobs of `task`, replacing an earlier function for the same kind. A job whose payload is not
    /// an `A` becomes a dead letter at once, unless the task has [`Task::retry_invalid_arguments`].
    #[must_use]
    pub fn register<A, R, F, Fut>(mut self, task: &Task<A, R>, function: F) -> Self
    where
        A: DeserializeOwned + 'static,
        R: Serialize + 'static,
        F: Fn(A, Work) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<R, TaskError>> + Send + 'static,
    {
        let read_back = task.read_back.map(|(_, of_result)| of_result);
        let outcome = move |result: R| Outcome::Success {
            result: values::encode_result(&result, read_back),
        };
        let invalid = match task.retries_invalid_arguments {
            true => Outcome::fail,
            false => Outcome::fail_for_good,
        };
        let retry_on = task.retry_on;
        let run = move |work: Work| match work.payload() {
            Ok(arguments) => {
                let running = function(arguments, work);
                async move {
                    running
                        .await
                        .map_or_else(|error| error.into_outcome(retry_on), outcome)
                }
                .boxed()
            }
            Err(error) => std::future::ready(invalid("Payload", error.to_string())).boxed(),
        };
        self.functions.insert(task.kind, Box::new(run));
        if !self.queues.contains(&task.queue) {
            self.queues.push(task.queue);
        }
        self
    }

    /// Runs `function` for several jobs of `task` at once. It must return one result for each job, in the same order. Each job
    /// takes one of the worker's slots, so the worker needs at least [`Bulk::max_size`] slots to fill a group.
    ///
    /// The function is dropped when the leases of all its jobs have ended. [`Work::stopped`] tells when one job should stop.
    #[must_use]
    pub fn register_bulk<A, R, F, Fut>(self, task: &Task<A, R>, bulk: Bulk, function: F) -> Self
    where
        A: DeserializeOwned + Send + 'static,
        R: Serialize + Send + 'static,
        F: Fn(Vec<(A, Work)>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Vec<Result<R, TaskError>>> + Send + 'static,
    {
        let groups = Arc::new(JobGrouper::new(
            bulk,
            Box::new(move |jobs| function(jobs).boxed()),
        ));
        self.register(task, move |arguments, work| {
            Arc::clone(&groups).join(arguments, work)
        })
    }

    /// Settings for a worker that claims exactly these tasks, and runs `slots` jobs at a time. Its queues take turns.
    #[must_use]
    pub fn settings(&self, slots: u32) -> Settings {
        Settings {
            slots,
            kinds: Some(
                self.functions
                    .keys()
                    .map(|kind| (*kind).to_owned())
                    .collect(),
            ),
            ..Settings::for_queues(self.queues.iter().copied())
        }
    }
}

impl Handler for Tasks {
    const ROTATES_QUEUES: bool = true;

    async fn run(&self, work: Work) -> Outcome {
        let kind = work.lease().kind.as_str();
        match self.functions.get(kind) {
            Some(function) => function(work).await,
            // The failure is retryable, because another worker may know this task, for example during a deploy.
            None => Outcome::fail("UnknownTask", format!("this worker has no task {kind}")),
        }
    }
}

/// Why a task did not succeed. `?` converts any error into one that is retried.
#[derive(Debug)]
pub struct TaskError(Outcome, Option<SourceError>);

/// The error that `?` converted. It is only read, so it cannot make a [`TaskError`] unsafe to use after a panic.
type SourceError = AssertUnwindSafe<Box<dyn std::error::Error + Send + Sync>>;

impl TaskError {
    fn into_outcome(mut self, retry_on: Option<ErrorFilter>) -> Outcome {
        if let (Outcome::Failure { retryable, .. }, Some(source), Some(filter)) =
            (&mut self.0, &self.1, retry_on)
        {
            let source: &(dyn std::error::Error + 'static) = source.0.as_ref();
            *retryable = std::iter::successors(Some(source), |it| (*it).source()).any(filter);
        }
        self.0
    }

    /// A failure that is retried as the retry policy says. `kind` is compared with `retry.non_retryable`.
    pub fn retryable(kind: impl Into<String>, message: impl Into<String>) -> Self {
        Self(Outcome::fail(kind, message), None)
    }

    /// A failure that makes the job a dead letter at once.
    pub fn permanent(kind: impl Into<String>, message: impl Into<String>) -> Self {
        Self(Outcome::fail_for_good(kind, message), None)
    }

    /// Runs the job again after `delay` without spending an attempt.
    pub fn snooze(delay: Duration, reason: impl Into<String>) -> Self {
        Self(
            Outcome::Release {
                delay,
                reason: reason.into(),
            },
            None,
        )
    }
}

/// Converts `std::error::Error` types, boxed errors, `anyhow::Error` and strings into a retryable failure. The message
/// includes the chain of causes. `details.stack` has the position of the `?`, and a backtrace if `RUST_BACKTRACE` is
/// set.
impl<E: Into<Box<dyn std::error::Error + Send + Sync>>> From<E> for TaskError {
    #[track_caller]
    fn from(error: E) -> Self {
        let error = error.into();
        let mut message = error.to_string();
        for cause in std::iter::successors(error.source(), |cause| cause.source()) {
            message.push_str(&format!(": {cause}"));
        }
        let mut stack = format!("at {}", Location::caller());
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            stack.push_str(&format!("\n{backtrace}"));
        }
        let stack: String = stack.chars().take(STACK_CHARS_MAX).collect();
        let mut outcome = Outcome::fail("Error", message);
        if let Outcome::Failure { error, .. } = &mut outcome {
            error.details = Json::from_value(&BTreeMap::from([("stack", stack)]))
                .unwrap_or_else(|_| Json::null());
        }
        Self(outcome, Some(AssertUnwindSafe(error)))
    }
}
