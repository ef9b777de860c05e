//! Sets and reads the properties that a process inherits. Only Linux shows them.

use std::os::fd::RawFd;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use nix::unistd::Pid;

/// The kernel's `PF_FORKNOEXEC`.
const FORKED_WITHOUT_EXEC: u64 = 0x40;
const SIGINT_AND_SIGQUIT: u64 = 0b110;

pub(crate) struct ProcessInfo {
    directory: PathBuf,
    group: u32,
    pub(crate) user: u32,
    pub(crate) name: String,
    pub(crate) parent: Pid,
    /// In clock ticks since the boot.
    pub(crate) started: u64,
    /// Whether it still runs the program of the process that forked it.
    pub(crate) is_fork: bool,
    pub(crate) ignores_interrupts: bool,
}

pub(crate) fn process_info(pid: Pid) -> Option<ProcessInfo> {
    let directory = PathBuf::from(format!("/proc/{pid}"));
    let owner = directory.metadata().ok()?;
    let stat = std::fs::read(directory.join("stat")).ok()?;
    let stat = String::from_utf8_lossy(&stat);
    let (name, fields) = stat.split_once('(')?.1.rsplit_once(") ")?;
    // The numbers are those of proc_pid_stat(5).
    let field = |number: usize| fields.split(' ').nth(number - 3)?.parse::<u64>().ok();
    Some(ProcessInfo {
        directory,
        group: owner.gid(),
        user: owner.uid(),
        name: name.to_owned(),
        parent: Pid::from_raw(field(4)?.try_into().ok()?),
        started: field(22)?,
        is_fork: field(9)? & FORKED_WITHOUT_EXEC != 0,
        ignores_interrupts: field(33)? & SIGINT_AND_SIGQUIT != 0,
    })
}

impl ProcessInfo {
    /// Returns its variables, separated by NUL bytes, and the names of its standard output and error.
    pub(crate) fn environment_and_outputs(&self) -> (String, Vec<PathBuf>) {
        as_user(self.user, self.group, || {
            let variables = std::fs::read(self.directory.join("environ")).unwrap_or_default();
            let outputs = ["fd/1", "fd/2"].map(|it| self.directory.join(it).read_link());
            (
                String::from_utf8_lossy(&variables).into_owned(),
                outputs.into_iter().flatten().collect(),
            )
        })
    }

    pub(crate) fn timer_slack(&self) -> Option<u32> {
        let text = std::fs::read_to_string(self.directory.join("timerslack_ns")).ok()?;
        text.trim().parse().ok()
    }
}

pub(crate) fn pipe_name(descriptor: RawFd) -> Option<PathBuf> {
    std::fs::read_link(format!("/proc/self/fd/{descriptor}")).ok()
}

/// Lets this thread read files as another user. In a container, root may not inspect other users' processes.
#[cfg(target_os = "linux")]
fn as_user<T>(user: u32, group: u32, read: impl FnOnce() -> T) -> T {
    use nix::unistd::{setfsgid, setfsuid};
    let (group, user) = (setfsgid(group.into()), setfsuid(user.into()));
    let result = read();
    setfsuid(user);
    setfsgid(group);
    result
}

#[cfg(not(target_os = "linux"))]
fn as_user<T>(_: u32, _: u32, read: impl FnOnce() -> T) -> T {
    read()
}

/// Gives this timer slack to the process that `start` starts, and returns the slack if that worked. A configured slack stays.
#[cfg(target_os = "linux")]
pub(crate) fn with_timer_slack<T>(
    slack: Option<u32>,
    start: impl FnOnce() -> T,
) -> (T, Option<u32>) {
    use nix::sys::prctl::{get_timerslack, set_timerslack};
    const DEFAULT: u16 = 50_000;
    let slack = slack.filter(|it| {
        get_timerslack() == Ok(DEFAULT.into()) && set_timerslack((*it).into()).is_ok()
    });
    let started = start();
    (
        started,
        slack.filter(|_| set_timerslack(DEFAULT.into()).is_ok()),
    )
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn with_timer_slack<T>(_: Option<u32>, start: impl FnOnce() -> T) -> (T, Option<u32>) {
    (start(), None)
}
