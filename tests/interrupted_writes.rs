//! Tests that a command's write has a later epoch than the write of an earlier command that got no response.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::net::{TcpListener, TcpStream};

/// Returns the epoch of the next write, and its connection, which gets no response.
async fn next_write(listener: &TcpListener) -> io::Result<(String, Lines<BufReader<TcpStream>>)> {
    loop {
        let mut lines = BufReader::new(listener.accept().await?.0).lines();
        while let Some(line) = lines.next_line().await?.filter(|line| !line.is_empty()) {
            if let Some(epoch) = line.strip_prefix("x-write-epoch: ") {
                return Ok((epoch.to_owned(), lines));
            }
        }
    }
}

#[tokio::test]
async fn the_command_after_an_interrupted_one_has_the_next_write_epoch() {
    let directory = tempfile::tempdir().unwrap();
    let mut epochs = Vec::new();
    for signal in [Signal::SIGTERM, Signal::SIGKILL, Signal::SIGKILL] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = format!("http://{}", listener.local_addr().unwrap());
        let mut command = tokio::process::Command::new(env!("CARGO_BIN_EXE_punctual"))
            .args(["schedule", "pause", "report", "--server", &server])
            .env_clear()
            .env("TMPDIR", directory.path())
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let write = tokio::time::timeout(Duration::from_secs(180), next_write(&listener));
        let (epoch, _connection) = write.await.unwrap().unwrap();
        epochs.push(epoch);
        let pid = Pid::from_raw(command.id().unwrap().try_into().unwrap());
        kill(pid, signal).unwrap();
        command.wait().await.unwrap();
    }
    let id = epochs[0].split('.').next().unwrap();
    assert_eq!(epochs, [0, 1, 2].map(|number| format!("{id}.{number}")));
}
