//! Real processes of the binary, for tests of what people see.

#![allow(clippy::expect_used, reason = "a test fails by panicking")]

use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use crate::port;

/// Wide, because the machine may be loaded.
pub(crate) const PATIENCE: Duration = Duration::from_secs(60);

/// Killed when dropped.
pub(crate) struct Process(pub(crate) Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It may be gone already.
        let _gone = self.0.kill();
        let _reaped = self.0.wait();
    }
}

/// The binary with these arguments, not started yet.
pub(crate) fn punctual(words: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_punctual"));
    command
        .args(words)
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    command
}

/// Where nobody else listens while this process lives.
pub(crate) fn free_address() -> SocketAddr {
    Box::leak(Box::new(port::Port::reserve().expect("a port"))).address
}
