//! Keeps the embedded node's process running, and answers health checks while a full disk keeps it down.

use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use axum::http::{StatusCode, Uri, header};
use axum::{Json, Router};
use nix::sys::signal::Signal::{self, SIGABRT, SIGBUS, SIGILL, SIGSEGV};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, Command};
use tokio::time::{sleep, timeout};

use super::node_process::{DISK_RESERVE, READY};
use super::status::{NodeState, Phase, State, Status};
use punctual_client::Backoff;
use punctual_config::ServeConfig;
use punctual_node::embedded::REPORT_INTERVAL;
use punctual_node::{DISK_FULL_STATUS, FAULT_STATUS, free_bytes};
use punctual_terminal::failure::Failure;
use punctual_terminal::output::Output;

const SPACE_POLL: Duration = Duration::from_secs(1);
pub(super) const DISK_FULL: &str = "the disk is full, so no job can start; running jobs continue";

pub(super) struct Supervisor {
    pub(super) command: Command,
    pub(super) config: ServeConfig,
    pub(super) status: Status,
    pub(super) output: Output,
}

impl Supervisor {
    /// Runs the node until [`Phase::Stopped`], or until it fails in a way that a restart cannot fix.
    pub(super) async fn run(mut self) -> Result<(), Failure> {
        let mut backoff = Backoff::default();
        loop {
            let ended = self.run_once().await;
            let (exit, error) = ended
                .map_err(|why| Failure::other(format!("cannot run the embedded node: {why}")))?;
            let signal = exit
                .signal()
                .and_then(|number| Signal::try_from(number).ok());
            let state = match (exit.code(), signal) {
                (Some(0), _) => return Ok(()),
                (Some(DISK_FULL_STATUS), _) => NodeState::DiskFull,
                (Some(FAULT_STATUS), _) => {
                    punctual_terminal::background_output::finish();
                    std::process::exit(FAULT_STATUS);
                }
                (_, Some(signal)) if !matches!(signal, SIGABRT | SIGBUS | SIGILL | SIGSEGV) => {
                    self.output.note(&format!(
                        "warning: {signal} ended the embedded node; starting it again"
                    ));
                    NodeState::Starting
                }
                _ if error.is_empty() => {
                    return Err(Failure::other(format!(
                        "the embedded node crashed ({exit})"
                    )));
                }
                _ => return Err(Failure::other(error)),
            };
            self.status.update(|it| it.node = state);
            let is_full = state == NodeState::DiskFull;
            let may_start = async {
                // A quota or a lack of inodes does not show as a lack of space.
                sleep(SPACE_POLL + backoff.next(None)).await;
                while is_full
                    && free_bytes(&self.config.data_dir).is_some_and(|free| free < DISK_RESERVE)
                {
                    sleep(SPACE_POLL).await;
                }
            };
            tokio::select! {
                () = may_start => {}
                // If the port is taken, this keeps waiting for space.
                Ok(()) = report_full_disk(&self.config), if is_full && !self.config.uses_https() => {}
                () = self.status.until(|it| it.phase == Phase::Stopped) => return Ok(()),
            }
        }
    }

    /// Returns the node's exit status and its error message.
    async fn run_once(&mut self) -> io::Result<(ExitStatus, String)> {
        let command = self
            .command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn()?;
        let (Some(mut input), Some(messages), Some(log)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(io::ErrorKind::BrokenPipe.into());
        };
        let output = self.output.for_worker();
        // The node would block if it wrote to a standard error that the jobs' output has filled.
        let copying = super::spawn(async move {
            let mut lines = BufReader::new(log).split(b'\n');
            while let Ok(Some(mut line)) = lines.next_segment().await {
                line.push(b'\n');
                output.write_raw(true, &line);
            }
        });
        let mut error = Vec::new();
        let reading = async {
            let mut lines = BufReader::new(messages).lines();
            while let Some(line) = lines.next_line().await? {
                match line == READY {
                    true => self.status.update(|it| it.node = NodeState::Serving),
                    false => error.push(line),
                }
            }
            child.wait().await
        };
        let exit = tokio::select! {
            exit = reading => exit?,
            never = send_reports(&self.status, &mut input) => match never {},
        };
        let _held_by_a_backup_hook = timeout(SPACE_POLL, copying).await;
        Ok((exit, error.join("\n")))
    }
}

async fn send_reports(status: &Status, input: &mut ChildStdin) -> std::convert::Infallible {
    loop {
        let report = status.read(State::report);
        let line = format!("{}\n", json!(report));
        let _node_has_ended = input.write_all(line.as_bytes()).await;
        let _unchanged = timeout(REPORT_INTERVAL, status.until(|it| it.report() != report)).await;
    }
}

/// `/healthz` keeps passing, because a supervisor would otherwise kill the running jobs.
async fn report_full_disk(config: &ServeConfig) -> io::Result<()> {
    let respond = |uri: Uri| async move {
        let check = json!({"name": "disk", "ok": false, "detail": DISK_FULL});
        let unavailable = StatusCode::SERVICE_UNAVAILABLE;
        let (status, body) = match uri.path() {
            "/healthz" => (StatusCode::OK, json!({"status": "ok", "checks": []})),
            "/readyz" => (
                unavailable,
                json!({"status": "not ok: disk", "checks": [check]}),
            ),
            _ => (
                unavailable,
                json!({"status": 503, "code": "disk_reserve", "retryable": true, "detail": DISK_FULL}),
            ),
        };
        // An open connection would not reach the restarted node.
        (status, [(header::CONNECTION, "close")], Json(body))
    };
    let listener = tokio::net::TcpListener::bind(config.listen).await?;
    axum::serve(listener, Router::new().fallback(respond)).await
}
