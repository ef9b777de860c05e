//! Converts between the JSON types of `wire` and the stored types and commands of `model`. Requests are validated, with
//! a JSON pointer for each invalid field. Responses show concrete values for all defaults.
//!
//! Invariants:
//! 1. All limits come from `wire::limits`.
//! 2. Responses round-trip: a `PUT` of the result of a `GET` stores the same definition.

pub mod audit;
pub mod batch;
pub mod calendar;
pub mod chain;
pub mod channel;
pub mod circuit_breaker;
pub mod command_job;
pub mod execution;
pub mod filters;
pub mod http_call;
pub mod json;
pub mod legacy_values;
pub mod notify;
pub mod operation;
pub mod payload;
pub mod policy;
pub mod queue;
pub mod result;
pub mod rule;
pub mod rule_warnings;
pub mod schedule;
pub mod schedule_key;
pub mod schedule_warnings;
pub mod short_history;
pub mod trace;

use std::collections::BTreeMap;

use crate::field_errors::{FieldPath, ValidationErrors};
use punctual_base::excerpt::excerpt;
use punctual_base::ids::{ExecutionId, InvalidName, Kind, QueueId, ScheduleId, TenantId, WorkerId};
use punctual_model::policy::PauseInfo;
use punctual_wire as wire;
use punctual_wire::limits;

/// Parses a name with `make`, and adds an error to `issues` if it is invalid.
fn name<T>(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    text: &str,
    make: fn(&str) -> Result<T, InvalidName>,
) -> Option<T> {
    match make(text) {
        Ok(name) => Some(name),
        Err(why) => {
            issues.add(at, "invalid_name", why.to_string());
            None
        }
    }
}

/// Validates a tenant name.
pub fn tenant(issues: &mut ValidationErrors, at: &FieldPath<'_>, text: &str) -> Option<TenantId> {
    name(issues, at, text, TenantId::new)
}

/// Validates a queue name.
pub fn queue_name(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    text: &str,
) -> Option<QueueId> {
    name(issues, at, text, QueueId::new)
}

/// Validates a schedule name.
pub fn schedule_name(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    text: &str,
) -> Option<ScheduleId> {
    name(issues, at, text, ScheduleId::new)
}

/// Validates an execution id.
pub fn execution_name(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    text: &str,
) -> Option<ExecutionId> {
    name(issues, at, text, ExecutionId::new)
}

pub fn kind(issues: &mut ValidationErrors, at: &FieldPath<'_>, text: &str) -> Option<Kind> {
    name(issues, at, text, Kind::new)
}

/// Validates the kind of a job that a request defines.
fn job_kind(issues: &mut ValidationErrors, at: &FieldPath<'_>, text: &str) -> Option<Kind> {
    if text == punctual_model::channel::KIND {
        let detail =
            format!("{text:?} is reserved for the server's notifications; choose another kind");
        issues.add(at, "invalid", detail);
    }
    kind(issues, at, text)
}

/// Validates a worker id.
pub fn worker(issues: &mut ValidationErrors, at: &FieldPath<'_>, text: &str) -> Option<WorkerId> {
    check_path_segment(issues, at, text);
    name(issues, at, text, WorkerId::new)
}

/// Rejects `.` and `..`, which cannot be used as a segment of a URL path.
fn check_path_segment(issues: &mut ValidationErrors, at: &FieldPath<'_>, text: &str) {
    if matches!(text, "." | "..") {
        let detail = format!(
            "is {text:?}, which HTTP clients remove from URLs even when it is percent-encoded; choose a name that is not just one or two dots"
        );
        issues.add(at, "invalid", detail);
    }
}

/// Checks that a value given in both the URL path and the body is the same in both.
pub fn same_as_path(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    body: Option<&str>,
    path: &str,
) {
    if let Some(body) = body.filter(|b| *b != path) {
        let detail = format!("is {:?}, but the path says {path:?}", excerpt(body));
        issues.add(at, "contradicts_path", detail);
    }
}

/// Validates a concurrency key. It must be usable in a URL path, because the endpoint for its limits ends with the key.
pub fn concurrency_key(issues: &mut ValidationErrors, at: &FieldPath<'_>, text: &str) -> String {
    check_path_segment(issues, at, text);
    key(issues, at, text)
}

/// Validates a client-chosen key: it must not be empty or too long, or contain control characters.
pub fn key(issues: &mut ValidationErrors, at: &FieldPath<'_>, text: &str) -> String {
    issues.length(at, text.len(), &limits::KEY_BYTES);
    if let Some(bad) = text.chars().find(|c| c.is_control()) {
        issues.add(at, "invalid", format!("has the control character {bad:?}"));
    }
    text.to_owned()
}

/// Validates a map of labels or required worker labels.
pub fn labels(
    issues: &mut ValidationErrors,
    at: &FieldPath<'_>,
    labels: Option<BTreeMap<String, String>>,
) -> BTreeMap<String, String> {
    let labels = labels.unwrap_or_default();
    issues.length(at, labels.len(), &limits::LABELS);
    for (name, value) in &labels {
        let place = at.key(name);
        label_name(issues, &place, name);
        issues.length(&place, value.len(), &limits::LABEL_VALUE_BYTES);
        if !name.contains(char::is_control) {
            printable(issues, &place, value);
        }
    }
    labels
}

/// Checks the name of a label.
pub fn label_name(issues: &mut ValidationErrors, at: &FieldPath<'_>, name: &str) {
    issues.length(at, name.len(), &limits::LABEL_KEY_BYTES);
    printable(issues, at, name);
    if name.contains('=') {
        issues.add(at, "invalid", "a label's name must not contain \"=\"");
    }
}

fn printable(issues: &mut ValidationErrors, at: &FieldPath<'_>, text: &str) {
    if let Some(bad) = text.chars().find(|c| c.is_control()) {
        issues.add(at, "invalid", format!("has the control character {bad:?}"));
    }
}

/// Converts a pause for a response.
#[must_use]
pub fn paused(pause: &PauseInfo) -> wire::Paused {
    wire::Paused {
        by: pause.by.clone(),
        reason: pause.reason.clone(),
        since: pause.since.into(),
        until: pause.until.map(Into::into),
    }
}
