//! Starts and stops the process of one node.
//!
//! Invariant: signals go only to a child that has not been reaped, so they never reach another process that reuses its
//! id.

use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::cluster::binary;
use crate::wait;

/// A node that can be started many times. Dropping it kills the process.
pub(crate) struct NodeProcess {
    pub(crate) config: PathBuf,
    log: PathBuf,
    child: Mutex<Option<Child>>,
}

impl NodeProcess {
    /// Prepares a node without starting it. Each start reads the file `config`, and appends its output to the file
    /// `log`.
    pub(crate) fn new(config: PathBuf, log: PathBuf) -> Self {
        Self {
            config,
            log,
            child: Mutex::new(None),
        }
    }

    fn child(&self) -> MutexGuard<'_, Option<Child>> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs `punctual serve`. `command` ends with the binary, and may begin with a wrapper that executes it.
    pub(crate) fn start(&self, mut command: Command, flags: &[&str]) -> Result<(), String> {
        let in_log = |error: io::Error| format!("{}: {error}", self.log.display());
        let log = File::options()
            .create(true)
            .append(true)
            .open(&self.log)
            .map_err(in_log)?;
        let child = command
            .args(["serve", "--config"])
            .arg(&self.config)
            .args(flags)
            .stdin(Stdio::null())
            .stdout(log.try_clone().map_err(in_log)?)
            .stderr(log)
            .spawn()
            .map_err(|error| {
                format!(
                    "{}: {error} (build it, or set PUNCTUAL_BIN)",
                    binary().display()
                )
            })?;
        *self.child() = Some(child);
        Ok(())
    }

    pub(crate) fn pid(&self) -> Option<u32> {
        self.child().as_ref().map(Child::id)
    }

    /// Sends `signal` to the node's process, if it is running.
    pub(crate) fn signal(&self, signal: Signal) -> Result<(), String> {
        let Some(pid) = self.pid().and_then(|pid| i32::try_from(pid).ok()) else {
            return Ok(());
        };
        kill(Pid::from_raw(pid), signal)
            .map_err(|error| format!("{signal} to process {pid}: {error}"))
    }

    /// Sends SIGKILL, and waits for the exit.
    pub(crate) fn kill(&self) {
        if let Some(mut child) = self.child().take() {
            let _gone_already = child.kill();
            let _status = child.wait();
        }
    }

    /// Whether the process has ended. Does not reap it, so its exit status stays available.
    pub(crate) fn has_exited(&self) -> bool {
        self.pid()
            .and_then(|pid| fs::read_to_string(format!("/proc/{pid}/status")).ok())
            .is_some_and(|status| status.contains("State:\tZ"))
    }

    /// The exit status, if the process has ended since the last call.
    pub(crate) fn try_wait(&self) -> Option<ExitStatus> {
        let mut child = self.child();
        let status = child.as_mut()?.try_wait().ok()??;
        *child = None;
        Some(status)
    }

    /// Waits until the process exits. Meanwhile it counts as stopped, so that `try_wait` does not report an expected exit.
    pub(crate) async fn wait(&self, deadline: Duration) -> Result<ExitStatus, String> {
        let mut child = self.child().take().ok_or("the node is not running")?;
        let exited = || std::future::ready(child.try_wait().ok().flatten());
        let waited = wait::until("the node's exit", deadline, exited).await;
        if waited.is_err() {
            *self.child() = Some(child);
        }
        Ok(waited?.0)
    }

    pub(crate) fn log(&self) -> String {
        String::from_utf8_lossy(&fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    /// The last 20 lines of the log.
    pub(crate) fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(20)..].join("\n")
    }
}

impl Drop for NodeProcess {
    fn drop(&mut self) {
        self.kill();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_exit_that_is_waited_for_is_not_also_reported_as_unexpected() {
        let dir = tempfile::tempdir().unwrap();
        let process = NodeProcess::new(dir.path().join("config"), dir.path().join("log"));
        let mut command = Command::new("sh");
        command.args(["-c", "sleep 0.05; exit 3"]);
        process.start(command, &[]).unwrap();
        let reaper = async {
            while process.try_wait().is_none() {
                tokio::task::yield_now().await;
            }
        };
        tokio::select! {
            biased;
            status = process.wait(wait::TIMEOUT) => assert_eq!(status.unwrap().code(), Some(3)),
            () = reaper => panic!("the exit was taken from the caller that waits for it"),
        }
    }
}
