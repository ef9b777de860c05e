//! Typed tasks: one definition ties a job's kind, queue, defaults, arguments and result together.
//!
//! ```no_run
//! use std::time::Duration;
//!
//! use punctual_client::Client;
//! use punctual_client::task::{Task, Tasks};
//! use punctual_client::worker::{self, Worker};
//!
//! #[derive(serde::Serialize, serde::Deserialize)]
//! struct Mail {
//!     to: String,
//! }
//!
//! const SEND_MAIL: Task<Mail, String> = Task::new("send_mail").queue("email").max_attempts(5);
//!
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::from_env()?;
//! let mail = Mail { to: "ann@example.com".into() };
//!
//! // In the application:
//! SEND_MAIL.with(&mail).delay(Duration::from_secs(300)).unique_key("welcome-ann").enqueue(&client).await?;
//! let job = SEND_MAIL.enqueue(&client, &mail).await?;
//! let message_id: String = job.result(Duration::from_secs(30)).await?;
//!
//! // In the worker:
//! let tasks = Tasks::new().register(&SEND_MAIL, |mail, _work| async move { Ok(format!("sent to {}", mail.to)) });
//! let (_shutdown, drain) = worker::shutdown();
//! Worker::new(tasks.settings(16), client, tasks).run(drain).await?;
//! # Ok(())
//! # }
//! ```

use std::marker::PhantomData;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::Instant;

use crate::{Client, Error};
use punctual_wire::{
    Cancel, CancelResult, Execution, ExecutionState, Json, OnConflict, Span, SubmitExecution,
    Unique,
};

mod registry;

pub use registry::{TaskError, Tasks};

/// A kind of job with arguments `A` and a result `R`. The application and the worker share it, usually as a constant.
pub struct Task<A, R = ()> {
    kind: &'static str,
    queue: &'static str,
    max_attempts: Option<u32>,
    priority: Option<u8>,
    timeout: Option<Duration>,
    types: PhantomData<fn(A) -> R>,
}

impl<A, R> Task<A, R> {
    /// A task in the queue `default`, with that queue's defaults.
    #[must_use]
    pub const fn new(kind: &'static str) -> Self {
        Self {
            kind,
            queue: "default",
            max_attempts: None,
            priority: None,
            timeout: None,
            types: PhantomData,
        }
    }

    /// Sets the queue.
    #[must_use]
    pub const fn queue(mut self, queue: &'static str) -> Self {
        self.queue = queue;
        self
    }

    /// Sets how often a job is attempted before it becomes a dead letter.
    #[must_use]
    pub const fn max_attempts(mut self, attempts: u32) -> Self {
        self.max_attempts = Some(attempts);
        self
    }

    /// Sets the priority, from 0 to 9 (highest).
    #[must_use]
    pub const fn priority(mut self, priority: u8) -> Self {
        self.priority = Some(priority);
        self
    }

    /// Sets the time limit of each attempt.
    #[must_use]
    pub const fn timeout(mut self, limit: Duration) -> Self {
        self.timeout = Some(limit);
        self
    }
}

impl<A: Serialize, R> Task<A, R> {
    /// Submits a job to run now.
    ///
    /// # Errors
    /// As [`NewJob::enqueue`].
    pub async fn enqueue(&self, client: &Client, arguments: &A) -> Result<JobHandle<R>, Error> {
        self.with(arguments).enqueue(client).await
    }

    /// Prepares a job, so that options can be set before it is submitted.
    pub fn with(&self, arguments: &A) -> NewJob<R> {
        let mut body = SubmitExecution {
            kind: Some(self.kind.to_owned()),
            queue: Some(self.queue.to_owned()),
            priority: self.priority,
            ..SubmitExecution::default()
        };
        if self.max_attempts.is_some() {
            body.retry.get_or_insert_default().max_attempts = self.max_attempts;
        }
        if let Some(limit) = self.timeout {
            body.timeouts.get_or_insert_default().attempt = Some(Span(limit.into()));
        }
        let payload = Json::from_value(arguments).map_err(|why| {
            Error::Settings(format!(
                "the arguments of {} cannot be written as JSON: {why}",
                self.kind
            ))
        });
        NewJob {
            body,
            payload,
            result: PhantomData,
        }
    }
}

/// A job that has not been submitted yet.
#[must_use = "nothing is submitted until `enqueue` is awaited"]
pub struct NewJob<R> {
    body: SubmitExecution,
    payload: Result<Json, Error>,
    result: PhantomData<fn() -> R>,
}

impl<R> NewJob<R> {
    /// Runs the job after this time.
    pub fn delay(self, delay: Duration) -> Self {
        self.configure(|body| body.delay = Some(Span(delay.into())))
    }

    /// Runs the job at this time.
    pub fn run_at(self, time: impl Into<SystemTime>) -> Self {
        let since = time.into().duration_since(UNIX_EPOCH).unwrap_or_default();
        let epoch = punctual_wire::Instant::default();
        let at = epoch.0.plus(since.into());
        self.configure(|body| body.due_at = Some(punctual_wire::Instant(at)))
    }

    /// While an open job has this key, enqueueing returns that job and creates no other.
    pub fn unique_key(self, key: impl Into<String>) -> Self {
        let unique = Unique {
            key: key.into(),
            on_conflict: Some(OnConflict::ReturnExisting),
        };
        self.configure(|body| body.unique = Some(unique))
    }

    /// Sets any other field of the submission, such as `labels` or `concurrency_key`.
    pub fn configure(mut self, change: impl FnOnce(&mut SubmitExecution)) -> Self {
        change(&mut self.body);
        self
    }

    /// The job as a submission, for example for [`Client::add_to_batch`].
    ///
    /// # Errors
    /// [`Error::Settings`] when the arguments cannot be written as JSON.
    pub fn into_submission(mut self) -> Result<SubmitExecution, Error> {
        self.body.payload = self.payload?;
        Ok(self.body)
    }

    /// Submits the job. Concurrent submissions share batch requests.
    ///
    /// # Errors
    /// [`Error::Settings`] when the arguments cannot be written as JSON; otherwise as [`Client::submit_execution`].
    pub async fn enqueue(self, client: &Client) -> Result<JobHandle<R>, Error> {
        let id = client.submit_for_id(&self.into_submission()?).await?;
        Ok(JobHandle {
            client: client.clone(),
            id,
            result: PhantomData,
        })
    }
}

/// A submitted job. Dropping the handle does not affect the job.
pub struct JobHandle<R> {
    client: Client,
    id: String,
    result: PhantomData<fn() -> R>,
}

/// Why [`JobHandle::result`] has no result.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ResultError {
    /// The job is still open.
    #[error("the job has not ended yet")]
    TimedOut,
    /// The job became a dead letter, expired or was cancelled. Its attempts hold the errors.
    #[error("job {} ended as {}", .0.execution_id, .0.state.as_str())]
    Failed(Box<Execution>),
    /// The job succeeded, but its result is not of the task's type, or the token may not read results.
    #[error("the job succeeded, but its result cannot be read: {0}")]
    Unreadable(serde_json::Error),
    /// The server could not be asked.
    #[error(transparent)]
    Client(#[from] Error),
}

impl<R> JobHandle<R> {
    /// The execution id.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Cancels the job; if it is running, its worker is asked to stop.
    ///
    /// # Errors
    /// As [`Client::cancel_execution`].
    pub async fn cancel(&self) -> Result<CancelResult, Error> {
        Ok(self
            .client
            .cancel_execution(&self.id, &Cancel::default())
            .await?
            .value)
    }
}

impl<R: DeserializeOwned> JobHandle<R> {
    /// Waits until the job has ended, and returns its result.
    ///
    /// # Errors
    /// See [`ResultError`].
    pub async fn result(&self, timeout: Duration) -> Result<R, ResultError> {
        let began = Instant::now();
        loop {
            let left = timeout.saturating_sub(began.elapsed());
            let execution = self.client.get_execution(&self.id, left).await?.value;
            match execution.state {
                ExecutionState::Succeeded => {
                    return execution.result.parse().map_err(ResultError::Unreadable);
                }
                // A newer server may have final states that this version does not know.
                state if state.is_final() || execution.finished_at.is_some() => {
                    return Err(ResultError::Failed(Box::new(execution)));
                }
                _ if began.elapsed() >= timeout => return Err(ResultError::TimedOut),
                _ => {}
            }
        }
    }
}
