//! Adds what a notification's stored event does not say about its job: the command and host, or the HTTP response.

use serde_json::Value;

use super::message::{Event, head};
use punctual_api::Api;
use punctual_base::ids::{ExecutionId, ScheduleId, TenantNo};
use punctual_validate::convert::command_job::summary;

/// Maximum number of bytes quoted from an HTTP response.
const RESPONSE_MAX: usize = 200;

/// Returns a sentence about the event's job, if there is something to add. `shows_response` is false for a channel that
/// must not receive response bodies.
pub(super) fn describe(
    api: &Api,
    tenant: TenantNo,
    event: &Event,
    shows_response: bool,
) -> Option<String> {
    let reader = api.replica.read();
    let id = event.execution_id.as_deref();
    let run = id.and_then(|id| reader.execution(tenant, &ExecutionId::new(id).ok()?).ok()?);
    let Some(run) = run else {
        let id = ScheduleId::new(event.schedule_id.as_deref()?).ok()?;
        let (row, _) = reader.schedule(tenant, &id).ok()??;
        let job = &row.spec.template;
        let command = summary(job, &job.payload, reader.queue_name(row.queue)?.as_str())?;
        return Some(format!("Command: {command}."));
    };
    let run = run.execution();
    let attempt = run.attempts.last();
    if run.template.is_http_job() {
        let error: Value = serde_json::from_slice(&attempt?.error).ok()?;
        let response = response_start(&error["details"]).filter(|_| shows_response)?;
        return Some(format!("Response: {response}"));
    }
    let queue = reader.queue_name(run.queue)?.as_str();
    let command = summary(&run.template, &reader.payload(run).ok()?, queue)?;
    Some(match attempt.filter(|_| command.host.is_none()) {
        // A worker's id starts with the name of its machine.
        Some(attempt) => format!("Command: {command} on the worker {}.", attempt.worker),
        None => format!("Command: {command}."),
    })
}

/// The start of the response body in the details of an HTTP job's error, on one line.
pub(super) fn response_start(details: &Value) -> Option<String> {
    let words: Vec<_> = details["output"].as_str()?.split_whitespace().collect();
    (!words.is_empty()).then(|| head(&words.join(" "), RESPONSE_MAX))
}
