//! Supports workers on Linux and macOS. There is no `/proc` on macOS or in a bare chroot, so nothing here requires it.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use nix::unistd::{Pid, User};
use tokio::signal::unix::{Signal, SignalKind, signal};

mod process_info;
mod sigterm;

pub(crate) use process_info::{ProcessInfo, pipe_name, process_info, with_timer_slack};
pub(crate) use sigterm::drain_on_sigterm;

/// Listens for SIGTERM and SIGINT.
pub(crate) fn stop_signals() -> io::Result<(Signal, Signal)> {
    Ok((
        signal(SignalKind::terminate())?,
        signal(SignalKind::interrupt())?,
    ))
}

/// Creates a file that only its owner can read.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    File::options()
        .write(true)
        .create(true)
        .truncate(true)
        .mode(0o600)
        .open(path)
}

pub(crate) fn host_name() -> Option<String> {
    let system = nix::sys::utsname::uname().ok()?;
    Some(system.nodename().to_string_lossy().into_owned())
}

pub(crate) fn boot_id() -> Option<String> {
    std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()
}

/// Whether [`process_ids`] and [`is_running`] work on this machine.
pub(crate) fn can_list_processes() -> bool {
    Path::new("/proc/self/status").exists()
}

pub(crate) fn process_ids() -> impl Iterator<Item = Pid> {
    let entries = std::fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .map(Pid::from_raw)
}

/// Zombies do not count, because a container's PID 1 may never reap them. A process also looks like a zombie when only its
/// main thread has ended.
pub(crate) fn is_running(pid: Pid) -> bool {
    std::fs::read(format!("/proc/{pid}/status")).is_ok_and(|status| {
        let status = String::from_utf8_lossy(&status);
        !(status.contains("\nState:\tZ") && status.contains("\nThreads:\t1\n"))
    })
}

pub(crate) fn may_be_running(pid: u32) -> bool {
    !can_list_processes() || i32::try_from(pid).is_ok_and(|pid| is_running(Pid::from_raw(pid)))
}

#[cfg(not(target_vendor = "apple"))]
pub(crate) fn join_groups(user: &User) -> nix::Result<()> {
    let name = std::ffi::CString::new(user.name.as_str()).map_err(|_| nix::Error::EINVAL)?;
    nix::unistd::initgroups(&name, user.gid)
}

/// Always fails on Apple systems, where `nix` has no `initgroups`. Continuing would leave the command with root's
/// groups.
#[cfg(target_vendor = "apple")]
pub(crate) fn join_groups(_: &User) -> nix::Result<()> {
    Err(nix::Error::ENOTSUP)
}
