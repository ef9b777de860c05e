//! The worker's side of the lease protocol: claim, run, renew, report, drain.
//!
//! Purpose: a loop that runs a [`Handler`] for each lease and keeps the promises a worker makes; `punctual worker`
//! is this loop with a handler that starts processes ([`process`]).
//! Callers: `cli::worker`, programs that use this crate. It uses `client` and `wire` only.
//! Invariants:
//! 1. A handler runs only while the lease is known to live: its time is counted on the monotonic clock from when the
//!    request was **sent**, less a tenth. At that moment, at the latest, the handler's future is dropped. A lease that
//!    came late in a long poll is renewed before its handler starts. The attempt's time limit counts from when the answer
//!    was **received**: the work gets all of it.
//! 2. Leases are renewed every third of their length by a task of their own, which neither claims nor handlers delay. Handlers
//!    that block every thread of the runtime do delay it, so no handler starts while its renewal is due. Long blocking work
//!    belongs in `spawn_blocking`.
//! 3. Every handler that ends is reported until the server has answered or a minute after the lease is over; while
//!    no report of it is under way, its lease is renewed.
//! 4. At most [`Settings::slots`] handlers run at a time.
//! 5. A claim without an answer is repeated with the same request id, so a lease in a lost answer is not lost.
//! 6. While jobs are short it claims a few more than it has free slots, and releases those that do not start soon.
//! 7. Progress, a result or an error that the server rejects affects its own job only.
//! 8. New progress is sent with a renewal within a second, and before the job's report.
//! 9. After its first successful request, the worker retries every response that is not Punctual's.
//!
//! ```text
//! claim ──► handler runs ──► report ──► claim carries the reports of those that ended
//!   ▲          │  ▲
//!   │   renew task: lease/3, progress up, cancel notice down
//!   └── free slots
//! ```
//!
//! A worker that sends mail:
//!
//! ```no_run
//! use punctual_client::{Client, Options};
//! use punctual_client::worker::{self, Outcome, Settings, Work, Worker};
//!
//! async fn send(work: Work) -> Outcome {
//!     let to: String = match work.payload() {
//!         Ok(to) => to,
//!         // The same payload will not become right by trying again.
//!         Err(error) => return Outcome::fail_for_good("Payload", error.to_string()),
//!     };
//!     tokio::select! {
//!         sent = mail(&to, work.lease().fencing_token) => match sent {
//!             Ok(()) => Outcome::success(),
//!             Err(error) => Outcome::fail("Smtp", error),
//!         },
//!         // A cancel was asked for, or the lease is about to end.
//!         stop = work.stopped() => Outcome::fail("Stopped", stop.to_string()),
//!     }
//! }
//! # async fn mail(_: &str, _: u64) -> Result<(), String> { Ok(()) }
//!
//! # async fn example() -> Result<(), punctual_client::Error> {
//! let client = Client::connect("http://127.0.0.1:7070", Options::default())?;
//! let settings = Settings { slots: 4, ..Settings::for_queues(["email"]) };
//! let summary = Worker::new(settings, client, send).run(worker::drain_on_signals()?).await?;
//! println!("{} succeeded", summary.succeeded);
//! # Ok(())
//! # }
//! ```

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use crate::{Error, random_id};
use punctual_wire::{Batch, Json, Lease, ParentResult, WorkerError, limits};

mod attempt;
mod calls;
mod health;
mod held;
pub mod http;
mod log;
mod prefetch;
pub mod process;
mod renew;
mod report;
mod run;
mod shutdown;

pub use calls::LeaseCalls;
use held::Held;
pub use held::Stop;
pub use log::{LogWriter, log_writer};
pub(crate) use report::left_out;
pub use shutdown::{Drain, Shutdown, drain_on_signals, shutdown};

/// Longest result that is kept, in bytes of JSON.
pub const RESULT_MAX: usize = limits::RESULT_BYTES.longest();

/// The worker label that names its machine. A schedule with `each: host` runs once for each of its values.
pub const HOST_LABEL: &str = "host";

/// What a worker is told.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Unique per process start; drawn by [`Settings::for_queues`].
    pub worker_id: String,
    /// Queues in order of preference, unless the handler sets [`Handler::ROTATES_QUEUES`]; at least one.
    pub queues: Vec<String>,
    /// Handlers at a time, 1 to 1,000.
    pub slots: u32,
    /// Length of each lease, 1 s to 24 h.
    pub lease: Duration,
    /// How long a claim waits for work, at most 60 s; cut to a third of the lease, because a lease counts from when its
    /// claim was sent.
    pub wait: Duration,
    /// Kinds that the handler can do; `None`: all.
    pub kinds: Option<Vec<String>>,
    /// Labels that it shows to executions with `requires`; at most 32.
    pub labels: BTreeMap<String, String>,
    /// Time between the notice to stop and the end of a handler, at most a fifth of the lease.
    pub stop_grace: Duration,
    /// After a drain began, handlers are stopped when this has passed; `None`: they finish.
    pub drain_timeout: Option<Duration>,
}

impl Settings {
    /// One slot, leases of 30 s, polls of 20 s, five seconds to stop, a fresh worker id.
    pub fn for_queues<Q: Into<String>>(queues: impl IntoIterator<Item = Q>) -> Self {
        Self {
            worker_id: fresh_worker_id(),
            queues: queues.into_iter().map(Into::into).collect(),
            slots: 1,
            lease: Duration::from_secs(30),
            wait: Duration::from_secs(20),
            kinds: None,
            labels: BTreeMap::new(),
            stop_grace: Duration::from_secs(5),
            drain_timeout: None,
        }
    }
}

/// This machine's name, which suits [`HOST_LABEL`].
#[must_use]
pub fn host_name() -> Option<String> {
    let system = nix::sys::utsname::uname().ok()?;
    Some(system.nodename().to_string_lossy().into_owned()).filter(|name| !name.is_empty())
}

/// Host name, process id and random bits: for people to recognise, and unique per process start.
#[must_use]
pub fn fresh_worker_id() -> String {
    let name = host_name().unwrap_or_default();
    let mut host: String = name
        .chars()
        .filter(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '.'))
        .take(60)
        .collect();
    if host.is_empty() {
        host.push_str("worker");
    }
    let random = random_id();
    // The boot id lets the server tell two machines with one host name apart. Only Linux has it.
    let boot_id = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    let suffix = boot_id.get(..8).map(|id| format!(".{id}"));
    format!(
        "{host}-{}-{}{}",
        std::process::id(),
        random.get(..8).unwrap_or(&random),
        suffix.unwrap_or_default()
    )
}

/// Does the work of one lease.
pub trait Handler: Send + Sync + 'static {
    /// Whether it ends its lease by a call of its own before it succeeds, as a provider does. Its successes are then not
    /// reported, and count in [`Summary::lost`].
    const ENDS_LEASE: bool = false;

    /// Whether the worker's queues take turns at being preferred, so that a busy queue cannot starve the others.
    const ROTATES_QUEUES: bool = false;

    /// Runs until done. The future is dropped when the lease ends first; [`Work::stopped`] tells a little earlier.
    fn run(&self, work: Work) -> impl Future<Output = Outcome> + Send;
}

impl<F, Fut> Handler for F
where
    F: Fn(Work) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Outcome> + Send,
{
    fn run(&self, work: Work) -> impl Future<Output = Outcome> + Send {
        self(work)
    }
}

/// One lease as its handler sees it; cheap to clone.
#[derive(Clone)]
pub struct Work {
    held: Arc<Held>,
}

impl Work {
    /// What the server told about it. Pass `fencing_token` to every system that the work touches.
    #[must_use]
    pub fn lease(&self) -> &Lease {
        self.held.lease()
    }

    /// The payload as the wanted type.
    ///
    /// # Errors
    /// What in the payload does not fit the type.
    pub fn payload<'a, T: serde::Deserialize<'a>>(&'a self) -> Result<T, serde_json::Error> {
        self.lease().payload.parse()
    }

    /// The executions that this one ran after, with their results: the runs of its schedule's parents, or those in its `after`.
    #[must_use]
    pub fn parents(&self) -> &[ParentResult] {
        &self.held.added.parents
    }

    /// The batch that the job is a member of. The job can add to it with [`Client::add_to_batch`](crate::Client::add_to_batch).
    #[must_use]
    pub fn batch_id(&self) -> Option<&str> {
        self.held.added.batch_id.as_deref()
    }

    /// If the job is a follow-up: the batch that has ended.
    #[must_use]
    pub fn ended_batch(&self) -> Option<&Batch> {
        self.held.added.batch.as_deref()
    }

    /// The host that the job is for, if its schedule runs on every host.
    #[must_use]
    pub fn host(&self) -> Option<&str> {
        self.held.added.host.as_deref()
    }

    /// Sends progress within a second, and before the job's outcome. The next attempt finds it in its lease. A value over
    /// 16 KiB is logged and dropped; [`Work::try_set_progress`] returns the error instead.
    #[allow(clippy::needless_pass_by_value, reason = "the signature is released")]
    pub fn set_progress(&self, progress: Json) {
        if let Err(error) = self.try_set_progress(&progress) {
            tracing::warn!(execution = self.lease().execution_id, %error, "a job's progress update was discarded");
        }
    }

    /// Like [`Work::set_progress`], for any value that serialises.
    ///
    /// # Errors
    /// [`Error::Settings`] when the value cannot be written as JSON or is larger than 16 KiB.
    pub fn try_set_progress<T: serde::Serialize + ?Sized>(
        &self,
        progress: &T,
    ) -> Result<(), Error> {
        let json = Json::from_value(progress)
            .map_err(|e| Error::Settings(format!("the progress cannot be written as JSON: {e}")))?;
        let (bytes, max) = (json.text().len(), limits::PROGRESS_BYTES.longest());
        if bytes > max {
            return Err(Error::Settings(format!(
                "the progress has {bytes} bytes; the limit is {max}"
            )));
        }
        self.held.set_progress(json);
        Ok(())
    }

    /// Resolves when the handler should stop, and says why. After [`Stop::CancelRequested`] it may still finish;
    /// after any other reason it is dropped within [`Settings::stop_grace`].
    pub async fn stopped(&self) -> Stop {
        self.held.stopped().await
    }

    /// Time until the handler is dropped unless the lease is renewed.
    #[must_use]
    pub fn time_left(&self) -> Duration {
        self.held.time_left()
    }

    /// Resolves after `wait`, or sooner if the job must not be kept waiting before its work begins.
    pub(crate) async fn may_wait_no_longer(&self, wait: Duration) {
        tokio::select! {
            () = tokio::time::sleep(wait.min(self.held.longest_wait())) => {}
            () = self.held.draining() => {}
            _ = self.stopped() => {}
        }
    }
}

impl fmt::Debug for Work {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Work").field(self.lease()).finish()
    }
}

/// How a handler ended.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    /// Done; the result is kept with the execution.
    Success {
        /// At most [`RESULT_MAX`] bytes of JSON.
        result: Json,
    },
    /// Failed; an attempt is spent.
    Failure {
        /// Why. Its `type` is compared with `retry.non_retryable`.
        error: WorkerError,
        /// `false`: dead-letter at once.
        retryable: bool,
        /// The worker's own delay before the next attempt, cut to `max_backoff`; `None`: as the retry policy says.
        retry_in: Option<Duration>,
    },
    /// Given back: no attempt is spent, however often.
    Release {
        /// How long it rests before it may be leased again; at most 24 h. After a hundred releases without a delay it
        /// backs off.
        delay: Duration,
        /// Why, in words for people; at most 1 KiB.
        reason: String,
    },
}

impl Outcome {
    /// The work is done, and there is no result to keep.
    #[must_use]
    pub fn success() -> Self {
        Self::Success {
            result: Json::null(),
        }
    }

    /// The work is done; the result, at most [`RESULT_MAX`] bytes of JSON, is kept with the execution. A value that
    /// cannot be JSON is replaced by a note: a failure would lead to the finished work being done again.
    #[must_use]
    pub fn success_with<T: serde::Serialize + ?Sized>(result: &T) -> Self {
        let result = Json::from_value(result);
        Self::Success {
            result: result.unwrap_or_else(|error| report::left_out(&error.to_string())),
        }
    }

    /// Failed; to be tried again as the retry policy says.
    pub fn fail(kind: impl Into<String>, message: impl Into<String>) -> Self {
        Self::Failure {
            error: WorkerError {
                kind: Some(kind.into()),
                message: Some(message.into()),
                details: Json::null(),
            },
            retryable: true,
            retry_in: None,
        }
    }

    /// Failed; trying again is useless.
    pub fn fail_for_good(kind: impl Into<String>, message: impl Into<String>) -> Self {
        match Self::fail(kind, message) {
            Self::Failure {
                error, retry_in, ..
            } => Self::Failure {
                error,
                retryable: false,
                retry_in,
            },
            other => other,
        }
    }
}

/// What a worker did from start to end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Summary {
    /// Leases that it was given.
    pub claimed: u64,
    /// Completions that the server accepted.
    pub succeeded: u64,
    /// Failures that the server accepted.
    pub failed: u64,
    /// Leases that it gave back.
    pub released: u64,
    /// Leases that were over before they could be reported.
    pub lost: u64,
}

/// The loop; see the module's example.
pub struct Worker<H> {
    settings: Settings,
    calls: Arc<dyn LeaseCalls>,
    handler: Arc<H>,
    prefetches: bool,
    health_listen: Option<String>,
}

impl<H: Handler> Worker<H> {
    /// A worker that has not begun.
    pub fn new(settings: Settings, calls: impl LeaseCalls, handler: H) -> Self {
        Self {
            settings,
            calls: Arc::new(calls),
            handler: Arc::new(handler),
            prefetches: true,
            health_listen: crate::environment::variable("PUNCTUAL_HEALTH_LISTEN"),
        }
    }

    /// Never claims more jobs than there are free slots. By default a worker whose jobs take less time than a claim holds a
    /// few in reserve, but no job on its last attempt.
    #[must_use]
    pub fn without_prefetch(mut self) -> Self {
        self.prefetches = false;
        self
    }

    /// Serves a health check at `HOST:PORT`, or none. The default is the variable `PUNCTUAL_HEALTH_LISTEN`.
    ///
    /// `GET /healthz` responds 200 while the worker runs. `GET /readyz` responds 200 if the latest claim or renewal succeeded
    /// and the worker is not draining, and otherwise 503.
    #[must_use]
    pub fn health_listen(mut self, address: Option<&str>) -> Self {
        self.health_listen = address.map(str::to_owned);
        self
    }

    /// Works until it is told to drain (by `shutdown`, or by an operator) and all that it holds is reported; then
    /// signs off. Needs a tokio runtime. Dropping the future drops the handlers; their leases then expire.
    ///
    /// # Errors
    /// [`Error::Settings`] for settings out of range, a health check that cannot listen, or when the task that renews leases
    /// dies; [`Error::Problem`] when the server refuses the claims for good.
    pub async fn run(self, shutdown: Drain) -> Result<Summary, Error> {
        check(&self.settings)?;
        run::run(self, shutdown).await
    }
}

fn check(settings: &Settings) -> Result<(), Error> {
    let wrong = |text: &str| Err(Error::Settings(text.to_owned()));
    if settings.queues.is_empty() {
        return wrong("a worker needs at least one queue");
    }
    if !(1..=1_000).contains(&settings.slots) {
        return wrong("slots must be 1 to 1,000");
    }
    let lease = Duration::from_secs(1)..=Duration::from_secs(86_400);
    if !lease.contains(&settings.lease) {
        return wrong("the lease duration must be between 1s and 24h");
    }
    if settings.wait > Duration::from_secs(60) {
        return wrong("the wait time of a claim request must be at most 60s");
    }
    Ok(())
}

fn millis(d: Duration) -> u64 {
    u64::try_from(d.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests;
