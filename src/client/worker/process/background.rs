//! Keeps reading a pipe that a finished command's background processes still hold. Closing it would kill them with SIGPIPE.
//!
//! A thread passes their output on. They may outlive the worker, so a shell holds the pipe too, and discards the output
//! once that thread is gone. Both end when the last writer does.

use std::io::{self, PipeReader, PipeWriter, Read};
use std::os::fd::OwnedFd;
use std::process::Stdio;

use tokio::sync::Semaphore;

/// Limits the threads and open files that daemons cost the worker. The output of further pipes is discarded.
static FOLLOWED: Semaphore = Semaphore::const_new(64);

/// Waits for the end of the pipe that it has as descriptor 1.
const SCRIPT: &str = "# Lets a job's background processes write.
trap '' HUP INT QUIT
read -r _ <&1
exec cat >/dev/null";

/// Calls `show` with whatever is still written to the blocking `pipe`.
pub(super) fn follow(
    pipe: OwnedFd,
    mut show: impl FnMut(&[u8]) + Send + 'static,
) -> io::Result<()> {
    let standby = start_standby(&pipe);
    let Ok(permit) = FOLLOWED.try_acquire() else {
        return standby.map(drop);
    };
    let runtime = tokio::runtime::Handle::current();
    let read = move || {
        let _held = (permit, standby, runtime.enter());
        let (mut pipe, mut buffer) = (PipeReader::from(pipe), vec![0; 8 << 10]);
        while let Ok(n @ 1..) = pipe.read(&mut buffer) {
            show(buffer.get(..n).unwrap_or_default());
        }
    };
    std::thread::Builder::new().spawn(read).map(drop)
}

/// Starts the shell. It begins to read when the result is dropped, or the worker ends.
fn start_standby(pipe: &OwnedFd) -> io::Result<PipeWriter> {
    let (reader, writer) = io::pipe()?;
    tokio::process::Command::new("/bin/sh")
        .args(["-c", SCRIPT])
        .current_dir("/")
        .process_group(0)
        .stdin(pipe.try_clone()?)
        .stdout(reader)
        .stderr(Stdio::null())
        .spawn()?;
    Ok(writer)
}
