//! Implements the functions of `linux.rs` for macOS, where the server is meant for development.

use std::fs::File;
use std::process::Command;
use std::str::FromStr;

/// The limit on open files that setrlimit(2) recommends.
const OPEN_MAX: u64 = 10_240;

/// Reads a kernel setting through a program, because the system call needs unsafe code. Only a starting node calls this.
fn sysctl<T: FromStr>(name: &str) -> Option<T> {
    let output = Command::new("/usr/sbin/sysctl")
        .args(["-n", name])
        .output()
        .ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    text.split_whitespace().next()?.parse().ok()
}

pub(crate) fn boot_id() -> Option<String> {
    sysctl("kern.bootsessionuuid")
}

/// The hard limit is usually "unlimited". Depending on its version, macOS rejects that as a soft limit, or silently
/// applies a lower one.
pub(crate) fn open_files_max(hard_limit: u64) -> u64 {
    hard_limit.min(sysctl("kern.maxfilesperproc").unwrap_or(OPEN_MAX))
}

/// macOS has no `posix_fadvise`, so only a write reveals a hung disk.
pub(crate) fn drop_cached_pages(_: &File) -> nix::Result<()> {
    Ok(())
}

pub(crate) fn total_memory() -> Option<u64> {
    sysctl("hw.memsize")
}

/// Measuring this needs unsafe code, so the memory budget relies on its own accounting.
pub(crate) fn anonymous_bytes() -> Option<usize> {
    None
}

/// macOS has no cgroups.
pub(crate) fn memory_limit() -> Option<u64> {
    None
}

pub(crate) fn memory_high() -> Option<u64> {
    None
}
