//! Decides which users' commands a worker runs, and lets a worker that runs as root switch to those users.
//!
//! Supplementary groups cannot be set between fork and exec without unsafe code. So the worker starts the wrapper
//! program in [`AsCron::switch_with`], which calls [`exec_as`].
//!
//! Invariant: the payload has no effect while the process runs as root. Its variables, such as `LD_PRELOAD`, are passed
//! under other names, and its directory and program are looked up only after the switch.

use std::convert::Infallible;
use std::io::Write;
use std::os::unix::process::CommandExt;

use nix::unistd::{self, User};

use super::command::{Command, cannot_enter};
use super::watchdog::MARK;
use crate::worker::platform::join_groups;

/// The worker label that lists the users whose commands the worker can run. Jobs require it to find a suitable worker.
pub const USER_LABEL: &str = punctual_wire::command_job::USER_LABEL;
/// Prefix that hides a command's environment variables until the user has been switched.
const WRAPPED: &str = "PUNCTUAL_FOR_COMMAND_";
/// The variable that names the directory to enter after the switch. Without it, the command starts in `HOME`.
const DIRECTORY: &str = "PUNCTUAL_COMMAND_DIRECTORY";
/// The variable with the exit code for a command that cannot be started.
const FAILURE_CODE: &str = "PUNCTUAL_COMMAND_FAILURE_CODE";

/// Returns the variable that keeps a failure of [`exec_as`] from ending with one of the job's success codes.
pub(super) fn failure_code(success_codes: &[u32]) -> Option<(String, String)> {
    let code = (1..=255).find(|code| !success_codes.contains(code))?;
    (!success_codes.is_empty()).then(|| (FAILURE_CODE.to_owned(), code.to_string()))
}

/// Settings for running the commands in job payloads as cron would.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AsCron {
    /// Whether to run every command as the worker's own user, even if the payload names another.
    pub ignore_user: bool,
    /// If not empty, only commands that name one of these users are run (`*` matches any user). If empty, commands that
    /// name no user are run too.
    pub users: Vec<String>,
    /// The wrapper program that switches users, and its first arguments. It must pass its remaining arguments (user,
    /// command) to [`exec_as`]. If empty, the user is never switched.
    pub switch_with: Vec<String>,
    /// A sendmail-compatible program and its first arguments. If empty, no mail is sent.
    pub mail_with: Vec<String>,
}

impl AsCron {
    /// Returns the value for [`USER_LABEL`]: the users whose commands this worker can run.
    ///
    /// # Errors
    /// The reason why the worker cannot run commands as one of [`Self::users`].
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

    /// Chooses the user to run a command as. `None` means the worker's own user, when that has no account name.
    pub(super) fn user(&self, wanted: Option<&str>) -> Result<Option<User>, String> {
        if !self.users.is_empty() && !wanted.is_some_and(|name| self.lists(name)) {
            return Err(match wanted {
                Some(name) => format!(
                    "the command is for user {name:?}, who is not among this worker's --users"
                ),
                None => {
                    "this worker runs commands only for its --users, but the job names no user; save or import the job again with --user"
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

    /// Wraps a command in the `switch_with` program if it must run as another user.
    pub(super) fn switched(&self, mut command: Command) -> Command {
        if let Some(user) = command.other_user.take() {
            command.argv = [self.switch_with.clone(), vec![user], command.argv].concat();
            command.env = command
                .env
                .into_iter()
                .map(|(name, value)| (format!("{WRAPPED}{name}"), value))
                .collect();
            if let Some(directory) = command.directory.replace("/".into()) {
                let directory = std::path::absolute(&directory).unwrap_or(directory);
                command
                    .env
                    .insert(DIRECTORY.into(), directory.to_string_lossy().into_owned());
            }
        }
        command
    }
}

/// The id of the command's user, if the worker runs as root. No other worker could signal the processes behind `su`.
pub(super) fn id_under_root(command: &Command) -> Option<u32> {
    match &command.other_user {
        _ if !unistd::geteuid().is_root() => None,
        Some(name) => Some(named(name).ok()?.uid.as_raw()),
        None => Some(0),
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

/// Permanently switches this process to the user `name`, then replaces it with the command `argv`.
///
/// # Errors
/// The reason why either step failed. The command has not run. If the job has success codes, the process
/// instead prints the reason, and exits with another code.
pub fn exec_as(name: &str, argv: &[String]) -> Result<Infallible, String> {
    let Err(reason) = switch_and_exec(name, argv);
    if let Some(code) = std::env::var_os(FAILURE_CODE).and_then(|it| it.to_str()?.parse().ok()) {
        let _closed = writeln!(std::io::stderr(), "error: {reason}");
        std::process::exit(code);
    }
    Err(reason)
}

fn switch_and_exec(name: &str, argv: &[String]) -> Result<Infallible, String> {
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
                // Ignore a failure, because users without a home directory can have cron jobs too.
                let _stays_in_the_root = std::env::set_current_dir(&value);
            }
            command.env(name, value);
        }
    }
    if let Some(directory) = std::env::var_os(DIRECTORY) {
        std::env::set_current_dir(&directory)
            .map_err(|why| cannot_enter(directory.as_ref(), &why))?;
    }
    command.envs(std::env::var_os(MARK).map(|mark| (MARK, mark)));
    Err(format!("{program:?} cannot be started: {}", command.exec()))
}
