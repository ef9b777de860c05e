//! Kills a worker's commands if the worker itself dies. Otherwise they would keep running alongside the job's next
//! attempt.
//!
//! The watchdog is a shell process that reads from a pipe which sessions are running. When the worker ends for
//! any reason, the pipe closes, and the watchdog kills the remaining sessions and exits.
//!
//! Invariants:
//! 1. A command is registered before it starts, by a marker in its environment, and by its session as soon as
//!    that exists. The marker works only where `/proc` shows environments, which means Linux.
//! 2. The watchdog kills no unrelated process. A process id is not reused while its session exists, and a session is
//!    unregistered once its job has ended. An id could be reused only between the worker's death and the kill.
//! 3. The watchdog survives signals meant for the worker: it has its own process group and name, and ignores terminal
//!    signals. If it is killed anyway, the next command starts a new one, which is told about all running commands.

use std::collections::BTreeSet;
use std::io::{self, PipeWriter, Write};
use std::process::Stdio;
use std::sync::Arc;

use nix::fcntl::{FcntlArg, OFlag, fcntl};
use parking_lot::Mutex;
use tokio::process::{Child, Command};

use super::session::Session;
use crate::random_id;

/// The environment variable that marks each started command with a unique id, so that the watchdog can find it.
pub(super) const MARK: &str = "PUNCTUAL_START";

/// The watchdog's shell script. The input line `+ ID` registers a session, its orphans or an environment marker, and `- ID`
/// unregisters it. The script must suit BusyBox, whose `kill` rejects `--`, and whose `grep -F` stops at a NUL byte.
const SCRIPT: &str = r#"# Ends the commands of a worker that was killed.
trap '' HUP INT QUIT TERM
live=' '
while read -r change one; do
  case $change in
    +) live="$live$one " ;;
    -) live="${live%% "$one" *} ${live#* "$one" }" ;;
  esac
done
read_stat() {
  read -r stat <"$1" || return
  name=${stat#*(}
  name=${name%) *}
  set -- ${stat##*) }
  state=$1 parent=$2 group=$3 session=$4 flags=$7 started=${20} ignored=${31}
}
# Prints the sessions of a command's orphans, given its timer slack, user and start time.
orphans() {
  for at in /proc/[0-9]*; do
    read_stat "$at/stat" || continue
    [ "$started" -ge "$3" ] && [ "$session" != 0 ] && [ ! -e "/proc/$session" ] || continue
    [ "$(cat "$at/timerslack_ns")" = "$1" ] || continue
    case $(stat -c %u "$at") in '' | 0 | "$2") continue ;; esac
    case $((flags & 64))/$name in 0/* | *sh) ;; *) continue ;; esac
    [ $((ignored & 6)) != 0 ] || [ -p "$at/fd/1" ] || [ -p "$at/fd/2" ] && echo "$session"
  done
}
kill_sessions() {
  # Add the sessions of user switches, while their parents still live.
  known=
  until [ "$known" = $# ]; do
    known=$#
    for file in /proc/[0-9]*/stat; do
      read_stat "$file" && [ "$file" = "/proc/$session/stat" ] || continue
      child=$name new=$session
      read_stat "/proc/$parent/stat" || continue
      case $name/$child in su/* | runuser/* | sudo/sudo) ;; *) continue ;; esac
      case " $* " in *" $new "*) ;; *" $session "*) set -- "$@" "$new" ;; esac
    done
  done
  for one; do kill -KILL "-$one"; done
  # Look again after each kill, in case a process started another group meanwhile.
  for pass in 1 2 3 4 5 6 7 8 9 10; do
    found=
    for file in /proc/[0-9]*/stat; do
      read_stat "$file" || continue
      case " $* " in
        *" $session "*) kill -KILL "-$group" && [ "$state" != Z ] && found=yes ;;
      esac
    done
    [ "$found" ] || break
  done
}
sessions=
for one in $live; do
  case $one in
    *=*) set -- "$@" -e "$one" ;;
    */*) sessions="$sessions $(IFS=/; set -- $one; unset IFS; orphans "$@")" ;;
    *) sessions="$sessions $one" ;;
  esac
done
[ "$sessions" ] && kill_sessions $sessions
[ $# = 0 ] && exit
# The worker died while it started a command: that may still be about to take on its environment.
sleep 1
for one in $(grep -l "$@" /proc/[0-9]*/environ); do
  one=${one#/proc/}
  one=${one%/environ}
  kill -s KILL "$one"
  kill_sessions "$one"
done"#;

/// The worker's handle to the watchdog process. All commands of a handler share it.
#[derive(Default)]
pub(super) struct Watchdog(Mutex<WatchdogState>);

#[derive(Default)]
struct WatchdogState {
    shell: Option<WatchdogProcess>,
    /// The sessions and environment markers that are registered with the watchdog.
    live: BTreeSet<String>,
}

struct WatchdogProcess {
    child: Child,
    pipe: PipeWriter,
}

impl Watchdog {
    /// Registers `new` and unregisters `gone` in one message, so that the command is never unregistered in between.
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
        if let Err(error) = watched.send(&message) {
            tracing::warn!(%error, "the cleanup process is unavailable; if this worker is killed, its commands will keep running");
        }
    }
}

impl WatchdogState {
    fn send(&mut self, message: &str) -> io::Result<()> {
        if let Some(shell) = &mut self.shell {
            if shell.pipe.write_all(message.as_bytes()).is_ok() {
                return Ok(());
            }
            // The watchdog has died or is stalled. Kill it, so that it cannot later act on an outdated list.
            let _gone = shell.child.start_kill();
            self.shell = None;
        }
        if self.live.is_empty() {
            return Ok(());
        }
        let mut shell = WatchdogProcess::start()?;
        for one in &self.live {
            shell.pipe.write_all(format!("+ {one}\n").as_bytes())?;
        }
        self.shell = Some(shell);
        Ok(())
    }
}

impl WatchdogProcess {
    fn start() -> io::Result<Self> {
        let (reader, pipe) = io::pipe()?;
        // Make the pipe non-blocking, so that a stalled watchdog cannot block the worker.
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

/// The session of one command. Dropping it before [`SessionGuard::ended`] kills its processes. If the worker dies
/// first, the watchdog kills them.
pub(super) struct SessionGuard {
    watchdog: Arc<Watchdog>,
    /// The id registered with the watchdog: first the environment marker, then the session id.
    known_as: String,
    session: Option<Session>,
    /// Further registered ids.
    switched: Vec<String>,
}

impl SessionGuard {
    /// Registers a command before it starts. Its environment must include [`SessionGuard::mark`].
    pub(super) fn new(guardian: &Arc<Watchdog>) -> Self {
        let known_as = format!("{MARK}={}", random_id());
        guardian.change(None, Some(&known_as));
        Self {
            watchdog: Arc::clone(guardian),
            known_as,
            session: None,
            switched: Vec::new(),
        }
    }

    /// Returns the name and value of the marker variable for the command's environment.
    pub(super) fn mark(&self) -> Option<(&str, &str)> {
        self.known_as.split_once('=')
    }

    /// Records that the command has started as the leader of `session`.
    pub(super) fn began(&mut self, session: Session) {
        let mark = std::mem::replace(&mut self.known_as, session.leader.to_string());
        if let Some(id) = session.inheritance.as_ref().and_then(|it| it.watchdog_id()) {
            self.watchdog.change(None, Some(&id));
            self.switched.push(id);
        }
        self.session = Some(session);
        self.watchdog.change(Some(&mark), Some(&self.known_as));
    }

    /// Registers the sessions of user switches before a stop. Afterwards, the watchdog could not find them.
    pub(super) fn follow_user_switches(&mut self) {
        for id in self.session.iter().flat_map(Session::switched) {
            self.watchdog.change(None, Some(&id.to_string()));
            self.switched.push(id.to_string());
        }
    }

    /// Unregisters the session when the job has ended, because its id can now be reused.
    pub(super) fn ended(&mut self) {
        self.session = None;
        for id in self.switched.drain(..) {
            self.watchdog.change(Some(&id), None);
        }
        self.watchdog.change(Some(&self.known_as), None);
    }
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        if let Some(session) = &self.session {
            session.kill();
        }
        self.ended();
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn sleeper(group: &SessionGuard) -> Child {
        Command::new("sleep")
            .arg("1000")
            .envs(group.mark())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()
            .unwrap()
    }

    fn running(guardian: &Arc<Watchdog>) -> (SessionGuard, Child) {
        let mut group = SessionGuard::new(guardian);
        let child = sleeper(&group);
        group.began(Session::of(child.id().unwrap()));
        (group, child)
    }

    /// Simulates the worker's death by closing the pipe, and returns the watchdog's exit code.
    async fn worker_ends(guardian: &Watchdog) -> Option<i32> {
        let WatchdogProcess { mut child, pipe } = guardian.0.lock().shell.take().unwrap();
        drop(pipe);
        child.wait().await.unwrap().code()
    }

    async fn assert_killed(mut child: Child) {
        use std::os::unix::process::ExitStatusExt;
        let ended = tokio::time::timeout(Duration::from_secs(30), child.wait()).await;
        assert_eq!(ended.expect("it ends").unwrap().signal(), Some(9));
    }

    #[tokio::test]
    async fn only_registered_groups_are_killed_when_the_worker_dies() {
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
        let (group, other) = (
            SessionGuard::new(&guardian),
            SessionGuard::new(&Arc::default()),
        );
        let (child, mut spared) = (sleeper(&group), sleeper(&other));
        worker_ends(&guardian).await;
        assert_killed(child).await;
        assert_eq!(spared.try_wait().unwrap(), None);
    }

    #[tokio::test]
    async fn a_killed_watchdog_is_replaced_and_knows_all_groups() {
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
