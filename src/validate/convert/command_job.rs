//! Converts between a job's `command` field and the kind, payload, queue and labels that are stored for it.
//!
//! Invariant: such a job always requires a label that only command workers have, so no other worker receives it.

mod summary;

pub use punctual_base::command_job::CRONTAB_LABEL;
pub use summary::{quotes_crontab_line, summary};

use crate::body;
use crate::convert::schedule::JobTemplateInput;
use crate::field_errors::{FieldPath, ValidationErrors};
use crate::problem::{Error, serialisation_error};
use punctual_base::command_job::{
    ALL_HOSTS_QUEUE, KIND, OWN_USER_LABEL, USER_LABEL, host_of, host_queue,
};
use punctual_base::ids::QueueId;
use punctual_model::execution::Labels;
use punctual_wire::command_job::OPTIONAL_SETTINGS;
use punctual_wire::http_call::is_secret_name;
use punctual_wire::{CommandJob, Json, limits};

/// The queue of a job that names none, if its command decides that.
#[must_use]
pub fn default_queue(command: Option<&CommandJob>, is_on_each_host: bool) -> Option<String> {
    match &command?.host {
        Some(host) => Some(host_queue(host)).filter(|name| QueueId::new(name).is_ok()),
        None => is_on_each_host.then(|| ALL_HOSTS_QUEUE.to_owned()),
    }
}

/// Returns the job's queue, and checks that it agrees with the command's host.
pub fn queue(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    command: Option<&CommandJob>,
    given: Option<String>,
    is_on_each_host: bool,
) -> Option<String> {
    let Some(command) = command else { return given };
    let own = default_queue(Some(command), is_on_each_host);
    let (code, detail) = match (&command.host, &own, &given) {
        (None, _, Some(given)) if given == ALL_HOSTS_QUEUE && !is_on_each_host => (
            "required",
            format!(
                "is required, because the queue {given} is only for schedules that run on every host"
            ),
        ),
        (Some(host), ..) if host.is_empty() || own.is_none() => (
            "invalid_name",
            "must be one host name, with only letters, digits, '.', '_' and '-'".to_owned(),
        ),
        (Some(_), ..) if is_on_each_host => (
            "contradiction",
            "cannot be combined with a run on every host; remove the host or \"each\"".to_owned(),
        ),
        (Some(_), Some(own), Some(given)) if own != given => (
            "contradiction",
            format!(
                "selects the queue {own}, but the job names another queue; remove the queue or the host"
            ),
        ),
        _ => return given.or(own),
    };
    issues.add(&at.key("command").key("host"), code, detail);
    given
}

/// Replaces `command` with the equivalent kind, payload and required labels.
pub(super) fn expand(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    wire: &mut JobTemplateInput<'_>,
) {
    let Some(mut command) = wire.command.take() else {
        return;
    };
    for (field, is_there) in [
        ("kind", wire.kind.is_some_and(|kind| kind != KIND)),
        (
            "payload",
            wire.payload.take().is_some_and(|it| !it.is_null()),
        ),
        ("http", wire.http.take().is_some()),
    ] {
        if is_there {
            let detail = format!(
                "{field} cannot be combined with a command; remove one of them (in a patch: \"command\": null)"
            );
            issues.add(&at.key(field), "contradiction", detail);
        }
    }
    let requires = wire.requires.get_or_insert_default();
    if let Some(required) = requires.get(USER_LABEL)
        && command.user.get_or_insert_with(|| required.clone()) != required
    {
        let detail = "differs from command.user; remove this label";
        issues.add(&at.key("requires").key(USER_LABEL), "contradiction", detail);
    }
    requires.extend(worker_labels(&command));
    wire.kind = Some(KIND);
    wire.payload = payload(issues, &at.key("command"), command);
    // Like cron, because few shell commands are written to be repeated after they failed halfway.
    let retry = wire.retry.get_or_insert_default();
    retry.max_attempts.get_or_insert(1);
}

/// The labels that a worker needs to run this command.
#[must_use]
pub fn worker_labels(command: &CommandJob) -> Labels {
    let user = command.user.as_deref();
    let used = OPTIONAL_SETTINGS.iter().filter(|it| (it.is_used)(command));
    used.map(|setting| setting.label)
        .chain([user.map_or(OWN_USER_LABEL, |user| (USER_LABEL, user))])
        .map(|(name, value)| (name.to_owned(), value.to_owned()))
        .collect()
}

/// Updates a job's required labels for a change of its command. Labels that the change does not concern stay as they are,
/// because a job with a raw payload may be meant for a worker that has none of them.
pub fn update_labels(requires: &mut Labels, old: &CommandJob, new: &CommandJob) {
    let old = worker_labels(old);
    let new = worker_labels(new);
    requires.retain(|name, _| !old.contains_key(name) || new.contains_key(name));
    requires.extend(
        new.into_iter()
            .filter(|(name, value)| old.get(name) != Some(value)),
    );
}

/// Reads the command of a stored job; `None` if the payload is not a command.
#[must_use]
pub fn command_out(payload: &Json, requires: &Labels, queue: &str) -> Option<CommandJob> {
    let mut command = CommandJob::from_payload(payload).ok()?;
    command.user = command.user.or_else(|| requires.get(USER_LABEL).cloned());
    command.host = host_of(queue).map(str::to_owned);
    (command.shell.is_some() || command.argv.is_some()).then_some(command)
}

/// Applies a JSON merge patch to a command. A new shell line replaces an argument list, and the other way round.
///
/// # Errors
/// `invalid_request`, with JSON pointers below `/command`.
pub fn patched(mut command: CommandJob, patch: &str) -> Result<CommandJob, Error> {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Job {
        command: CommandJob,
    }
    let sets = |field| body::member(patch.as_bytes(), field).is_some();
    if sets("shell") || sets("argv") {
        command.shell = None;
        command.argv = None;
    }
    let base = serde_json::to_vec(&Job { command }).map_err(|why| serialisation_error(&why))?;
    let patch = format!(r#"{{"command":{patch}}}"#);
    let merged: Job = body::read(&body::merge_patch(&base, patch.as_bytes())?)?;
    body::read::<Job>(&body::removals(patch.as_bytes(), &["command"]))?;
    Ok(merged.command)
}

/// Validates a command, and returns the payload that workers receive.
pub fn payload(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    mut command: CommandJob,
) -> Option<Json> {
    check_program(issues, at, &command);
    check_variables(issues, at, &command);
    if let Some(user) = &command.user {
        let is_odd = |c: char| c.is_control() || c.is_whitespace() || ",*:".contains(c);
        if user.is_empty() || user.contains(is_odd) {
            let detail = "must be the name of one user, such as www-data";
            issues.add(&at.key("user"), "invalid", detail);
        }
    }
    if let Some(directory) = &command.directory {
        let place = at.key("directory");
        check_text(issues, &place, directory);
        if !directory.starts_with('/') {
            let detail = "must be an absolute path on the worker's machine, such as /srv/shop";
            issues.add(&place, "invalid", detail);
        }
    }
    command.success_codes.take_if(|all| all.is_empty());
    if let Some(codes) = &command.success_codes {
        let place = at.key("success_codes");
        issues.length(&place, codes.len(), &limits::SUCCESS_CODES);
        if let Some(index) = codes.iter().position(|code| *code > 255) {
            issues.add(
                &place.index(index),
                "invalid",
                "must be an exit code, from 0 to 255",
            );
        }
    }
    command.host = None;
    // Workers of 0.3.0 reject the field even if it is empty.
    command.secrets.take_if(|all| all.is_empty());
    let payload = Json::from_value(&command).ok()?;
    issues.length(at, payload.text().len(), &limits::PAYLOAD_BYTES);
    issues.is_empty().then_some(payload)
}

fn check_program(issues: &mut ValidationErrors, at: &FieldPath<'_>, command: &CommandJob) {
    let shell = at.key("shell");
    let argv = at.key("argv");
    match (&command.shell, &command.argv) {
        (Some(_), Some(_)) => {
            let detail = "cannot be combined with a shell line; remove one of them";
            issues.add(&argv, "contradiction", detail);
        }
        (Some(line), None) if !line.trim().is_empty() => check_text(issues, &shell, line),
        (None, Some(words)) => {
            if words.first().is_none_or(String::is_empty) {
                issues.add(&argv, "required", "must start with the program to run");
            }
            for (index, word) in words.iter().enumerate() {
                check_text(issues, &argv.index(index), word);
            }
        }
        _ => {
            let detail =
                "is required: give the command as a shell line, or as an argument list in \"argv\"";
            issues.add(&shell, "required", detail);
        }
    }
}

fn check_variables(issues: &mut ValidationErrors, at: &FieldPath<'_>, command: &CommandJob) {
    for (field, variables) in [("env", &command.env), ("secrets", &command.secrets)] {
        let place = at.key(field);
        for (name, value) in variables.iter().flatten() {
            if name.is_empty() || name.contains('=') {
                let detail = "the name of a variable cannot be empty or contain '='";
                issues.add(&place.key(name), "invalid_name", detail);
            }
            check_text(issues, &place.key(name), &format!("{name}={value}"));
        }
    }
    let Some(secrets) = &command.secrets else {
        return;
    };
    let place = at.key("secrets");
    issues.length(&place, secrets.len(), &limits::COMMAND_SECRETS);
    for (name, secret) in secrets {
        if !is_secret_name(secret) {
            let detail = "must be the name of a secret, with only letters, digits, '_' and '-'";
            issues.add(&place.key(name), "invalid_name", detail);
        }
        if command
            .env
            .as_ref()
            .is_some_and(|env| env.contains_key(name))
        {
            let detail = "is also set in \"env\"; remove one of them";
            issues.add(&place.key(name), "contradiction", detail);
        }
    }
}

/// Checks a string that the operating system must pass to a program.
fn check_text(issues: &mut ValidationErrors, at: &FieldPath<'_>, text: &str) {
    issues.length(at, text.len(), &limits::COMMAND_ARGUMENT_BYTES);
    if text.contains('\0') {
        issues.add(at, "invalid", "cannot contain a NUL character");
    }
}
