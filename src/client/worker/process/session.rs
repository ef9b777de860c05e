//! Finds and signals the processes of one command.
//!
//! A process group is not enough, because `timeout` and shells with job control start groups of their own. They stay in
//! the command's session. No system call signals a session, so its members are found in `/proc`. Where that does not
//! exist, only the command's first process group is reached.
//!
//! `su`, `runuser` and `sudo` start sessions of their own, which count as part of the command's.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use nix::sys::signal::{Signal, killpg};
use nix::unistd::{Pid, getpgid, getsid};
use parking_lot::Mutex;
use process_wrap::std::{CommandWrap, CommandWrapper, ProcessSession};

use super::orphans::Inheritance;
use crate::worker::platform::{can_list_processes, is_running, process_ids, process_info};

const POLL: Duration = Duration::from_millis(20);
/// How many times `kill` looks for process groups at most, because a command can start new ones while it is being
/// killed.
const KILL_PASSES_MAX: usize = 20;

/// Makes a command start as the leader of a new session and process group.
pub(super) fn start_own(command: &mut std::process::Command) -> std::io::Result<()> {
    // Only the library's hook is used. Its child type would reap the whole process group.
    ProcessSession.pre_spawn(command, &CommandWrap::with_new("", |_| {}))
}

/// A command's session, named by its leader. The system does not reuse that id while the session has a member.
#[derive(Clone)]
pub(super) struct Session {
    pub(super) leader: Pid,
    pub(super) inheritance: Option<Arc<Inheritance>>,
    /// The sessions that the command's user switches have started. They are remembered, because `su` exits on SIGTERM
    /// and leaves nothing to find them by.
    switched: Arc<Mutex<BTreeSet<Pid>>>,
}

/// Whether `su`, `runuser` or `sudo` made a session for this child. `sudo` makes one only for a copy of itself.
fn is_user_switch(parent: &str, child: &str) -> bool {
    matches!((parent, child), ("su" | "runuser", _) | ("sudo", "sudo"))
}

impl Session {
    pub(super) fn of(leader: u32) -> Self {
        Self {
            leader: Pid::from_raw(leader.cast_signed()),
            inheritance: None,
            switched: Arc::default(),
        }
    }

    /// Updates and returns the sessions that user switches have started.
    pub(super) fn switched(&self) -> BTreeSet<Pid> {
        let processes: Vec<_> = process_ids()
            .filter_map(|pid| Some((pid, getsid(Some(pid)).ok()?)))
            .collect();
        let all: BTreeSet<Pid> = processes.iter().map(|(_, session)| *session).collect();
        let mut known = self.switched.lock();
        known.retain(|it| all.contains(it));
        for (pid, session) in processes {
            // Session 0 belongs to the kernel or to another namespace.
            if let Some(inheritance) = &self.inheritance
                && session.as_raw() != 0
                && session != self.leader
                && !is_running(session)
                && inheritance.is_orphan(pid)
            {
                known.insert(session);
            }
        }
        let with_origin = |leader: Pid| {
            let child = process_info(leader)?;
            is_user_switch(&process_info(child.parent)?.name, &child.name)
                .then_some((leader, getsid(Some(child.parent)).ok()?))
        };
        let switches: Vec<_> = all.into_iter().filter_map(with_origin).collect();
        while let Some((new, _)) = switches.iter().find(|(new, origin)| {
            !known.contains(new) && (*origin == self.leader || known.contains(origin))
        }) {
            known.insert(*new);
        }
        known.clone()
    }

    /// Sends SIGTERM to every process, and wakes suspended ones so that they can handle it.
    pub(super) fn terminate(&self) {
        for group in self.groups() {
            let _gone =
                killpg(group, Signal::SIGTERM).and_then(|()| killpg(group, Signal::SIGCONT));
        }
    }

    pub(super) fn kill(&self) {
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
    pub(super) async fn emptied(&self) {
        // Watch one process at a time, which is much cheaper than listing them all for each poll.
        while let Some(member) = self.members().first().copied() {
            while self.has(member) {
                tokio::time::sleep(POLL).await;
            }
        }
        while !can_list_processes() && killpg(self.leader, None).is_ok() {
            tokio::time::sleep(POLL).await;
        }
    }

    fn groups(&self) -> BTreeSet<Pid> {
        let members = self.members().into_iter();
        let groups = members.filter_map(|pid| getpgid(Some(pid)).ok());
        groups.chain([self.leader]).collect()
    }

    fn members(&self) -> Vec<Pid> {
        self.switched();
        process_ids().filter(|pid| self.has(*pid)).collect()
    }

    fn has(&self, pid: Pid) -> bool {
        let is_own = |it| it == self.leader || self.switched.lock().contains(&it);
        getsid(Some(pid)).is_ok_and(is_own) && is_running(pid)
    }
}
