//! Finds and signals the processes of one command.
//!
//! A process group is not enough, because `timeout` and shells with job control start groups of their own. They stay in
//! the command's session. No system call signals a session, so its members are found in `/proc`. Where that does not
//! exist, only the command's first process group is reached.

use std::collections::BTreeSet;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, getpgid, getsid};
use process_wrap::std::{CommandWrap, CommandWrapper, ProcessSession};

use crate::worker::platform::{can_list_processes, is_running, process_ids};

const POLL: Duration = Duration::from_millis(20);
/// How often a kill looks again for process groups that were started meanwhile.
const KILL_PASSES_MAX: usize = 20;

/// Makes a command start as the leader of a new session and process group.
pub(super) fn start_own(command: &mut std::process::Command) -> std::io::Result<()> {
    // Only the library's hook is used. Its child type would reap the whole process group.
    ProcessSession.pre_spawn(command, &CommandWrap::with_new("", |_| {}))
}

/// A session, named by its leader. The system does not reuse that id while the session has a member.
#[derive(Clone, Copy)]
pub(super) struct Session(pub(super) Pid);

impl Session {
    pub(super) const fn of(leader: u32) -> Self {
        Self(Pid::from_raw(leader.cast_signed()))
    }

    /// Sends SIGTERM to every process, and wakes suspended ones so that they can handle it.
    pub(super) fn terminate(self) {
        for group in self.groups() {
            let _gone =
                killpg(group, Signal::SIGTERM).and_then(|()| killpg(group, Signal::SIGCONT));
        }
    }

    pub(super) fn kill(self) {
        let mut killed = BTreeSet::new();
        for _ in 0..KILL_PASSES_MAX {
            let groups = self.groups();
            for group in &groups {
                let _gone = killpg(*group, Signal::SIGKILL);
            }
            if groups.is_subset(&killed) {
                return;
            }
            killed.extend(groups);
        }
    }

    /// Waits until every process has exited.
    pub(super) async fn emptied(self) {
        // Watch one process at a time, which is much cheaper than listing them all for each poll.
        while let Some(member) = self.members().first().copied() {
            while self.has(member) {
                tokio::time::sleep(POLL).await;
            }
        }
        while !can_list_processes() && killpg(self.0, None).is_ok() {
            tokio::time::sleep(POLL).await;
        }
    }

    fn groups(self) -> BTreeSet<Pid> {
        let members = self.members().into_iter();
        let groups = members.filter_map(|pid| getpgid(Some(pid)).ok());
        groups.chain([self.0]).collect()
    }

    fn members(self) -> Vec<Pid> {
        process_ids().filter(|pid| self.has(*pid)).collect()
    }

    fn has(self, pid: Pid) -> bool {
        getsid(Some(pid)) == Ok(self.0) && is_running(pid)
    }
}
