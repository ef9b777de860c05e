//! Runs the child processes of a scheduled backup: verification, and the operator's upload command.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use tokio::io::AsyncReadExt as _;
use tokio::process::{Child, Command};

use punctual_base::rt::{Runtime, blocking};
use punctual_state::backup::manifest::{FOLDER, NAME};

/// How much of the end of a program's standard error goes into the error message.
const TAIL_BYTES: usize = 300;

/// A running program. Dropping it kills its whole process group, so a timeout also ends a pipeline.
struct ChildProcess(Child);

impl ChildProcess {
    fn start(command: &mut Command, stdin: Stdio) -> io::Result<Self> {
        command.env_remove("PUNCTUAL_PEER_SECRET").process_group(0);
        command
            .stdin(stdin)
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        command.spawn().map(Self)
    }

    async fn finish(mut self) -> Result<(), String> {
        let (mut tail, mut buffer) = (Vec::new(), vec![0; 4_096]);
        if let Some(mut stderr) = self.0.stderr.take() {
            while let Ok(count @ 1..) = stderr.read(&mut buffer).await {
                tail.extend(buffer.iter().take(count));
                tail.drain(..tail.len().saturating_sub(TAIL_BYTES));
            }
        }
        let status = self.0.wait().await.map_err(|error| error.to_string())?;
        if status.success() {
            return Ok(());
        }
        let tail = String::from_utf8_lossy(&tail).replace(char::is_control, " ");
        Err(format!("({status}) {}", tail.trim()).trim_end().to_owned())
    }
}

impl Drop for ChildProcess {
    fn drop(&mut self) {
        // There is no id after the process has been waited for.
        if let Some(id) = self.0.id().and_then(|id| i32::try_from(id).ok()) {
            let _may_have_ended = killpg(Pid::from_raw(id), Signal::SIGKILL);
        }
    }
}

/// Runs `punctual backup verify`. In a process of its own, a crash on damaged files cannot stop the leader.
pub(super) async fn verify(backup: &Path, cache_bytes: usize) -> Result<(), String> {
    let cannot_start = |error: io::Error| format!("verification cannot start: {error}");
    let program = punctual_node::platform::running_command().map_err(cannot_start)?;
    let mut command = Command::from(program);
    command.args(["backup", "verify"]);
    command.arg(format!("--cache-bytes={cache_bytes}"));
    command.arg("--").arg(backup);
    let running = ChildProcess::start(&mut command, Stdio::null()).map_err(cannot_start)?;
    running
        .finish()
        .await
        .map_err(|why| format!("verification failed {why}; check this node's disk"))
}

/// Pipes `backup` as a tar archive to a program.
pub(super) async fn upload(
    runtime: &dyn Runtime,
    program: &str,
    arguments: impl Iterator<Item = String>,
    backup: PathBuf,
) -> Result<(), String> {
    let cannot_start =
        |error: io::Error| format!("backup.command cannot start {program:?}: {error}");
    let mut running = ChildProcess::start(Command::new(program).args(arguments), Stdio::piped())
        .map_err(cannot_start)?;
    let stdin = running
        .0
        .stdin
        .take()
        .ok_or("cannot write to the standard input of backup.command")?;
    let stdin = File::from(stdin.into_owned_fd().map_err(cannot_start)?);
    let writing = blocking(runtime, move || {
        let mut archive = tar::Builder::new(io::BufWriter::new(stdin));
        archive.sparse(false);
        archive.append_dir_all(FOLDER, backup.join(FOLDER))?;
        // The manifest comes last, so that a truncated archive has none.
        archive.append_path_with_name(backup.join(NAME), NAME)?;
        io::Write::flush(&mut archive.into_inner()?)
    });
    let (written, ended) = tokio::join!(writing, running.finish());
    ended.map_err(|why| format!("backup.command failed {why}"))?;
    let written = written.ok_or("the node is stopping")?;
    written.map_err(|error| format!("backup.command did not get the whole backup: {error}"))
}
