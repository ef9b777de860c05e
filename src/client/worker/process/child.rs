//! Starts one child process, collects its output, and stops it when necessary. The parent module's invariants apply.
//!
//! Invariant: [`run`] always waits for the child before it returns. Dropping its future kills the session, and
//! tokio then reaps the child.

use std::fmt;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::sys::signal::Signal;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use tokio::process::{Child, ChildStderr, ChildStdout};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::command::{Command, cannot_enter};
use super::orphans::{self, Inheritance};
use super::output_tail::{Output, OutputTail};
use super::session::{self, Session};
use super::watchdog::{SessionGuard, Watchdog};
use super::{Observer, Stream, background};
use crate::worker::platform::{pipe_name, process_info, with_timer_slack};
use crate::worker::redact::SecretMask;
use crate::worker::{Stop, Work};

/// How long output still belongs to the job after the child exits. Background processes may keep the pipes open forever.
const DRAIN_OUTPUT: Duration = Duration::from_millis(300);
/// SIGKILL is sent this long before the handler would be dropped, so that the handler can still see the child exit.
const KILL_MARGIN: Duration = Duration::from_millis(100);
/// Time for collecting a stopped command's output and reporting its outcome.
const REPORT_MARGIN: Duration = Duration::from_millis(500);
const OBSERVER_POLL: Duration = Duration::from_millis(5);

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
    /// Many programs exit with 0 on SIGTERM, so that code does not prove that a stopped command finished. The timeout is the
    /// exception, because its signal comes early, and the command did end in the time that it was given.
    pub(super) fn is_success(&self, trust_exit_code: bool, success_codes: &[u32]) -> bool {
        match self {
            Self::Exited {
                code: Some(0),
                stopped,
                ..
            } => trust_exit_code || matches!(stopped, None | Some(Stop::TimedOut)),
            // After a signal, another code may only report the interruption.
            Self::Exited {
                code: Some(code),
                stopped: None,
                ..
            } => success_codes.contains(&code.cast_unsigned()),
            _ => false,
        }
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

/// Where a command's output goes, besides the job's log and outcome, and what is masked in all of them.
pub(super) struct OutputSettings {
    pub(super) observer: Arc<dyn Observer>,
    pub(super) mask: SecretMask,
}

/// Starts the command, and supervises it until it exits. With the id of its `user`, a stop also reaches its [`orphans`].
pub(super) async fn run(
    command: &Command,
    user: Option<u32>,
    work: &Work,
    kill_after: Duration,
    output: OutputSettings,
    guardian: &Arc<Watchdog>,
) -> Ending {
    work.held
        .set_shutdown_grace(kill_after.saturating_add(REPORT_MARGIN));
    let mut guard = SessionGuard::new(guardian);
    let slack = user.map(|_| orphans::next_slack());
    let (started, slack) = with_timer_slack(slack, || start(command, &guard));
    let mut child = match started {
        Ok(child) => child,
        Err(reason) => return Ending::NotStarted(reason),
    };
    let Some(pid) = child.id() else {
        return Ending::NotStarted("the command exited before its process id could be read".into());
    };
    let mut session = Session::of(pid);
    session.inheritance = user.and_then(|user| {
        let out = child.stdout.iter().map(AsRawFd::as_raw_fd);
        let pipes = out.chain(child.stderr.iter().map(AsRawFd::as_raw_fd));
        Some(Arc::new(Inheritance {
            user,
            started: process_info(session.leader)?.started,
            mark: guard
                .mark()
                .map(|(name, value)| format!("{name}={value}"))?,
            pipes: pipes.filter_map(pipe_name).collect(),
            slack,
        }))
    });
    guard.began(session.clone());
    output.observer.started(work, pid);
    let sink = Arc::new(OutputSink {
        work: work.clone(),
        settings: output,
        tail: Mutex::default(),
        is_ending: AtomicBool::new(false),
        is_over: watch::Sender::new(false),
    });
    let mut pipes = attach(&mut child, command.stdin.clone(), &sink);

    let stopped = tokio::select! {
        biased;
        _ = child.wait() => None,
        why = work.stopped() => Some(why),
    };
    // The runtime may not have noticed yet that the command finished by itself.
    let stopped = stopped.filter(|_| !matches!(child.try_wait(), Ok(Some(_))));
    sink.is_ending.store(true, Ordering::Relaxed);
    if stopped.is_some() {
        guard.follow_user_switches();
        stop(&mut child, &session, kill_after, work).await;
    }
    let status = child.wait().await;
    guard.ended();
    let all_closed = async { while pipes.join_next().await.is_some() {} };
    let _slow_pipes = tokio::time::timeout(DRAIN_OUTPUT, all_closed).await;
    sink.is_over.send_replace(true);
    while pipes.join_next().await.is_some() {}
    let output = sink.tail.lock().output();
    match status {
        Ok(status) => exited(status, stopped, output),
        Err(error) => Ending::NotStarted(format!("cannot wait for the command to exit: {error}")),
    }
}

fn start(command: &Command, guard: &SessionGuard) -> Result<Child, String> {
    let Some((program, args)) = command.argv.split_first() else {
        return Err("there is no program to run".into());
    };
    let mut child = tokio::process::Command::new(program);
    if !command.inherits_env {
        child.env_clear();
    }
    if let Some(directory) = &command.directory {
        // A failed start would not tell whether the directory or the program is at fault.
        std::fs::metadata(directory.join(".")).map_err(|why| cannot_enter(directory, &why))?;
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
        .envs(guard.mark())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    let started = session::start_own(child.as_std_mut()).and_then(|()| {
        if command.joins_output {
            with_one_pipe(child)
        } else {
            child.spawn()
        }
    });
    started.map_err(|e| format!("{program:?} cannot be started: {e}"))
}

fn with_one_pipe(mut command: tokio::process::Command) -> std::io::Result<Child> {
    let (reader, writer) = std::io::pipe()?;
    let reader = ChildStdout::from_std(OwnedFd::from(reader).into())?;
    let mut child = command.stderr(writer.try_clone()?).stdout(writer).spawn()?;
    child.stdout = Some(reader);
    Ok(child)
}

fn attach(child: &mut Child, input: Vec<u8>, sink: &Arc<OutputSink>) -> JoinSet<()> {
    let mut pipes = JoinSet::new();
    if let Some(mut stdin) = child.stdin.take() {
        let sink = Arc::clone(sink);
        pipes.spawn(async move {
            // Ignore write errors, because the child does not have to read its input.
            tokio::select! {
                _unread = stdin.write_all(&input) => {}
                () = sink.over() => {}
            }
        });
    }
    let reader = |stream| StreamReader {
        stream,
        mask: sink.settings.mask.clone(),
        sink: Arc::clone(sink),
    };
    if let Some(out) = child.stdout.take() {
        pipes.spawn(reader(Stream::Out).read(out, ChildStdout::into_owned_fd));
    }
    if let Some(err) = child.stderr.take() {
        pipes.spawn(reader(Stream::Err).read(err, ChildStderr::into_owned_fd));
    }
    pipes
}

/// Receives both output streams of a command.
struct OutputSink {
    work: Work,
    settings: OutputSettings,
    tail: Mutex<OutputTail>,
    /// The command has exited or is being stopped, so there is no time to wait for a slow observer.
    is_ending: AtomicBool,
    /// The job takes no more output.
    is_over: watch::Sender<bool>,
}

impl OutputSink {
    async fn over(&self) {
        let _sender_lives = self.is_over.subscribe().wait_for(|is| *is).await.is_ok();
    }

    fn write(&self, stream: Stream, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.tail.lock().push(bytes);
            self.work.log_bytes(bytes);
            self.settings.observer.output(&self.work, stream, bytes);
        }
    }
}

struct StreamReader {
    stream: Stream,
    mask: SecretMask,
    sink: Arc<OutputSink>,
}

impl StreamReader {
    async fn read<P: AsyncRead + Unpin>(
        mut self,
        mut pipe: P,
        into_blocking: fn(P) -> std::io::Result<OwnedFd>,
    ) {
        let sink = Arc::clone(&self.sink);
        tokio::select! {
            biased;
            () = sink.over() => {}
            () = self.copy(&mut pipe) => return,
        }
        sink.write(self.stream, &self.mask.finish());
        let followed = into_blocking(pipe)
            .and_then(|pipe| background::follow(pipe, move |piece| self.show(piece)));
        if let Err(error) = followed {
            tracing::warn!(%error, "cannot read the output of a command's background processes, so their next write may fail");
        }
    }

    fn show(&mut self, piece: &[u8]) {
        self.sink.write(self.stream, &self.mask.push(piece));
    }

    async fn copy(&mut self, mut from: impl AsyncRead + Unpin) {
        let mut buffer = vec![0; 8 << 10];
        while let Ok(n @ 1..) = from.read(&mut buffer).await {
            self.show(buffer.get(..n).unwrap_or_default());
            while self.sink.settings.observer.is_behind()
                && !self.sink.is_ending.load(Ordering::Relaxed)
            {
                tokio::time::sleep(OBSERVER_POLL).await;
            }
        }
    }
}

impl Drop for StreamReader {
    fn drop(&mut self) {
        self.sink.write(self.stream, &self.mask.finish());
    }
}

/// Sends SIGTERM to every process of the command. Those that still run get SIGKILL after `kill_after`, or earlier if the
/// lease is about to end.
async fn stop(child: &mut Child, session: &Session, kill_after: Duration, work: &Work) {
    session.terminate();
    let all_exited = async {
        // A process that stays behind must not use up the time for reporting a success.
        let margin = match child.wait().await {
            Ok(status) if status.success() => REPORT_MARGIN.min(work.time_left() / 2),
            _ => KILL_MARGIN,
        };
        tokio::select! {
            () = session.emptied() => {}
            () = lease_ends_in(margin, work) => {}
        }
    };
    tokio::select! {
        _ = tokio::time::timeout(kill_after, all_exited) => {}
        () = lease_ends_in(KILL_MARGIN, work) => {}
    }
    session.kill();
    // Let killed processes release their locks before the next attempt can start.
    let patience = DRAIN_OUTPUT.min(work.time_left() / 2);
    let _unkillable = tokio::time::timeout(patience, session.emptied()).await;
}

/// Waits until the handler has only `margin` left. That time moves when the lease is renewed or lost.
async fn lease_ends_in(margin: Duration, work: &Work) {
    while work.time_left() > margin {
        tokio::time::sleep(work.time_left().saturating_sub(margin).min(KILL_MARGIN)).await;
    }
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
