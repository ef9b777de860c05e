//! Runs each job as a child process, and turns its exit status into the job's outcome. `punctual worker -- CMD…` uses
//! this handler.
//!
//! Invariants:
//! 1. Each child leads its own process group. Stopping a job signals the whole group: first SIGTERM, then SIGKILL
//!    before the lease's deadline. If the handler is dropped, the group is killed at once.
//! 2. Every child is reaped, so no zombies remain. Pipes are closed when the child has exited, even if a background
//!    process keeps them open.
//! 3. If the worker crashes or is killed, a shell process kills the groups (see `watchdog`). This works in any program
//!    that uses this handler, if `/bin/sh` exists. Processes that have left their group survive.
//! 4. Standard output and error go to the job's log in order of arrival. The outcome also holds their last [`TAIL_MAX`]
//!    bytes.
//!
//! | exit | outcome |
//! | --- | --- |
//! | 0 | success; the result holds the end of the output |
//! | 75 | requeued without using an attempt, to run after [`ProcessHandler::retry_later`] |
//! | 65 | permanent failure, with no retry |
//! | any other, or a signal | failure; retried as the policy says |
//!
//! Commands that come from a payload were written for cron, where 75 and 65 have no special meaning. For them, every
//! non-zero code is an ordinary failure.

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::{Handler, Outcome, Stop, Work, millis};
use punctual_wire::{Json, WorkerError};

mod child;
mod command;
mod mail;
mod output_tail;
mod run_as_user;
mod watchdog;
mod workflow_env;

pub use child::Ending;
pub use command::{Command, PayloadCommand, inherited_environment};
pub use output_tail::TAIL_MAX;
pub use run_as_user::{AsCron, USER_LABEL, exec_as};

/// Exit code of "try again later" (`EX_TEMPFAIL`).
pub const RETRY_LATER: i32 = 75;
/// Exit code of "this input will never work" (`EX_DATAERR`).
pub const NOT_RETRYABLE: i32 = 65;
/// How long a mail program may take.
const MAIL_TIMEOUT: Duration = Duration::from_secs(30);

/// Where the command for each job comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A fixed program and its arguments. The payload goes to its standard input as JSON.
    Argv(Vec<String>),
    /// A fixed shell command, run with `/bin/sh -c`. The payload goes to its standard input as JSON.
    Shell(String),
    /// The command in each job's payload ([`PayloadCommand`]). Anyone who may submit jobs can then run anything as this
    /// worker's user.
    Payload(AsCron),
}

/// Which stream a piece of output came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stream {
    /// Standard output.
    Out,
    /// Standard error.
    Err,
}

/// Receives events about child processes. Its methods may be called from many tasks at once.
pub trait Observer: Send + Sync + 'static {
    /// Called when a child process has started.
    fn started(&self, _work: &Work, _pid: u32) {}
    /// Called when a child process writes output.
    fn output(&self, _work: &Work, _stream: Stream, _bytes: &[u8]) {}
    /// Called when a child process has ended, or could not be started.
    fn ended(&self, _work: &Work, _ending: &Ending, _took: Duration) {}
}

impl Observer for () {}

/// Runs a process for each lease.
pub struct ProcessHandler {
    /// Where the command for each job comes from.
    pub source: Source,
    /// Delay before a job runs again after its command exits with code 75.
    pub retry_later: Duration,
    /// Time between SIGTERM and SIGKILL after a cancellation. It is shortened if the lease is about to end.
    pub kill_after: Duration,
    /// The observer to notify when a command starts, writes output or ends. Use `()` for none.
    pub observer: Arc<dyn Observer>,
    /// Whether commands from payloads get [`inherited_environment`] and the worker's directory, instead of cron's.
    pub inherit_environment: bool,
    watchdog: Arc<watchdog::Watchdog>,
}

impl ProcessHandler {
    /// Creates a handler with the defaults: a 30 s delay after exit code 75, 10 s between SIGTERM and SIGKILL, and no
    /// observer.
    #[must_use]
    pub fn new(source: Source) -> Self {
        Self {
            source,
            retry_later: Duration::from_secs(30),
            kill_after: Duration::from_secs(10),
            observer: Arc::new(()),
            inherit_environment: false,
            watchdog: Arc::default(),
        }
    }

    async fn child(&self, command: Command, work: &Work, observer: Arc<dyn Observer>) -> Ending {
        let command = match &self.source {
            Source::Payload(cron) => cron.switched(command),
            _ => command,
        };
        child::run(&command, work, self.kill_after, &observer, &self.watchdog).await
    }

    async fn child_with_mail(&self, command: Command, work: &Work, mail_with: &[String]) -> Ending {
        let letter = Arc::new(mail::OutputMailer::new(Arc::clone(&self.observer)));
        let ending = self.child(command.clone(), work, letter.clone()).await;
        let reason = match letter.sender(mail_with, &command, &ending) {
            Ok(None) => return ending,
            Ok(Some(sender)) => {
                match tokio::time::timeout(MAIL_TIMEOUT, self.child(sender, work, Arc::new(())))
                    .await
                {
                    Ok(sent) if sent.is_success() => return ending,
                    Ok(ref sent @ Ending::Exited { ref output, .. }) => {
                        format!("{sent}: {}", output.last_line())
                    }
                    Ok(Ending::NotStarted(reason)) => reason,
                    Err(_) => format!("the mail program took more than {MAIL_TIMEOUT:?}"),
                }
            }
            Err(reason) => reason,
        };
        tracing::warn!(
            execution = work.lease().execution_id,
            reason,
            "could not mail the command's output"
        );
        ending
    }
}

impl Handler for ProcessHandler {
    async fn run(&self, work: Work) -> Outcome {
        match command::for_lease(self, work.lease()) {
            Ok(command) => self.run_command(command, &work).await,
            Err(reason) => Outcome::fail_for_good("Payload", reason),
        }
    }
}

impl ProcessHandler {
    /// Runs a command that the caller built, with the job's `PUNCTUAL_` variables. The payload is not read. Switching to
    /// [`Command::other_user`] needs [`Source::Payload`].
    pub async fn run_command(&self, command: Command, work: &Work) -> Outcome {
        let mut command = match command::with_context(command, work.lease()) {
            Ok(command) => command,
            Err(reason) => return Outcome::fail_for_good("Payload", reason),
        };
        command
            .env
            .extend(workflow_env::variables(&work.held.links));
        let began = tokio::time::Instant::now();
        let ending = match &self.source {
            Source::Payload(cron) if !cron.mail_with.is_empty() => {
                self.child_with_mail(command, work, &cron.mail_with).await
            }
            _ => self.child(command, work, Arc::clone(&self.observer)).await,
        };
        let took = began.elapsed();
        self.observer.ended(work, &ending, took);
        let knows_codes = !matches!(self.source, Source::Payload(_));
        outcome(&ending, took, knows_codes.then_some(self.retry_later))
    }
}

/// Converts a command's exit into the job's outcome. If `retry_later` is `None`, exit codes 75 and 65 have no special
/// meaning.
fn outcome(ending: &Ending, took: Duration, retry_later: Option<Duration>) -> Outcome {
    if let (
        Some(delay),
        Ending::Exited {
            code: Some(RETRY_LATER),
            stopped: None,
            output,
            ..
        },
    ) = (retry_later, ending)
    {
        return Outcome::Release {
            delay,
            reason: format!("exit status {RETRY_LATER}: {}", output.last_line()),
        };
    }
    match ending {
        Ending::NotStarted(reason) => Outcome::fail("NotStarted", reason),
        Ending::Exited {
            code: Some(0),
            output,
            ..
        } => Outcome::success_with(&json!({
            "exit_code": 0,
            "took_ms": millis(took),
            "output": output.text,
            "output_truncated": output.truncated,
        })),
        // A worker shutdown requeues the job without using an attempt. Cron commands are excluded, because cron never
        // restarts an interrupted run.
        Ending::Exited {
            stopped: Some(Stop::Shutdown),
            ..
        } if retry_later.is_some() => Outcome::Release {
            delay: Duration::ZERO,
            reason: ending.to_string(),
        },
        Ending::Exited { code, .. } => {
            let retryable = *code != Some(NOT_RETRYABLE) || retry_later.is_none();
            failure(ending, took, retryable)
        }
    }
}

fn failure(ending: &Ending, took: Duration, retryable: bool) -> Outcome {
    let Ending::Exited {
        code,
        signal,
        stopped,
        output,
    } = ending
    else {
        return Outcome::fail("NotStarted", ending.to_string());
    };
    let kind = match (stopped, code) {
        (Some(Stop::CancelRequested), _) => "Cancelled",
        (Some(_), _) => "Stopped",
        (None, Some(_)) => "Exit",
        (None, None) => "Signal",
    };
    // The last line of output usually explains the failure, and dead letters are grouped by this message.
    let message = match (stopped, output.last_line()) {
        (None, said) if !said.is_empty() => format!("{ending}: {said}"),
        _ => ending.to_string(),
    };
    let details = json!({
        "exit_code": code,
        "signal": signal,
        "took_ms": millis(took),
        "output": output.text,
        "output_truncated": output.truncated,
    });
    Outcome::Failure {
        error: WorkerError {
            kind: Some(kind.into()),
            message: Some(message),
            details: Json::from_value(&details).unwrap_or_default(),
        },
        retryable,
        retry_in: None,
    }
}

#[cfg(test)]
mod tests;
