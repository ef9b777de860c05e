//! Starts one child process, collects its output, and stops it when necessary. The parent module's invariants apply.
//!
//! Invariant: [`run`] always waits for the child before it returns. Dropping its future kills the process group, and
//! tokio then reaps the child.

use std::fmt;
use std::os::fd::OwnedFd;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::Signal;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStdout};
use tokio::task::JoinSet;

use super::command::Command;
use super::output_tail::{Output, OutputTail};
use super::watchdog::{ProcessGroup, Watchdog};
use super::{Observer, Stream};
use crate::worker::{Stop, Work};

/// How long to keep reading output after the child exits. Background processes may keep the pipes open forever.
const DRAIN_OUTPUT: Duration = Duration::from_millis(300);
/// SIGKILL is sent this long before the handler would be dropped, so that the handler can still see the child exit.
const KILL_MARGIN: Duration = Duration::from_millis(100);

/// How a child process ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Ending {
    /// The process could not be started, for the given reason.
    NotStarted(String),
    /// The process exited or was killed.
    Exited {
        /// Exit code; `None` when a signal ended it.
        code: Option<i32>,
        /// The name of the signal that ended the process, if any.
        signal: Option<String>,
        /// Why the worker stopped the process, if it did.
        stopped: Option<Stop>,
        /// The last part of the process's output.
        output: Output,
    },
}

impl Ending {
    pub(super) const fn is_success(&self) -> bool {
        matches!(self, Self::Exited { code: Some(0), .. })
    }
}

impl fmt::Display for Ending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self::Exited {
            code,
            signal,
            stopped,
            ..
        } = self
        else {
            let Self::NotStarted(reason) = self else {
                return Ok(());
            };
            return f.write_str(reason);
        };
        match (code, signal) {
            (Some(code), _) => write!(f, "exit status {code}")?,
            (None, Some(signal)) => write!(f, "ended by {signal}")?,
            (None, None) => f.write_str("ended without a status")?,
        }
        match stopped {
            Some(why) => write!(f, " after it was told to stop: {why}"),
            None => Ok(()),
        }
    }
}

/// Starts the command, and supervises it until it exits.
pub(super) async fn run(
    command: &Command,
    work: &Work,
    kill_after: Duration,
    observer: &Arc<dyn Observer>,
    guardian: &Arc<Watchdog>,
) -> Ending {
    let mut group = ProcessGroup::new(guardian);
    let mut child = match start(command, &group) {
        Ok(child) => child,
        Err(reason) => return Ending::NotStarted(reason),
    };
    let Some(pid) = child.id() else {
        return Ending::NotStarted("the command exited before its process id could be read".into());
    };
    group.began(pid);
    observer.started(work, pid);
    let tail = Arc::new(Mutex::new(OutputTail::default()));
    let mut pipes = attach(&mut child, command.stdin.clone(), work, &tail, observer);

    let mut stopped = None;
    let status = tokio::select! {
        biased;
        status = child.wait() => status,
        why = work.stopped() => {
            let patience = match why {
                Stop::CancelRequested => kill_after,
                _ => kill_after.min(work.time_left().saturating_sub(KILL_MARGIN)),
            };
            stopped = Some(why);
            stop(&mut child, &group, patience, work).await
        }
    };
    group.ended();
    let _slow_pipes = tokio::time::timeout(DRAIN_OUTPUT, async {
        while pipes.join_next().await.is_some() {}
    })
    .await;
    pipes.shutdown().await;
    let output = tail.lock().output();
    match status {
        Ok(status) => exited(status, stopped, output),
        Err(error) => Ending::NotStarted(format!("cannot wait for the command to exit: {error}")),
    }
}

fn start(command: &Command, group: &ProcessGroup) -> Result<Child, String> {
    let Some((program, args)) = command.argv.split_first() else {
        return Err("there is no program to run".into());
    };
    let mut child = tokio::process::Command::new(program);
    if !command.inherits_env {
        child.env_clear();
    }
    if let Some(directory) = &command.directory {
        child.current_dir(directory);
    }
    child
        .args(args)
        // Hide the worker's own credentials and settings, because commands may be untrusted.
        .env_remove("PUNCTUAL_TOKEN")
        .env_remove("PUNCTUAL_TOKEN_FILE")
        .env_remove("PUNCTUAL_JWT_FILE")
        .env_remove("PUNCTUAL_HEALTH_LISTEN")
        .envs(&command.env)
        .envs(group.mark())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true);
    let started = if command.joins_output {
        with_one_pipe(child)
    } else {
        child.spawn()
    };
    started.map_err(|e| format!("{program:?} cannot be started: {e}"))
}

fn with_one_pipe(mut command: tokio::process::Command) -> std::io::Result<Child> {
    let (reader, writer) = std::io::pipe()?;
    let reader = ChildStdout::from_std(OwnedFd::from(reader).into())?;
    let mut child = command.stderr(writer.try_clone()?).stdout(writer).spawn()?;
    child.stdout = Some(reader);
    Ok(child)
}

fn attach(
    child: &mut Child,
    input: Vec<u8>,
    work: &Work,
    tail: &Arc<Mutex<OutputTail>>,
    observer: &Arc<dyn Observer>,
) -> JoinSet<()> {
    let mut pipes = JoinSet::new();
    if let Some(mut stdin) = child.stdin.take() {
        pipes.spawn(async move {
            // Ignore write errors, because the child does not have to read its input.
            let _unread = stdin.write_all(&input).await;
        });
    }
    if let Some(out) = child.stdout.take() {
        pipes.spawn(read(
            out,
            Stream::Out,
            work.clone(),
            Arc::clone(tail),
            Arc::clone(observer),
        ));
    }
    if let Some(err) = child.stderr.take() {
        pipes.spawn(read(
            err,
            Stream::Err,
            work.clone(),
            Arc::clone(tail),
            Arc::clone(observer),
        ));
    }
    pipes
}

async fn read(
    mut from: impl AsyncRead + Unpin,
    stream: Stream,
    work: Work,
    tail: Arc<Mutex<OutputTail>>,
    observer: Arc<dyn Observer>,
) {
    let mut buffer = vec![0; 8 << 10];
    while let Ok(n @ 1..) = from.read(&mut buffer).await {
        let piece = buffer.get(..n).unwrap_or_default();
        tail.lock().push(piece);
        work.log_bytes(piece);
        observer.output(&work, stream, piece);
    }
}

/// Sends SIGTERM to the process group. Sends SIGKILL after `patience`, or earlier if the handler is about to be
/// dropped.
async fn stop(
    child: &mut Child,
    group: &ProcessGroup,
    patience: Duration,
    work: &Work,
) -> std::io::Result<ExitStatus> {
    group.signal(Signal::SIGTERM);
    let until = tokio::time::Instant::now() + patience;
    loop {
        // Recompute the time left, because the lease may now end sooner than expected.
        let left = until.saturating_duration_since(tokio::time::Instant::now());
        let step = left.min(work.time_left().saturating_sub(KILL_MARGIN));
        if step.is_zero() {
            break;
        }
        let step = step.min(Duration::from_millis(200));
        if let Ok(status) = tokio::time::timeout(step, child.wait()).await {
            // The child has exited, but processes that it started may still be running.
            group.signal(Signal::SIGKILL);
            return status;
        }
    }
    group.signal(Signal::SIGKILL);
    child.wait().await
}

fn exited(status: ExitStatus, stopped: Option<Stop>, output: Output) -> Ending {
    let signal = status
        .signal()
        .map(|number| match Signal::try_from(number) {
            Ok(signal) => signal.as_str().to_owned(),
            Err(_) => format!("signal {number}"),
        });
    Ending::Exited {
        code: status.code(),
        signal,
        stopped,
        output,
    }
}
