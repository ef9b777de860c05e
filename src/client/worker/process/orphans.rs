//! Recognises the processes that `su USER -c 'work &'` leaves behind. Their parents and their session's leader have exited,
//! usually within milliseconds, so the process tree no longer leads to them.
//!
//! Such an orphan meets all of these conditions. The watchdog's script checks them too.
//! 1. Its session has no leader. A program started with `setsid` leads its own.
//! 2. It runs as neither the command's user nor root, for whom `su` starts no session.
//! 3. It is no daemon that forked twice: it is a shell or has executed a program, and it either ignores SIGINT or SIGQUIT,
//!    as the shell arranges for `&`, or still writes to the command's output.
//! 4. It has inherited something that only this command has.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};

use nix::unistd::Pid;

use super::watchdog::MARK;
use crate::worker::platform::{ProcessInfo, process_info};

/// The properties that a command passes on to its processes.
pub(super) struct Inheritance {
    pub(super) user: u32,
    /// When the command started, in clock ticks since the boot.
    pub(super) started: u64,
    /// The variable [`MARK`] with its value.
    pub(super) mark: String,
    pub(super) pipes: Vec<PathBuf>,
    /// The timer slack, which also survives `su -` and redirections.
    pub(super) slack: Option<u32>,
}

/// Chooses a command's timer slack in nanoseconds. It is below the default of 50,000, so no timer gets less precise.
pub(super) fn next_slack() -> u32 {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    // Other workers on this machine start elsewhere in the range.
    let first = std::process::id().wrapping_mul(7_919);
    10_001 + first.wrapping_add(COUNT.fetch_add(1, Ordering::Relaxed)) % 39_999
}

impl Inheritance {
    /// Checks conditions 2 to 4.
    pub(super) fn is_orphan(&self, pid: Pid) -> bool {
        process_info(pid).is_some_and(|it| self.matches(&it))
    }

    fn matches(&self, process: &ProcessInfo) -> bool {
        let is_daemon = process.is_fork && !process.name.ends_with("sh");
        if [0, self.user].contains(&process.user) || process.started < self.started || is_daemon {
            return false;
        }
        let (environment, outputs) = process.environment_and_outputs();
        let prefix = format!("{MARK}=");
        let is_marked = match environment.split('\0').find(|it| it.starts_with(&prefix)) {
            Some(mark) => mark == self.mark,
            None => self.slack.is_some() && process.timer_slack() == self.slack,
        };
        (is_marked && process.ignores_interrupts)
            || outputs.iter().any(|it| self.pipes.contains(it))
    }

    /// The id under which the watchdog knows the command's orphans.
    pub(super) fn watchdog_id(&self) -> Option<String> {
        Some(format!("{}/{}/{}", self.slack?, self.user, self.started))
    }
}
