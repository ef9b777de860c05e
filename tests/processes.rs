//! Starts `punctual` processes for the integration tests.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::port;

/// The timeout for a test's waits. It is generous, because the machine may be busy.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(180);
/// The environment variable that gives the CLI as much time.
pub(crate) const PATIENT: [(&str, &str); 1] = [("PUNCTUAL_REQUEST_TIMEOUT", "180s")];

/// A child process that is killed when dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        // The process may already have exited.
        let _gone = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// Builds a command that runs `punctual` with these arguments.
pub(crate) fn punctual(words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_punctual"));
    command
        .args(words)
        .envs(PATIENT)
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    command
}

/// Reserves a loopback address and port until the test process exits.
pub(crate) fn free_address() -> SocketAddr {
    Box::leak(Box::new(port::Port::reserve().expect("a port"))).address
}
