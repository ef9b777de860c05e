//! Supports in-process workers on Windows.

use std::io;

use tokio::signal::windows::{CtrlBreak, CtrlC, ctrl_break, ctrl_c};

use crate::worker::Drain;

/// Listens for Ctrl-Break and Ctrl-C. Supervisors send the former, because only it can be sent to one process group.
pub(crate) fn stop_signals() -> io::Result<(CtrlBreak, CtrlC)> {
    Ok((ctrl_break()?, ctrl_c()?))
}

/// Windows has no SIGTERM.
pub(crate) fn drain_on_sigterm() -> Option<Drain> {
    None
}

pub(crate) fn host_name() -> Option<String> {
    crate::environment::variable("COMPUTERNAME")
}

pub(crate) fn boot_id() -> Option<String> {
    None
}

pub(crate) const fn may_be_running(_: u32) -> bool {
    true
}

/// Creates a file, which inherits its directory's permissions.
pub(crate) fn create_private(path: &std::path::Path) -> std::io::Result<std::fs::File> {
    std::fs::File::create(path)
}
