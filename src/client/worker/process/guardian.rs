//! Ends commands whose worker is gone.
//!
//! Purpose: a worker that was killed can stop nothing any more, and its commands would run on beside the next attempt.
//! Callers: `process::child`, through [`Group`].
//!
//! The guardian is a shell beside the worker. It reads from a pipe which process groups live, and when the pipe closes,
//! because the worker ended in whatever way, it kills those that are left and ends too. Invariants:
//! 1. It hears of a command before that starts (by a mark in the environment) and of its group as soon as there is one.
//!    The time between is covered where `/proc` shows environments, so on Linux.
//! 2. It kills no stranger: a number is not given away while its group lives, and a group is struck off when its leader
//!    was waited for. Only in the moment between the worker's end and the kill could the number go round.
//! 3. What ends the worker spares it: it has a process group and a name of its own, and ignores the signals of a
//!    terminal. If it is killed all the same, the next command starts another, which hears of all that live.

use std::collections::BTreeSet;
use std::io::{self, PipeWriter, Write};
use std::process::Stdio;
use std::sync::Arc;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use parking_lot::Mutex;
use tokio::process::{Child, Command};

use crate::random_id;

/// In the environment of every command: which start of a command it belongs to.
pub(super) const MARK: &str = "PUNCTUAL_START";

/// Reads `+ ONE` and `- ONE`, where ONE is a process group or a mark.
const SCRIPT: &str = r#"# Ends the commands of a worker that was killed.
trap '' HUP INT QUIT TERM
live=' '
while read -r change one; do
  case $change in
    +) live="$live$one " ;;
    -) live="${live%% "$one" *} ${live#* "$one" }" ;;
  esac
done
for one in $live; do
  case $one in
    *=*) set -- "$@" -e "$one" ;;
    *) kill -s KILL -- "-$one" ;;
  esac
done
[ $# = 0 ] && exit
# The worker died while it started a command: that may still be about to take on its environment.
sleep 1
for one in $(grep -lF "$@" /proc/[0-9]*/environ); do
  one=${one#/proc/}
  one=${one%/environ}
  kill -s KILL -- "-$one" "$one"
done"#;

/// The worker's end of the guardian; one for all commands of a handler.
#[derive(Default)]
pub(super) struct Guardian(Mutex<Watched>);

#[derive(Default)]
struct Watched {
    shell: Option<Shell>,
    /// Groups and marks, as the guardian knows them.
    live: BTreeSet<String>,
}

struct Shell {
    child: Child,
    pipe: PipeWriter,
}

impl Guardian {
    /// One takes the place of another, in one message: the guardian never knows of neither.
    fn change(&self, gone: Option<&str>, new: Option<&str>) {
        let watched = &mut *self.0.lock();
        let mut message = String::new();
        if let Some(new) = new.filter(|new| watched.live.insert((*new).to_owned())) {
            message.push_str(&format!("+ {new}\n"));
        }
        if let Some(gone) = gone.filter(|gone| watched.live.remove(*gone)) {
            message.push_str(&format!("- {gone}\n"));
        }
        if message.is_empty() {
            return;
        }
        if let Err(error) = watched.tell(&message) {
            tracing::warn!(%error, "the cleanup process is unavailable; if this worker is killed, its commands will keep running");
        }
    }
}

impl Watched {
    fn tell(&mut self, message: &str) -> io::Result<()> {
        if let Some(shell) = &mut self.shell {
            if shell.pipe.write_all(message.as_bytes()).is_ok() {
                return Ok(());
            }
            // It is gone, or stands still. It must not wake up later and kill by what it knew.
            let _gone = shell.child.start_kill();
            self.shell = None;
        }
        if self.live.is_empty() {
            return Ok(());
        }
        let mut shell = Shell::start()?;
        for one in &self.live {
            shell.pipe.write_all(format!("+ {one}\n").as_bytes())?;
        }
        self.shell = Some(shell);
        Ok(())
    }
}

impl Shell {
    fn start() -> io::Result<Self> {
        let (reader, pipe) = io::pipe()?;
        // A guardian that does not read must not hold up the worker.
        fcntl(&pipe, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        let child = Command::new("/bin/sh")
            .args(["-c", SCRIPT])
            .current_dir("/")
            .process_group(0)
            .stdin(reader)
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        Ok(Self { child, pipe })
    }
}

/// The process group of one command; killed when dropped before [`Group::ended`], and by the guardian when this process
/// ends first.
pub(super) struct Group {
    guardian: Arc<Guardian>,
    /// How the guardian knows it.
    known_as: String,
    leader: Option<Pid>,
}

impl Group {
    /// Before its command starts; the command must get [`Group::mark`].
    pub(super) fn new(guardian: &Arc<Guardian>) -> Self {
        let known_as = format!("{MARK}={}", random_id());
        guardian.change(None, Some(&known_as));
        Self {
            guardian: Arc::clone(guardian),
            known_as,
            leader: None,
        }
    }

    /// Name and value for the environment of the command.
    pub(super) fn mark(&self) -> Option<(&str, &str)> {
        self.known_as.split_once('=')
    }

    /// The command runs and leads the group.
    pub(super) fn began(&mut self, pid: u32) {
        let leader = i32::try_from(pid).ok().filter(|pid| *pid > 1);
        self.leader = leader.map(Pid::from_raw);
        let mark = std::mem::replace(&mut self.known_as, pid.to_string());
        self.guardian.change(Some(&mark), Some(&self.known_as));
    }

    pub(super) fn signal(&self, signal: Signal) {
        if let Some(leader) = self.leader {
            // No such group: everything in it is gone already.
            let _gone = killpg(leader, signal);
        }
    }

    /// The leader was waited for: its number may be given to somebody else from now on.
    pub(super) fn ended(&mut self) {
        self.leader = None;
        self.guardian.change(Some(&self.known_as), None);
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.signal(Signal::SIGKILL);
        self.ended();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn sleeper(group: &Group) -> Child {
        Command::new("sleep")
            .arg("1000")
            .envs(group.mark())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .unwrap()
    }

    fn running(guardian: &Arc<Guardian>) -> (Group, Child) {
        let mut group = Group::new(guardian);
        let child = sleeper(&group);
        group.began(child.id().unwrap());
        (group, child)
    }

    /// What a guardian sees of its worker's end, in whatever way that ended; how the guardian ends then.
    async fn worker_ends(guardian: &Guardian) -> Option<i32> {
        let Shell { mut child, pipe } = guardian.0.lock().shell.take().unwrap();
        drop(pipe);
        child.wait().await.unwrap().code()
    }

    async fn assert_killed(mut child: Child) {
        use std::os::unix::process::ExitStatusExt;
        let ended = tokio::time::timeout(Duration::from_secs(30), child.wait()).await;
        assert_eq!(ended.expect("it ends").unwrap().signal(), Some(9));
    }

    #[tokio::test]
    async fn what_lives_dies_with_the_worker_and_what_was_struck_off_does_not() {
        let guardian = Arc::default();
        let (mut first, mut spared) = running(&guardian);
        let (_second, killed) = running(&guardian);
        let (_third, killed_too) = running(&guardian);
        first.ended();
        worker_ends(&guardian).await;
        assert_killed(killed).await;
        assert_killed(killed_too).await;
        assert_eq!(spared.try_wait().unwrap(), None);
    }

    #[tokio::test]
    async fn a_worker_without_commands_leaves_nothing_to_do() {
        let guardian = Arc::default();
        drop(running(&guardian));
        assert_eq!(worker_ends(&guardian).await, Some(0));
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    async fn a_command_that_was_being_started_is_found_by_its_mark() {
        let guardian = Arc::default();
        let (group, other) = (Group::new(&guardian), Group::new(&Arc::default()));
        let (child, mut spared) = (sleeper(&group), sleeper(&other));
        worker_ends(&guardian).await;
        assert_killed(child).await;
        assert_eq!(spared.try_wait().unwrap(), None);
    }

    #[tokio::test]
    async fn a_guardian_that_was_killed_is_replaced_by_one_that_knows_all() {
        let guardian = Arc::default();
        let (_first, before) = running(&guardian);
        guardian
            .0
            .lock()
            .shell
            .as_mut()
            .unwrap()
            .child
            .start_kill()
            .unwrap();
        while guardian
            .0
            .lock()
            .shell
            .as_mut()
            .unwrap()
            .child
            .try_wait()
            .unwrap()
            .is_none()
        {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        let (_second, after) = running(&guardian);
        worker_ends(&guardian).await;
        assert_killed(before).await;
        assert_killed(after).await;
    }
}
