//! Runs each job as a child process, and turns its exit status into the job's outcome. `punctual worker -- CMD…` uses
//! this handler.
//!
//! Invariants:
//! 1. Each child leads its own session. Stopping a job signals all of its processes: first SIGTERM, then SIGKILL
//!    before the lease's deadline. If the handler is dropped, they are killed at once.
//! 2. Every child is reaped, so no zombies remain. The job ends with the child, and its background processes can keep
//!    writing (see `background`).
//! 3. If the worker crashes or is killed, a shell process kills the sessions (see `watchdog`). This works in any program
//!    that uses this handler, if `/bin/sh` exists. Processes that start their own session survive.
//! 4. Standard output and error go to the job's log in order of arrival. The outcome also holds their last [`TAIL_MAX`]
//!    bytes.
//!
//! | exit | outcome |
//! | --- | --- |
//! | 0 | success, unless the worker stopped the command for another reason than its timeout |
//! | 75 | requeued without using an attempt, to run after [`ProcessHandler::retry_later`] |
//! | 65 | permanent failure, with no retry |
//! | any other, or a signal | failure; retried as the policy says |
//!
//! Commands that come from a payload were written for cron, where 75 and 65 have no special meaning. For them, every
//! non-zero code is an ordinary failure, unless the job lists it in `success_codes`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use super::{Handler, Outcome, Stop, Work, millis};
use punctual_wire::{Json, WorkerError};

mod background;
mod child;
mod command;
mod error_line;
mod mail;
mod orphans;
mod output_tail;
mod run_as_user;
mod secrets;
mod session;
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
const UNTRUSTED_EXIT: &str = "exit code 0 after SIGTERM is not a success, so the job may run again or fail although it \
                              finished; if the command finishes its work on SIGTERM, start the worker with --trust-exit-code";
const OTHER_COMMAND: &str = "the job has its own command, but this worker runs a fixed command instead; to run the job's \
                             command, start the worker with --run-payload-commands";

/// Where the command for each job comes from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A fixed program and its arguments. The payload goes to its standard input as JSON.
    Argv(Vec<String>),
    /// A fixed shell command, run with `/bin/sh -c`. The payload goes to its standard input as JSON.
    Shell(String),
    /// The command in each job's payload ([`punctual_wire::CommandJob`]). Anyone who may submit jobs can then run anything as this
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
    /// Whether the observer needs time to catch up. The worker then pauses reading the output of running commands. Use this
    /// instead of blocking in [`Observer::output`], which would delay lease renewals.
    fn is_behind(&self) -> bool {
        false
    }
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
    /// Time between SIGTERM and SIGKILL when a command is stopped. It is shortened if the lease is about to end.
    pub kill_after: Duration,
    /// The observer to notify when a command starts, writes output or ends. Use `()` for none.
    pub observer: Arc<dyn Observer>,
    /// Whether commands from payloads get [`inherited_environment`] and the worker's directory, instead of cron's.
    pub inherit_environment: bool,
    /// The working directory of commands that name none. Symbolic links are resolved for each job.
    pub directory: Option<PathBuf>,
    /// The directory of secrets for commands from payloads, with one file per secret. Tenants other than `default` use a
    /// subdirectory with the tenant's name.
    pub secrets: Option<PathBuf>,
    /// Whether exit code 0 is a success even if the worker interrupted the command.
    pub trust_exit_code: bool,
    /// Whether a stop also reaches the processes that `su USER -c 'work &'` has left behind. This is off by default, because
    /// they cannot be distinguished from a daemon that `setsid su` started.
    pub stop_orphans: bool,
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
            directory: None,
            secrets: None,
            trust_exit_code: false,
            stop_orphans: false,
            watchdog: Arc::default(),
        }
    }

    /// Runs a command that the caller built, with the job's `PUNCTUAL_` variables. The payload is not read. Switching to
    /// [`Command::other_user`] needs [`Source::Payload`], and [`Command::inherits_env`] means [`inherited_environment`].
    pub async fn run_command(&self, command: Command, work: &Work) -> Outcome {
        self.run_command_accepting(command, &[], work).await
    }

    /// Like [`ProcessHandler::run_command`], with further exit codes that count as success.
    pub async fn run_command_accepting(
        &self,
        command: Command,
        success_codes: &[u32],
        work: &Work,
    ) -> Outcome {
        match command::from_caller(command, &self.source, work) {
            Ok(command) => {
                self.supervise(command, Vec::new(), success_codes, work, None)
                    .await
            }
            Err(reason) => Outcome::fail_for_good("Payload", reason),
        }
    }

    /// Runs a command, and mails its output. `secrets` are further environment variables.
    async fn supervise(
        &self,
        command: Command,
        secrets: Vec<(String, String)>,
        success_codes: &[u32],
        work: &Work,
        warning: Option<&str>,
    ) -> Outcome {
        let began = tokio::time::Instant::now();
        let observer = Arc::clone(&self.observer);
        let ending = match &self.source {
            Source::Payload(cron) if !cron.mail_with.is_empty() => {
                let letter = Arc::new(mail::OutputMailer::new(observer));
                let ending = self
                    .child(
                        command.clone(),
                        secrets,
                        success_codes,
                        work,
                        letter.clone(),
                    )
                    .await;
                let is_success = ending.is_success(self.trust_exit_code, success_codes);
                let sent = match letter.sender(&cron.mail_with, &command, is_success) {
                    Ok(Some(sender)) => self.mail(sender, work).await,
                    other => other.map(drop),
                };
                if let Err(reason) = sent {
                    tracing::warn!(
                        execution = work.lease().execution_id,
                        reason,
                        "could not mail the command's output"
                    );
                }
                ending
            }
            _ => {
                self.child(command, secrets, success_codes, work, observer)
                    .await
            }
        };
        let took = began.elapsed();
        self.observer.ended(work, &ending, took);
        if let Ending::Exited {
            code: Some(0),
            stopped: Some(Stop::Shutdown | Stop::LeaseEnding),
            ..
        } = ending
            && !self.trust_exit_code
        {
            tracing::warn!(
                execution = work.lease().execution_id,
                "{ending}; {UNTRUSTED_EXIT}"
            );
        }
        self.outcome(&ending, success_codes, took, warning)
    }

    async fn child(
        &self,
        mut command: Command,
        secrets: Vec<(String, String)>,
        success_codes: &[u32],
        work: &Work,
        observer: Arc<dyn Observer>,
    ) -> Ending {
        let mask = super::redact::SecretMask::new(secrets.iter().map(|(_, value)| value.as_str()));
        command.env.extend(secrets);
        let exit_code = command
            .other_user
            .as_ref()
            .and_then(|_| run_as_user::failure_code(success_codes));
        let user = run_as_user::id_under_root(&command).filter(|_| self.stop_orphans);
        let mut command = match &self.source {
            Source::Payload(cron) => cron.switched(command),
            _ => command,
        };
        command.env.extend(exit_code);
        let output = child::OutputSettings { observer, mask };
        child::run(
            &command,
            user,
            work,
            self.kill_after,
            output,
            &self.watchdog,
        )
        .await
    }

    async fn mail(&self, sender: Command, work: &Work) -> Result<(), String> {
        let sending = self.child(sender, Vec::new(), &[], work, Arc::new(()));
        match tokio::time::timeout(MAIL_TIMEOUT, sending).await {
            Ok(Ending::Exited { code: Some(0), .. }) => Ok(()),
            Ok(ref sent @ Ending::Exited { ref output, .. }) => {
                Err(format!("{sent}: {}", output.last_line()))
            }
            Ok(Ending::NotStarted(reason)) => Err(reason),
            Err(_) => Err(format!("the mail program took more than {MAIL_TIMEOUT:?}")),
        }
    }

    const fn is_fixed(&self) -> bool {
        !matches!(self.source, Source::Payload(_))
    }

    /// Converts a command's exit into the job's outcome. A success carries the `warning` in its result.
    fn outcome(
        &self,
        ending: &Ending,
        success_codes: &[u32],
        took: Duration,
        warning: Option<&str>,
    ) -> Outcome {
        let Ending::Exited {
            code,
            stopped,
            output,
            ..
        } = ending
        else {
            return Outcome::fail("NotStarted", ending.to_string());
        };
        if ending.is_success(self.trust_exit_code, success_codes) {
            let mut result = json!({
                "exit_code": code,
                "took_ms": millis(took),
                "output": output.text,
                "output_truncated": output.truncated,
            });
            let signalled = stopped.as_ref().map(|why| {
                format!(
                    "the command exited with 0 after SIGTERM, so its work may be unfinished: {why}"
                )
            });
            if let Some(warning) = warning.or(signalled.as_deref()) {
                result["warning"] = warning.into();
            }
            return Outcome::success_with(&result);
        }
        match (*code, stopped) {
            // Cron has no special exit codes, and never restarts an interrupted run.
            _ if !self.is_fixed() => failure(ending, took, true),
            (Some(RETRY_LATER), None) => Outcome::Release {
                delay: self.retry_later,
                reason: format!("exit status {RETRY_LATER}: {}", output.last_line()),
            },
            (Some(0), Some(Stop::Shutdown)) => Outcome::Release {
                delay: Duration::ZERO,
                reason: format!("{ending}; {UNTRUSTED_EXIT}"),
            },
            (_, Some(Stop::Shutdown)) => Outcome::Release {
                delay: Duration::ZERO,
                reason: ending.to_string(),
            },
            _ => failure(ending, took, *code != Some(NOT_RETRYABLE)),
        }
    }
}

impl Handler for ProcessHandler {
    fn command_identity(&self, _: &Work) -> Option<String> {
        let fixed = match &self.source {
            Source::Argv(argv) => json!(argv),
            Source::Shell(text) => json!(text),
            Source::Payload(_) => json!(null),
        };
        let directory = self.directory.as_ref().map(|it| it.to_string_lossy());
        Some(json!([fixed, directory]).to_string())
    }

    async fn run(&self, work: Work) -> Outcome {
        let lease = work.lease();
        let (command, options) = match command::for_job(self, &work) {
            Ok(found) => found,
            Err(reason) => return Outcome::fail_for_good("Payload", reason),
        };
        let mut values = Vec::new();
        for (variable, name) in options.secrets {
            match secrets::read(self.secrets.as_deref(), &lease.tenant, &name) {
                Ok(value) => values.push((variable, value)),
                // An operator can add the secret before the next attempt.
                Err(reason) => return Outcome::fail("Secret", reason),
            }
        }
        let warning = (self.is_fixed() && command::is_command_job(lease)).then_some(OTHER_COMMAND);
        if let Some(warning) = warning {
            tracing::warn!(execution = lease.execution_id, "{warning}");
        }
        self.supervise(command, values, &options.success_codes, &work, warning)
            .await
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
