//! Whose commands a worker runs, and how a worker of root becomes each of them.
//!
//! Callers: `worker::process`; [`exec_as`] is called by the program that [`AsCron::switch_with`] names.
//! Groups cannot be set between fork and exec without unsafe code, so that program stands between worker and command.
//! Invariant: nothing of a payload has an effect while the process is root's. Its variables (`LD_PRELOAD`) travel under
//! other names, and its directory and program are looked for after the change.

use std::convert::Infallible;
use std::os::unix::process::CommandExt;

use nix::unistd::{self, User};

use super::command::Command;
use super::guardian::MARK;

/// The label by which a command asks for a worker that can run it as its user.
pub const USER_LABEL: &str = "user";
/// In front of the names of a command's variables until the user is changed.
const WRAPPED: &str = "PUNCTUAL_FOR_COMMAND_";

/// How commands of payloads are run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AsCron {
    /// Run commands meant for another user as this one.
    pub ignore_user: bool,
    /// Run only commands that name one of these users (`*`: any); empty: also those that name none.
    pub users: Vec<String>,
    /// A program and its first arguments, which gives the further ones (user, command) to [`exec_as`]; empty: the user is
    /// never changed.
    pub switch_with: Vec<String>,
    /// A program like sendmail and its first arguments; empty: no mail is sent.
    pub mail_with: Vec<String>,
}

impl AsCron {
    /// Value of [`USER_LABEL`]: the users whose commands can be run here.
    ///
    /// # Errors
    /// One of [`Self::users`] cannot be.
    pub fn announced(&self) -> Result<String, String> {
        if !self.users.is_empty() && !self.lists("*") {
            self.users
                .iter()
                .try_for_each(|name| self.user(Some(name)).map(drop))?;
            return Ok(self.users.join(","));
        }
        if self.ignore_user || self.can_switch() {
            return Ok("*".into());
        }
        Ok(own().map(|user| user.name).unwrap_or_default())
    }

    fn lists(&self, name: &str) -> bool {
        self.users.iter().any(|user| user == name || user == "*")
    }

    fn can_switch(&self) -> bool {
        unistd::geteuid().is_root() && !self.switch_with.is_empty()
    }

    /// As whom a command runs; `None`: as this process, whose user has no name.
    pub(super) fn user(&self, wanted: Option<&str>) -> Result<Option<User>, String> {
        if !self.users.is_empty() && !wanted.is_some_and(|name| self.lists(name)) {
            return Err(match wanted {
                Some(name) => format!(
                    "the command is for user {name:?}, who is not among this worker's --users"
                ),
                None => {
                    "this worker runs commands only for its --users, but the job names no user; import the job again with --user"
                        .into()
                }
            });
        }
        let own = own();
        let own_name = own.as_ref().map_or("", |user| &user.name);
        let Some(name) = wanted.filter(|name| !self.ignore_user && *name != own_name) else {
            return Ok(own);
        };
        if !self.can_switch() {
            return Err(format!(
                "the command is for user {name:?} and this worker runs as {own_name:?}; start a worker as root, as that \
                 user, or with --ignore-payload-user"
            ));
        }
        named(name).map(Some)
    }

    /// What has to be started so that a command runs as its user.
    pub(super) fn switched(&self, mut command: Command) -> Command {
        if let Some(user) = command.other_user.take() {
            command.argv = [self.switch_with.clone(), vec![user], command.argv].concat();
            command.env = command
                .env
                .into_iter()
                .map(|(name, value)| (format!("{WRAPPED}{name}"), value))
                .collect();
            command.directory = Some("/".into());
        }
        command
    }
}

fn own() -> Option<User> {
    User::from_uid(unistd::geteuid()).ok().flatten()
}

fn named(name: &str) -> Result<User, String> {
    let found =
        User::from_name(name).map_err(|e| format!("user {name:?} cannot be looked up: {e}"))?;
    found.ok_or_else(|| format!("this machine has no user {name:?}"))
}

/// Makes this process the user's for good, and then the command.
///
/// # Errors
/// Why either failed; nothing was run then.
pub fn exec_as(name: &str, argv: &[String]) -> Result<Infallible, String> {
    let (program, arguments) = argv.split_first().ok_or("there is no program to run")?;
    let user = named(name)?;
    join_groups(&user)
        .and_then(|()| unistd::setgid(user.gid))
        .and_then(|()| unistd::setuid(user.uid))
        .map_err(|e| format!("the worker cannot switch to user {name:?}: {e}"))?;
    let mut command = std::process::Command::new(program);
    command.args(arguments).env_clear();
    for (name, value) in std::env::vars_os() {
        if let Some(name) = name.to_str().and_then(|n| n.strip_prefix(WRAPPED)) {
            if name == "HOME" {
                // Users without a home have cron jobs too.
                let _stays_in_the_root = std::env::set_current_dir(&value);
            }
            command.env(name, value);
        }
    }
    command.envs(std::env::var_os(MARK).map(|mark| (MARK, mark)));
    Err(format!("{program:?} cannot be started: {}", command.exec()))
}

#[cfg(not(target_vendor = "apple"))]
fn join_groups(user: &User) -> nix::Result<()> {
    let name = std::ffi::CString::new(user.name.as_str()).map_err(|_| nix::Error::EINVAL)?;
    unistd::initgroups(&name, user.gid)
}

/// A command must not keep root's groups.
#[cfg(target_vendor = "apple")]
fn join_groups(_: &User) -> nix::Result<()> {
    Err(nix::Error::ENOTSUP)
}
