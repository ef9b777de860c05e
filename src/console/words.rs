//! Translates the API's identifiers for reasons, policies, actions and health checks into plain English.

use punctual_wire::{RunIf, Warning};

use crate::formatting::Prose;

/// When no worker can run a command, the API's warning includes advice that starts with these words.
const NAME_A_HOST: &str = "name a host with --host";
/// Pairs of a phrase from the API's warnings and its replacement in the console. Each phrase mentions a CLI flag or
/// JSON field, and its replacement mentions the matching input of the schedule form.
const CONTROLS: [(&str, &str); 15] = [
    (NAME_A_HOST, "edit the schedule and choose a Host"),
    ("add --user", "fill in User"),
    (
        "choose a shell with --env SHELL=/bin/bash",
        "add SHELL=/bin/bash to Variables, under Advanced",
    ),
    (
        "write the job with --command, or set --kind command",
        "choose Command under “What to run”",
    ),
    (
        "raise --start-timeout",
        "raise “Start timeout”, under Advanced",
    ),
    (
        "long_history (--long-history)",
        "“Long history”, under Advanced,",
    ),
    ("lower retry.max_attempts", "lower “Maximum attempts”"),
    ("parents_within", "“Parents within”"),
    (
        "every month, write L",
        "every month, choose “Every month” and “Last day”",
    ),
    ("use an `every` rule", "choose Interval"),
    (" (dst_gap)", ""),
    ("; dst_overlap chooses when the rule fires", ""),
    ("notify.channels: ", ""),
    ("notify.http.url: ", "Notification URL: "),
    ("http.url: ", "URL: "),
];

/// Rewrites a warning about a schedule to name the form's controls instead of CLI flags and JSON fields.
pub(crate) fn warning(warning: &Warning) -> Prose {
    let replaced = |text: String, (flag, control): &(&str, &str)| text.replace(flag, control);
    let text = CONTROLS.iter().fold(warning.detail.clone(), replaced);
    match warning.code.as_str() {
        "clock_change" => Prose::of_local(&text),
        _ => Prose::of_advice(&text),
    }
}

/// Whether a warning says that choosing a host would let a command run.
pub(crate) fn asks_for_host(warning: &Warning) -> bool {
    warning.code == "no_command_worker" && warning.detail.contains(NAME_A_HOST)
}

/// Whether the console shows this warning. It hides `no_time_zone`, because a rule's description already names the time
/// zone.
pub(crate) fn is_worth_showing(warning: &Warning) -> bool {
    warning.code != "no_time_zone"
}

/// Why an execution finished, or why a run was skipped.
pub(crate) fn reason(id: &str) -> String {
    phrase(
        id,
        &[
            ("cancel_requested", "cancelled on request"),
            ("attempts_exhausted", "all attempts failed"),
            ("max_elapsed", "the time limit for retries passed"),
            ("non_retryable", "the error does not allow a retry"),
            ("poison", "its worker was lost too many times in a row"),
            ("start_timeout", "no worker started it in time"),
            ("total_timeout", "it exceeded its total timeout"),
            ("removed", "its tenant or schedule was deleted"),
            ("dependency_unmet", "a dependency did not end as required"),
            ("paused", "the schedule was paused"),
            ("overlap", "an earlier run had not finished"),
            ("misfire", "too late to start"),
            ("calendar", "the date is excluded"),
            ("dst_gap", "a clock change skipped this time"),
            ("quota", "a quota was reached"),
            ("superseded", "the schedule was edited"),
            ("parent_failed", "a parent did not succeed"),
            ("parent_not_failed", "no parent failed"),
            ("parent_skipped", "a parent was skipped"),
            (
                "parent_missing",
                "a parent schedule had no run for this scheduled time",
            ),
        ],
    )
}

/// Returns the label for an option in a form's drop-down list.
pub(crate) fn option(id: &str) -> String {
    phrase(
        id,
        &[
            ("none", "None"),
            ("slack", "Slack"),
            ("discord", "Discord"),
            ("teams", "Teams"),
            ("pagerduty", "PagerDuty"),
            ("email", "Email"),
            ("webhook", "Webhook"),
            ("latest", "Only the latest"),
            ("all", "All"),
            ("request", "Ask the worker to stop"),
            ("now", "Cancel without waiting for the worker"),
            ("fair_first", "Share among tenants, then by priority"),
            ("priority_first", "By priority, then share among tenants"),
            ("skip", "Skip them"),
            ("run", "Run them"),
            ("fire_latest", "Run only the latest"),
            ("fire_all", "Run all of them"),
            ("allow", "Run them at the same time"),
            ("buffer_one", "Queue one and skip the rest"),
            ("buffer", "Queue them"),
            ("cancel_running", "Cancel the earlier run"),
            ("succeeded", "All parents succeeded"),
            ("failed", "At least one parent failed"),
            ("ended", "All parents ended, with any outcome"),
            ("host", "Every host, once on each"),
        ],
    )
}

/// Describes when a schedule runs after the schedules in `parents`, for example "after extract and clean succeed".
pub(crate) fn after(parents: &[String], run_if: Option<RunIf>) -> String {
    let (joint, verb) = match run_if {
        None | Some(RunIf::Succeeded) => (" and ", "succeed"),
        Some(RunIf::Failed) => (" or ", "fail"),
        Some(RunIf::Ended) => (" and ", "end"),
    };
    let is_singular = parents.len() == 1 || run_if == Some(RunIf::Failed);
    let names = match parents {
        [others @ .., last] if !others.is_empty() => format!("{}{joint}{last}", others.join(", ")),
        _ => parents.concat(),
    };
    format!("after {names} {verb}{}", if is_singular { "s" } else { "" })
}

/// The title of a bulk operation's action.
pub(crate) fn operation(id: &str) -> &'static str {
    match id {
        "replay" => "Replay dead letters",
        "discard" => "Discard dead letters",
        "cancel" => "Cancel executions",
        "pause_schedules" => "Pause schedules",
        "resume_schedules" => "Resume schedules",
        "delete_schedules" => "Delete schedules",
        "update_schedules" => "Update schedules",
        "backfill" => "Backfill",
        "delete_tenant" => "Delete tenant",
        _ => "Bulk operation",
    }
}

/// The name of a node's health check.
pub(crate) fn check(id: &str) -> String {
    phrase(
        id,
        &[
            ("raft", "replication"),
            ("recovered", "recovery"),
            ("accepting", "requests"),
            ("http_worker", "HTTP jobs"),
            ("office", "leader's duties"),
        ],
    )
}

/// Returns the label for a form value that is preset by a URL parameter.
pub(crate) fn preset(pointer: &str) -> String {
    let name = pointer.rsplit('/').next().unwrap_or_default();
    phrase(name, &[("group", "error group"), ("due_to", "due before")])
}

fn phrase(id: &str, phrases: &[(&str, &str)]) -> String {
    let found = phrases.iter().find(|(known, _)| *known == id);
    found.map_or_else(|| id.replace('_', " "), |(_, text)| (*text).to_owned())
}
