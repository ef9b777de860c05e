//! From a lease to a command line, its environment and its input.
//!
//! Callers: `worker::process`. Pure but for the users of this machine, and the variables that it sets for all.

use std::collections::BTreeMap;
use std::path::PathBuf;

use nix::unistd::User;

use serde::{Deserialize, Serialize};

use super::{AsCron, Source};
use punctual_wire::{Instant, Lease};

/// A command in a payload, as `import crontab` writes it. It runs as cron would run it: in the user's home, with cron's few
/// variables and nothing else of the worker's environment. Unknown fields are refused: what is not understood must not run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PayloadCommand {
    /// Program and arguments; exactly one of `argv` and `shell`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub argv: Option<Vec<String>>,
    /// Text for a shell: `$SHELL -c`, by `env`, else `/bin/sh -c`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shell: Option<String>,
    /// Variables beside cron's own; all but `LOGNAME` may be changed.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub env: BTreeMap<String, String>,
    /// Standard input; nothing when left out.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stdin: Option<String>,
    /// User that the command was written for. A worker of root becomes that user; others refuse all but their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    /// The output of a command that succeeds is not mailed.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub mail_only_on_failure: bool,
}

/// A command, ready to be started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Command {
    /// Program and arguments, never empty.
    pub argv: Vec<String>,
    /// Its environment, beside what it inherits.
    pub env: BTreeMap<String, String>,
    /// Whether it has this process's own environment too.
    pub inherits_env: bool,
    /// Where it starts; `None`: where this process is.
    pub directory: Option<PathBuf>,
    /// What it reads from standard input; empty: nothing.
    pub stdin: Vec<u8>,
    /// Standard error goes into the pipe of standard output, which keeps their order.
    pub joins_output: bool,
    /// As whom it runs; `None`: as this process.
    pub other_user: Option<String>,
    /// As in [`PayloadCommand`].
    pub mail_only_on_failure: bool,
}

/// What a lease runs; the error says why it can never run here.
pub(super) fn for_lease(source: &Source, lease: &Lease) -> Result<Command, String> {
    let mut command = match source {
        Source::Argv(argv) => with_payload(argv.clone(), lease),
        Source::Shell(text) => with_payload(shell("/bin/sh", text), lease),
        Source::Payload(cron) => from_payload(lease, cron)?,
    };
    if command.argv.first().is_none_or(String::is_empty) {
        return Err("there is no program to run".into());
    }
    let nul = |text: &String| text.contains('\0');
    if command.argv.iter().any(nul) || command.env.iter().any(|(n, v)| nul(n) || nul(v)) {
        return Err("the command or its environment has a NUL byte".into());
    }
    if let Some(name) = command.env.keys().find(|n| n.is_empty() || n.contains('=')) {
        return Err(format!(
            "{name:?} is not a valid name of an environment variable"
        ));
    }
    command.env.extend(context(lease));
    Ok(command)
}

fn shell(program: &str, text: &str) -> Vec<String> {
    vec![program.to_owned(), "-c".to_owned(), text.to_owned()]
}

fn with_payload(argv: Vec<String>, lease: &Lease) -> Command {
    // With a line end, so that `read line` works; JSON readers do not mind.
    let mut stdin = lease.payload.text().as_bytes().to_vec();
    stdin.push(b'\n');
    Command {
        argv,
        inherits_env: true,
        stdin,
        ..Command::default()
    }
}

fn from_payload(lease: &Lease, cron: &AsCron) -> Result<Command, String> {
    let payload: PayloadCommand = lease.payload.parse().map_err(|e| {
        format!("the payload is not a command: {e}; it needs \"argv\" or \"shell\", and may have \"env\", \"stdin\" and \"user\"")
    })?;
    let user = cron.user(payload.user.as_deref())?;
    let other_user = user
        .as_ref()
        .filter(|u| u.uid != nix::unistd::geteuid())
        .map(|u| u.name.clone());
    let env = as_cron(payload.env, user);
    let argv = match (payload.argv, payload.shell) {
        (Some(argv), None) => argv,
        (None, Some(text)) => {
            let program = env.get("SHELL").filter(|s| !s.is_empty());
            shell(program.map_or("/bin/sh", String::as_str), &text)
        }
        _ => return Err("the payload needs exactly one of \"argv\" and \"shell\"".into()),
    };
    // Users without a home have cron jobs too.
    let home = env.get("HOME").map(PathBuf::from).filter(|h| h.is_dir());
    Ok(Command {
        argv,
        env,
        inherits_env: false,
        directory: Some(home.unwrap_or_else(|| "/".into())),
        stdin: payload.stdin.unwrap_or_default().into_bytes(),
        joins_output: true,
        other_user,
        mail_only_on_failure: payload.mail_only_on_failure,
    })
}

/// The environment that cron gives a command: who it runs as, what the crontab sets, and what the machine sets for all.
fn as_cron(mut env: BTreeMap<String, String>, user: Option<User>) -> BTreeMap<String, String> {
    let mut default = |name: &str, value: String| {
        env.entry(name.to_owned()).or_insert(value);
    };
    default("SHELL", "/bin/sh".into());
    default("PATH", "/usr/bin:/bin".into());
    if let Some(user) = user {
        default("HOME", user.dir.to_string_lossy().into_owned());
        default("USER", user.name.clone());
        env.insert("LOGNAME".into(), user.name);
    }
    // Cron has them from pam_env.
    for file in ["/etc/default/locale", "/etc/environment"] {
        let bytes = std::fs::read(file).unwrap_or_default();
        for (name, value) in String::from_utf8_lossy(&bytes)
            .lines()
            .rev()
            .filter_map(variable)
        {
            env.entry(name.to_owned()).or_insert(value.to_owned());
        }
    }
    let language = |name: &str| name.starts_with("LC_") || name == "LANG" || name == "LANGUAGE";
    let own = std::env::vars_os()
        .filter_map(|(n, v)| Some((n.into_string().ok()?, v.into_string().ok()?)));
    for (name, value) in own.filter(|(name, _)| language(name)) {
        env.entry(name).or_insert(value);
    }
    env
}

/// A line of `/etc/environment`.
pub(super) fn variable(line: &str) -> Option<(&str, &str)> {
    let line = line.split('#').next()?.trim_start();
    let (name, value) = line
        .strip_prefix("export ")
        .unwrap_or(line)
        .split_once('=')?;
    let quotes = ['"', '\''];
    let value = value
        .strip_prefix(quotes)
        .map_or(value, |v| v.strip_suffix(quotes).unwrap_or(v));
    let is_name = !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_name.then_some((name, value))
}

/// What the child is told about its lease, `PUNCTUAL_…`; a value that does not exist is not set.
fn context(lease: &Lease) -> BTreeMap<String, String> {
    let instant = |at: Option<Instant>| at.map(|t| t.to_string());
    let pairs = [
        ("EXECUTION_ID", Some(lease.execution_id.clone())),
        ("ATTEMPT", Some(lease.attempt.to_string())),
        ("MAX_ATTEMPTS", Some(lease.max_attempts.to_string())),
        ("FENCING_TOKEN", Some(lease.fencing_token.to_string())),
        ("TENANT", Some(lease.tenant.clone())),
        ("QUEUE", Some(lease.queue.clone())),
        ("KIND", Some(lease.kind.clone())),
        ("SCHEDULE_ID", lease.schedule_id.clone()),
        ("NOMINAL_AT", instant(lease.nominal_at)),
        ("DUE_AT", instant(lease.due_at)),
        ("DEADLINE_AT", instant(lease.deadline_at)),
        ("LATENESS_MS", Some(lease.lateness_ms.to_string())),
        ("TRACEPARENT", lease.traceparent.clone()),
    ];
    let set = pairs.into_iter();
    set.filter_map(|(name, value)| Some((format!("PUNCTUAL_{name}"), value?)))
        .collect()
}
