//! Defines the kind, worker labels and queues of jobs that run a command on a worker's machine.

/// The job kind (handler name) of commands.
pub const KIND: &str = "command";
/// The worker label that lists the users whose commands the worker can run.
pub const USER_LABEL: &str = "user";
/// The label of workers that run a command without a user as their own user.
pub const OWN_USER_LABEL: (&str, &str) = ("command-user", "optional");
/// The label of workers that understand a command's `directory`.
pub const DIRECTORY_LABEL: (&str, &str) = ("command-directory", "yes");
/// The label of workers that have a directory of secrets for commands.
pub const SECRETS_LABEL: (&str, &str) = ("command-secrets", "yes");
/// The label of workers that understand a command's `success_codes`.
pub const SUCCESS_CODES_LABEL: (&str, &str) = ("command-success-codes", "yes");
/// The label with which `punctual worker` reports its release, if it runs on a named host.
pub const VERSION_LABEL: &str = "punctual.version";
/// The label that the jobs of `punctual cron` require, so that no other worker claims them.
pub const CRONTAB_LABEL: &str = "crontab";
/// The queue of commands that run on every host. Each host gets its job in its own queue, so access to this queue is
/// access to all of those.
pub const ALL_HOSTS_QUEUE: &str = "all-hosts.cron";
/// A claim whose request id starts with this promises to renew its leases every few seconds, however long they last. Leases
/// store that id, so every later leader knows the promise too.
pub const HEARTBEAT_PREFIX: &str = "heartbeat:";

const HOST_QUEUE_PREFIX: &str = "cron-";

/// The name of a host's own queue. Tokens are limited by queue, so one host cannot claim another's commands.
#[must_use]
pub fn host_queue(host: &str) -> String {
    format!("{HOST_QUEUE_PREFIX}{}", host.to_ascii_lowercase())
}

/// The host that a queue belongs to, if any.
#[must_use]
pub fn host_of(queue: &str) -> Option<&str> {
    let host = queue.strip_prefix(HOST_QUEUE_PREFIX);
    host.filter(|host| !host.is_empty())
}

/// Joins an error's type and message, but leaves out the type of a command's exit, which its message repeats.
#[must_use]
pub fn describe_error(kind: Option<&str>, message: Option<&str>) -> String {
    let parts = kind
        .filter(|it| *it != "Exit" || message.is_none())
        .into_iter()
        .chain(message);
    Vec::from_iter(parts.filter(|it| !it.is_empty())).join(": ")
}
